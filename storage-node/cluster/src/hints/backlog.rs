//! Accounts for the hints that are kept for each target, and decides which are dropped: pure.
//!
//! Ordinary hints are dropped when any limit is reached, with a reason. Sloppy ones are refused before they are
//! acknowledged, and never dropped afterwards.

use std::collections::BTreeMap;

use annulus_causality::HlcStamp;
use annulus_ring::{NodeId, PartitionId};

use super::limits::HintLimits;

/// Resolution in which the ages of hints are tracked, in milliseconds.
const AGE_STEP_MS: u64 = 10_000;

/// Why an ordinary hint is not kept, or is dropped. The target's partition is then marked for repair.
///
/// It converts into its name in metrics and logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum DropReason {
    /// The target has been down for longer than hints are kept (`window`).
    Window,
    /// The limit on bytes of hints is reached.
    Space,
    /// The disk of this node is nearly full.
    DiskFull,
    /// Too many hints wait in memory to be written.
    Waiting,
    /// The write is older than the hints' time to live.
    Expired,
    /// The receiver refused it, and would always do so.
    Refused,
    /// The stored hint is damaged and can't be read.
    Damaged,
    /// This node's storage failed to write it.
    Failed,
}

/// What one hint adds to the backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Item {
    /// Bytes of its key and record.
    pub(super) bytes: u64,
    pub(super) sloppy: bool,
    pub(super) written: HlcStamp,
}

/// Summary of the hints that are kept for one target.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TargetBacklog {
    /// Number of hints. Each key has at most one.
    pub hints: u64,
    /// Number of these that are sloppy.
    pub sloppy: u64,
    /// Bytes of these hints on disk.
    pub bytes: u64,
    /// When the oldest of them was written, in milliseconds since 1970, rounded down to 10 s.
    pub oldest_ms: u64,
}

/// The hints that are kept for all targets, in numbers.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    targets: BTreeMap<NodeId, Target>,
    ordinary_bytes: u64,
    sloppy_bytes: u64,
    waiting: usize,
}

#[derive(Debug, Default)]
struct Target {
    total: TargetBacklog,
    /// Number of sloppy hints per partition, for partitions that have any.
    sloppy: BTreeMap<PartitionId, u64>,
    /// Number of hints per time of writing, in steps of `AGE_STEP_MS`.
    ages: BTreeMap<u64, u64>,
    /// Since when the target has been missing writes, in milliseconds of the wall clock; `None`: it is not missing any.
    away_since_ms: Option<u64>,
}

impl Backlog {
    /// Decides whether to keep one more ordinary hint of this many bytes. If so, it counts as waiting until
    /// [`Self::no_longer_waiting`].
    pub(super) fn admit(
        &mut self,
        target: NodeId,
        bytes: u64,
        limits: &HintLimits,
        max_bytes: u64,
        now_ms: u64,
    ) -> Result<(), DropReason> {
        let away = self.targets.entry(target).or_default();
        let away_since_ms = *away.away_since_ms.get_or_insert(now_ms);
        let away_ms = now_ms.saturating_sub(away_since_ms);
        if u128::from(away_ms) > limits.window.as_millis() {
            return Err(DropReason::Window);
        }
        if self.ordinary_bytes.saturating_add(bytes) > max_bytes {
            return Err(DropReason::Space);
        }
        if self.waiting >= limits.max_waiting {
            return Err(DropReason::Waiting);
        }
        self.waiting += 1;
        Ok(())
    }

    /// Notes that an admitted hint is durable, or was dropped.
    pub(super) fn no_longer_waiting(&mut self) {
        self.waiting = self.waiting.saturating_sub(1);
    }

    /// Returns whether one more sloppy write of this many bytes can be accepted.
    pub(super) fn has_sloppy_room(&self, bytes: u64, limits: &HintLimits) -> bool {
        self.sloppy_bytes.saturating_add(bytes) <= limits.max_sloppy_bytes
    }

    /// Counts a stored hint, and removes the one that it replaces, if any. Returns whether it is the target's only one.
    pub(super) fn put(
        &mut self,
        target: NodeId,
        partition: PartitionId,
        before: Option<Item>,
        now: Item,
    ) -> bool {
        if let Some(before) = before {
            self.remove(target, partition, before);
        }
        *self.bytes_of(now) += now.bytes;
        let kept = self.targets.entry(target).or_default();
        kept.total.hints += 1;
        kept.total.bytes += now.bytes;
        *kept.ages.entry(age_step(now)).or_default() += 1;
        if now.sloppy {
            kept.total.sloppy += 1;
            *kept.sloppy.entry(partition).or_default() += 1;
        }
        kept.total.hints == 1
    }

    /// Removes a hint from the numbers.
    pub(super) fn remove(&mut self, target: NodeId, partition: PartitionId, item: Item) {
        let bytes = self.bytes_of(item);
        *bytes = bytes.saturating_sub(item.bytes);
        let Some(kept) = self.targets.get_mut(&target) else {
            return;
        };
        kept.total.hints = kept.total.hints.saturating_sub(1);
        kept.total.bytes = kept.total.bytes.saturating_sub(item.bytes);
        take_one(&mut kept.ages, &age_step(item));
        if item.sloppy {
            kept.total.sloppy = kept.total.sloppy.saturating_sub(1);
            take_one(&mut kept.sloppy, &partition);
        }
    }

    /// Estimates after a restart since when each target has been down: since its oldest hint was written. A damaged
    /// hint does not tell when that was, and counts as written in 1970.
    pub(super) fn loaded(&mut self) {
        for target in self.targets.values_mut() {
            let oldest = target.ages.keys().find(|step| **step > 0);
            target.away_since_ms = oldest.map(|step| step * AGE_STEP_MS);
        }
    }

    /// Notes that the target accepts writes again.
    pub(super) fn reached(&mut self, target: NodeId) {
        if let Some(kept) = self.targets.get_mut(&target) {
            kept.away_since_ms = None;
            if kept.total.hints == 0 {
                self.targets.remove(&target);
            }
        }
    }

    /// Returns whether any target is missing writes.
    pub(super) fn is_anyone_away(&self) -> bool {
        let mut targets = self.targets.values();
        targets.any(|kept| kept.away_since_ms.is_some())
    }

    /// Returns a summary of what is kept for a target.
    pub(super) fn of(&self, target: NodeId) -> TargetBacklog {
        self.targets.get(&target).map_or_default(Target::total)
    }

    /// Returns the targets for which hints are kept, with a summary for each.
    pub(super) fn all(&self) -> Vec<(NodeId, TargetBacklog)> {
        let kept = self.targets.iter().filter(|(_, kept)| kept.total.hints > 0);
        kept.map(|(target, kept)| (*target, kept.total())).collect()
    }

    /// Returns the total bytes of all hints.
    pub(super) fn bytes(&self) -> u64 {
        self.ordinary_bytes.saturating_add(self.sloppy_bytes)
    }

    /// Returns the number of sloppy writes of the partition that wait for their owners. While there are any, no
    /// tombstone of the partition may be removed.
    pub(super) fn sloppy_of(&self, partition: PartitionId) -> u64 {
        let targets = self.targets.values();
        let counts = targets.filter_map(|kept| kept.sloppy.get(&partition));
        counts.sum()
    }

    fn bytes_of(&mut self, item: Item) -> &mut u64 {
        if item.sloppy {
            &mut self.sloppy_bytes
        } else {
            &mut self.ordinary_bytes
        }
    }
}

impl Target {
    fn total(&self) -> TargetBacklog {
        let oldest = self.ages.keys().next();
        TargetBacklog {
            oldest_ms: oldest.map_or(0, |step| step * AGE_STEP_MS),
            ..self.total
        }
    }
}

fn age_step(item: Item) -> u64 {
    item.written.ms() / AGE_STEP_MS
}

fn take_one<K: Ord>(counts: &mut BTreeMap<K, u64>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    const MAX: u64 = 1000;

    fn node(number: u128) -> NodeId {
        NodeId(Uuid::from_u128(number))
    }

    fn limits() -> HintLimits {
        HintLimits {
            window: Duration::from_secs(60),
            max_sloppy_bytes: 500,
            max_waiting: 3,
            ..HintLimits::default()
        }
    }

    fn item(bytes: u64, sloppy: bool, ms: u64) -> Item {
        Item {
            bytes,
            sloppy,
            written: HlcStamp::at_ms(ms),
        }
    }

    #[test]
    fn each_bound_ends_what_is_kept_and_says_so() {
        let mut backlog = Backlog::default();
        let mut admit = |bytes, now_ms| backlog.admit(node(1), bytes, &limits(), MAX, now_ms);
        assert_eq!(admit(MAX + 1, 0), Err(DropReason::Space));
        assert_eq!(admit(MAX, 60_000), Ok(()));
        assert_eq!(admit(1, 60_001), Err(DropReason::Window));
        backlog.reached(node(1));
        let mut admit = |now_ms| backlog.admit(node(1), 1, &limits(), MAX, now_ms);
        assert_eq!([admit(60_001), admit(60_001)], [Ok(()), Ok(())]);
        assert_eq!(admit(60_001), Err(DropReason::Waiting));
        backlog.no_longer_waiting();
        assert_eq!(backlog.admit(node(2), 1, &limits(), MAX, 0), Ok(()));
    }

    #[test]
    fn sloppy_writes_have_a_bound_of_their_own() {
        let mut backlog = Backlog::default();
        backlog.put(node(1), PartitionId(1), None, item(MAX, false, 0));
        assert!(backlog.has_sloppy_room(500, &limits()));
        assert!(!backlog.has_sloppy_room(501, &limits()));
        backlog.put(node(1), PartitionId(2), None, item(500, true, 0));
        assert!(!backlog.has_sloppy_room(1, &limits()));
        let of = |partition| backlog.sloppy_of(PartitionId(partition));
        assert_eq!((of(2), of(1)), (1, 0));
    }

    #[test]
    fn after_a_start_the_oldest_hint_tells_since_when_its_target_is_away() {
        let mut backlog = Backlog::default();
        backlog.put(node(1), PartitionId(1), None, item(1, false, 40_000));
        backlog.put(node(1), PartitionId(1), None, item(1, false, 90_000));
        assert_eq!(backlog.of(node(1)).oldest_ms, 40_000);
        let damaged = item(1, false, 0);
        backlog.put(node(1), PartitionId(1), None, damaged);
        backlog.loaded();
        let mut admit = |now_ms| backlog.admit(node(1), 1, &limits(), MAX, now_ms);
        assert_eq!(admit(100_000), Ok(()));
        assert_eq!(admit(100_001), Err(DropReason::Window));
    }

    #[derive(Debug, Clone)]
    enum Step {
        Put(u64, bool, u64),
        Remove(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => (1..200_u64, any::<bool>(), 0..100_000_u64).prop_map(|(b, s, ms)| Step::Put(b, s, ms)),
            2 => any::<usize>().prop_map(Step::Remove),
        ]
    }

    proptest! {
        /// After any sequence of changes, the totals equal the sums over the hints that are kept.
        #[test]
        fn the_sums_are_those_of_what_is_kept(steps in prop::collection::vec(step(), 0..60)) {
            let (mut backlog, mut model) = (Backlog::default(), Vec::new());
            for step in steps {
                match step {
                    Step::Put(bytes, sloppy, ms) => {
                        let (target, partition) = (node(u128::from(bytes % 3)), PartitionId(u16::try_from(ms % 4).unwrap()));
                        let item = item(bytes, sloppy, ms);
                        backlog.put(target, partition, None, item);
                        model.push((target, partition, item));
                    }
                    Step::Remove(at) if !model.is_empty() => {
                        let (target, partition, item) = model.remove(at % model.len());
                        backlog.remove(target, partition, item);
                    }
                    Step::Remove(_) => {}
                }
            }
            for target in (0..3).map(node) {
                let kept: Vec<_> = model.iter().filter(|(other, _, _)| *other == target).collect();
                let total = backlog.of(target);
                prop_assert_eq!(total.hints, kept.len() as u64);
                prop_assert_eq!(total.bytes, kept.iter().map(|(_, _, item)| item.bytes).sum::<u64>());
                let oldest = kept.iter().map(|(_, _, item)| item.written.ms() / AGE_STEP_MS * AGE_STEP_MS).min();
                prop_assert_eq!(total.oldest_ms, oldest.unwrap_or(0));
            }
            prop_assert_eq!(backlog.bytes(), model.iter().map(|(_, _, item)| item.bytes).sum::<u64>());
            for partition in (0..4).map(PartitionId) {
                let sloppy = model.iter().filter(|(_, other, item)| *other == partition && item.sloppy);
                prop_assert_eq!(backlog.sloppy_of(partition), sloppy.count() as u64);
            }
        }

        /// Whatever is offered, what is admitted never exceeds the limits on bytes and on waiting hints.
        #[test]
        fn what_is_admitted_fits(offers in prop::collection::vec((1..300_u64, any::<bool>()), 0..60)) {
            let mut backlog = Backlog::default();
            let mut waiting = Vec::new();
            for (bytes, settles) in offers {
                if backlog.admit(node(1), bytes, &limits(), MAX, 0).is_ok() {
                    waiting.push(bytes);
                }
                prop_assert!(waiting.len() <= limits().max_waiting);
                if settles && let Some(bytes) = waiting.pop() {
                    backlog.no_longer_waiting();
                    backlog.put(node(1), PartitionId(0), None, item(bytes, false, 0));
                }
                let most = MAX + 300 * limits().max_waiting as u64;
                prop_assert!(backlog.of(node(1)).bytes <= most);
            }
        }
    }
}
