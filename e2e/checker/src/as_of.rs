//! Lookup in lists that are sorted by time: the entry that was valid at a given time.

/// Returns the last entry before a time.
pub(crate) fn last_before<T>(sorted: &[(u64, T)], before_us: u64) -> Option<&T> {
    let until = sorted.partition_point(|(at, _)| *at < before_us);
    until.checked_sub(1).map(|last| &sorted[last].1)
}
