//! I3: a key's clock on a node never shrinks while the node runs. Nor does its ballot, in `strong` keyspaces, whose
//! owners agree on each change.

use annulus_node::simulation::Wrote;

use super::knows;
use crate::broken::Broken;

pub(super) struct ClocksNeverShrink;

impl ClocksNeverShrink {
    pub(super) fn wrote(wrote: &Wrote<'_>) -> Result<(), Broken> {
        match wrote.before {
            Some(before) if !knows(wrote.stored_key, wrote.after, before.clock()) => {
                let what = format!(
                    "{} forgets: {before:?} became {:?}",
                    wrote.node, wrote.after
                );
                Err(Broken::new("I3 clocks never shrink", what).about(wrote.stored_key))
            }
            _ => Ok(()),
        }
    }
}
