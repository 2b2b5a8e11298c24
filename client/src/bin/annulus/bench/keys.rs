//! The keys of a benchmark, with what is known of each. Each key is written by only one worker at a time.

use annulus_client::{Context, Key};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;

/// Keys named `bench-<random>-<number>`.
pub(crate) struct Keys {
    prefix: String,
    known: Vec<Mutex<Known>>,
}

/// State of one key.
#[derive(Clone, Default)]
struct Known {
    /// Number of writes of the key that were sent, without those that were rejected.
    writes: u64,
    /// Causal context that the key's last write returned.
    context: Option<Context>,
}

impl Keys {
    /// Creates `count` keys with a random prefix that no earlier benchmark had.
    pub(crate) fn new(count: u32, mut random: StdRng) -> Self {
        Self {
            prefix: format!("bench-{:08x}-", random.random::<u32>()),
            known: (0..count).map(|_| Mutex::default()).collect(),
        }
    }

    /// Returns the number of keys.
    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.known.len()).expect("made from a u32")
    }

    /// Returns the common prefix of all keys.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the name of a key.
    pub(crate) fn key(&self, number: u32) -> Key {
        Key::new(format!("{}{number}", self.prefix)).expect("a short key")
    }

    /// Marks a key as about to be written. Returns the context of its last write.
    pub(crate) fn begin_write(&self, number: u32) -> Option<Context> {
        let mut known = self.known[number as usize].lock();
        known.writes += 1;
        known.context.clone()
    }

    /// Records the context that a write returned.
    pub(crate) fn written(&self, number: u32, context: Option<Context>) {
        self.known[number as usize].lock().context = context;
    }

    /// Records that a write that was begun has had no effect.
    pub(crate) fn rejected(&self, number: u32) {
        self.known[number as usize].lock().writes -= 1;
    }

    /// Returns whether any key may exist in the cluster.
    pub(crate) fn may_any_exist(&self) -> bool {
        self.left_behind().next().is_some()
    }

    /// Returns the keys that may exist in the cluster.
    pub(crate) fn left_behind(&self) -> impl Iterator<Item = Key> {
        let may_exist = |number: &u32| self.known[*number as usize].lock().writes > 0;
        (0..self.len())
            .filter(may_exist)
            .map(|number| self.key(number))
    }
}

/// Picks a random key among those that worker `worker` of `workers` may write: every `workers`-th one. There must be at
/// least as many keys as workers.
pub(crate) fn own_key(keys: u32, worker: u32, workers: u32, random: &mut StdRng) -> u32 {
    let own = (keys - worker).div_ceil(workers);
    worker + random.random_range(0..own) * workers
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn what_was_written_or_may_have_been_is_left_behind() {
        let keys = Keys::new(4, StdRng::seed_from_u64(1));
        keys.begin_write(1);
        keys.begin_write(3);
        keys.written(3, None);
        for number in [2, 3] {
            keys.begin_write(number);
            keys.rejected(number);
        }
        let left: Vec<_> = keys.left_behind().collect();
        assert_eq!(left, [keys.key(1), keys.key(3)]);
        assert!(
            left.iter()
                .all(|key| key.as_bytes().starts_with(keys.prefix().as_bytes()))
        );
    }

    proptest! {
        #[test]
        fn no_two_workers_write_the_same_key(workers in 1u32..50, more in 0u32..100, seed: u64) {
            let keys = workers + more;
            let mut random = StdRng::seed_from_u64(seed);
            for worker in 0..workers {
                let key = own_key(keys, worker, workers, &mut random);
                prop_assert!(key < keys);
                prop_assert_eq!(key % workers, worker);
            }
        }
    }
}
