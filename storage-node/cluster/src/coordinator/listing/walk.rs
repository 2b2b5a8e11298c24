//! A page of a listing while it is filled: which partitions are asked next, and where the page ends. Pure.
//!
//! Invariants: the page has all keys up to where it ends, and none beyond; keys of one token are never parted; it
//! gets further with every answer.

use annulus_proto::model::Key;
use annulus_ring::{PartitionCount, PartitionId, Token};

use super::merged::Part;

/// Most partitions that are asked at a time.
const MOST_AT_ONCE: usize = 16;

/// Most bytes of all keys of a page together. Only the first key, and keys that share their token with the last one,
/// may go beyond that.
const MOST_BYTES: usize = 1 << 20;

/// The last token there is.
const END: Token = Token(u64::MAX);

/// A page of a listing while it is being filled.
#[derive(Debug, Clone)]
pub(super) struct Walk {
    partitions: PartitionCount,
    limit: usize,
    /// Token up to which all keys are known; `None`: none are yet.
    after: Option<Token>,
    found: Vec<(Token, Key)>,
    bytes: usize,
    /// Number of partitions that are asked at the same time; it grows where partitions hold few keys.
    at_once: usize,
}

impl Walk {
    /// Begins a page after a token (`None`: at the first key), with room for `limit` keys, which is not 0.
    pub(super) fn new(partitions: PartitionCount, after: Option<Token>, limit: usize) -> Self {
        Self {
            partitions,
            limit,
            after,
            found: Vec::new(),
            bytes: 0,
            at_once: 1,
        }
    }

    pub(super) fn after(&self) -> Option<Token> {
        self.after
    }

    /// Returns how many more keys the page has room for.
    pub(super) fn room(&self) -> usize {
        self.limit.saturating_sub(self.found.len())
    }

    /// Returns whether the page is finished, so that no more partitions are to be asked.
    pub(super) fn is_over(&self) -> bool {
        self.after == Some(END) || self.room() == 0 || self.bytes > MOST_BYTES
    }

    /// Returns the partitions to ask next, side by side, for what comes after [`Self::after`]; none at the end.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let next = match self.after {
            Some(END) => None,
            Some(Token(after)) => Some(Token(after + 1)),
            None => Some(Token(0)),
        };
        let first = next.map(|next| self.partitions.of(next));
        let ids = self.partitions.ids();
        ids.skip_while(move |id| first.is_none_or(|first| *id < first))
            .take(self.at_once)
    }

    /// Takes in the answers of the partitions that were asked, in the same order.
    pub(super) fn answered(&mut self, parts: Vec<Part>) {
        let (asked, before) = (parts.len(), self.found.len());
        let partitions: Vec<_> = self.partitions().collect();
        for (partition, part) in partitions.into_iter().zip(parts) {
            self.bytes += part
                .keys
                .iter()
                .map(|(_, key)| key.as_bytes().len())
                .sum::<usize>();
            self.found.extend(part.keys);
            let end = self.partitions.last_token(partition);
            self.after = Some(part.through.unwrap_or(end));
            if part.through.is_some() {
                // Keys of later partitions are left out, because they would leave a gap.
                self.at_once = 1;
                return;
            }
        }
        let each = (self.found.len() - before).div_ceil(asked.max(1)).max(1);
        let useful = self.room() / each;
        self.at_once = (2 * self.at_once).min(useful).clamp(1, MOST_AT_ONCE);
    }

    /// Returns the page's keys, and the token after which the next page begins; `None`: there is none.
    pub(super) fn finish(mut self) -> (Vec<Key>, Option<Token>) {
        let mut bytes = 0;
        let has_room = |(at, (_, key)): &(usize, &(Token, Key))| {
            bytes += key.as_bytes().len();
            *at == 0 || (*at < self.limit && bytes <= MOST_BYTES)
        };
        let fit = self.found.iter().enumerate().take_while(has_room).count();
        if let Some((last, _)) = fit.checked_sub(1).map(|last| self.found[last].clone()) {
            let end = self.found.partition_point(|(token, _)| *token <= last);
            if end < self.found.len() {
                self.found.truncate(end);
                self.after = Some(last);
            }
        }
        let keys = self.found.into_iter().map(|(_, key)| key);
        (keys.collect(), self.after.filter(|after| *after != END))
    }
}
