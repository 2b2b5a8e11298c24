//! Merges the pages of members that several owners sent: pure.
//!
//! One owner sent the members' states, the others only digests. The merged page ends where the first of the owners'
//! pages ends, because up to there all of them have answered.

use std::collections::BTreeMap;

use annulus_causality::KeyState;
use annulus_replica::replica::MembersPage;
use annulus_replica::storage::key_encoding::Member;

/// Page of members merged from the pages of several owners.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Compared {
    /// Members in the order asked for, with their states. `None`: the owners differ on the member, which has to be
    /// read on its own.
    pub(super) members: Vec<(Member, Option<KeyState>)>,
    /// Last member up to which the page is complete; `None`: there are no more members.
    pub(super) through: Option<Member>,
}

/// Compares the pages of as many owners as a read needs.
pub(super) fn compare(pages: Vec<MembersPage>, backwards: bool) -> Compared {
    let owners = pages.len();
    let ends = pages.iter().filter_map(|page| page.through.clone());
    let through = if backwards { ends.max() } else { ends.min() };
    let is_within = |member: &Member| match &through {
        Some(through) if backwards => member >= through,
        Some(through) => member <= through,
        None => true,
    };
    let mut known: BTreeMap<Member, (Vec<u64>, Option<KeyState>)> = BTreeMap::new();
    for said in pages.into_iter().flat_map(|page| page.members) {
        if is_within(&said.member) {
            let (digests, state) = known.entry(said.member).or_default();
            digests.push(said.digest);
            *state = state.take().or(said.state);
        }
    }
    let members = known.into_iter().map(|(member, (digests, state))| {
        let is_same = digests.len() == owners && digests.iter().all(|it| *it == digests[0]);
        (member, state.filter(|_| is_same))
    });
    let mut members: Vec<_> = members.collect();
    if backwards {
        members.reverse();
    }
    Compared { members, through }
}

#[cfg(test)]
mod tests {
    use annulus_replica::replica::MemberKnown;

    use super::*;

    fn member(name: u8) -> Member {
        Member::new(vec![name]).unwrap()
    }

    /// Builds a page of members with their digests, and with their states if `states` is set.
    fn page(members: &[(u8, u64)], through: Option<u8>, states: bool) -> MembersPage {
        let members = members.iter().map(|(name, digest)| MemberKnown {
            member: member(*name),
            digest: *digest,
            state: states.then(KeyState::new),
        });
        MembersPage {
            members: members.collect(),
            through: through.map(member),
        }
    }

    #[test]
    fn what_differs_and_what_one_owner_lacks_is_read_again() {
        let first = page(&[(1, 10), (2, 20), (3, 30)], None, true);
        let second = page(&[(1, 10), (2, 21), (4, 40)], None, false);
        let compared = compare(vec![second, first], false);
        let known = compared.members.iter().map(|(_, state)| state.is_some());
        assert_eq!(known.collect::<Vec<_>>(), [true, false, false, false]);
        assert_eq!(compared.through, None);
    }

    #[test]
    fn a_page_goes_as_far_as_all_of_them() {
        let first = page(&[(1, 10), (2, 20), (3, 30)], Some(3), true);
        let second = page(&[(1, 10)], Some(2), false);
        let compared = compare(vec![first, second], false);
        assert_eq!(compared.members.len(), 2);
        assert_eq!(compared.through, Some(member(2)));
        let first = page(&[(9, 10), (8, 20)], Some(7), true);
        let second = page(&[(9, 10)], Some(9), false);
        let compared = compare(vec![first, second], true);
        assert_eq!(compared.members, [(member(9), Some(KeyState::new()))]);
    }
}
