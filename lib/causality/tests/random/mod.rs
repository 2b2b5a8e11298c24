//! Random numbers that a seed reproduces: SplitMix64 (Steele, Lea, Flood, 2014).

/// Generator of random numbers; the field is its state.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).expect("it is below a usize")
    }

    pub(crate) fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }
}

/// Returns the number of histories to test: the value of `ANNULUS_MODEL_HISTORIES`, or else `usually`.
pub(crate) fn lives(usually: u64) -> u64 {
    std::env::var("ANNULUS_MODEL_HISTORIES").map_or(usually, |count| {
        count.parse().expect("ANNULUS_MODEL_HISTORIES is a number")
    })
}
