//! Decides which partition has to be compared with another site next: pure.
//!
//! | when | which | what of it |
//! |---|---|---|
//! | at once | marked ones: new here, of an owner that went down, mends or left, or with more changes than could be noted | all |
//! | at once | all, if the site may have lost data: it has started anew, or created a keyspace again | all |
//! | after a pause | those of which the site refused something when all was compared | all |
//! | once an interval, in turns | the others | what has changed |
//! | once a week | the others | all |

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_ring::{NodeId, PartitionId, Placement};
use bytes::Bytes;
use tokio::time::Instant;

use crate::site_notes::MarkId;

/// Pause before a partition is compared again of which the site refused something. It doubles with each further
/// refusal. It is short, because most refusals pass: a keyspace is new, or an owner restarts.
const FIRST_REST: Duration = Duration::from_secs(5);

/// Longest pause after a refusal.
const LONGEST_REST: Duration = Duration::from_mins(15);

/// Time after which a partition is compared again even if it has not changed here, since it may have changed at the
/// site.
const TRUSTED_FOR: Duration = Duration::from_hours(7 * 24);

/// The partitions that this node holds, each with its other owners.
pub(super) type Copies = BTreeMap<PartitionId, Vec<NodeId>>;

/// Why another owner may not send what it wrote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    Down,
    /// The owner's copies are being mended. It may have lost its disk, and be back before it counted as down.
    Mending,
}

/// A comparison that has begun. If it is interrupted, it is continued where it stopped, so that nothing at its front
/// can keep it from ever reaching its end.
#[derive(Debug)]
pub(super) struct Begun {
    /// The partition's mark when the comparison began: its end removes no later one.
    pub(super) seen: Option<MarkId>,
    /// The stored key after which the next page begins; `None`: at the first one.
    pub(super) after: Option<Bytes>,
    /// Whether the site refused something, so that the partition has to be compared again.
    pub(super) has_refusals: bool,
}

/// The results of comparisons with one site.
#[derive(Debug, Default)]
pub(super) struct Due {
    /// Partitions of which the site has all but what has changed since, and when they were compared as a whole.
    compared: BTreeMap<PartitionId, Instant>,
    /// When the turns began, and when they were last given out.
    turns: Option<(Instant, Instant)>,
    held: Copies,
    troubles: BTreeMap<NodeId, Trouble>,
    /// Partitions of which the site refused something: when their pause ends, and how long it is.
    postponed: BTreeMap<PartitionId, (Instant, Duration)>,
    interrupted: BTreeMap<PartitionId, Begun>,
}

/// Returns the key by which a node sorts the partitions that it compares.
///
/// Owners that compared a partition at the same time would all send what the site lacks. So each one begins with the
/// partitions that it owns first, and takes those of one rank in an order of its own.
pub(super) fn turn(placement: &Placement, own: NodeId, partition: PartitionId) -> impl Ord + use<> {
    let rank = placement.owner_ids(partition).position(|id| id == own);
    let mut order = blake3::Hasher::new();
    order.update(own.0.as_bytes());
    order.update(&partition.0.to_le_bytes());
    (rank, *order.finalize().as_bytes())
}

impl Due {
    /// Updates the replicas that this node holds, and returns the partitions to mark. Those are the ones for which
    /// nobody knows what the site lacks: new replicas, and partitions of an owner that has a new trouble or gave up
    /// its replica, with changes that it had yet to send.
    pub(super) fn newly_due(
        &mut self,
        copies: &Copies,
        trouble: impl Fn(NodeId) -> Option<Trouble>,
    ) -> Vec<PartitionId> {
        let owners = copies.values().flatten().copied();
        let troubles = owners.filter_map(|owner| Some((owner, trouble(owner)?)));
        let troubles: BTreeMap<_, _> = troubles.collect();
        let has_lost = |owner: &NodeId| {
            troubles.contains_key(owner) && troubles.get(owner) != self.troubles.get(owner)
        };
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
        self.troubles = troubles;
        marked
    }

    /// Returns the partitions that this node held at the last update.
    pub(super) fn held(&self) -> impl Iterator<Item = PartitionId> {
        self.held.keys().copied()
    }

    /// Notes that the site refused something of a partition, and lengthens its pause. Then all of it is due.
    pub(super) fn postpone(&mut self, partition: PartitionId, now: Instant) {
        self.compared.remove(&partition);
        let last = self.postponed.get(&partition);
        let rest = last.map_or(FIRST_REST, |(_, rest)| LONGEST_REST.min(*rest * 2));
        self.postponed.insert(partition, (now + rest, rest));
    }

    /// Returns whether a partition is still in its pause after a refusal.
    pub(super) fn rests(&self, partition: PartitionId, now: Instant) -> bool {
        let until = self.postponed.get(&partition);
        until.is_some_and(|(until, _)| now < *until)
    }

    /// Returns whether the site had all of a partition not too long ago, so that only changes have to be compared.
    pub(super) fn is_known(&self, partition: PartitionId, now: Instant) -> bool {
        let compared = self.compared.get(&partition);
        compared.is_some_and(|at| now.saturating_duration_since(*at) < TRUSTED_FOR)
    }

    /// Returns the known partitions whose turn has come since the last call.
    ///
    /// Each one has a turn once an interval. The turns are spread evenly in this `order`, so that neither site has all the
    /// work at once.
    pub(super) fn in_turn<K: Ord>(
        &mut self,
        order: impl Fn(PartitionId) -> K,
        interval: Duration,
        now: Instant,
    ) -> Vec<PartitionId> {
        let mut partitions: Vec<_> = self.held.keys().copied().collect();
        let count = partitions.len() as u128;
        let (began, last) = self.turns.unwrap_or((now, now));
        self.turns = Some((began, now));
        let passed = |at: Instant| (at - began).as_nanos() * count / interval.as_nanos().max(1);
        let (first, due) = (passed(last), passed(now) - passed(last));
        if due == 0 {
            return Vec::new();
        }
        partitions.sort_by_cached_key(|partition| order(*partition));
        let is_in_turn = |place: u128| (place + count - first % count) % count < due;
        let places = (0..).zip(partitions);
        let due = places.filter(|(place, it)| is_in_turn(*place) && self.is_known(*it, now));
        due.map(|(_, partition)| partition).collect()
    }

    /// Forgets what was compared of a partition, so that all of it is due.
    pub(super) fn begin_anew(&mut self, partition: PartitionId) {
        self.compared.remove(&partition);
        self.interrupted.remove(&partition);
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

    /// Notes that the site has all that the partition held when its comparison began.
    pub(super) fn compared(&mut self, partition: PartitionId, now: Instant) {
        self.compared.insert(partition, now);
        self.postponed.remove(&partition);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn what_is_new_here_or_was_an_owners_with_a_new_trouble_is_marked_once() {
        let [one, two] = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        let copies = Copies::from([(PartitionId(1), vec![one]), (PartitionId(2), vec![two])]);
        let mut due = Due::default();
        let has = |trouble| move |node| (node == two).then_some(trouble);
        let (down, mending) = (has(Trouble::Down), has(Trouble::Mending));
        assert_eq!(due.newly_due(&copies, |_| None).len(), 2);
        assert!(due.newly_due(&copies, |_| None).is_empty());
        assert_eq!(due.newly_due(&copies, mending), [PartitionId(2)]);
        assert!(due.newly_due(&copies, mending).is_empty());
        assert_eq!(due.newly_due(&copies, down), [PartitionId(2)]);
        assert!(due.newly_due(&copies, down).is_empty());
        assert!(due.newly_due(&copies, |_| None).is_empty());
        assert_eq!(due.newly_due(&copies, down), [PartitionId(2)]);
    }

    #[test]
    fn what_somebody_gave_up_is_marked_and_not_what_somebody_joins() {
        let [one, two] = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        let held = |owners: &[NodeId]| Copies::from([(PartitionId(1), owners.to_vec())]);
        let mut due = Due::default();
        due.newly_due(&held(&[one]), |_| None);
        assert!(due.newly_due(&held(&[one, two]), |_| None).is_empty());
        assert_eq!(due.newly_due(&held(&[two]), |_| None), [PartitionId(1)]);
    }

    #[test]
    fn a_partition_is_due_as_a_whole_at_first_after_a_refusal_and_after_a_week() {
        let (partition, now) = (PartitionId(1), Instant::now());
        let mut due = Due::default();
        assert!(!due.is_known(partition, now));
        due.compared(partition, now);
        assert!(due.is_known(partition, now + HOUR));
        assert!(!due.is_known(partition, now + TRUSTED_FOR));
        due.postpone(partition, now);
        assert!(!due.is_known(partition, now));
    }

    #[test]
    fn known_partitions_have_one_turn_an_interval_and_not_all_at_once() {
        let (mut due, now) = (Due::default(), Instant::now());
        let copies = (0..4).map(|id| (PartitionId(id), Vec::new()));
        due.newly_due(&copies.collect(), |_| None);
        for id in [0, 1, 3] {
            due.compared(PartitionId(id), now);
        }
        let after = |due: &mut Due, quarters: u32| {
            let turns = due.in_turn(|it| it.0, HOUR, now + HOUR * quarters / 4);
            turns.iter().map(|it| it.0).collect::<Vec<_>>()
        };
        let expected: [(u32, &[u16]); 5] = [
            (0, &[]),
            (1, &[0]),
            (3, &[1]),
            (5, &[0, 3]),
            (40, &[0, 1, 3]),
        ];
        for (quarters, partitions) in expected {
            assert_eq!(after(&mut due, quarters), partitions, "{quarters}");
        }
    }

    #[test]
    fn a_partition_that_was_refused_rests_until_it_is_compared() {
        let (partition, now) = (PartitionId(1), Instant::now());
        let mut due = Due::default();
        due.postpone(partition, now);
        assert!(due.rests(partition, now) && !due.rests(partition, now + FIRST_REST));
        due.postpone(partition, now);
        assert!(due.rests(partition, now + FIRST_REST), "longer each time");
        due.compared(partition, now);
        assert!(!due.rests(partition, now));
    }

    #[test]
    fn an_interrupted_comparison_goes_on_after_its_last_page_while_the_copy_is_held() {
        let partition = PartitionId(1);
        let begun = |after: Option<&'static [u8]>| Begun {
            seen: None,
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
        due.newly_due(&Copies::new(), |_| None);
        assert!(due.resume(partition).is_none(), "the copy was given up");
    }
}
