//! Decides which owner handles a tombstone: pure.
//!
//! The first live owner in the preference list removes it from all owners, from itself last. So if the removal is
//! interrupted, the tombstone stays where it is looked for. Something may remain on other owners (an old copy that
//! arrived late, or a removal that a crash undid), so each next owner takes its turn some time later. Two owners that
//! handle the same key at the same time do no harm: one of them finds it changed.
//!
//! Reads and anti-entropy do not copy an old tombstone to an owner without a record, which would undo a removal. They
//! do copy it while nothing can be removed: an owner is down, the partition moves, or another site holds the removal
//! up. The tombstone of a typed key is always copied, because only with it can an owner drop the deleted members.

use std::time::Duration;

/// Returns whether it is an owner's turn. `place`: number of live owners before it; `overdue`: for how long the
/// tombstone could have been removed; `patience`: how long each owner leaves it to those before.
pub(super) fn is_on(place: usize, overdue: Duration, patience: Duration) -> bool {
    let place = u32::try_from(place).unwrap_or(u32::MAX);
    overdue >= patience.saturating_mul(place)
}

/// Returns the number of live owners before `own` in the preference list; `None`: it is no owner.
pub fn place<T: Copy + PartialEq>(
    owners: &[T],
    own: T,
    is_live: impl Fn(T) -> bool,
) -> Option<usize> {
    let at = owners.iter().position(|owner| *owner == own)?;
    Some(owners[..at].iter().filter(|owner| is_live(**owner)).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_live_owner_begins() {
        let owners = ['a', 'b', 'c'];
        let all = |_| true;
        assert_eq!(place(&owners, 'a', all), Some(0));
        assert_eq!(place(&owners, 'c', all), Some(2));
        assert_eq!(place(&owners, 'b', |owner| owner != 'a'), Some(0));
        assert_eq!(place(&owners, 'd', all), None);
    }

    #[test]
    fn the_others_wait_one_after_the_other() {
        let second = Duration::from_secs(1);
        assert!(is_on(0, Duration::ZERO, second));
        assert!(!is_on(1, second / 2, second));
        assert!(is_on(1, second, second));
        assert!(!is_on(2, second, second));
        assert!(is_on(2, 2 * second, second));
    }
}
