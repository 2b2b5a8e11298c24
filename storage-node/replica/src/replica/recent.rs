//! A table of what a vnode remembers about the keys that were used last. Pure.
//!
//! Invariant: it holds [`MOST_KEYS`] keys at most, and one more for each place that is reserved. An update needs the
//! entries of all its keys at the same moment, so it reserves places for them: otherwise its last keys would push out
//! its first ones, again and again.

use std::collections::BTreeMap;

use bytes::Bytes;

/// Most keys in a table, beside the reserved places.
pub(super) const MOST_KEYS: usize = 1024;

/// Values by stored key. The one that was used longest ago goes first.
#[derive(Debug, Default)]
pub(super) struct Recent<V> {
    /// Each value with the number of its last use.
    entries: BTreeMap<Bytes, (u64, V)>,
    by_use: BTreeMap<u64, Bytes>,
    uses: u64,
    reserved: usize,
}

impl<V> Recent<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns a key's value. This does not count as a use.
    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    /// Returns a key's value for changing it. This does not count as a use.
    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut V> {
        self.entries.get_mut(key).map(|(_, value)| value)
    }

    /// Returns all keys with their values. This does not count as a use.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &V)> {
        self.entries.iter().map(|(key, (_, value))| (key, value))
    }

    /// Counts a use of a key, and returns its value; `new` makes one if there is none.
    pub(super) fn touch(&mut self, key: &Bytes, new: impl FnOnce() -> V) -> &mut V {
        if let Some((used, _)) = self.entries.get(key) {
            self.by_use.remove(used);
        }
        self.uses += 1;
        self.by_use.insert(self.uses, key.clone());
        self.trim();
        let entry = self.entries.entry(key.clone());
        let (used, value) = entry.or_insert_with(|| (0, new()));
        *used = self.uses;
        value
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some((used, _)) = self.entries.remove(key) {
            self.by_use.remove(&used);
        }
    }

    /// Forgets all keys. Reserved places stay reserved.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.by_use.clear();
    }

    /// Makes room for `places` more keys, until they are [released](Self::release).
    pub(super) fn reserve(&mut self, places: usize) {
        self.reserved += places;
    }

    /// Gives reserved places back.
    pub(super) fn release(&mut self, places: usize) {
        self.reserved -= places;
        self.trim();
    }

    fn trim(&mut self) {
        while self.by_use.len() > MOST_KEYS + self.reserved
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.entries.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Bytes {
        number.to_string().into()
    }

    #[test]
    fn the_key_that_was_used_longest_ago_goes() {
        let mut table = Recent::default();
        for number in (0..MOST_KEYS).chain([0, MOST_KEYS]) {
            table.touch(&key(number), || number);
        }
        assert_eq!(table.get(&key(0)), Some(&0));
        assert_eq!(table.get(&key(1)), None);
        assert_eq!(table.entries.len(), MOST_KEYS);
    }

    #[test]
    fn reserved_places_hold_more_keys_until_they_are_released() {
        let mut table = Recent::default();
        table.reserve(2);
        table.clear();
        for number in 0..MOST_KEYS + 2 {
            table.touch(&key(number), || number);
        }
        assert_eq!(table.get(&key(0)), Some(&0));
        table.release(2);
        assert_eq!(table.get(&key(1)), None);
        assert_eq!(table.entries.len(), MOST_KEYS);
    }
}
