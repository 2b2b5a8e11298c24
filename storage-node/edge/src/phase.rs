//! The phase of a node's life, which readiness, health checks and the status report.

use annulus_proto::admin::v1::NodePhase;
use tokio::sync::watch;

/// Phase of a node's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Listening, until it has a placement of this cluster, vouches for its disk, and knows the keyspaces.
    WaitingForPlacement,
    /// Serving requests.
    Serving,
    /// Finishing its current requests before it stops.
    Draining {
        /// Whether it served until then. If not, it still refuses requests for keys.
        has_served: bool,
    },
    /// Serving only the admin port until it stops, because the disk holds another ring than the node runs for.
    OtherRing,
}

impl Phase {
    /// Returns the phase as the protocol encodes it.
    pub fn to_wire(self) -> NodePhase {
        match self {
            Self::WaitingForPlacement | Self::OtherRing => NodePhase::WaitingForPlacement,
            Self::Serving => NodePhase::Serving,
            Self::Draining { .. } => NodePhase::Draining,
        }
    }

    /// Returns the phase's name for humans.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::WaitingForPlacement => "waiting_for_placement",
            Self::Serving => "serving",
            Self::Draining { .. } => "draining",
            Self::OtherRing => "disk_of_another_ring",
        }
    }
}

/// Holder of the node's phase. Only the composition root changes it. It never leaves `Draining` or `OtherRing`.
#[derive(Debug)]
pub struct PhaseSetter(watch::Sender<Phase>);

impl Default for PhaseSetter {
    fn default() -> Self {
        Self(watch::Sender::new(Phase::WaitingForPlacement))
    }
}

impl PhaseSetter {
    /// Returns the present phase.
    pub fn get(&self) -> Phase {
        *self.0.borrow()
    }

    /// Returns a receiver of the phase and its changes.
    pub fn subscribe(&self) -> watch::Receiver<Phase> {
        self.0.subscribe()
    }

    /// Changes the phase to `next`, unless it is a final one.
    pub fn set(&self, next: Phase) {
        self.0.send_if_modified(|phase| {
            let changes =
                !matches!(*phase, Phase::Draining { .. } | Phase::OtherRing) && *phase != next;
            if changes {
                *phase = next;
            }
            changes
        });
    }
}
