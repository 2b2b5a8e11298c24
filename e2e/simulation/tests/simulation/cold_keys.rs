//! Cold keys: they are written, deleted, and then left alone long enough to be reaped. Some are read or written before,
//! during or after that.

use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_proto::model::{Key, KeyspaceName, TimeToLive};

use crate::asking::{Asker, What};
use crate::recording::Asked;

/// Number of cold keys in each keyspace.
const KEYS: u64 = 6;

/// Returns all cold keys.
pub(crate) fn all() -> impl Iterator<Item = (KeyspaceName, Key)> {
    let spaces = [KeyspaceName::kv(), KeyspaceName::data()];
    spaces
        .into_iter()
        .flat_map(|space| (0..KEYS).map(move |number| (space.clone(), key_of(number))))
}

fn key_of(number: u64) -> Key {
    Key::new(format!("cold{number}")).expect("a short key")
}

impl Asker {
    /// Returns the pause before the next request for a cold key.
    pub(crate) fn cold_pause(&self) -> Duration {
        Duration::from_millis(self.chance.within(50..1_000))
    }

    /// Returns the next request for a cold key.
    pub(crate) fn next_cold(&mut self) -> Asked {
        let space = if self.chance.hits(650) {
            KeyspaceName::kv()
        } else {
            KeyspaceName::data()
        };
        let key = key_of(self.chance.within(0..KEYS));
        let seen = self.seen(&space, &key);
        let (what, context) = match self.chance.within(0..100) {
            0..20 => (What::Get, seen),
            20..60 => (What::Get, VersionVector::new()),
            60..70 => (self.put(None), seen),
            70..75 => (self.put(None), VersionVector::new()),
            75..82 => {
                let ttl = i64::try_from(self.chance.within(1..3)).expect("seconds");
                let ttl = TimeToLive::from_seconds(ttl).expect("a valid time to live");
                (self.put(Some(ttl)), seen)
            }
            82..92 => (What::Delete, seen),
            _ => (What::Delete, VersionVector::new()),
        };
        self.ask(space, key, what, context)
    }
}
