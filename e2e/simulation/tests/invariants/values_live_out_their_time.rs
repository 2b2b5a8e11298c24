//! I26: a value's bytes are dropped only after its time to live is over, by a correct clock. Members expire with their
//! keys.

use annulus_causality::{Content, KeyState};
use annulus_node::simulation::Wrote;
use annulus_replica::storage::key_encoding;

use crate::broken::Broken;

/// Checks a write. `right_ms`: the correct wall time.
pub(super) fn wrote(wrote: &Wrote<'_>, right_ms: u64) -> Result<(), Broken> {
    if key_encoding::is_of_member(wrote.stored_key) {
        return Ok(());
    }
    let had = wrote.before.into_iter().flat_map(KeyState::siblings);
    let values = had.filter(|sibling| sibling.content != Content::Tombstone);
    let mut early = values.filter(|sibling| !sibling.is_expired(right_ms));
    let is_dropped = |dot| {
        let now = wrote.after.siblings().iter();
        now.into_iter()
            .any(|sibling| sibling.dot == dot && sibling.content == Content::Tombstone)
    };
    let Some(early) = early.find(|sibling| is_dropped(sibling.dot)) else {
        return Ok(());
    };
    let what = format!("{} drops {early:?} at {right_ms}", wrote.node);
    Err(Broken::new("I26 values live out their time", what).about(wrote.stored_key))
}
