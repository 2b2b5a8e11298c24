//! Remembers for a while what the last writes began with, so that people who merge concurrent values can see it.
//!
//! A key's record names no value that was replaced, because most keys never have concurrent values. So this is kept in
//! memory alone: a fixed number of writes, and for longer those of keys that got concurrent values.

use std::collections::VecDeque;
use std::sync::Arc;

use annulus_causality::{Ancestry, KeyState};
use bytes::Bytes;
use parking_lot::Mutex;

use super::address::KeyAddress;
use crate::hash_tree::Leaf;
use crate::keyspace::{ConflictPolicy, Keyspace};

/// Most writes that are remembered of all keys, and as many of keys with concurrent values.
const MOST_WRITES: usize = 1024;

/// Most bytes of the values that these had found, each time.
const MOST_BYTES: usize = 4 << 20;

/// Largest values that are remembered, in bytes: one large value must not displace all others.
const LARGEST: usize = 64 << 10;

/// What the last writes of keys began with.
#[derive(Debug, Default)]
pub(super) struct Ancestries(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    recent: Writes,
    /// Writes of keys that had concurrent values when they were last changed here.
    of_siblings: Writes,
}

/// Writes in their order, of which the oldest go first.
#[derive(Debug, Default)]
struct Writes {
    all: VecDeque<(Leaf, Bytes, Ancestry)>,
    bytes: usize,
}

fn bytes_of(write: &Ancestry) -> usize {
    write.found.as_deref().map_or(0, KeyState::value_bytes)
}

/// Returns the same state in memory of its own.
fn detached(state: &KeyState) -> Option<Arc<KeyState>> {
    KeyState::decode(&state.encode()).ok().map(Arc::new)
}

impl Writes {
    fn push(&mut self, write: (Leaf, Bytes, Ancestry)) {
        self.bytes += bytes_of(&write.2);
        self.all.push_back(write);
        while self.all.len() > MOST_WRITES || self.bytes > MOST_BYTES {
            let Some((.., oldest)) = self.all.pop_front() else {
                return;
            };
            self.bytes -= bytes_of(&oldest);
        }
    }

    /// Removes the writes of one key, and returns them in their order.
    fn take(&mut self, address: &KeyAddress) -> Vec<(Leaf, Bytes, Ancestry)> {
        let is_of = |(leaf, key, _): &(Leaf, Bytes, Ancestry)| {
            *leaf == address.leaf() && key == address.stored()
        };
        if !self.all.iter().any(is_of) {
            return Vec::new();
        }
        let (taken, left) = std::mem::take(&mut self.all).into_iter().partition(is_of);
        self.all = left;
        let taken: Vec<_> = Vec::from(taken);
        self.bytes -= taken
            .iter()
            .map(|(.., write)| bytes_of(write))
            .sum::<usize>();
        taken
    }
}

impl Ancestries {
    /// Whether the writes of a keyspace are remembered: only if it keeps concurrent values.
    pub(super) fn are_kept_for(keyspace: &Keyspace) -> bool {
        keyspace.conflict == ConflictPolicy::Siblings && !keyspace.is_cache()
    }

    /// Remembers a write of a keyspace that keeps concurrent values. `is_of_group`: what it found was left by an
    /// earlier operation of its group. Such values share their memory with whole messages, however large these are.
    pub(super) fn minted(&self, address: &KeyAddress, mut write: Ancestry, is_of_group: bool) {
        if bytes_of(&write) <= LARGEST {
            if is_of_group {
                write.found = write.found.as_deref().and_then(detached);
            }
            let write = (address.leaf(), address.stored().clone(), write);
            self.0.lock().recent.push(write);
        }
    }

    /// Remembers the writes of a key for longer if it now has concurrent values.
    pub(super) fn changed(&self, address: &KeyAddress, state: &KeyState) {
        if state.siblings().len() > 1 {
            let inner = &mut *self.0.lock();
            for write in inner.recent.take(address) {
                inner.of_siblings.push(write);
            }
        }
    }

    /// Returns the remembered writes of a key.
    pub(super) fn of(&self, address: &KeyAddress) -> Vec<Ancestry> {
        let inner = self.0.lock();
        let all = inner.of_siblings.all.iter().chain(&inner.recent.all);
        let of_key = all.filter(|(_, key, _)| key == address.stored());
        of_key.map(|(.., write)| write.clone()).collect()
    }
}
