//! Finds what concurrent values began with, as a merge of source code does.
//!
//! A key's state names no value that was replaced. So this works only while the owners still remember the writes that
//! made the siblings: [`Ancestry`] is what an owner remembers of one write.

use std::sync::Arc;

use crate::dot::Dot;
use crate::key_state::KeyState;
use crate::sibling::Sibling;
use crate::version_vector::VersionVector;

/// What a write began with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestry {
    /// Name of the write event.
    pub dot: Dot,
    /// All that the writer had read of the key.
    pub seen: VersionVector,
    /// State that the write found at the owner that named it; `None`: the key was not there.
    pub found: Option<Arc<KeyState>>,
}

/// Returns the newest versions that the writers of all current siblings had read, by ascending dot. They are usually
/// one; none if the writers had read nothing in common. `None` if too little is remembered to tell.
pub fn common_ancestors(current: &KeyState, remembered: &[Ancestry]) -> Option<Vec<Sibling>> {
    let of = |dot: Dot| remembered.iter().find(|write| write.dot == dot);
    let current = current.siblings().iter();
    let writes: Vec<&Ancestry> = current
        .map(|sibling| of(sibling.dot))
        .collect::<Option<_>>()?;
    let is_common = |dot: Dot| writes.iter().all(|write| write.seen.covers(dot));
    let found = remembered.iter().filter_map(|write| write.found.as_deref());
    let common = found.flat_map(KeyState::siblings);
    let mut common: Vec<&Sibling> = common.filter(|version| is_common(version.dot)).collect();
    common.sort_by_key(|version| version.dot);
    common.dedup_by_key(|version| version.dot);
    // A version that the writer of another one had read is older than that.
    let is_older = |version: &Sibling| {
        let others = common.iter().filter(|other| other.dot != version.dot);
        let mut others = others.filter_map(|other| of(other.dot));
        others.any(|other| other.seen.covers(version.dot))
    };
    let newest = common.iter().filter(|version| !is_older(version));
    let newest: Vec<Sibling> = newest.map(|version| (*version).clone()).collect();
    // Somebody must have seen these as the newest of all that the writers had in common. Else there may be a newer one.
    let first = writes.first()?;
    let common = first.seen.iter().map(|(actor, counter)| {
        let seen = writes.iter().map(|write| write.seen.get(actor));
        (actor, seen.fold(counter, u64::min))
    });
    let common: VersionVector = common.filter(|(_, counter)| *counter > 0).collect();
    let is_newest_in = |state: &KeyState| {
        let holds = |version: &Sibling| state.siblings().iter().any(|held| held.dot == version.dot);
        state.clock().descends(&common) && newest.iter().all(holds)
    };
    let mut found = remembered.iter().filter_map(|write| write.found.as_deref());
    let is_known = !newest.is_empty() && found.any(is_newest_in);
    (common.is_empty() || is_known).then_some(newest)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{ConflictPolicy, Content, HlcStamp, NewWrite, VnodeClock, VnodeId};

    /// An owner that remembers what its writes began with.
    struct Owner {
        clock: VnodeClock,
        state: KeyState,
        remembered: Vec<Ancestry>,
    }

    impl Owner {
        fn new(vnode: u64) -> Self {
            let mut clock = VnodeClock::create(VnodeId(vnode));
            let lease = clock.needs_lease().unwrap();
            clock.lease_granted(&lease);
            Self {
                clock,
                state: KeyState::new(),
                remembered: Vec::new(),
            }
        }

        /// Writes a value, and returns the writer's new context.
        fn put(&mut self, value: &'static str, seen: &VersionVector) -> VersionVector {
            let latest = self.state.latest_stamp().map_or(0, HlcStamp::ms);
            let write = NewWrite {
                content: Content::Value(Bytes::from_static(value.as_bytes())),
                stamp: HlcStamp::at_ms(latest + 1),
                expires_at_ms: None,
                request_id: None,
            };
            let found = (self.state != KeyState::new()).then(|| self.state.clone());
            let minted = self
                .clock
                .mint(found.as_ref(), seen, write, ConflictPolicy::Siblings);
            let minted = minted.unwrap();
            self.remembered.push(Ancestry {
                dot: minted.dot,
                seen: seen.clone(),
                found: found.map(Arc::new),
            });
            self.state = minted.state;
            let mut context = seen.clone();
            context.insert(minted.dot);
            context
        }
    }

    /// Two owners that hear of each other's writes when they are told.
    struct Pair([Owner; 2]);

    impl Pair {
        fn new() -> Self {
            Self([Owner::new(1), Owner::new(2)])
        }

        fn put(
            &mut self,
            owner: usize,
            value: &'static str,
            seen: &VersionVector,
        ) -> VersionVector {
            self.0[owner].put(value, seen)
        }

        fn sync(&mut self) {
            let [one, other] = &mut self.0;
            one.state.sync(&other.state);
            other.state.sync(&one.state);
        }

        fn ancestors(&self) -> Option<Vec<&'static str>> {
            let all: Vec<_> = self
                .0
                .iter()
                .flat_map(|owner| owner.remembered.clone())
                .collect();
            let values = ["R", "S", "A", "B", "C"];
            let name = |version: Sibling| {
                let Content::Value(value) = version.content else {
                    panic!("{version:?} has no value")
                };
                *values
                    .iter()
                    .find(|name| name.as_bytes() == &value[..])
                    .unwrap()
            };
            let found = common_ancestors(&self.0[0].state, &all)?;
            Some(found.into_iter().map(name).collect())
        }
    }

    #[test]
    fn it_is_what_both_writers_had_read() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        let first = pair.put(0, "R", &nothing);
        pair.sync();
        let second = pair.put(1, "S", &first);
        pair.sync();
        pair.put(0, "A", &second);
        pair.put(1, "B", &second);
        pair.sync();
        assert_eq!(pair.ancestors(), Some(vec!["S"]));
    }

    #[test]
    fn it_is_found_where_one_owner_names_both_writes() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        let first = pair.put(0, "R", &nothing);
        let one = pair.put(0, "A", &first);
        pair.put(0, "C", &one);
        pair.put(0, "B", &first);
        assert_eq!(pair.ancestors(), Some(vec!["R"]));
    }

    #[test]
    fn two_merges_of_the_same_siblings_have_both_for_ancestors() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        pair.put(0, "R", &nothing);
        pair.put(1, "S", &nothing);
        pair.sync();
        let both = pair.0[0].state.context();
        pair.put(0, "A", &both);
        pair.put(1, "B", &both);
        pair.sync();
        assert_eq!(pair.ancestors(), Some(vec!["R", "S"]));
    }

    #[test]
    fn blind_writes_began_with_nothing() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        pair.put(0, "A", &nothing);
        pair.put(1, "B", &nothing);
        pair.sync();
        assert_eq!(pair.ancestors(), Some(vec![]));
    }

    #[test]
    fn an_older_version_is_not_taken_for_it() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        let first = pair.put(0, "R", &nothing);
        pair.sync();
        let second = pair.put(1, "S", &first);
        pair.0[1].remembered.clear();
        // The first owner has not heard of S when it gets both writes.
        pair.put(0, "A", &second);
        pair.put(0, "B", &second);
        assert_eq!(pair.ancestors(), None);
    }

    #[test]
    fn it_is_not_guessed_when_too_little_is_remembered() {
        let (mut pair, nothing) = (Pair::new(), VersionVector::new());
        let first = pair.put(0, "R", &nothing);
        pair.sync();
        pair.put(0, "A", &first);
        pair.put(1, "B", &first);
        pair.sync();
        for write in pair.0.iter_mut().flat_map(|owner| &mut owner.remembered) {
            write.found = None;
        }
        assert_eq!(pair.ancestors(), None, "nobody knows the value");
        pair.0[1].remembered.clear();
        assert_eq!(pair.ancestors(), None, "nobody knows what B had read");
    }
}
