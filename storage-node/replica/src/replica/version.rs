//! The version that `lww` keyspaces show to clients: an integer that grows with every successful write.
//!
//! It is the winning value's hybrid logical timestamp, reduced to fit a JSON number: 41 bits of milliseconds since
//! 2024 and 12 bits of logical counter, so it stays below 2^53 until 2093. It identifies the value, is the same on
//! every replica, and is ordered exactly as "last" in "last writer wins". The sum of a clock's counters would not be:
//! an owner that missed a write could create a lower sum than that write had.

use annulus_causality::{HlcStamp, KeyState};

/// The time 2024-01-01T00:00:00Z, in milliseconds since 1970.
const ORIGIN_MS: u64 = 1_704_067_200_000;

const LOGICAL_BITS: u32 = 12;

/// Largest logical counter that fits into a version; replicas create no timestamps with a higher one.
const LOGICAL_MAX: u16 = (1 << LOGICAL_BITS) - 1;

/// Returns the version of a write with this timestamp.
pub fn version_at(stamp: HlcStamp) -> u64 {
    let since_origin = stamp.ms().saturating_sub(ORIGIN_MS);
    (since_origin << LOGICAL_BITS) | u64::from(stamp.logical().min(LOGICAL_MAX))
}

/// Returns a timestamp for a write that happens now, later than `above`, with a logical counter that fits into a
/// version.
pub fn next_stamp(now_ms: u64, above: Option<HlcStamp>) -> HlcStamp {
    let stamp = HlcStamp::of_write(now_ms, above);
    if stamp.logical() > LOGICAL_MAX {
        HlcStamp::at_ms(stamp.ms() + 1)
    } else {
        stamp
    }
}

/// Returns the version of the value that a state shows; 0 for a key that was never written.
pub fn version_of(state: &KeyState) -> u64 {
    state.max_stamp().map_or(0, version_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_2092_MS: u64 = ORIGIN_MS + 68 * 365 * 86_400_000;

    #[test]
    fn versions_are_ordered_as_stamps_and_fit_a_json_number() {
        let stamp = |ms, logical| HlcStamp(HlcStamp::at_ms(ms).0 + logical);
        let stamps = [
            stamp(ORIGIN_MS, 1),
            stamp(ORIGIN_MS, u64::from(LOGICAL_MAX)),
            stamp(ORIGIN_MS + 1, 0),
            stamp(YEAR_2092_MS, u64::from(LOGICAL_MAX)),
        ];
        let versions = stamps.map(version_at);
        assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
        assert!(versions[3] < 1 << 53);
    }

    #[test]
    fn a_key_that_nobody_wrote_has_version_0() {
        assert_eq!(version_of(&KeyState::new()), 0);
    }
}
