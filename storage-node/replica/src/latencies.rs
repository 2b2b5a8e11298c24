//! A histogram of durations: pure, and of a fixed size.
//!
//! Latencies are counted in buckets, four for each power of two of microseconds, so a percentile is accurate to within
//! a quarter.

use std::time::Duration;

/// Number of buckets. The last one begins at about 117 s, which is longer than any request may take.
const BUCKETS: usize = 104;

/// Histogram of latencies.
#[derive(Debug, Clone)]
pub struct Latencies {
    counts: [u32; BUCKETS],
    count: u32,
}

/// Returns the index of the bucket for a latency.
fn bucket(took: Duration) -> usize {
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(4);
    let power = micros.ilog2() - 2;
    let quarter = (micros >> power) - 4;
    let bucket = u64::from(power) * 4 + quarter;
    usize::try_from(bucket).map_or(BUCKETS - 1, |bucket| bucket.min(BUCKETS - 1))
}

/// Returns the upper end of a bucket.
fn end(bucket: usize) -> Duration {
    let next = bucket as u64 + 1;
    Duration::from_micros((next % 4 + 4) << (next / 4))
}

impl Latencies {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self {
            counts: [0; BUCKETS],
            count: 0,
        }
    }

    /// Adds the latency of one request or disk operation.
    pub fn add(&mut self, took: Duration) {
        let count = &mut self.counts[bucket(took)];
        *count = count.saturating_add(1);
        self.count = self.count.saturating_add(1);
    }

    /// Adds all latencies of another histogram.
    pub fn add_all(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count = count.saturating_add(more);
        }
        self.count = self.count.saturating_add(other.count);
    }

    /// Returns the number of latencies that are about this long, or longer.
    pub fn count_from(&self, took: Duration) -> u32 {
        self.counts[bucket(took)..]
            .iter()
            .fold(0, |sum, count| count.saturating_add(sum))
    }

    /// Returns the number of latencies.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the 10th percentile; 0 if there were none.
    pub fn p10(&self) -> Duration {
        let mut within = self.count.div_ceil(10).max(1);
        for (bucket, count) in self.counts.iter().enumerate() {
            if *count >= within {
                return end(bucket);
            }
            within -= count;
        }
        Duration::ZERO
    }

    /// Returns the 99th percentile; 0 if there were none.
    pub fn p99(&self) -> Duration {
        let mut beyond = self.count / 100;
        for (bucket, count) in self.counts.iter().enumerate().rev() {
            if *count > beyond {
                return end(bucket);
            }
            beyond -= count;
        }
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn percentiles_are_right_within_a_quarter(
            mut micros in prop::collection::vec(4_u64..60_000_000, 1..2_000),
        ) {
            let mut latencies = Latencies::new();
            for took in &micros {
                latencies.add(Duration::from_micros(*took));
            }
            micros.sort_unstable();
            let last = micros.len() - 1;
            for (exact, said) in [
                (micros[last - micros.len() / 100], latencies.p99()),
                (micros[last / 10], latencies.p10()),
            ] {
                let (exact, said) = (exact as f64 / 1e6, said.as_secs_f64());
                prop_assert!(said > exact && said <= exact * 1.2501, "{said} for {exact}");
            }
        }
    }

    #[test]
    fn nothing_and_much_have_a_bucket() {
        let mut latencies = Latencies::new();
        assert_eq!(latencies.p99(), Duration::ZERO);
        latencies.add(Duration::ZERO);
        assert_eq!(latencies.p99(), Duration::from_micros(5));
        latencies.add(Duration::from_secs(3600));
        assert!(latencies.p99() > Duration::from_secs(30));
        assert_eq!(latencies.count(), 2);
    }
}
