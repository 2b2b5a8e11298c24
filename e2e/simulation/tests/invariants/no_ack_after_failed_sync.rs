//! I22: after a failed fsync the process acknowledges nothing any more: it accepts no new data, and reports nothing
//! about the content of its disk.

use annulus_node::simulation::{Answered, Served};

use crate::broken::Broken;

pub(super) fn served(served: &Served) -> Result<(), Broken> {
    if !served.log_had_failed || !matches!(served.answer, Answered::Merged | Answered::Written) {
        return Ok(());
    }
    let what = format!(
        "{}'s log has failed, and it answers {:?}",
        served.node, served.answer
    );
    Err(Broken::new("I22 no ack after a failed sync", what))
}
