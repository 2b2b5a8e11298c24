//! Decides which reads of a busy node ask the other owners together. No I/O.
//!
//! A read goes alone while few others are under way. Otherwise it joins those that wait: they set out together as soon as
//! no group is on its way, or once there are enough of them. So the busier the node, the fewer messages and wake-ups a
//! read costs, and nobody waits for longer than the reads before take.
//!
//! Reads go alone for a while after an owner could not be reached or did not answer in time, also those that wait. So an
//! owner that hangs holds up each read only by itself.

use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of reads under way up to which each goes alone.
const FEW: usize = 8;

/// Number of waiting reads that set out at once.
const ENOUGH: usize = 16;

/// How long reads go alone after an owner has failed a group.
const CAUTION: Duration = Duration::from_secs(1);

/// The reads of one node that are under way.
#[derive(Debug)]
pub(super) struct Gathering<T> {
    under_way: AtomicUsize,
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    waiting: Vec<T>,
    /// Number of groups that are on their way.
    groups: usize,
    /// Time until which each read goes alone.
    alone_until: Option<Instant>,
}

/// A read that is under way until this is dropped.
#[derive(Debug)]
pub(super) struct UnderWay<'all>(&'all AtomicUsize);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<T> Default for Gathering<T> {
    fn default() -> Self {
        Self {
            under_way: AtomicUsize::new(0),
            state: Mutex::new(State {
                waiting: Vec::new(),
                groups: 0,
                alone_until: None,
            }),
        }
    }
}

impl<T> Gathering<T> {
    /// Counts a read. Also returns whether it is to join others.
    pub(super) fn begin(&self, now: Instant) -> (UnderWay<'_>, bool) {
        let before = self.under_way.fetch_add(1, Ordering::Relaxed);
        let joins = before >= FEW
            && self
                .state
                .lock()
                .alone_until
                .is_none_or(|until| now >= until);
        (UnderWay(&self.under_way), joins)
    }

    /// Adds a read to those that wait. Returns the group if it sets out now; once its reads are carried out,
    /// [`Self::next`] must be called.
    pub(super) fn join(&self, read: T) -> Option<Vec<T>> {
        let mut state = self.state.lock();
        state.waiting.push(read);
        if state.groups > 0 && state.waiting.len() < ENOUGH {
            return None;
        }
        state.groups += 1;
        Some(take(&mut state.waiting))
    }

    /// Ends a group, and returns the next one if reads wait. `failed`: the time, if an owner has failed the group. Reads
    /// that wait are dropped then.
    pub(super) fn next(&self, failed: Option<Instant>) -> Option<Vec<T>> {
        let mut state = self.state.lock();
        if let Some(now) = failed {
            state.alone_until = Some(now + CAUTION);
            state.waiting.clear();
        }
        if state.waiting.is_empty() {
            state.groups -= 1;
            return None;
        }
        Some(take(&mut state.waiting))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_join_others_on_a_busy_node_only() {
        let reads = Gathering::<u8>::default();
        let now = Instant::now();
        let mut few: Vec<_> = (0..FEW).map(|_| reads.begin(now)).collect();
        assert!(few.iter().all(|(_, joins)| !joins));
        assert!(reads.begin(now).1);
        few.pop();
        assert!(!reads.begin(now).1);
    }

    #[test]
    fn who_waits_sets_out_when_the_others_are_back_or_are_enough() {
        let reads = Gathering::default();
        assert_eq!(reads.join(0), Some(vec![0]));
        assert_eq!([reads.join(1), reads.join(2)], [None, None]);
        assert_eq!(reads.next(None), Some(vec![1, 2]));
        let mut groups = (0..ENOUGH).filter_map(|read| reads.join(read));
        let group = groups.next().expect("the last of them makes it enough");
        assert_eq!((group.len(), groups.next()), (ENOUGH, None));
        assert_eq!(reads.join(3), None);
        assert_eq!(reads.next(None), Some(vec![3]));
        assert_eq!([reads.next(None), reads.next(None)], [None, None]);
        assert_eq!(reads.join(4), Some(vec![4]));
    }

    #[test]
    fn reads_go_alone_for_a_while_after_an_owner_has_failed() {
        let reads = Gathering::default();
        let now = Instant::now();
        let _others: Vec<_> = (0..FEW).map(|_| reads.begin(now)).collect();
        reads.join(0);
        assert_eq!(reads.join(1), None);
        assert_eq!(reads.next(Some(now)), None, "the one that waits goes alone");
        assert!(!reads.begin(now).1);
        assert!(reads.begin(now + CAUTION).1);
    }
}
