//! Comparison of the copies that the owners of a key hold.

use annulus_causality::KeyState;

/// Returns whether all copies are the same: no merge would change any of them. `None` is an owner without a record of
/// the key.
pub fn are_same<'a>(copies: impl IntoIterator<Item = Option<&'a KeyState>>) -> bool {
    let copies: Vec<_> = copies.into_iter().collect();
    copies.array_windows().all(|pair| match pair {
        [Some(one), Some(other)] => one.same_as(other),
        [None, None] => true,
        _ => false,
    })
}
