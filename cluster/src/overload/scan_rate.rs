//! The rate of a scan over all data of a node follows the amount of that data: pure.

use std::time::Duration;

/// Highest rate that a scan chooses by itself, in bytes per second.
const HIGHEST: u64 = 64_000_000;

/// Returns the bytes per second that read `data_bytes` in the time `within`: up to 64 MB/s, but never below `least`.
pub(crate) fn scan_rate(least: u64, data_bytes: u64, within: Duration) -> u64 {
    let needed = data_bytes / within.as_secs().max(1);
    needed.min(HIGHEST).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_the_data_between_its_bounds() {
        let day = Duration::from_secs(24 * 3600);
        for (data_bytes, rate) in [
            (0, 8 << 20),
            (700_000_000_000, 8 << 20),
            (1_728_000_000_000, 20_000_000),
            (u64::MAX, HIGHEST),
        ] {
            assert_eq!(scan_rate(8 << 20, data_bytes, day), rate, "{data_bytes}");
        }
        assert_eq!(scan_rate(2 * HIGHEST, u64::MAX, day), 2 * HIGHEST);
        assert_eq!(scan_rate(1, 1000, Duration::ZERO), 1000);
    }
}
