//! I1: a dot of a key names at most one value, with one stamp and one time to live, for ever, whatever data was lost
//! meanwhile. The bytes of an expired value may be missing: a node whose clock is ahead drops them before another node
//! has got them. The same applies to a member, which expires with its key.

use std::collections::HashMap;

use annulus_causality::{Content, Dot, HlcStamp, Sibling};
use annulus_node::simulation::Wrote;
use annulus_replica::storage::key_encoding;

use super::new_siblings;
use crate::broken::Broken;

#[derive(Debug, Default)]
pub(super) struct DotsAreUnique(HashMap<Vec<u8>, HashMap<Dot, Named>>);

#[derive(Debug, Clone)]
struct Named {
    content: Content,
    stamp: HlcStamp,
    expires_at_ms: Option<u64>,
}

impl Named {
    fn of(sibling: &Sibling) -> Self {
        Self {
            content: sibling.content.clone(),
            stamp: sibling.stamp,
            expires_at_ms: sibling.expires_at_ms,
        }
    }

    /// Returns whether the sibling is the same value. If the value was first seen without its bytes, the bytes that are
    /// seen first count.
    fn is(&mut self, sibling: &Sibling, is_of_member: bool) -> bool {
        let rest = self.stamp == sibling.stamp && self.expires_at_ms == sibling.expires_at_ms;
        let ends = is_of_member || self.expires_at_ms.is_some();
        if ends && self.content == Content::Tombstone {
            self.content = sibling.content.clone();
        }
        let reclaimed = ends && sibling.content == Content::Tombstone;
        rest && (self.content == sibling.content || reclaimed)
    }
}

impl DotsAreUnique {
    pub(super) fn wrote(&mut self, wrote: &Wrote<'_>) -> Result<(), Broken> {
        for sibling in new_siblings(wrote) {
            if !self.0.contains_key(wrote.stored_key) {
                self.0.insert(wrote.stored_key.to_vec(), HashMap::new());
            }
            let named = self.0.get_mut(wrote.stored_key);
            let named = named.expect("it was put there");
            let first = named
                .entry(sibling.dot)
                .or_insert_with(|| Named::of(sibling));
            if !first.is(sibling, key_encoding::is_of_member(wrote.stored_key)) {
                let what = format!("dot {} is {first:?} and {sibling:?}", sibling.dot);
                return Err(Broken::new("I1 dots are unique", what).about(wrote.stored_key));
            }
        }
        Ok(())
    }

    /// Returns whether a write created the event. Otherwise a vnode that had lost data created it (rule V4), and no
    /// other node needs to know it.
    pub(super) fn is_of_a_write(&self, stored_key: &[u8], dot: Dot) -> bool {
        let named = self.0.get(stored_key);
        named.is_some_and(|named| named.contains_key(&dot))
    }
}
