//! Documents of keyspaces and rings for tests.

use std::collections::BTreeSet;

use annulus_proto::model::KeyspaceName;
use annulus_ring::NodeId;
use uuid::Uuid;

use super::change::Ring;
use super::document::Document;
use super::{KeyspaceRules, Levels};

/// Returns the first document of a ring of three nodes, with `kv`, `data`, `types` and the given keyspaces.
pub fn first(more: &[&str]) -> Document {
    let voters = (1..=3).map(|number| NodeId(Uuid::from_u128(number)));
    let names = ["kv", "data", "types"].iter().chain(more);
    let rules = |name: &&str| {
        let name = KeyspaceName::new(name).expect("is a name");
        (name, KeyspaceRules::default())
    };
    Document::first(voters.collect(), names.map(rules))
}

/// Returns a ring of nodes 1 to `nodes`, none of which is leaving.
pub fn ring(nodes: u128) -> Ring {
    let members: BTreeSet<_> = (1..=nodes)
        .map(|number| NodeId(Uuid::from_u128(number)))
        .collect();
    Ring {
        staying: members.clone(),
        copies: members.len().min(3),
        members,
        levels: Levels::QUORUM,
        shared: BTreeSet::new(),
    }
}
