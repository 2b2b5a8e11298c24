//! Cuts: which members of a key are deleted, as the latest deleted stamp of each vnode.
//!
//! A key with very many members is deleted by one small record. It names for each vnode the latest stamp that the
//! deletion had seen. So a member that another vnode adds at the same time stays, no matter when it arrives.
//!
//! Invariant: entries ascend by vnode, none twice, and none is covered by the floor. Cuts only grow ([`Cut::join`]).

use crate::dot::VnodeId;
use crate::hlc::HlcStamp;

/// A record of which members of a key are deleted. It has a stamp for all vnodes (the floor), and later ones for some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cut {
    floor: HlcStamp,
    vnodes: Vec<(VnodeId, HlcStamp)>,
}

impl Cut {
    /// Returns a cut that covers everything written until this time (milliseconds since 1970) by any vnode.
    pub fn until_ms(ms: u64) -> Self {
        let floor = HlcStamp(HlcStamp::at_ms(ms).0 | u64::from(u16::MAX));
        let vnodes = Vec::new();
        Self { floor, vnodes }
    }

    /// Builds a cut from its parts; `None` if they break the invariant.
    pub fn from_parts(floor: HlcStamp, vnodes: Vec<(VnodeId, HlcStamp)>) -> Option<Self> {
        let ascends = vnodes.is_sorted_by(|(a, _), (b, _)| a < b);
        let is_above = vnodes.iter().all(|(_, stamp)| *stamp > floor);
        (ascends && is_above).then_some(Self { floor, vnodes })
    }

    /// Returns the floor of all vnodes, and the vnodes with a later stamp.
    pub fn parts(&self) -> (HlcStamp, &[(VnodeId, HlcStamp)]) {
        (self.floor, &self.vnodes)
    }

    /// Returns the latest stamp up to which a vnode's writes are deleted.
    pub fn of(&self, vnode: VnodeId) -> HlcStamp {
        match self.position(vnode) {
            Ok(at) => self.vnodes[at].1,
            Err(_) => self.floor,
        }
    }

    /// Whether a vnode's write with this stamp is deleted.
    pub fn covers(&self, vnode: VnodeId, stamp: HlcStamp) -> bool {
        stamp <= self.of(vnode)
    }

    /// Whether everything that the other cut deletes is deleted by this one, too.
    pub fn contains(&self, other: &Self) -> bool {
        let mut later = other.vnodes.iter();
        other.floor <= self.floor && later.all(|(vnode, stamp)| self.covers(*vnode, *stamp))
    }

    /// Extends the cut to a vnode's writes up to this stamp.
    pub fn raise(&mut self, vnode: VnodeId, stamp: HlcStamp) {
        if stamp <= self.of(vnode) {
            return;
        }
        match self.position(vnode) {
            Ok(at) => self.vnodes[at].1 = stamp,
            Err(at) => self.vnodes.insert(at, (vnode, stamp)),
        }
    }

    /// Extends the cut to everything that the other one covers.
    pub fn join(&mut self, other: &Self) {
        if other.floor > self.floor {
            self.floor = other.floor;
            self.vnodes.retain(|(_, stamp)| *stamp > other.floor);
        }
        for (vnode, stamp) in &other.vnodes {
            self.raise(*vnode, *stamp);
        }
    }

    fn position(&self, vnode: VnodeId) -> Result<usize, usize> {
        self.vnodes
            .binary_search_by_key(&vnode, |(known, _)| *known)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn some() -> impl Strategy<Value = Cut> {
        let raised = prop::collection::vec((0..4_u64, 0..300_000_u64), 0..5);
        (0..3_u64, raised).prop_map(|(floor_ms, raised)| {
            let mut cut = Cut::until_ms(floor_ms);
            for (vnode, stamp) in raised {
                cut.raise(VnodeId(vnode), HlcStamp(stamp));
            }
            cut
        })
    }

    fn joined(a: &Cut, b: &Cut) -> Cut {
        let mut a = a.clone();
        a.join(b);
        a
    }

    proptest! {
        #[test]
        fn join_is_the_least_cut_of_both(a in some(), b in some(), c in some()) {
            let both = joined(&a, &b);
            prop_assert_eq!(&joined(&a, &a), &a);
            prop_assert_eq!(&both, &joined(&b, &a));
            prop_assert_eq!(joined(&both, &c), joined(&a, &joined(&b, &c)));
            for vnode in (0..5).map(VnodeId) {
                prop_assert_eq!(both.of(vnode), a.of(vnode).max(b.of(vnode)));
            }
            let (floor, vnodes) = both.parts();
            prop_assert_eq!(Cut::from_parts(floor, vnodes.to_vec()), Some(both.clone()));
        }

        #[test]
        fn a_cut_contains_what_adds_nothing_to_it(a in some(), b in some()) {
            let both = joined(&a, &b);
            prop_assert_eq!(a.contains(&b), both == a);
            prop_assert!(both.contains(&a) && both.contains(&b));
        }
    }
}
