//! Makes requests at this node that change the same key take turns.
//!
//! Two that tried at the same time would only overtake each other's ballots. Each request also learns which changes
//! the ones before it have seen.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use annulus_replica::replica::KeyAddress;
use bytes::Bytes;
use parking_lot::Mutex;

use super::followed::Followed;

/// Most keys per generation. The locks of two generations are remembered.
const MOST_KEYS: usize = 4096;

/// Most turns per generation. Each leaves a request in its key's memory, so a few keys that were busy once could
/// otherwise hold gigabytes.
const MOST_TURNS: usize = 1 << 18;

/// Lock that requests hold while they change a key, with the changes that were seen. Fair: first come, first served.
pub(super) type Turn = Arc<tokio::sync::Mutex<Followed>>;

/// Locks of the keys that were used last.
#[derive(Debug, Default)]
pub(in crate::coordinator) struct Turns(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: BTreeMap<Bytes, Turn>,
    old: BTreeMap<Bytes, Turn>,
    /// Number of turns that were asked for since the young generation began.
    asked: usize,
}

impl Turns {
    /// Returns the key's lock, and creates it if it was forgotten. Two requests may then try at the same time, which
    /// does no harm but takes longer.
    pub(super) fn of(&self, address: &KeyAddress) -> Turn {
        let key = address.stored_bytes();
        let mut known = self.0.lock();
        known.asked += 1;
        let is_over = known.asked > MOST_TURNS;
        if !is_over && let Some(turn) = known.young.get(key) {
            return turn.clone();
        }
        if is_over || known.young.len() >= MOST_KEYS {
            known.old = mem::take(&mut known.young);
            known.asked = 0;
        }
        let turn = known.old.remove(key).unwrap_or_default();
        known.young.insert(key.clone(), turn.clone());
        turn
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::{Key, KeyspaceName};
    use annulus_replica::keyspace::{ConflictPolicy, Keyspace};

    use super::*;
    use crate::placement::examples::placement_of;

    #[test]
    fn a_key_that_is_no_longer_used_is_forgotten_even_if_keys_are_few() {
        let placement = placement_of(4, 1);
        let name = KeyspaceName::new("locks").unwrap();
        let keyspace = Arc::new(Keyspace::new(name, ConflictPolicy::Strong));
        let [idle, busy] = [1_u32, 2].map(|number| {
            let key = Key::new(number.to_string()).unwrap();
            KeyAddress::of(&placement, keyspace.clone(), key)
        });
        let turns = Turns::default();
        let (of_idle, of_busy) = (Arc::downgrade(&turns.of(&idle)), turns.of(&busy));
        for _ in 0..600_000 {
            assert!(Arc::ptr_eq(&turns.of(&busy), &of_busy));
        }
        assert!(of_idle.upgrade().is_none());
    }
}
