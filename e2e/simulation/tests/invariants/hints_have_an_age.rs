//! I7, for hints: no node accepts a hint that is older than its time to live, by the receiver's own clock. By then, the
//! tombstone that deleted its value may have been removed.

use std::time::Duration;

use annulus_node::simulation::HintTaken;

use crate::broken::Broken;

pub(super) fn taken(taken: &HintTaken, ttl: Duration) -> Result<(), Broken> {
    if u128::from(taken.age_ms) <= ttl.as_millis() {
        return Ok(());
    }
    let HintTaken { node, age_ms } = taken;
    let what = format!("{node} took a hint that was {age_ms} ms old; hints live for {ttl:?}");
    Err(Broken::new("I7 hints have an age", what))
}
