//! The rules of a keyspace as users set them, in configurations, requests and the ring's document.
//!
//! To add a rule, add a field here, with its check and its default in [`KeyspaceRules::keyspace`]. Configurations,
//! HTTP and the document then have it too.

use annulus_proto::model::{Consistency, FieldRefused, KeyspaceName, TimeToLive};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{ConflictPolicy, DEFAULT_MAX_VALUE_BYTES, Durability, Eviction, Keyspace};
use crate::config_fields as fields;

/// Largest `max_value_bytes` that a keyspace can have: 16 MiB. Such a value must fit several times into a node's
/// memory, and into one message between nodes.
pub const MAX_VALUE_BYTES: usize = 16 << 20;

/// Default time to live of a write to a cache, in seconds: one day.
const CACHE_TTL: i64 = 24 * 60 * 60;

/// Smallest size limit of a cache, in bytes. With less, every removed file would empty the cache.
const LEAST_CACHE_BYTES: u64 = 1 << 20;

/// The rules of a keyspace as a user sets them. A rule that is left out has its default, or stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyspaceRules {
    /// How concurrent writes are resolved: `siblings`, `lww`, `types` or `strong`. It can never change. Default
    /// `siblings`; `lww` for `data`, `types` for `types`.
    pub conflict: Option<ConflictPolicy>,
    /// Number of replicas that must answer a read. Default: the cluster's `consistency.read`.
    #[serde(
        deserialize_with = "fields::optional_consistency",
        serialize_with = "fields::write_consistency"
    )]
    pub read: Option<Consistency>,
    /// Number of replicas that must hold a write. Default: the cluster's `consistency.write`.
    #[serde(
        deserialize_with = "fields::optional_consistency",
        serialize_with = "fields::write_consistency"
    )]
    pub write: Option<Consistency>,
    /// Time to live of a write in seconds, unless the request sets another. 0, the default: values don't expire.
    pub default_ttl: Option<i64>,
    /// What an acknowledged write guarantees. Default `sync`.
    pub durability: Option<Durability>,
    /// Limit for the size of a value, in bytes. Default 1 MiB.
    pub max_value_bytes: Option<usize>,
    /// Whether requests may ask for a sloppy quorum, in which other nodes stand in for owners that are unavailable.
    /// Quorum reads may then miss acknowledged writes for a while. Default false.
    pub allow_sloppy: Option<bool>,
    /// Makes the keyspace a cache permanently, and says which keys a full cache evicts first. In a cache the last
    /// writer wins, and `read`, `write`, `durability` and `default_ttl` have other defaults: `one`, `one`, `async`,
    /// one day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evict: Option<Eviction>,
    /// For a cache: limit for its size on each node, in bytes. 0, the default: as much as the disk has to spare.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
}

/// Default consistency levels, for requests and keyspaces that set none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Levels {
    /// Number of replicas that must answer a read. Default `quorum`.
    #[serde(deserialize_with = "fields::consistency")]
    pub read: Consistency,
    /// Number of replicas that must hold a write. Default `quorum`.
    #[serde(deserialize_with = "fields::consistency")]
    pub write: Consistency,
}

impl Default for Levels {
    fn default() -> Self {
        Self::QUORUM
    }
}

impl Levels {
    /// Quorum for reads and writes: more than half of the replicas.
    pub const QUORUM: Self = Self {
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };

    /// One replica for reads and writes.
    const ONE: Self = Self {
        read: Consistency::One,
        write: Consistency::One,
    };
}

impl KeyspaceRules {
    /// Returns the complete rules of a keyspace, with defaults where nothing is set. The error names the field that
    /// is not valid.
    pub fn keyspace(&self, name: KeyspaceName, levels: Levels) -> Result<Keyspace, FieldRefused> {
        let usual_ttl = self.evict.map(|_| CACHE_TTL);
        let seconds = self.default_ttl.or(usual_ttl);
        let seconds = seconds.filter(|seconds| *seconds != 0);
        let default_ttl = seconds.map(TimeToLive::from_seconds).transpose();
        let default_ttl = default_ttl.map_err(|refused| FieldRefused {
            field: "default_ttl",
            ..refused
        })?;
        let max_value_bytes = self.max_value_bytes.unwrap_or(DEFAULT_MAX_VALUE_BYTES);
        if !(1..=MAX_VALUE_BYTES).contains(&max_value_bytes) {
            let reason = format!("must be 1 to {MAX_VALUE_BYTES}");
            return Err(FieldRefused::invalid("max_value_bytes", reason));
        }
        let (usual, why) = usual_conflict(&name, self.evict);
        let conflict = self.conflict.unwrap_or(usual);
        self.check_room(conflict)?;
        self.check_levels()?;
        if let Some(why) = why.filter(|_| conflict != usual) {
            return Err(FieldRefused::invalid("conflict", why));
        }
        if conflict == ConflictPolicy::Strong {
            self.check_beside_strong()?;
            return Ok(Keyspace {
                default_ttl,
                max_value_bytes,
                ..Keyspace::new(name, conflict)
            });
        }
        let (levels, durability) = if self.evict.is_some() {
            (Levels::ONE, Durability::Async)
        } else {
            (levels, Durability::Sync)
        };
        Ok(Keyspace {
            read: self.read.unwrap_or(levels.read),
            write: self.write.unwrap_or(levels.write),
            default_ttl,
            durability: self.durability.unwrap_or(durability),
            max_value_bytes,
            allow_sloppy: self.allow_sloppy.unwrap_or(false),
            evict: self.evict,
            max_bytes: self.max_bytes.unwrap_or_default(),
            ..Keyspace::new(name, conflict)
        })
    }

    /// Returns an error for a level that only single requests can ask for.
    fn check_levels(&self) -> Result<(), FieldRefused> {
        for (field, level) in [("read", self.read), ("write", self.write)] {
            if level == Some(Consistency::EachQuorum) {
                let reason = crate::config_fields::NO_DEFAULT;
                return Err(FieldRefused::invalid(field, reason));
            }
        }
        Ok(())
    }

    /// Returns an error for rules that a cache can't have, or that only a cache can have.
    fn check_room(&self, conflict: ConflictPolicy) -> Result<(), FieldRefused> {
        let max_bytes = self.max_bytes.unwrap_or_default();
        if self.evict.is_none() {
            if max_bytes == 0 {
                return Ok(());
            }
            let reason = "is for caches: give evict, too, when the keyspace is made";
            return Err(FieldRefused::invalid("max_bytes", reason));
        }
        if conflict != ConflictPolicy::Lww {
            let reason = "can be given where conflict is lww alone: what goes must not be missed by what stays";
            return Err(FieldRefused::invalid("evict", reason));
        }
        if self.default_ttl == Some(0) {
            let reason =
                "must be 1 or more in a cache: what a node has missed ends with it at the latest";
            return Err(FieldRefused::invalid("default_ttl", reason));
        }
        if (1..LEAST_CACHE_BYTES).contains(&max_bytes) {
            let reason =
                format!("must be {LEAST_CACHE_BYTES} or more, or 0: no bound but the disk's");
            return Err(FieldRefused::invalid("max_bytes", reason));
        }
        Ok(())
    }

    /// Returns an error for rules that don't fit a keyspace whose owners agree on each change.
    fn check_beside_strong(&self) -> Result<(), FieldRefused> {
        let is_other = |level: Option<Consistency>| {
            level.is_some_and(|it| it.canonical() != Consistency::Quorum)
        };
        let given = [
            ("read", is_other(self.read)),
            ("write", is_other(self.write)),
            ("durability", self.durability == Some(Durability::Async)),
            ("allow_sloppy", self.allow_sloppy == Some(true)),
        ];
        let Some((field, _)) = given.into_iter().find(|(_, is_other)| *is_other) else {
            return Ok(());
        };
        let reason = "can't be given where conflict is strong: a majority of the owners has each change on disk";
        Err(FieldRefused::invalid(field, reason))
    }

    /// Returns all rules of a keyspace, including those that are defaults.
    pub fn of(keyspace: &Keyspace) -> Self {
        let seconds = keyspace.default_ttl.map_or(0, TimeToLive::seconds);
        Self {
            conflict: Some(keyspace.conflict),
            read: Some(keyspace.read),
            write: Some(keyspace.write),
            default_ttl: i64::try_from(seconds).ok(),
            durability: Some(keyspace.durability),
            max_value_bytes: Some(keyspace.max_value_bytes),
            allow_sloppy: Some(keyspace.allow_sloppy),
            evict: keyspace.evict,
            max_bytes: keyspace.evict.map(|_| keyspace.max_bytes),
        }
    }

    /// Converts the rules that are set to the form that the ring's document stores.
    pub(super) fn to_json(&self) -> Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(mut rules)) => {
                rules.retain(|_, rule| !rule.is_null());
                rules
            }
            _ => Map::new(), // a struct of plain fields is an object
        }
    }

    /// Reads rules from the ring's document. An error means that a later version of the program wrote them.
    pub(super) fn from_json(rules: &Map<String, Value>) -> Result<Self, String> {
        let read = serde_json::from_value(Value::Object(rules.clone()));
        read.map_err(|error| error.to_string())
    }
}

/// Returns the default conflict policy of a keyspace; and if no other policy is allowed there, the reason.
fn usual_conflict(
    name: &KeyspaceName,
    evict: Option<Eviction>,
) -> (ConflictPolicy, Option<&'static str>) {
    if name.given() == KeyspaceName::data().given() {
        let why = "must be lww: /v1/data shows no siblings";
        (ConflictPolicy::Lww, Some(why))
    } else if name.given() == KeyspaceName::types().given() {
        let why = "must be types: /v1/types shows nothing else";
        (ConflictPolicy::Types, Some(why))
    } else if evict.is_some() {
        (ConflictPolicy::Lww, None)
    } else {
        (ConflictPolicy::Siblings, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_survive_the_document_and_what_is_not_given_is_not_written() {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Lww),
            read: Some("2".parse().unwrap()),
            default_ttl: Some(60),
            ..KeyspaceRules::default()
        };
        let json = rules.to_json();
        assert_eq!(json.len(), 3, "{json:?}");
        assert_eq!(KeyspaceRules::from_json(&json), Ok(rules));
        let later = [("later".to_owned(), Value::from("rule"))];
        let refused = KeyspaceRules::from_json(&later.into_iter().collect());
        assert!(refused.unwrap_err().contains("later"));
    }

    #[test]
    fn where_owners_agree_on_each_change_no_request_chooses_how_many() {
        let strong = KeyspaceRules {
            conflict: Some(ConflictPolicy::Strong),
            ..KeyspaceRules::default()
        };
        let name = || KeyspaceName::new("locks").unwrap();
        let local = KeyspaceRules {
            read: Some(Consistency::LocalQuorum),
            ..strong.clone()
        };
        assert!(local.keyspace(name(), Levels::QUORUM).is_ok());
        let one = Levels {
            read: Consistency::One,
            write: Consistency::All,
        };
        let keyspace = strong.keyspace(name(), one).unwrap();
        let quorum = (Consistency::Quorum, Consistency::Quorum);
        assert_eq!((keyspace.read, keyspace.write), quorum);
        let all = KeyspaceRules::of(&keyspace);
        assert_eq!(all.keyspace(name(), one), Ok(keyspace));
        for (given, field) in [
            (r#"{"read": "one"}"#, "read"),
            (r#"{"write": "all"}"#, "write"),
            (r#"{"durability": "async"}"#, "durability"),
            (r#"{"allow_sloppy": true}"#, "allow_sloppy"),
        ] {
            let given: KeyspaceRules = serde_json::from_str(given).unwrap();
            let rules = KeyspaceRules {
                conflict: strong.conflict,
                ..given
            };
            let refused = rules.keyspace(name(), Levels::QUORUM).unwrap_err();
            assert_eq!(refused.field, field);
        }
    }

    #[test]
    fn caches_have_defaults_of_their_own_and_nothing_else_has_their_rules() {
        let name = || KeyspaceName::new("pages").unwrap();
        let read = |rules: &str| {
            let rules: KeyspaceRules = serde_json::from_str(rules).unwrap();
            rules.keyspace(name(), Levels::QUORUM)
        };
        let pages = read(r#"{"evict": "lru", "max_bytes": 1048576}"#).unwrap();
        assert!(pages.is_cache() && pages.conflict == ConflictPolicy::Lww);
        let (levels, durability) = ((pages.read, pages.write), pages.durability);
        assert_eq!(levels, (Consistency::One, Consistency::One));
        assert_eq!(durability, Durability::Async);
        assert_eq!(pages.default_ttl.map(TimeToLive::seconds), Some(86_400));
        let all = KeyspaceRules::of(&pages);
        assert_eq!(all.keyspace(name(), Levels::QUORUM), Ok(pages));
        for (rules, field) in [
            (r#"{"max_bytes": 1048576}"#, "max_bytes"),
            (r#"{"evict": "lfu", "max_bytes": 5}"#, "max_bytes"),
            (r#"{"evict": "lfu", "default_ttl": 0}"#, "default_ttl"),
            (r#"{"evict": "lfu", "conflict": "siblings"}"#, "evict"),
            (r#"{"evict": "lfu", "conflict": "strong"}"#, "evict"),
        ] {
            assert_eq!(read(rules).unwrap_err().field, field, "{rules}");
        }
    }

    #[test]
    fn all_rules_of_a_keyspace_make_the_same_keyspace() {
        let name = KeyspaceName::new("sessions").unwrap();
        let given = KeyspaceRules {
            write: Some(Consistency::All),
            max_value_bytes: Some(5),
            ..KeyspaceRules::default()
        };
        let keyspace = given.keyspace(name.clone(), Levels::QUORUM).unwrap();
        let all = KeyspaceRules::of(&keyspace);
        assert_eq!(all.keyspace(name, Levels::QUORUM), Ok(keyspace));
    }

    #[test]
    fn each_quorum_is_no_default() {
        let rules = KeyspaceRules {
            write: Some(Consistency::EachQuorum),
            ..KeyspaceRules::default()
        };
        let refused = rules.keyspace(KeyspaceName::kv(), Levels::QUORUM);
        assert_eq!(refused.unwrap_err().field, "write");
        assert!(serde_json::from_str::<KeyspaceRules>(r#"{"write": "each_quorum"}"#).is_err());
    }
}
