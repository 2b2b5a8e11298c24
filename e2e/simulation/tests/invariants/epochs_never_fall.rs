//! I25: a node never accepts a lower epoch than it has held. I16 and I24: the placement that a node holds for an epoch
//! is the one that was issued, whatever nodes tell each other.

use std::collections::HashMap;

use annulus_ring::{NodeId, Placement, RingEpoch};

use crate::broken::Broken;

#[derive(Debug, Default)]
pub(super) struct EpochsNeverFall {
    held: HashMap<NodeId, RingEpoch>,
}

impl EpochsNeverFall {
    /// Forgets a node's epoch, because its disk was replaced by an older copy.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.held.remove(&node);
    }

    /// Records that a node holds a placement with this epoch.
    pub(super) fn holds(&mut self, node: NodeId, epoch: RingEpoch) -> Result<(), Broken> {
        let held = self.held.entry(node).or_insert(epoch);
        if epoch < *held {
            let what = format!("{node} holds epoch {epoch}, and held {held}");
            return Err(Broken::new("I25 epochs never fall", what));
        }
        *held = epoch;
        Ok(())
    }
}

/// Checks that the placement a node holds is the one that was issued for its epoch.
pub(crate) fn is_as_issued(held: &Placement, issued: &Placement) -> Result<(), Broken> {
    if held.fingerprint() == issued.fingerprint() {
        return Ok(());
    }
    let (epoch, held, issued) = (held.epoch(), held.fingerprint(), issued.fingerprint());
    let what = format!("epoch {epoch} is {held:x}, and was issued as {issued:x}");
    Err(Broken::new("I16 one placement an epoch", what))
}
