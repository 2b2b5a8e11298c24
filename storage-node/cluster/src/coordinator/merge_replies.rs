//! Merges the states that several owners hold of a key: pure.

use annulus_causality::{ConflictPolicy, KeyState};

/// Merges the owners' states into one that knows all that they know; `None`: no owner has a record of the key.
pub fn merge_replies<'a>(
    states: impl IntoIterator<Item = Option<&'a KeyState>>,
    policy: ConflictPolicy,
) -> Option<KeyState> {
    let mut known = states.into_iter().flatten();
    let mut merged = known.next()?.clone();
    for state in known {
        merged.merge(state, policy);
    }
    if policy == ConflictPolicy::Lww {
        merged.reduce_lww();
    }
    Some(merged)
}

/// Returns whether a copy already holds all of `merged`, so that it needs no repair. It also needs repair if it has
/// dropped the bytes of a value that has not expired at `now_ms`, and `merged` has them.
pub fn holds(copy: Option<&KeyState>, merged: Option<&KeyState>, now_ms: u64) -> bool {
    match (copy, merged) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(copy), Some(merged)) => {
            let lacks_values = copy.lacks_values(now_ms) && merged.has_values_beyond(copy);
            merged.dominated_by(copy) && !lacks_values
        }
    }
}
