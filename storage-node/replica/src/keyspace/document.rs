//! The document that lists all keyspaces of a ring. Each change creates its next version; every node keeps the latest
//! version that it knows.
//!
//! It is JSON. A node keeps and passes on fields that only later versions of the program know, also when it creates
//! the next version itself. The settings of a keyspace are under `rules`; a program that does not know one of them
//! does not serve that keyspace, and leaves it to other nodes.

use std::collections::{BTreeMap, BTreeSet};

use annulus_proto::model::KeyspaceName;
use annulus_ring::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::history::History;
use super::{ConflictPolicy, Keyspace, KeyspaceRules, Levels};

/// Limit for the number of keyspaces in a ring.
pub const MAX_KEYSPACES: usize = 1_000;

/// Limit for the length of the document as text, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// The list of all keyspaces of a ring, at one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// Version of the document: 1, plus one for each change.
    pub version: u64,
    /// The nodes that vote on the next version. More than half must agree.
    pub voters: BTreeSet<NodeId>,
    /// The keyspaces, by the names that users gave them.
    pub(super) keyspaces: BTreeMap<String, Entry>,
    /// Names of deleted keyspaces that were in the first version. The stored names of others contain the version that
    /// created them, which shows whether they were deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) removed: BTreeSet<String>,
    /// Names of the keyspaces that were deleted last, the latest first. Nodes that were away may still serve them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) deleted_lately: Vec<String>,
    /// Fields that only later versions of the program know.
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// One keyspace in the document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The document version that created the keyspace; `None`: the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) made: Option<u64>,
    /// The only client that may change the keyspace; empty: anybody may.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub managed_by: String,
    /// The [`KeyspaceRules`] that were set, and rules that only later versions of the program know.
    pub(super) rules: Map<String, Value>,
    /// Which other sites the keyspace has exchanged keys with.
    #[serde(skip_serializing_if = "History::is_empty")]
    pub(super) history: History,
    /// Other fields that only later versions of the program know.
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

impl Document {
    /// Creates the first document of a ring.
    pub fn first(
        voters: BTreeSet<NodeId>,
        keyspaces: impl IntoIterator<Item = (KeyspaceName, KeyspaceRules)>,
    ) -> Self {
        let entry = |(name, rules): (KeyspaceName, KeyspaceRules)| {
            let entry = Entry {
                rules: rules.to_json(),
                ..Entry::default()
            };
            (name.given().to_owned(), entry)
        };
        Self {
            version: 1,
            voters,
            keyspaces: keyspaces.into_iter().map(entry).collect(),
            removed: BTreeSet::new(),
            deleted_lately: Vec::new(),
            other: Map::new(),
        }
    }

    /// Validates a document that another node has written. The error says what is wrong.
    pub fn check(self) -> Result<Self, String> {
        let names = self.keyspaces.keys().chain(&self.removed);
        let bad = names.clone().find(|name| KeyspaceName::new(name).is_err());
        if let Some(bad) = bad {
            return Err(format!("{bad:?} is not a keyspace name"));
        }
        if self.version == 0 || self.voters.is_empty() || names.count() > 2 * MAX_KEYSPACES {
            return Err("it has no version, no voters, or too many keyspaces".to_owned());
        }
        Ok(self)
    }

    /// Returns the document as JSON text. Equal documents give the same text in all versions of the program.
    pub fn text(&self) -> String {
        let value = serde_json::to_value(self);
        value
            .expect("names and plain fields become JSON")
            .to_string()
    }

    /// Returns whether a node that holds the other document should replace it by this one, because this one is later.
    /// Two documents have the same version only if the founder changed while it founded; all nodes then choose the same.
    pub fn replaces(&self, held: &Self) -> bool {
        self.version > held.version
            || (self.version == held.version && self != held && self.text() > held.text())
    }

    /// Returns all keyspaces with the names that users gave them.
    pub fn entries(&self) -> impl Iterator<Item = (KeyspaceName, &Entry)> {
        let entries = self.keyspaces.iter();
        entries.filter_map(|(name, entry)| Some((KeyspaceName::new(name).ok()?, entry)))
    }

    pub(super) fn removed_names(&self) -> BTreeSet<KeyspaceName> {
        let names = self.removed.iter();
        names
            .filter_map(|name| KeyspaceName::new(name).ok())
            .collect()
    }

    /// Returns the names of keyspaces whose configured rules differ from the document's. The document's rules apply.
    pub fn contradicted_by(&self, configured: &[(KeyspaceName, KeyspaceRules)]) -> Vec<String> {
        let contradicts = |(name, rules): &&(KeyspaceName, KeyspaceRules)| {
            let held = self.keyspaces.get(name.given());
            let mut given = rules.to_json().into_iter();
            held.is_none_or(|held| given.any(|(rule, value)| held.rules.get(&rule) != Some(&value)))
        };
        let contradicting = configured.iter().filter(contradicts);
        contradicting.map(|(name, _)| name.to_string()).collect()
    }
}

impl Entry {
    /// Returns the name by which nodes know the keyspace.
    pub fn stored_name(&self, given: &KeyspaceName) -> KeyspaceName {
        let policy = self.rules.get("conflict").cloned();
        let policy = policy.and_then(|policy| serde_json::from_value(policy).ok());
        given.stored(self.made, policy.is_some_and(ConflictPolicy::has_slots))
    }

    /// Returns the keyspace's rules with all defaults filled in. The error says why this program can't serve it.
    pub fn keyspace(&self, name: KeyspaceName, levels: Levels) -> Result<Keyspace, String> {
        let rules = KeyspaceRules::from_json(&self.rules)?;
        let keyspace = rules.keyspace(name, levels);
        Ok(Keyspace {
            history: self.history.clone().into(),
            ..keyspace.map_err(|refused| refused.to_string())?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::examples::first;

    #[test]
    fn of_two_first_documents_one_counts_everywhere() {
        let (one, other) = (first(&["a"]), first(&["b"]));
        assert_ne!(one.replaces(&other), other.replaces(&one));
        assert!(!one.replaces(&one.clone()));
    }

    #[test]
    fn what_later_versions_know_is_kept() {
        let mut json = serde_json::to_value(first(&["carts"])).unwrap();
        json["later"] = serde_json::json!([1]);
        json["keyspaces"]["carts"]["owner"] = "ann".into();
        json["keyspaces"]["carts"]["rules"]["later"] = "rule".into();
        let document: Document = serde_json::from_value(json.clone()).unwrap();
        let document = document.check().unwrap();
        assert_eq!(document.text(), json.to_string());
        let (_, carts) = document.entries().next().unwrap();
        let refused = carts.keyspace(KeyspaceName::new("carts").unwrap(), Levels::QUORUM);
        assert!(refused.unwrap_err().contains("later"));
    }

    #[test]
    fn a_configuration_that_says_otherwise_is_named() {
        let document = first(&["carts"]);
        let rules = |ttl| KeyspaceRules {
            default_ttl: ttl,
            ..KeyspaceRules::default()
        };
        let name = |name| KeyspaceName::new(name).unwrap();
        let configured = [(name("carts"), rules(None)), (name("kv"), rules(Some(5)))];
        assert_eq!(document.contradicted_by(&configured), ["kv"]);
        let missing = [(name("orders"), rules(None))];
        assert_eq!(document.contradicted_by(&missing), ["orders"]);
    }
}
