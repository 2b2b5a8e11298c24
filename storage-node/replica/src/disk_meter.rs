//! Disk latency, as this node measures it and as nodes report it to each other.
//!
//! `window` computes the 99th percentile of the last minute (pure).
//!
//! Not here: the code that is measured (`replica`), and the decision which disks are slow (`slow_disk`).

mod window;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use self::window::Window;

/// Duration of an unfinished log write after which a disk counts as hanging; its node then counts as down.
pub const HANGS_AFTER: Duration = Duration::from_secs(10);

/// The 99th percentile of a disk's latencies. `None`: too few samples.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskPace {
    /// Latency of synced log writes.
    pub sync: Option<Duration>,
    /// Latency of reads that were not answered from memory.
    pub read: Option<Duration>,
}

/// The latency of a node's disk, and whether the node considers it slow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// Measured latencies of the disk.
    pub pace: DiskPace,
    /// Whether the node considers its disk slow.
    pub is_slow: bool,
}

/// Converts a latency to microseconds for messages; 0 stands for `None`.
pub fn micros(told: Option<Duration>) -> u64 {
    told.map_or(0, |told| {
        u64::try_from(told.as_micros()).unwrap_or(u64::MAX)
    })
}

/// Measures the latency of this node's disk. Cheap to clone; all clones share their data.
#[derive(Debug, Clone)]
pub struct DiskMeter(Arc<Mutex<Windows>>);

#[derive(Debug)]
struct Windows {
    syncs: Window,
    reads: Window,
    /// Start times of the log writes that are in progress.
    under_way: Vec<Instant>,
}

/// Shortest duration at which a log write counts although it is not finished, and without other samples. A write that
/// never ends would otherwise leave no trace in the figures.
const COUNTS_ALONE: Duration = Duration::from_secs(2);

/// A log write in progress. It counts as finished when this is dropped.
#[derive(Debug)]
pub struct UnderWay {
    meter: DiskMeter,
    began: Instant,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        let under_way = &mut self.meter.0.lock().under_way;
        // If two began at the same instant, either can be removed.
        if let Some(place) = under_way.iter().position(|began| *began == self.began) {
            under_way.swap_remove(place);
        }
    }
}

impl DiskMeter {
    /// Creates a meter without samples.
    pub fn new(now: Instant) -> Self {
        let windows = Windows {
            syncs: Window::new(now),
            reads: Window::new(now),
            under_way: Vec::new(),
        };
        Self(Arc::new(Mutex::new(windows)))
    }

    /// Records the start of a log write.
    pub fn begin(&self, began: Instant) -> UnderWay {
        self.0.lock().under_way.push(began);
        let meter = self.clone();
        UnderWay { meter, began }
    }

    /// Returns how long the oldest log write in progress has been running; zero if there is none.
    pub fn waits(&self, now: Instant) -> Duration {
        let oldest = self.0.lock().under_way.iter().min().copied();
        oldest.map_or(Duration::ZERO, |began| now.saturating_duration_since(began))
    }

    /// Records the latency of a synced log write.
    pub fn synced(&self, now: Instant, took: Duration) {
        self.0.lock().syncs.add(now, took);
    }

    /// Records the latency of a read that memory could not answer.
    pub fn read(&self, now: Instant, took: Duration) {
        self.0.lock().reads.add(now, took);
    }

    /// Returns the current latencies. A log write that has been running for a long time counts before it is finished.
    pub fn pace(&self, now: Instant) -> DiskPace {
        let waits = Some(self.waits(now)).filter(|waits| *waits >= COUNTS_ALONE);
        let windows = &mut *self.0.lock();
        DiskPace {
            sync: windows.syncs.p99(now).max(waits),
            read: windows.reads.p99(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_does_not_come_back_is_seen_while_it_is_under_way() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let meter = DiskMeter::new(now);
        let stuck = meter.begin(now);
        drop(meter.begin(now + second));
        assert_eq!(meter.waits(now + second), second);
        assert_eq!(meter.pace(now + second).sync, None, "it may end yet");
        assert_eq!(meter.pace(now + 20 * second).sync, Some(20 * second));
        drop(stuck);
        assert_eq!(meter.waits(now + 20 * second), Duration::ZERO);
        assert_eq!(meter.pace(now + 20 * second).sync, None);
    }
}
