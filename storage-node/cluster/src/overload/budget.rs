//! The budget for the memory that clients can make a node hold.
//!
//! The budget is a fixed part of the container's memory limit, cut into shares: for requests, responses and so on. So
//! none can take the memory that another needs to finish. The same two rules hold in each share:
//! - large reservations leave a quarter to small ones;
//! - while half of what large ones may have is taken, a client that keeps the node waiting for [`GRACE`] loses what it holds.
//!
//! So stalled clients can't keep more than half of a share, however many they are.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::sync::{Mutex, Notify};

/// Time for which a client may keep the node waiting while memory is short.
pub const GRACE: Duration = Duration::from_secs(2);

/// Largest reservation that may use all of a share, in bytes.
const SMALL: usize = 16 << 10;

/// The memory that the default sizes are made for, in MiB.
const USUAL_MIB: usize = 2048;

/// The memory limit of this process's control group, in MiB, if it is below the usual one.
static LIMIT_MIB: LazyLock<usize> = LazyLock::new(|| {
    let limit = || {
        let (mut system, own) = (System::new().ok()?, sysinfo::get_current_pid().ok()?);
        let nothing = ProcessRefreshKind::nothing().without_tasks();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[own]), false, nothing);
        usize::try_from(system.process(own)?.cgroup_limits()?.total_memory >> 20).ok()
    };
    limit().unwrap_or(USUAL_MIB).min(USUAL_MIB)
});

/// Scales a size that is made for 2 GiB of memory down to the container's limit. Returns bytes.
pub fn within_memory_limit(usual_mib: usize) -> usize {
    (usual_mib * *LIMIT_MIB / USUAL_MIB).max(1) << 20
}

/// One share of the budget. Clones are the same share.
#[derive(Debug, Clone)]
pub struct Budget(Arc<Share>);

#[derive(Debug)]
struct Share {
    limit: usize,
    taken: AtomicUsize,
    /// Locked by the first of those who wait, so that they get memory in turn.
    turn: Mutex<()>,
    freed: Notify,
    is_short: Notify,
}

impl Share {
    fn half(&self) -> usize {
        Budget::largest(self.limit) / 2
    }
}

/// Bytes that are taken from a [`Budget`] until this is dropped.
#[derive(Debug)]
pub struct Permit {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    /// Creates a share of this many bytes.
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Share {
            limit,
            taken: AtomicUsize::new(0),
            turn: Mutex::default(),
            freed: Notify::new(),
            is_short: Notify::new(),
        }))
    }

    /// Creates a share of which large reservations may take this many bytes.
    pub fn for_large(bytes: usize) -> Self {
        Self::new(bytes + bytes / 3)
    }

    /// Returns the most that large reservations may take of a share of this size.
    pub const fn largest(limit: usize) -> usize {
        limit - limit / 4
    }

    /// Returns the size of the share.
    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// Returns what a large reservation could take now.
    pub fn free_for_large(&self) -> usize {
        Self::largest(self.0.limit).saturating_sub(self.0.taken.load(Ordering::SeqCst))
    }

    /// Whether half of what large reservations may have is taken.
    pub fn is_short(&self) -> bool {
        self.0.taken.load(Ordering::SeqCst) >= self.0.half()
    }

    /// Waits until [`Self::is_short`].
    pub async fn runs_short(&self) {
        let notified = self.0.is_short.notified();
        if !self.is_short() {
            notified.await;
        }
    }

    /// Waits until one of these shares is short; for ever if there are none.
    pub async fn any_runs_short(shares: &[Self]) {
        let mut short: FuturesUnordered<_> = shares.iter().map(Self::runs_short).collect();
        if short.next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns a permit for no bytes, which can grow.
    pub fn nothing(&self) -> Permit {
        let budget = self.clone();
        Permit { budget, bytes: 0 }
    }

    /// Takes this many bytes; `None` if there are too few.
    pub fn try_take(&self, bytes: usize) -> Option<Permit> {
        let mut permit = self.nothing();
        permit.try_resize(bytes).then_some(permit)
    }

    /// Waits until this many bytes can be taken, or all that a large reservation may have.
    pub async fn take(&self, bytes: usize) -> Permit {
        let bytes = bytes.min(Self::largest(self.0.limit));
        let is_first = bytes <= SMALL || self.0.turn.try_lock().is_ok();
        if let Some(permit) = is_first.then(|| self.try_take(bytes)).flatten() {
            return permit;
        }
        let _turn = self.0.turn.lock().await;
        loop {
            if let Some(permit) = self.try_take(bytes) {
                return permit;
            }
            self.0.freed.notified().await;
        }
    }
}

impl Permit {
    /// Returns the number of bytes that are taken.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes or gives back bytes, so that the permit has this many. Returns `false` if there are too few.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let share = &self.budget.0;
        if bytes < self.bytes {
            share.taken.fetch_sub(self.bytes - bytes, Ordering::SeqCst);
            share.freed.notify_one();
        } else if bytes > self.bytes {
            let (more, half) = (bytes - self.bytes, share.half());
            let most = if bytes > SMALL {
                Budget::largest(share.limit)
            } else {
                share.limit
            };
            let add = |taken: usize| taken.checked_add(more).filter(|sum| *sum <= most);
            let Ok(before) = share
                .taken
                .try_update(Ordering::SeqCst, Ordering::SeqCst, add)
            else {
                return false;
            };
            if before < half && before + more >= half {
                share.is_short.notify_waiters();
            }
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn large_reservations_leave_a_quarter_to_small_ones_however_they_grow() {
        let budget = Budget::new(4 * MIB);
        let mut large = budget.try_take(3 * MIB).unwrap();
        let mut small = budget.try_take(SMALL).unwrap();
        assert!(!small.try_resize(SMALL + 1) && !large.try_resize(3 * MIB + 1));
        let rest: Vec<_> = std::iter::from_fn(|| budget.try_take(SMALL)).collect();
        assert_eq!(rest.len(), MIB / SMALL - 1);
        drop((large, small, rest));
        assert_eq!(budget.free_for_large(), 3 * MIB);
    }

    #[test]
    fn large_reservations_wait_in_turn_and_small_ones_pass_them() {
        let budget = Budget::new(4 * MIB);
        let mut short = pin!(budget.runs_short());
        assert!(short.as_mut().now_or_never().is_none());
        let held = budget.try_take(2 * MIB).unwrap();
        assert!(short.now_or_never().is_some());

        let (mut first, mut second) = (pin!(budget.take(9 * MIB)), pin!(budget.take(MIB)));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        assert!(budget.take(SMALL).now_or_never().is_some());
        drop(held);
        assert_eq!(first.now_or_never().unwrap().bytes(), 3 * MIB);
        assert!(second.now_or_never().is_some());
    }
}
