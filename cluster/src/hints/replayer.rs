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

/// Everything that a `Replayer` is built from.
#[derive(Debug)]
pub struct ReplayerParts {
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

/// Delivers hints to their targets. Clones share the same state.
#[derive(Clone)]
pub struct Replayer(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) parts: ReplayerParts,
    /// The targets that have a running task.
    served: Mutex<BTreeSet<NodeId>>,
}

impl Replayer {
    /// Creates a replayer. It delivers nothing before [`Self::run`].
    pub fn new(parts: ReplayerParts) -> Self {
        Self(Arc::new(Inner {
            parts,
            served: Mutex::default(),
        }))
    }

    /// Starts a task for each target that has hints, until it is dropped.
    pub async fn run(self) {
        let mut changes = self.0.parts.hints.changes();
        loop {
            for (target, _) in self.0.parts.hints.backlog() {
                self.serve(target);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn serve(&self, target: NodeId) {
        if !self.0.served.lock().insert(target) {
            return;
        }
        let serving = self.clone().serve_to_the_end(target);
        self.0.parts.tasks.until_stopped(serving);
    }

    async fn serve_to_the_end(self, target: NodeId) {
        let mut delivery = Delivery {
            attempts: Attempts::new(
                self.0.parts.hints.0.limits.replay_jitter,
                self.0.parts.hints.0.limits.probe_interval,
                self.0.parts.clock.now(),
            ),
            cursor: None,
            left: false,
            sweeps: Sweeps::new(self.0.parts.hints.0.limits.ttl, self.0.parts.clock.now()),
        };
        loop {
            {
                // Checked under the lock, so that a hint that is counted after this check finds the target without a
                // task, and starts one.
                let mut served = self.0.served.lock();
                if self.0.parts.hints.backlog_of(target).hints == 0 {
                    served.remove(&target);
                    return;
                }
            }
            self.step(target, &mut delivery).await;
        }
    }

    async fn step(&self, target: NodeId, delivery: &mut Delivery) {
        let (now, random) = (self.0.parts.clock.now(), self.0.parts.randomness.u64());
        let seen = self.0.parts.membership.changes();
        match delivery.attempts.next(self.is_alive(target), random, now) {
            Next::Go => self.go(target, delivery).await,
            Next::Wait(until) => {
                self.sweep(target, &mut delivery.sweeps).await;
                let until = until.min(self.0.parts.clock.now() + LOOK_EVERY);
                tokio::select! {
                    biased;
                    () = self.0.parts.membership.changed_since(seen) => {}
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
            Page::Unreached => delivery.attempts.failed(self.0.parts.clock.now()),
            Page::End if delivery.left => {
                delivery.left = false;
                delivery.attempts.failed(self.0.parts.clock.now());
            }
            Page::End => sleep_until(self.0.parts.clock.now() + SETTLES_IN).await,
        }
    }

    /// Handles the hints that don't need the target, if a sweep is due: those that other nodes own now, those of
    /// deleted keyspaces, and those that have expired.
    async fn sweep(&self, target: NodeId, sweeps: &mut Sweeps) {
        let parts = &self.0.parts;
        let Some(placement) = parts.placement.current() else {
            return;
        };
        let ring = RingState {
            epoch: placement.epoch(),
            deletions: parts.hints.0.keyspaces.deletions(),
            is_member: parts.placement.own_index(&placement).is_some(),
        };
        let Some(extent) = sweeps.due(ring, parts.clock.now()) else {
            return;
        };
        let mut swept = Swept::Fully;
        for range in extent.ranges(&placement, target) {
            swept = swept.max(self.sweep_range(target, &range).await);
            if swept == Swept::BrokeOff {
                break;
            }
        }
        sweeps.ended(ring, extent, swept, parts.clock.now());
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
        let is_member = self
            .0
            .parts
            .placement
            .current()
            .is_none_or(|placement| placement.index_of(target).is_some());
        !is_member
            || self.0.parts.membership.liveness(target) != Liveness::Down
                && self.0.parts.peers.reachability(target) == Reachability::Connected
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
