//! Random numbers from a seed. Each part of a run has a stream with its own name, so that a change in one part does not
//! affect the numbers in others.

use std::hash::{DefaultHasher, Hash, Hasher};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// A stream of random numbers.
#[derive(Debug)]
pub struct Chance(StdRng);

impl Chance {
    /// Creates the stream with this name.
    pub fn new(seed: u64, name: &str) -> Self {
        // This hasher has fixed keys, so the stream is the same in every run.
        let mut hasher = DefaultHasher::new();
        (seed, name).hash(&mut hasher);
        Self(StdRng::seed_from_u64(hasher.finish()))
    }

    /// Returns a random number in `range`.
    pub fn within(&mut self, range: std::ops::Range<u64>) -> u64 {
        self.0.random_range(range)
    }

    /// Returns a random index below `count`.
    pub fn index(&mut self, count: usize) -> usize {
        self.0.random_range(0..count)
    }

    /// Returns `true` with a probability of `of_1000` in 1000.
    pub fn hits(&mut self, of_1000: u64) -> bool {
        self.0.random_range(0..1000) < of_1000
    }

    /// Shuffles the items.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        items.shuffle(&mut self.0);
    }
}
