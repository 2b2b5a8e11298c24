//! Decides which partition has to be compared with another site next: pure.
//!
//! | when | which |
//! |---|---|
//! | at once | marked ones: new here, of an owner that went down or left, or with more changes than could be noted |
//! | after an interval | partitions that have changed since they were compared |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_replica::storage::Sum;
use annulus_ring::{NodeId, PartitionId, Placement};
use bytes::Bytes;
use tokio::time::Instant;

use crate::site_notes::MarkId;

/// Pause before a partition is compared again of which the site refused something. It doubles with each further
/// refusal.
const FIRST_REST: Duration = Duration::from_secs(60);

/// Longest pause after a refusal.
const LONGEST_REST: Duration = Duration::from_secs(900);

/// Time after which a partition is compared again even if it has not changed here, since it may have changed at the
/// site.
const TRUSTED_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// The partitions that this node holds, each with its other owners.
pub(super) type Copies = BTreeMap<PartitionId, Vec<NodeId>>;

#[derive(Debug)]
struct Compared {
    /// Root sum of the partition's hash tree, as it was before the comparison that brought the site up to date.
    sum: Sum,
    at: Instant,
    /// When the partition was last found to still have this sum.
    seen: Instant,
}

/// A comparison that has begun. If it is interrupted, it is continued where it stopped, so that nothing at its front
/// can keep it from ever reaching its end.
#[derive(Debug)]
pub(super) struct Begun {
    /// The partition's mark when the comparison began: its end removes no later one.
    pub(super) seen: Option<MarkId>,
    /// Root sum of the partition's hash tree when the comparison began.
    pub(super) sum: Sum,
    /// The stored key after which the next page begins; `None`: at the first one.
    pub(super) after: Option<Bytes>,
    /// Whether the site refused something, so that the partition has to be compared again.
    pub(super) has_refusals: bool,
}

/// The results of comparisons with one site. See the module's description.
#[derive(Debug, Default)]
pub(super) struct Due {
    compared: BTreeMap<PartitionId, Compared>,
    held: Copies,
    down: BTreeSet<NodeId>,
    /// Partitions of which the site refused something: when their pause ends, and how long it is.
    postponed: BTreeMap<PartitionId, (Instant, Duration)>,
    interrupted: BTreeMap<PartitionId, Begun>,
}

/// Returns the key by which a node sorts the partitions that it has to compare.
///
/// Owners that compared a partition at the same time would all send what the site lacks. So each one begins with the
/// partitions that it owns first, and takes those of one rank in an order of its own.
pub(super) fn turn(placement: &Placement, own: NodeId, partition: PartitionId) -> impl Ord + use<> {
    let mut owners = placement.owners(partition).iter();
    let rank = owners.position(|owner| placement.node(*owner).id == own);
    let mut order = blake3::Hasher::new();
    order.update(own.0.as_bytes());
    order.update(&partition.0.to_le_bytes());
    (rank, *order.finalize().as_bytes())
}

impl Due {
    /// Updates the replicas that this node holds, and returns the partitions to mark. Those are the ones for which
    /// nobody knows what the site lacks: new replicas, and partitions of an owner that went down or gave up its
    /// replica, with changes that it had yet to send.
    pub(super) fn newly_due(
        &mut self,
        copies: &Copies,
        is_down: impl Fn(NodeId) -> bool,
    ) -> Vec<PartitionId> {
        let owners = copies.values().flatten().copied();
        let down: BTreeSet<_> = owners.filter(|owner| is_down(*owner)).collect();
        let has_lost = |owner: &NodeId| down.contains(owner) && !self.down.contains(owner);
        let marked = copies.iter().filter(|(partition, owners)| {
            let before = self.held.get(*partition);
            let has_left = |owner: &NodeId| !owners.contains(owner);
            before.is_none_or(|before| before.iter().any(has_left)) || owners.iter().any(has_lost)
        });
        let marked = marked.map(|(partition, _)| *partition).collect();
        self.held.clone_from(copies);
        self.compared
            .retain(|partition, _| copies.contains_key(partition));
        self.postponed
            .retain(|partition, _| copies.contains_key(partition));
        self.interrupted
            .retain(|partition, _| copies.contains_key(partition));
        self.down = down;
        marked
    }

    /// Notes that the site refused something of a partition, and lengthens its pause.
    pub(super) fn postpone(&mut self, partition: PartitionId, now: Instant) {
        let last = self.postponed.get(&partition);
        let rest = last.map_or(FIRST_REST, |(_, rest)| LONGEST_REST.min(*rest * 2));
        self.postponed.insert(partition, (now + rest, rest));
    }

    /// Returns whether a partition is still in its pause after a refusal.
    pub(super) fn rests(&self, partition: PartitionId, now: Instant) -> bool {
        let until = self.postponed.get(&partition);
        until.is_some_and(|(until, _)| now < *until)
    }

    /// Returns whether it is time to check if a partition has changed.
    pub(super) fn is_old(&self, partition: PartitionId, interval: Duration, now: Instant) -> bool {
        let compared = self.compared.get(&partition);
        compared.is_none_or(|it| now.saturating_duration_since(it.seen) >= interval)
    }

    /// Returns whether a partition is unchanged since the site had all of it, which must not be too long ago.
    pub(super) fn is_unchanged(&mut self, partition: PartitionId, sum: Sum, now: Instant) -> bool {
        let Some(compared) = self.compared.get_mut(&partition) else {
            return false;
        };
        let is_trusted = now.saturating_duration_since(compared.at) < TRUSTED_FOR;
        let is_unchanged = is_trusted && compared.sum == sum;
        if is_unchanged {
            compared.seen = now;
        }
        is_unchanged
    }

    /// Keeps a comparison that ended early, unless it has to begin at the first key again.
    pub(super) fn interrupt(&mut self, partition: PartitionId, begun: Begun) {
        if begun.after.is_some() {
            self.interrupted.insert(partition, begun);
        }
    }

    /// Returns the partition's comparison that was interrupted, to be continued; `None`: there is none.
    pub(super) fn resume(&mut self, partition: PartitionId) -> Option<Begun> {
        self.interrupted.remove(&partition)
    }

    /// Notes that the site has everything that was covered by this sum.
    pub(super) fn compared(&mut self, partition: PartitionId, sum: Sum, now: Instant) {
        let compared = Compared {
            sum,
            at: now,
            seen: now,
        };
        self.compared.insert(partition, compared);
        self.postponed.remove(&partition);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn what_is_new_here_or_was_an_owners_that_went_down_is_marked_once() {
        let [one, two] = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        let copies = Copies::from([(PartitionId(1), vec![one]), (PartitionId(2), vec![two])]);
        let mut due = Due::default();
        assert_eq!(due.newly_due(&copies, |_| false).len(), 2);
        assert!(due.newly_due(&copies, |_| false).is_empty());
        assert_eq!(due.newly_due(&copies, |node| node == two), [PartitionId(2)]);
        assert!(due.newly_due(&copies, |node| node == two).is_empty());
        assert!(due.newly_due(&copies, |_| false).is_empty());
        assert_eq!(due.newly_due(&copies, |node| node == two), [PartitionId(2)]);
    }

    #[test]
    fn what_somebody_gave_up_is_marked_and_not_what_somebody_joins() {
        let [one, two] = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        let held = |owners: &[NodeId]| Copies::from([(PartitionId(1), owners.to_vec())]);
        let mut due = Due::default();
        due.newly_due(&held(&[one]), |_| false);
        assert!(due.newly_due(&held(&[one, two]), |_| false).is_empty());
        assert_eq!(due.newly_due(&held(&[two]), |_| false), [PartitionId(1)]);
    }

    #[test]
    fn what_has_not_changed_costs_a_look_at_its_sum() {
        let (partition, now) = (PartitionId(1), Instant::now());
        let sum = Sum { hash: 5, keys: 1 };
        let mut due = Due::default();
        assert!(due.is_old(partition, HOUR, now) && !due.is_unchanged(partition, sum, now));
        due.compared(partition, sum, now);
        assert!(!due.is_old(partition, HOUR, now) && due.is_old(partition, HOUR, now + HOUR));
        assert!(due.is_unchanged(partition, sum, now + HOUR));
        assert!(!due.is_old(partition, HOUR, now + HOUR), "seen just now");
        assert!(!due.is_unchanged(partition, Sum::ZERO, now));
        let later = now + TRUSTED_FOR;
        assert!(
            !due.is_unchanged(partition, sum, later),
            "it may have changed there"
        );
    }

    #[test]
    fn a_partition_that_was_refused_rests_until_it_is_compared() {
        let (partition, now) = (PartitionId(1), Instant::now());
        let mut due = Due::default();
        due.postpone(partition, now);
        assert!(due.rests(partition, now) && !due.rests(partition, now + FIRST_REST));
        due.postpone(partition, now);
        assert!(due.rests(partition, now + FIRST_REST), "longer each time");
        due.compared(partition, Sum::ZERO, now);
        assert!(!due.rests(partition, now));
    }

    #[test]
    fn an_interrupted_comparison_goes_on_after_its_last_page_while_the_copy_is_held() {
        let partition = PartitionId(1);
        let begun = |after: Option<&'static [u8]>| Begun {
            seen: None,
            sum: Sum::ZERO,
            after: after.map(Bytes::from_static),
            has_refusals: false,
        };
        let mut due = Due::default();
        due.interrupt(partition, begun(None));
        assert!(due.resume(partition).is_none(), "it had not come far");
        due.interrupt(partition, begun(Some(b"k")));
        let resumed = due.resume(partition).unwrap();
        assert_eq!(resumed.after.as_deref(), Some(&b"k"[..]));
        assert!(due.resume(partition).is_none());
        due.interrupt(partition, resumed);
        due.newly_due(&Copies::new(), |_| false);
        assert!(due.resume(partition).is_none(), "the copy was given up");
    }
}
