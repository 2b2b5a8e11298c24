//! Reads of a replica for listings of keys. They return heads: states without their values.
//!
//! Keys are stored in the order of their tokens, with those of all keyspaces mixed, so a listing reads all records
//! and keeps those that match. Limits: [`AT_ONCE`] pages at the same time, and [`MOST_READS`] reads of
//! [`LARGEST_READ`] for each page.

use annulus_proto::model::KeyspaceName;
use annulus_ring::PartitionId;
use bytes::Bytes;

use super::Replica;
use crate::replica::operation::{StatesPage, StoredState};
use crate::replica::{ReplicaError, record};
use crate::storage::key_encoding::{self, KeyPattern};
use crate::storage::{Engine, EngineError, Entry, KeyRange, ScanLimit, Space};

/// Number of pages that are read at the same time; others wait. So most of the I/O threads stay free for reads of
/// single keys.
pub(super) const AT_ONCE: usize = 2;

/// Limits for one read from disk. It is short, so that other reads get their turn.
const LARGEST_READ: ScanLimit = ScanLimit {
    entries: 1024,
    bytes: 1 << 20,
};

/// Fewest records that one read fetches, however few keys are still missing.
const FEWEST_ENTRIES: usize = 64;

/// Number of reads after which a page ends.
const MOST_READS: usize = 16;

/// A request for a page of heads.
#[derive(Debug, Clone)]
pub struct HeadsWanted {
    /// The keyspace to list.
    pub keyspace: KeyspaceName,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Only keys after this stored key.
    pub after: Option<Bytes>,
    /// Number of heads after which the page ends; it may contain some more.
    pub enough: usize,
}

impl Replica {
    /// Returns a page of a vnode's heads, in the order of the stored keys. It has all matching keys up to
    /// [`StatesPage::last`], and no later key has the same token.
    pub async fn heads(
        &self,
        partition: PartitionId,
        wanted: HeadsWanted,
    ) -> Result<StatesPage, ReplicaError> {
        let page = self.read_heads(partition, wanted).await;
        self.shared.metrics.counted("heads", page)
    }

    async fn read_heads(
        &self,
        partition: PartitionId,
        wanted: HeadsWanted,
    ) -> Result<StatesPage, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.all_readable()?;
        let _turn = self.shared.listings.acquire().await; // never closed
        let pattern = KeyPattern::new(&wanted.keyspace, &wanted.prefix);
        let (mut states, mut last) = (Vec::new(), wanted.after);
        for round in 0..MOST_READS {
            let range = key_encoding::partition_range(partition);
            let range = last.map_or(range.clone(), |last| range.after(&last));
            let missing = wanted.enough.saturating_sub(states.len());
            // Reads double, because few records seem to match. Each page costs a round trip between nodes.
            let entries = missing.clamp(FEWEST_ENTRIES, LARGEST_READ.entries) << round;
            let limit = ScanLimit {
                entries: entries.min(LARGEST_READ.entries),
                ..LARGEST_READ
            };
            let pattern = pattern.clone();
            let read = move |engine: &dyn Engine| Heads::read(engine, &range, limit, &pattern);
            let read = self.read_from(&vnode, read).await?;
            states.extend(read.heads);
            last = read.last;
            if last.is_none() || states.len() >= wanted.enough {
                break;
            }
        }
        vnode.still_readable(since)?;
        Ok(StatesPage {
            vnode: vnode.vnode_id(),
            serving: true,
            states,
            last,
            ..StatesPage::default()
        })
    }
}

/// The result of one read.
struct Heads {
    heads: Vec<StoredState>,
    /// The last key that was read; `None` at the end of the range.
    last: Option<Bytes>,
}

impl Heads {
    fn read(
        engine: &dyn Engine,
        range: &KeyRange,
        limit: ScanLimit,
        pattern: &KeyPattern,
    ) -> Result<Self, EngineError> {
        let mut found = engine.scan(Space::Data, range, limit)?;
        if let Some(last) = found.last() {
            // A page always ends after all keys of a token, because the next page continues after a token.
            let same_token = KeyRange {
                end: end_of_token(&last.key),
                ..range.after(&last.key)
            };
            found.extend(engine.scan(Space::Data, &same_token, limit)?);
        }
        let last = found.last().map(|entry| entry.key.clone());
        let found = found.iter().filter(|entry| pattern.matches(&entry.key));
        let heads = found.map(head).collect::<Result<_, _>>()?;
        Ok(Self { heads, last })
    }
}

fn end_of_token(stored: &[u8]) -> Option<Vec<u8>> {
    let (partition, token) = key_encoding::place_of(stored)?;
    Some(key_encoding::end_of_token(partition, token).into())
}

fn head(entry: &Entry) -> Result<StoredState, EngineError> {
    let (key, state) = record::decode_entry(entry, "list keys")?;
    Ok(StoredState::of(key, state.without_values().encode()))
}
