//! The keyspaces of a backup: which keys belong to them, and the rules to create them again.
//!
//! Each time a keyspace is created, nodes give it a new internal name, and objects of a backup use that name. So
//! objects may still contain keys of a deleted keyspace; these belong to no keyspace and are ignored.

use std::collections::{BTreeMap, BTreeSet};

use annulus_proto::admin::v1::KeyRecord;
use annulus_proto::kv::v1::{Keyspace, KeyspaceRules};
use annulus_proto::model::KeyspaceName;
use serde::{Deserialize, Serialize};

/// Serialized form of a keyspace's rules, in answers for programs and in backups, which are kept for years. Rules that
/// the answering node does not know are absent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(remote = "KeyspaceRules")]
pub struct RulesText {
    conflict: Option<String>,
    read: Option<String>,
    write: Option<String>,
    /// Default time to live, in seconds; 0: values do not expire.
    default_ttl: Option<i64>,
    durability: Option<String>,
    max_value_bytes: Option<u64>,
    allow_sloppy: Option<bool>,
    /// Eviction policy: which keys a full cache drops first.
    #[serde(skip_serializing_if = "Option::is_none")]
    evict: Option<String>,
    /// Size limit of a cache, in bytes per node; 0: as much as the disk has to spare.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
}

/// A keyspace as it was when the backup began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// Name that users know.
    pub name: String,
    /// Internal name, under which objects contain its keys.
    pub stored: String,
    /// Rules of the keyspace.
    #[serde(flatten, with = "RulesText")]
    pub rules: KeyspaceRules,
}

impl Kept {
    /// Returns what a backup keeps of a keyspace that a node has listed.
    pub fn of(keyspace: Keyspace) -> anyhow::Result<Self> {
        let name = KeyspaceName::new(&keyspace.name)?;
        let rules = keyspace.rules.unwrap_or_default();
        let made = Some(keyspace.made).filter(|made| *made > 0);
        let stored = name.stored(made, rules.conflict.as_deref() == Some("types"));
        Ok(Self {
            name: keyspace.name,
            stored: stored.as_str().to_owned(),
            rules,
        })
    }

    /// Returns whether this very keyspace is among those, and not just another one that has its name now.
    pub fn is_among(&self, those: &[Self]) -> bool {
        those.iter().any(|it| it.stored == self.stored)
    }

    /// Returns whether the keyspace has typed values, which can be restored only with the whole cluster.
    pub fn has_types(&self) -> bool {
        self.rules.conflict.as_deref() == Some("types")
    }

    /// Returns whether the last write wins.
    pub fn is_lww(&self) -> bool {
        self.rules.conflict.as_deref() == Some("lww")
    }

    /// Returns whether values written without a time to live expire.
    pub fn ends_values(&self) -> bool {
        self.rules.default_ttl.is_some_and(|seconds| seconds > 0)
    }

    /// Returns whether a key's owners agree on each change (`strong`).
    pub fn is_strong(&self) -> bool {
        self.rules.conflict.as_deref() == Some("strong")
    }
}

/// Returns the internal names of the `strong` keyspaces.
pub(crate) fn strong(kept: &[Kept]) -> BTreeSet<String> {
    let strong = kept.iter().filter(|it| it.is_strong());
    strong.map(|it| it.stored.clone()).collect()
}

/// Maps internal names of keyspaces to those that users know.
pub(crate) fn names(kept: &[Kept]) -> BTreeMap<&str, &str> {
    let names = kept.iter().map(|it| (it.stored.as_str(), it.name.as_str()));
    names.collect()
}

/// Returns the keys of these keyspaces, with internal keyspace names replaced by those that users know.
pub(crate) fn named(records: Vec<KeyRecord>, kept: &[Kept]) -> Vec<KeyRecord> {
    let names = names(kept);
    let named = records.into_iter().filter_map(|mut record| {
        let name = names.get(record.keyspace.as_str())?;
        record.keyspace = (*name).to_owned();
        Some(record)
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a keyspace with default rules, as the list of version `made` has it.
    fn kept(name: &str, made: u64) -> Kept {
        let keyspace = Keyspace {
            name: name.to_owned(),
            made,
            ..Keyspace::default()
        };
        Kept::of(keyspace).unwrap()
    }

    /// Backups are kept for years.
    #[test]
    fn rules_are_a_stored_format() {
        let text = r#"{"name":"carts","stored":"carts.12","conflict":"lww","read":"quorum","write":"all","default_ttl":60,"durability":"sync","max_value_bytes":1024,"allow_sloppy":false}"#;
        let kept: Kept = serde_json::from_str(text).unwrap();
        assert!(kept.is_lww() && kept.ends_values());
        assert_eq!(serde_json::to_string(&kept).unwrap(), text);
        let unknown: Kept = serde_json::from_str(r#"{"name":"kv","stored":"kv"}"#).unwrap();
        assert_eq!(unknown.rules, KeyspaceRules::default());
    }

    #[test]
    fn keys_of_a_keyspace_that_was_deleted_are_nobody_s() {
        let all = [kept("kv", 0), kept("carts", 12)];
        let record = |keyspace: &str| KeyRecord {
            keyspace: keyspace.to_owned(),
            ..KeyRecord::default()
        };
        let records = ["kv", "carts.8", "carts.12", "orders.3"].map(record);
        let named = named(records.to_vec(), &all);
        assert_eq!(named, [record("kv"), record("carts")]);
    }
}
