//! Decides what the owners' answers permit, and when: pure.
//!
//! Phase 1: all owners confirm that they durably hold exactly the same tombstone. After that no owner has anything
//! older. Older states can only still be in requests that read them before, and those end by their deadlines. So phase
//! 2 waits until all deadlines have passed that were set before the end of phase 1. Then each owner removes the
//! tombstones that have not changed, under the same placement and by the same vnode.

use std::time::Duration;

use annulus_causality::VnodeId;
use annulus_proto::site::v1::Receipt;
use annulus_replica::replica::{TombstoneFound, TombstonesFound};
use annulus_ring::{NodeId, PartitionId, RingEpoch};
use tokio::time::Instant;

use super::tally::{Blocked, Reason};
use crate::peer::NamedTombstone;

/// An owner's answer, or the reason why it did not answer.
pub(super) type OwnerAnswer = (NodeId, Result<TombstonesFound, Reason>);

/// The result of phase 1 for some tombstones of a partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Confirmation {
    /// Indexes of the tombstones that all owners hold in the same state.
    pub(super) confirmed: Vec<usize>,
    /// Indexes of the tombstones that some owner lacks, or holds in another state.
    pub(super) different: Vec<usize>,
    /// Indexes of the tombstones that some owner can't read, with that owner.
    pub(super) damaged: Vec<(usize, NodeId)>,
    /// The vnode of each owner that answered.
    pub(super) vnodes: Vec<(NodeId, VnodeId)>,
}

/// Combines the answers of all owners about `count` tombstones.
///
/// # Errors
/// Returns the first owner that did not answer. Then nothing may be removed.
pub(super) fn confirm(count: usize, answers: &[OwnerAnswer]) -> Result<Confirmation, Blocked> {
    let mut confirmation = Confirmation::default();
    let mut all = Vec::with_capacity(answers.len());
    for (node, answer) in answers {
        let answer = answer.as_ref().map_err(|reason| reason.at(*node))?;
        confirmation
            .vnodes
            .extend(answer.vnode.map(|vnode| (*node, vnode)));
        all.push((*node, answer));
    }
    for place in 0..count {
        let finds = |answer: &TombstonesFound, what| answer.found.get(place) == Some(&what);
        let damaged = all
            .iter()
            .find(|(_, answer)| finds(answer, TombstoneFound::Damaged));
        if let Some((node, _)) = damaged {
            confirmation.damaged.push((place, *node));
        } else if !all.is_empty()
            && all
                .iter()
                .all(|(_, answer)| finds(answer, TombstoneFound::Same))
        {
            confirmation.confirmed.push(place);
        } else {
            confirmation.different.push(place);
        }
    }
    Ok(confirmation)
}

/// Tombstones that all owners have confirmed, and that wait for phase 2.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ReapRound {
    pub(super) partition: PartitionId,
    /// The placement under which they were confirmed.
    pub(super) epoch: RingEpoch,
    /// The owners' vnodes, in the order in which they remove the tombstones. This node is last.
    pub(super) vnodes: Vec<(NodeId, VnodeId)>,
    pub(super) tombstones: Vec<NamedTombstone>,
    /// Earliest time for phase 2. By then every request that was running in phase 1 has ended.
    pub(super) not_before: Instant,
    /// What each other site needs back in phase 2; empty if the tombstones are of keyspaces that are not shared.
    pub(super) receipts: Vec<Receipt>,
}

/// What to do with a round now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Wait until this time.
    Wait(Instant),
    /// Begin phase 2.
    Remove,
    /// Drop the round, since the partition has changed after it was confirmed.
    Void,
}

impl ReapRound {
    /// Creates a round from what these vnodes confirmed. `confirmed_at`: end of phase 1. `settle`: longest time that a
    /// request may take.
    pub(super) fn new(
        (partition, epoch): (PartitionId, RingEpoch),
        own: NodeId,
        mut vnodes: Vec<(NodeId, VnodeId)>,
        tombstones: Vec<NamedTombstone>,
        (confirmed_at, settle): (Instant, Duration),
    ) -> Self {
        vnodes.sort_by_key(|(node, _)| *node == own);
        Self {
            partition,
            epoch,
            vnodes,
            tombstones,
            not_before: confirmed_at + settle,
            receipts: Vec::new(),
        }
    }

    /// Returns what to do now. `unchanged`: whether the partition is the same as at the round's epoch.
    pub(super) fn next(&self, unchanged: bool, now: Instant) -> Next {
        if !unchanged {
            Next::Void
        } else if now < self.not_before {
            Next::Wait(self.not_before)
        } else {
            Next::Remove
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn node(number: u128) -> NodeId {
        NodeId(Uuid::from_u128(number))
    }

    fn found(vnode: u64, found: &[TombstoneFound]) -> TombstonesFound {
        TombstonesFound {
            vnode: Some(VnodeId(vnode)),
            found: found.to_vec(),
        }
    }

    use TombstoneFound::{Absent, Damaged, Other, Same};

    #[test]
    fn only_what_all_owners_hold_is_confirmed() {
        let answers = [
            (node(1), Ok(found(11, &[Same, Same, Same, Same]))),
            (node(2), Ok(found(12, &[Same, Absent, Same, Damaged]))),
            (node(3), Ok(found(13, &[Same, Same, Other, Same]))),
        ];
        let confirmation = confirm(4, &answers).unwrap();
        assert_eq!(confirmation.confirmed, [0]);
        assert_eq!(confirmation.different, [1, 2]);
        assert_eq!(confirmation.damaged, [(3, node(2))]);
        let vnodes = [1, 2, 3].map(|n| (node(n.into()), VnodeId(10 + n)));
        assert_eq!(confirmation.vnodes, vnodes);
    }

    #[test]
    fn an_owner_that_does_not_answer_holds_up_everything() {
        let answers = [
            (node(1), Ok(found(11, &[Same]))),
            (node(2), Err(Reason::OwnerDown)),
        ];
        let blocked = Blocked {
            reason: Reason::OwnerDown,
            node: Some(node(2)),
        };
        assert_eq!(confirm(1, &answers), Err(blocked));
        assert_eq!(confirm(1, &[]).unwrap().confirmed, [] as [usize; 0]);
    }

    #[test]
    fn an_answer_that_is_too_short_confirms_nothing() {
        let answers = [(node(1), Ok(found(11, &[Same])))];
        let confirmation = confirm(2, &answers).unwrap();
        assert_eq!(
            (confirmation.confirmed, confirmation.different),
            (vec![0], vec![1])
        );
    }

    #[test]
    fn phase_two_waits_for_requests_to_end_and_this_node_comes_last() {
        let begin = Instant::now();
        let second = Duration::from_secs(1);
        let vnodes = vec![(node(1), VnodeId(1)), (node(2), VnodeId(2))];
        let at = (PartitionId(0), RingEpoch(4));
        let round = ReapRound::new(at, node(1), vnodes, Vec::new(), (begin, 60 * second));
        assert_eq!(round.vnodes[1].0, node(1));
        assert_eq!(
            round.next(true, begin + 59 * second),
            Next::Wait(begin + 60 * second)
        );
        assert_eq!(round.next(true, begin + 60 * second), Next::Remove);
        assert_eq!(round.next(false, begin + 60 * second), Next::Void);
    }
}
