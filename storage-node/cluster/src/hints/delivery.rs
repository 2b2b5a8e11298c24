//! Delivers one page of a target's hints (the driver).
//!
//! The present placement decides where a hint goes: to its target while that owns the key, otherwise to all present
//! owners.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_replica::mistake::{self, Mistake};
use annulus_replica::storage::KeyRange;
use annulus_replica::storage::key_encoding::DecodedKey;
use annulus_ring::{NodeId, Placement};
use bytes::Bytes;

use super::backlog::DropReason;
use super::mistaken;
use super::record::{Hint, is_expired};
use super::replayer::Replayer;
use super::store::Stored;
use crate::peer::{DeliveredHint, Grant, HintReceipt, PeerFailure};
use crate::placement::takes_writes;

/// Timeout for one delivery. The receiver refuses what it would apply later than that.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a request for permission to send.
const CREDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time that this node waits before it asks for permission again, whatever the receiver says.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// Number of requests for permission before the delivery is postponed.
const CREDIT_ATTEMPTS: usize = 30;

/// The result of delivering a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    /// There were no hints left.
    End,
    /// All hints that could be tried were accepted, or dropped for good.
    Done,
    /// Some hints were not accepted, and are kept.
    Left,
    /// The target could not be reached. Continue later at the same position.
    Unreached,
}

/// What happens to one hint of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The hint is kept: no node was asked to accept it.
    Stays,
    /// The hint can be removed: all nodes that were asked have accepted it.
    Delivered,
    /// The hint is kept for a retry: some node has not accepted it.
    Retry,
    /// The hint is dropped.
    Dropped(DropReason),
}

impl Fate {
    /// Returns the result after one more node's answer.
    fn after(self, taken: HintReceipt) -> Self {
        match (self, taken) {
            (Self::Dropped(reason), _) => Self::Dropped(reason),
            (_, HintReceipt::Expired) => Self::Dropped(DropReason::Expired),
            (_, HintReceipt::Refused) => Self::Dropped(DropReason::Refused),
            (Self::Retry, _) | (_, HintReceipt::NotOwner | HintReceipt::Failed) => Self::Retry,
            (Self::Stays | Self::Delivered, HintReceipt::Applied) => Self::Delivered,
        }
    }
}

/// For each receiver, the indexes in the page of the hints that it gets.
type Routes = BTreeMap<NodeId, Vec<usize>>;

impl Replayer {
    /// Delivers the page after `cursor` in a range of a target's hints, and advances the cursor. `reach`: whether to
    /// contact the target. If not, only hints that have expired, or belong to other owners now, are handled.
    pub(super) async fn deliver_page(
        &self,
        (target, range): (NodeId, &KeyRange),
        reach: bool,
        cursor: &mut Option<Bytes>,
    ) -> Page {
        let Some(placement) = self.placement.current() else {
            return Page::Unreached;
        };
        let page = match self.hints.page(range, cursor.as_ref()).await {
            Ok(page) => page,
            Err(error) => {
                tracing::warn!(%error, "hints can't be read");
                return Page::Unreached;
            }
        };
        let Some(last) = page.last().map(|last| last.key.clone()) else {
            *cursor = None;
            return Page::End;
        };
        let mut fates = self.judge(&page);
        let routes = routes(&placement, target, reach, &page, &fates);
        let mut unreached = false;
        for (receiver, places) in routes {
            let sent = self.send(&placement, receiver, &page, &places).await;
            if receiver == target {
                unreached = sent.is_err();
                if !unreached {
                    self.hints.reached(target);
                }
            }
            let answers = sent.unwrap_or_else(|failure| {
                tracing::debug!(%failure, "hints were not delivered");
                vec![HintReceipt::Failed; places.len()]
            });
            for (place, taken) in places.into_iter().zip(answers) {
                fates[place] = fates[place].after(taken);
            }
        }
        for (stored, fate) in page.iter().zip(&mut fates) {
            // A sloppy hint was promised to a client. Unless it is behind the horizon, it stays until somebody looks into it.
            if stored.sloppy && matches!(fate, Fate::Dropped(why) if *why != DropReason::Expired) {
                *fate = Fate::Retry;
            }
        }
        let left = fates.contains(&Fate::Retry);
        if !self.settle(target, page, &fates).await || unreached {
            return Page::Unreached;
        }
        *cursor = Some(last);
        if left { Page::Left } else { Page::Done }
    }

    /// Decides what needs no other node: drops hints that are damaged, expired, or of a deleted keyspace.
    fn judge(&self, page: &[Stored]) -> Vec<Fate> {
        let (parts, now_ms) = (&self.hints.0.parts, self.clock.wall_ms());
        let fate = |stored: &Stored| match &stored.content {
            Err(detail) => {
                tracing::error!(detail, "a hint is damaged");
                Fate::Dropped(DropReason::Damaged)
            }
            // Its target would only confirm it, and may be away for long.
            Ok((key, _)) if parts.keyspaces.is_deleted(&key.keyspace) => Fate::Delivered,
            Ok((_, hint)) if !hint.sloppy && is_expired(hint.written, now_ms, parts.limits.ttl) => {
                Fate::Dropped(DropReason::Expired)
            }
            Ok(_) => Fate::Stays,
        };
        page.iter().map(fate).collect()
    }

    /// Sends hints to one node, and returns its answer for each.
    async fn send(
        &self,
        placement: &Arc<Placement>,
        receiver: NodeId,
        page: &[Stored],
        places: &[usize],
    ) -> Result<Vec<HintReceipt>, PeerFailure> {
        let handed_over = places.iter().filter_map(|place| {
            let (key, hint) = page[*place].content.as_ref().ok()?;
            Some(delivered_hint(key, hint))
        });
        let handed_over: Vec<_> = handed_over.collect();
        if receiver == self.placement.node() {
            let own = placement.index_of(receiver);
            let deadline = self.clock.now() + DELIVERY_TIMEOUT;
            let taken = self.hints.take((placement, own), handed_over, deadline);
            return Ok(taken.await);
        }
        let bytes: usize = handed_over.iter().map(|hint| hint.state.len()).sum();
        self.await_credit(placement, receiver, bytes as u64).await?;
        let (peers, epoch) = (self.peers.clone(), placement.epoch());
        let deadline = self.clock.now() + DELIVERY_TIMEOUT;
        let sent = async move {
            let sent = peers
                .to(receiver, epoch, deadline)
                .deliver_hints(handed_over);
            sent.await
        };
        if mistake::is_made(Mistake::HintRemovedBeforeSync) {
            return Ok(mistaken::count_as_applied(sent, places.len()));
        }
        let answers = sent.await?;
        if answers.len() == places.len() {
            Ok(answers)
        } else {
            let message = format!("{} answers to {} hints", answers.len(), places.len());
            Err(PeerFailure::Lost(message))
        }
    }

    /// Waits until the receiver permits sending this many bytes.
    async fn await_credit(
        &self,
        placement: &Placement,
        receiver: NodeId,
        bytes: u64,
    ) -> Result<(), PeerFailure> {
        for _ in 0..CREDIT_ATTEMPTS {
            let deadline = self.clock.now() + CREDIT_TIMEOUT;
            let epoch = placement.epoch();
            let peer = self.peers.to(receiver, epoch, deadline);
            match peer.hint_credit(bytes).await? {
                Grant::Send => return Ok(()),
                Grant::Wait(wait) => tokio::time::sleep(wait.min(LONGEST_WAIT)).await,
            }
        }
        Err(PeerFailure::NotSent(format!(
            "node {receiver} takes no hints now"
        )))
    }

    /// Removes the hints that were delivered or dropped. Returns whether that was written to disk.
    async fn settle(&self, target: NodeId, page: Vec<Stored>, fates: &[Fate]) -> bool {
        let (mut gone, mut delivered) = (Vec::new(), 0);
        for (stored, fate) in page.into_iter().zip(fates) {
            match fate {
                Fate::Stays | Fate::Retry => continue,
                Fate::Delivered => delivered += 1,
                Fate::Dropped(reason) => self.hints.dropped(target, stored.partition, *reason),
            }
            gone.push(stored);
        }
        if gone.is_empty() {
            return true;
        }
        match self.hints.remove(target, gone).await {
            Ok(()) => {
                self.hints.0.parts.metrics.delivered(delivered);
                true
            }
            Err(error) => {
                tracing::debug!(%error, "delivered hints were not removed");
                false
            }
        }
    }
}

/// Determines the receivers of each hint that has not been decided on yet.
fn routes(
    placement: &Placement,
    target: NodeId,
    reach: bool,
    page: &[Stored],
    fates: &[Fate],
) -> Routes {
    let index = placement.index_of(target);
    let partitions = placement.partitions().get();
    let mut routes = Routes::new();
    for (place, (stored, fate)) in page.iter().zip(fates).enumerate() {
        if *fate != Fate::Stays || u32::from(stored.partition.0) >= partitions {
            continue;
        }
        if index.is_some_and(|index| takes_writes(placement, stored.partition, index)) {
            if reach {
                routes.entry(target).or_default().push(place);
            }
            continue;
        }
        for owner in placement.write_sets(stored.partition).targets() {
            let owner = placement.node(owner).id;
            routes.entry(owner).or_default().push(place);
        }
    }
    routes
}

fn delivered_hint(key: &DecodedKey, hint: &Hint) -> DeliveredHint {
    DeliveredHint {
        keyspace: key.keyspace.clone(),
        key: key.key.clone(),
        member: key.member.clone(),
        state: hint.state.encode(),
        written: hint.written,
        sloppy: hint.sloppy,
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::{Key, KeyspaceName};
    use annulus_replica::storage::key_encoding;
    use annulus_ring::{NodeIndex, PartitionId, Token};

    use super::*;
    use crate::hints::record::tests::hint;
    use crate::placement::examples::placement_of;

    fn stored(target: NodeId, partition: u16) -> Stored {
        let (space, key) = (KeyspaceName::kv(), Key::new("k".to_owned()).unwrap());
        let stored = key_encoding::encode(PartitionId(partition), Token(1), &space, &key);
        let key = crate::hints::record::key(target, &stored);
        let hint = hint(1, &[5]);
        Stored {
            record: hint.encode(&key),
            partition: PartitionId(partition),
            content: Ok((key_encoding::decode(&stored).unwrap(), hint)),
            sloppy: false,
            key,
        }
    }

    #[test]
    fn a_hint_goes_to_its_target_or_to_all_who_own_its_key_now() {
        let placement = placement_of(5, 1);
        let ids: Vec<_> = placement.nodes().iter().map(|node| node.id).collect();
        // Partition 0 belongs to the first three nodes, partition 1 to the second to fourth.
        assert_eq!(placement.owners(PartitionId(1))[0], NodeIndex(1));
        let page = [stored(ids[0], 0), stored(ids[0], 1), stored(ids[0], 0)];
        let fates = [Fate::Stays, Fate::Stays, Fate::Dropped(DropReason::Expired)];
        let found = routes(&placement, ids[0], true, &page, &fates);
        let expected: Routes = [
            (ids[0], vec![0]),
            (ids[1], vec![1]),
            (ids[2], vec![1]),
            (ids[3], vec![1]),
        ]
        .into();
        assert_eq!(found, expected);
        let found = routes(&placement, ids[0], false, &page, &fates);
        assert_eq!(found.get(&ids[0]), None, "who is away is not tried");
        assert_eq!(found.len(), 3);
    }

    #[test]
    fn a_hint_for_several_is_delivered_when_all_have_it() {
        use HintReceipt::{Applied, Expired, Failed, NotOwner, Refused};
        let fate = |answers: &[HintReceipt]| {
            answers
                .iter()
                .fold(Fate::Stays, |fate, taken| fate.after(*taken))
        };
        assert_eq!(fate(&[]), Fate::Stays);
        assert_eq!(fate(&[Applied, Applied]), Fate::Delivered);
        assert_eq!(fate(&[Failed, Applied]), Fate::Retry);
        assert_eq!(fate(&[Applied, NotOwner]), Fate::Retry);
        assert_eq!(
            fate(&[Applied, Expired, Applied]),
            Fate::Dropped(DropReason::Expired)
        );
        assert_eq!(fate(&[Refused, Failed]), Fate::Dropped(DropReason::Refused));
    }
}
