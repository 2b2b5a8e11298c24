//! Keyspaces that one site does not accept, because it has none of that name or one with other rules: pure.
//!
//! Invariant: when the site begins to accept such a keyspace, it is known in which partitions it may lack data.

use std::collections::{BTreeMap, BTreeSet};

use annulus_proto::model::KeyspaceName;
use annulus_ring::PartitionId;

/// The keyspaces that one site does not accept.
#[derive(Debug, Default)]
pub(super) struct Refused {
    /// Each keyspace, with the partitions in which data of it was found meanwhile.
    keyspaces: BTreeMap<KeyspaceName, BTreeSet<PartitionId>>,
}

impl Refused {
    /// Returns whether the site accepts a keyspace. If not, remembers that this partition contains data of it.
    pub(super) fn takes(&mut self, keyspace: &KeyspaceName, partition: PartitionId) -> bool {
        let Some(met) = self.keyspaces.get_mut(keyspace) else {
            return true;
        };
        met.insert(partition);
        false
    }

    /// Returns whether the site is known not to accept a keyspace.
    pub(super) fn has(&self, keyspace: &KeyspaceName) -> bool {
        self.keyspaces.contains_key(keyspace)
    }

    /// Sets the keyspaces that the site does not accept now. Returns the partitions in which it may lack data of those
    /// that it has begun to accept.
    pub(super) fn replace(&mut self, mut now: BTreeSet<KeyspaceName>) -> BTreeSet<PartitionId> {
        let mut lacking = BTreeSet::new();
        self.keyspaces.retain(|keyspace, met| {
            let stays = now.remove(keyspace);
            if !stays {
                lacking.append(met);
            }
            stays
        });
        for keyspace in now {
            self.keyspaces.insert(keyspace, BTreeSet::new());
        }
        lacking
    }

    /// Returns the names that users gave the keyspaces.
    pub(super) fn names(&self) -> Vec<String> {
        let names = self.keyspaces.keys();
        names.map(|name| name.given().to_owned()).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.keyspaces.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_met_of_a_refused_keyspace_is_known_when_it_is_taken() {
        let (kv, data) = (KeyspaceName::kv(), KeyspaceName::data());
        let mut refused = Refused::default();
        assert!(refused.takes(&kv, PartitionId(1)), "as far as is known");
        let both = BTreeSet::from([kv.clone(), data.clone()]);
        assert!(refused.replace(both).is_empty());
        assert!(!refused.takes(&kv, PartitionId(2)) && !refused.takes(&kv, PartitionId(3)));
        assert!(!refused.takes(&data, PartitionId(4)));
        let lacking = refused.replace(BTreeSet::from([data.clone()]));
        assert_eq!(lacking, BTreeSet::from([PartitionId(2), PartitionId(3)]));
        assert!(refused.takes(&kv, PartitionId(2)) && refused.has(&data));
        let lacking = refused.replace(BTreeSet::new());
        assert_eq!(lacking, BTreeSet::from([PartitionId(4)]));
        assert_eq!(refused.count(), 0);
    }
}
