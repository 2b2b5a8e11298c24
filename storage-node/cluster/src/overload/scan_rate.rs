//! The rate of a scan over all data of a node follows the amount of that data.

use std::time::Duration;

use annulus_replica::replica::Replica;

/// Highest rate that a scan chooses by itself, in bytes per second.
const HIGHEST: u64 = 64_000_000;

/// Chooses the rate of a scan that should read all data in the time `within`; without one, it is `least`.
#[derive(Debug)]
pub(crate) struct ScanRate {
    least: u64,
    within: Option<Duration>,
    /// Bytes that the latest scan of a vnode has read.
    last_read: u64,
}

impl ScanRate {
    pub(crate) fn new(least: u64, within: Option<Duration>) -> Self {
        Self {
            least,
            within,
            last_read: 0,
        }
    }

    /// Counts bytes that were read of the present vnode.
    pub(crate) fn count(&mut self, bytes: usize) {
        self.last_read += bytes as u64;
    }

    /// Begins the next one of `vnodes` vnodes, and returns its rate in bytes per second.
    ///
    /// The size of all data is also judged by the vnode that was read last. The engine's estimate alone may be too
    /// low: it counts compressed bytes, and scans count uncompressed ones.
    pub(crate) fn begin_vnode(&mut self, replica: &Replica, vnodes: u64) -> u64 {
        let measured = std::mem::take(&mut self.last_read).saturating_mul(vnodes);
        self.within.map_or(self.least, |within| {
            scan_rate(self.least, replica.estimates().bytes.max(measured), within)
        })
    }
}

/// Returns the bytes per second that read `data_bytes` in the time `within`: up to 64 MB/s, but never below `least`.
fn scan_rate(least: u64, data_bytes: u64, within: Duration) -> u64 {
    let needed = data_bytes / within.as_secs().max(1);
    needed.min(HIGHEST).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_follows_the_data_between_its_bounds() {
        let day = Duration::from_hours(24);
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
