//! Finds the keys that clients use far more often than others: pure, with one lock for each kind of request.
//!
//! The most used keys are found with only [`COUNTERS`] counters, however many keys there are (Space-Saving, Metwally
//! et al., 2005): a key without a counter takes over the one with the lowest count. The count that it takes over is
//! remembered, so that no key is called hot that is not. The number of different keys is estimated from [`BITS`] bits
//! (linear counting).
//!
//! Leaves to others: when a window ends (`Coordinator::watch_heat`), who may see which keys (`server`).

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{Key, KeyspaceName};
use parking_lot::Mutex;

/// Number of counters, which is the number of keys that are counted at a time.
const COUNTERS: usize = 64;

/// Number of bits from which the number of different keys is estimated. The estimate is useful up to several times as
/// many keys.
const BITS: usize = 1 << 16;

/// A key is hot if it was used at least this many times as often as the average key.
const TIMES_AVERAGE: f64 = 10.0;

/// A key is also hot if it has at least this share of all requests: where there are few keys, none is far above their
/// average.
const LARGE_SHARE: f64 = 0.5;

/// Fewest requests per second of a hot key: with fewer, no node suffers.
const PER_SECOND: f64 = 100.0;

/// Kind of request for a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// The key is read.
    Read,
    /// The key is written or deleted.
    Write,
}

impl Use {
    /// Returns the name of the kind, as programs are given it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

/// A key that was hot in the last window.
#[derive(Debug, Clone, PartialEq)]
pub struct HotKey {
    /// Keyspace of the key, by the name that nodes use.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// Kind of request that made the key hot.
    pub used: Use,
    /// Requests of this kind per second for the key; a lower bound.
    pub per_second: f64,
    /// Number of times that the key was used for each use of the average key.
    pub times_average: f64,
    /// Share of the key in all requests of this kind, from 0 to 1.
    pub share: f64,
}

/// Key of one counter.
#[derive(Debug)]
struct Counted {
    keyspace: KeyspaceName,
    /// Buffer that the counter's keys are copied into: the key of a request would keep the whole request in memory.
    key: Vec<u8>,
    /// Count that the counter had when this key took it over.
    inherited: u32,
}

/// The requests of one kind in one window.
#[derive(Debug)]
struct Window {
    requests: u64,
    /// Hashes of the counted keys; as many as there are `keys` are in use. Kept apart from the keys, so that they are
    /// searched quickly.
    hashes: [u64; COUNTERS],
    counts: [u32; COUNTERS],
    keys: Vec<Counted>,
    /// Bitmap of the keys that were used; all keys with equal hashes (modulo its size) share one bit.
    seen: Vec<u64>,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            requests: 0,
            hashes: [0; COUNTERS],
            counts: [0; COUNTERS],
            keys: Vec::with_capacity(COUNTERS),
            seen: vec![0; BITS / 64],
        }
    }
}

impl Window {
    fn count(&mut self, keyspace: &KeyspaceName, key: &Key) {
        let mut hasher = DefaultHasher::new();
        keyspace.hash(&mut hasher);
        key.hash(&mut hasher);
        let hash = hasher.finish();
        self.requests += 1;
        let bit = usize::try_from(hash % BITS as u64).unwrap_or_default();
        self.seen[bit / 64] |= 1 << (bit % 64);
        let used = self.keys.len();
        let held = self.hashes[..used].iter().position(|held| *held == hash);
        if let Some(at) = held {
            self.counts[at] = self.counts[at].saturating_add(1);
            return;
        }
        let at = if used < COUNTERS {
            self.keys.push(Counted {
                keyspace: keyspace.clone(),
                key: Vec::new(),
                inherited: 0,
            });
            used
        } else {
            let rarest = (0..COUNTERS).min_by_key(|at| self.counts[*at]);
            rarest.unwrap_or_default()
        };
        let counted = &mut self.keys[at];
        counted.keyspace.clone_from(keyspace);
        key.as_bytes().clone_into(&mut counted.key);
        counted.inherited = self.counts[at];
        self.hashes[at] = hash;
        self.counts[at] = self.counts[at].saturating_add(1);
    }

    /// Returns about how many different keys were used.
    fn distinct(&self) -> f64 {
        let unseen: u32 = self.seen.iter().map(|bits| bits.count_zeros()).sum();
        let bits = BITS as f64;
        bits * (bits / f64::from(unseen.max(1))).ln()
    }

    /// Returns the hot keys of a window that lasted for `took`, in no order.
    fn into_hot(self, took: Duration, used: Use) -> impl Iterator<Item = HotKey> {
        let seconds = took.as_secs_f64().max(f64::EPSILON);
        let requests = self.requests as f64;
        let average = requests / self.distinct().max(1.0);
        let keys = self.keys.into_iter().zip(self.counts);
        keys.filter_map(move |(counted, count)| {
            let count = f64::from(count - counted.inherited);
            let hot = HotKey {
                keyspace: counted.keyspace,
                key: Key::new(counted.key).ok()?,
                used,
                per_second: count / seconds,
                times_average: count / average,
                share: count / requests,
            };
            let stands_out = hot.times_average >= TIMES_AVERAGE || hot.share >= LARGE_SHARE;
            (stands_out && hot.per_second >= PER_SECOND).then_some(hot)
        })
    }
}

/// Counts of the keys that this node's clients use. Cheap to clone; all clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Heat(Arc<Parts>);

#[derive(Debug, Default)]
struct Parts {
    reads: Mutex<Window>,
    writes: Mutex<Window>,
    last: Mutex<Arc<[HotKey]>>,
}

impl Heat {
    /// Counts a client's request for a key.
    pub(super) fn count(&self, used: Use, keyspace: &KeyspaceName, key: &Key) {
        self.window(used).lock().count(keyspace, key);
    }

    /// Returns the keys that were hot in the last whole window, the hottest first.
    pub fn hot_keys(&self) -> Arc<[HotKey]> {
        self.0.last.lock().clone()
    }

    /// Ends a window, which has lasted for `took`, and begins the next. Returns the hot keys, the hottest first.
    pub(super) fn end_window(&self, took: Duration) -> Arc<[HotKey]> {
        let mut hot = Vec::new();
        for used in [Use::Read, Use::Write] {
            let ended = std::mem::take(&mut *self.window(used).lock());
            hot.extend(ended.into_hot(took, used));
        }
        hot.sort_by(|one: &HotKey, other| other.per_second.total_cmp(&one.per_second));
        let hot: Arc<[HotKey]> = hot.into();
        *self.0.last.lock() = hot.clone();
        hot
    }

    fn window(&self, used: Use) -> &Mutex<Window> {
        match used {
            Use::Read => &self.0.reads,
            Use::Write => &self.0.writes,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn read(heat: &Heat, key: &str, times: usize) {
        let key = Key::new(key.to_owned()).unwrap();
        for _ in 0..times {
            heat.count(Use::Read, &KeyspaceName::kv(), &key);
        }
    }

    #[test]
    fn a_key_among_very_many_is_found_hot_and_about_as_hot_as_it_is() {
        let heat = Heat::default();
        for other in 0..20_000 {
            read(&heat, &format!("key-{other}"), 1);
            read(&heat, "hot", usize::from(other % 10 == 0));
        }
        let hot = heat.end_window(SECOND);
        assert_eq!(hot.len(), 1, "{hot:?}");
        assert_eq!(hot[0].key.as_bytes(), b"hot");
        let (per_second, times) = (hot[0].per_second, hot[0].times_average);
        assert!((1_500.0..=2_000.0).contains(&per_second), "{per_second}");
        assert!((1_300.0..=2_000.0).contains(&times), "{times}");
        assert_eq!(heat.hot_keys(), hot);
        assert!(heat.end_window(SECOND).is_empty(), "it was hot, and is not");
    }

    #[test]
    fn a_counted_key_does_not_keep_its_request_in_memory() {
        let (heat, request) = (Heat::default(), Bytes::from(vec![b'k'; 1 << 20]));
        let key = Key::new(request.slice(..3)).unwrap();
        heat.count(Use::Write, &KeyspaceName::kv(), &key);
        drop(key);
        assert!(request.is_unique());
    }

    #[test]
    fn nothing_is_hot_where_all_are_alike_or_little_is_asked() {
        let heat = Heat::default();
        for _ in 0..200 {
            for other in 0..200 {
                read(&heat, &format!("key-{other}"), 1);
            }
        }
        assert!(heat.end_window(SECOND).is_empty());
        read(&heat, "only this", 90);
        assert!(heat.end_window(SECOND).is_empty());
        read(&heat, "only this", 110);
        assert_eq!(heat.end_window(SECOND).len(), 1);
    }
}
