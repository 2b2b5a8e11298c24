//! Delivers hints when their targets are back, with one task for each target that has any (the driver).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::storage::KeyRange;
use annulus_ring::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep_until;

use super::attempts::{Attempts, Next};
use super::delivery::Page;
use super::record;
use super::store::Hints;
use super::sweeps::{RingState, Sweeps, Swept};
use crate::membership::{Liveness, MembershipView};
use crate::peer::{Peers, Reachability};
use crate::placement::PlacementStore;
use crate::tasks::Tasks;

/// Time between two checks whether a target can be reached. Changes of its liveness are noticed at once.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Pause after a pass found no more hints. Hints are counted shortly before they are written, so some may be about to
/// appear.
const SETTLES_IN: Duration = Duration::from_millis(100);

/// Delivers hints to their targets.
#[derive(Debug, Clone)]
pub struct Replayer {
    /// The hints that this node keeps.
    pub hints: Hints,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// Liveness of the other nodes.
    pub membership: MembershipView,
    /// The placement, which says which node owns what.
    pub placement: PlacementStore,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness, for pauses.
    pub randomness: Arc<dyn Randomness>,
    /// Tracks the tasks that deliver hints.
    pub tasks: Tasks,
}

/// The targets that have a running task.
type Served = Arc<Mutex<BTreeSet<NodeId>>>;

impl Replayer {
    /// Starts a task for each target that has hints, until it is dropped.
    pub async fn run(self) {
        let (mut changes, served) = (self.hints.changes(), Served::default());
        loop {
            for (target, _) in self.hints.backlog() {
                if served.lock().insert(target) {
                    let serving = self.clone().serve(target, served.clone());
                    self.tasks.until_stopped(serving);
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn serve(self, target: NodeId, served: Served) {
        let (limits, now) = (&self.hints.0.parts.limits, self.clock.now());
        let mut delivery = Delivery {
            attempts: Attempts::new(limits.replay_jitter, limits.probe_interval, now),
            cursor: None,
            left: false,
            sweeps: Sweeps::new(limits.ttl, now),
        };
        loop {
            {
                // Checked under the lock, so that a hint that is counted after this check finds the target without a
                // task, and starts one.
                let mut served = served.lock();
                if self.hints.backlog_of(target).hints == 0 {
                    served.remove(&target);
                    return;
                }
            }
            self.step(target, &mut delivery).await;
        }
    }

    async fn step(&self, target: NodeId, delivery: &mut Delivery) {
        let (now, random) = (self.clock.now(), self.randomness.u64());
        let seen = self.membership.changes();
        match delivery.attempts.next(self.is_alive(target), random, now) {
            Next::Go => self.go(target, delivery).await,
            Next::Wait(until) => {
                self.sweep(target, &mut delivery.sweeps).await;
                let until = until.min(self.clock.now() + LOOK_EVERY);
                tokio::select! {
                    biased;
                    () = self.membership.changed_since(seen) => {}
                    () = sleep_until(until) => {}
                }
            }
        }
    }

    async fn go(&self, target: NodeId, delivery: &mut Delivery) {
        let all = (target, &record::range_of(target));
        match self.deliver_page(all, true, &mut delivery.cursor).await {
            Page::Done => delivery.attempts.succeeded(),
            Page::Left => delivery.left = true,
            Page::Unreached => delivery.attempts.failed(self.clock.now()),
            Page::End if delivery.left => {
                delivery.left = false;
                delivery.attempts.failed(self.clock.now());
            }
            Page::End => sleep_until(self.clock.now() + SETTLES_IN).await,
        }
    }

    /// Handles the hints that don't need the target, if a sweep is due: those that other nodes own now, those of
    /// deleted keyspaces, and those that have expired.
    async fn sweep(&self, target: NodeId, sweeps: &mut Sweeps) {
        let Some(placement) = self.placement.current() else {
            return;
        };
        let ring = RingState {
            epoch: placement.epoch(),
            deletions: self.hints.0.parts.keyspaces.deletions(),
            is_member: self.placement.own_index(&placement).is_some(),
        };
        let Some(extent) = sweeps.due(ring, self.clock.now()) else {
            return;
        };
        let mut swept = Swept::Fully;
        for range in extent.ranges(&placement, target) {
            swept = swept.max(self.sweep_range(target, &range).await);
            if swept == Swept::BrokeOff {
                break;
            }
        }
        sweeps.ended(ring, extent, swept, self.clock.now());
    }

    async fn sweep_range(&self, target: NodeId, range: &KeyRange) -> Swept {
        let (mut cursor, mut swept) = (None, Swept::Fully);
        loop {
            match self.deliver_page((target, range), false, &mut cursor).await {
                Page::Done => {}
                Page::Left => swept = Swept::SomeLeft,
                Page::End => return swept,
                Page::Unreached => return Swept::BrokeOff,
            }
        }
    }

    /// Returns whether it makes sense to contact the target. That holds for a node that left the ring too, since its
    /// hints go to other owners.
    fn is_alive(&self, target: NodeId) -> bool {
        let placement = self.placement.current();
        let is_member = placement.is_none_or(|placement| placement.index_of(target).is_some());
        !is_member
            || self.membership.liveness(target) != Liveness::Down
                && self.peers.reachability(target) == Reachability::Connected
    }
}

/// Progress of the delivery to one target.
struct Delivery {
    attempts: Attempts,
    /// The last key that was handled in this pass.
    cursor: Option<Bytes>,
    /// Whether some hint of this pass was not accepted.
    left: bool,
    sweeps: Sweeps,
}
