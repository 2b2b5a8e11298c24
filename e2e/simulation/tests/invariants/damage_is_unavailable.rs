//! I10: a vnode that can't prove its data is intact answers "unavailable", never "not found".

use annulus_node::simulation::{Answered, Served};

use crate::broken::Broken;

pub(super) fn served(served: &Served) -> Result<(), Broken> {
    // Only requests that arrived after the damage are checked, because a record that was read before may be answered
    // later. Writes are left out, as another owner may have handled them.
    if !served.is_damaged || served.answer == Answered::Written {
        return Ok(());
    }
    let what = format!(
        "{}'s record is damaged, and it answers {:?}",
        served.node, served.answer
    );
    Err(Broken::new("I10 damage is unavailable", what))
}
