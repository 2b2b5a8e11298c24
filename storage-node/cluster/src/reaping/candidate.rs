//! Groups tombstones for phase 1: one of a key, or several consecutive members of a key. Pure.

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::replica::{Amount, BYTES_TOGETHER, Finding, MOST_TOGETHER, digest_together};
use annulus_replica::storage::key_encoding::Member;

use crate::peer::NamedTombstone;

/// Number of consecutive members that cost as much as one key.
const CHEAPER_TOGETHER: usize = 16;

/// One or more tombstones that are handled together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Candidate {
    keyspace: KeyspaceName,
    key: Key,
    records: Records,
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Records {
    /// The tombstone of the key itself, with its digest.
    Key(u128),
    /// Tombstones of members, in their order, with their digests. There is always at least one.
    Members(Vec<(Member, u128)>),
}

impl Candidate {
    /// Creates a candidate from one tombstone.
    pub(super) fn of(finding: Finding) -> Self {
        let digest = finding.state.record_digest();
        let records = match finding.member {
            Some(member) => Records::Members(vec![(member, digest)]),
            None => Records::Key(digest),
        };
        Self {
            keyspace: finding.keyspace,
            key: finding.key,
            records,
            bytes: finding.bytes,
        }
    }

    /// Adds the next tombstone, if the two can be handled together. Returns whether it did.
    pub(super) fn join(&mut self, next: &Finding) -> bool {
        let is_same_key = self.key == next.key && self.keyspace == next.keyspace;
        let (Records::Members(members), Some(member), true) =
            (&mut self.records, &next.member, is_same_key)
        else {
            return false;
        };
        let bytes = self.bytes + next.bytes;
        if members.len() >= MOST_TOGETHER || bytes > BYTES_TOGETHER {
            return false;
        }
        members.push((member.clone(), next.state.record_digest()));
        self.bytes = bytes;
        true
    }

    /// Returns the name under which owners are asked about it.
    pub(super) fn named(&self) -> NamedTombstone {
        let (member, through, digest) = match &self.records {
            Records::Key(digest) => (None, None, *digest),
            Records::Members(members) => match &members[..] {
                [(member, digest)] => (Some(member), None, *digest),
                all => {
                    let [first, last] = [all.first(), all.last()].map(|it| it.map(|(it, _)| it));
                    let digests = all.iter().map(|(member, digest)| (member, *digest));
                    (first, last, digest_together(digests))
                }
            },
        };
        NamedTombstone {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            member: member.cloned(),
            through: through.cloned(),
            records: self.records(),
            digest,
        }
    }

    /// Returns the keyspace, the key, and the members; `None` stands for the key itself.
    pub(super) fn places(&self) -> (&KeyspaceName, &Key, Vec<Option<&Member>>) {
        let members = match &self.records {
            Records::Key(_) => vec![None],
            Records::Members(members) => members.iter().map(|(member, _)| Some(member)).collect(),
        };
        (&self.keyspace, &self.key, members)
    }

    fn records(&self) -> usize {
        match &self.records {
            Records::Key(_) => 1,
            Records::Members(members) => members.len(),
        }
    }

    pub(super) fn amount(&self) -> Amount {
        Amount {
            keys: self.records() as u64,
            bytes: self.bytes as u64,
        }
    }

    /// Returns the number of keys that it counts for in the rate limit.
    pub(super) fn cost(&self) -> usize {
        self.records().div_ceil(CHEAPER_TOGETHER)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use annulus_causality::KeyState;

    use super::*;

    pub fn finding(key: &'static str, member: Option<u8>) -> Finding {
        Finding {
            keyspace: KeyspaceName::types(),
            key: Key::new(key).unwrap(),
            member: member.map(|name| Member::new(vec![name]).unwrap()),
            state: KeyState::new(),
            bytes: 100,
            has_members: false,
            follows: true,
        }
    }

    #[test]
    fn members_of_one_key_go_together_up_to_a_bound() {
        let mut together = Candidate::of(finding("k", Some(0)));
        assert_eq!(together.named().through, None);
        let more = (1..).take_while(|name| together.join(&finding("k", Some(*name))));
        assert_eq!(more.count() + 1, MOST_TOGETHER);
        let named = together.named();
        let last = u8::try_from(MOST_TOGETHER - 1).unwrap();
        assert_eq!(named.through, finding("k", Some(last)).member);
        assert_eq!((named.records, together.cost()), (MOST_TOGETHER, 4));
    }

    #[test]
    fn keys_go_one_by_one() {
        let mut key = Candidate::of(finding("k", None));
        assert!(!key.join(&finding("k", Some(1))) && !key.join(&finding("l", None)));
        let mut member = Candidate::of(finding("k", Some(1)));
        assert!(!member.join(&finding("l", Some(2))) && !member.join(&finding("k", None)));
        assert_eq!(member.named().records, 1);
    }
}
