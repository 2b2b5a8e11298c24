//! Random numbers that are reproducible from a seed.
//!
//! Each part of a simulation has its own stream, so that one more draw in one part does not change the numbers in
//! others.

use std::fmt;
use std::ops::Range;

use annulus_replica::entropy::Randomness;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A stream of random numbers.
pub struct Chance(Mutex<StdRng>);

impl fmt::Debug for Chance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chance").finish_non_exhaustive()
    }
}

impl Chance {
    /// Creates the stream with this name.
    pub fn new(seed: u64, stream: &str) -> Self {
        let seed = xxh3_64_with_seed(stream.as_bytes(), seed);
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    /// Returns a random number in the range.
    pub fn within(&self, range: Range<u64>) -> u64 {
        self.0.lock().random_range(range)
    }

    /// Returns a random index into something of this length.
    pub fn index(&self, length: usize) -> usize {
        self.0.lock().random_range(0..length)
    }

    /// Returns `true` with a probability of `per_mille` in 1000.
    pub fn hits(&self, per_mille: u64) -> bool {
        self.within(0..1000) < per_mille
    }
}

impl Randomness for Chance {
    fn u64(&self) -> u64 {
        self.0.lock().next_u64()
    }
}
