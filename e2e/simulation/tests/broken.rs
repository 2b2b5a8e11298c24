//! A violation of a guarantee, with the rule and a description.

use std::fmt;

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::storage::key_encoding;
use bytes::Bytes;

/// A violation of an invariant or of a rule of the checker.
#[derive(Debug, Clone)]
pub(crate) struct Broken {
    /// Name of the rule: `I…` for invariants of the simulation, `C…` for rules of the checker.
    pub(crate) rule: String,
    /// Key that the violation is about, as `keyspace/key`.
    pub(crate) key: Option<String>,
    pub(crate) what: String,
}

impl Broken {
    pub(crate) fn new(rule: &str, what: impl Into<String>) -> Self {
        Self {
            rule: rule.to_owned(),
            key: None,
            what: what.into(),
        }
    }

    /// Adds the key that the violation is about.
    pub(crate) fn of_key(self, keyspace: &KeyspaceName, key: &Key) -> Self {
        let key = Some(format!("{keyspace}/{key}"));
        Self { key, ..self }
    }

    /// Adds the key that the violation is about, given its stored form or that of one of its members.
    pub(crate) fn about(self, stored_key: &[u8]) -> Self {
        let decoded = key_encoding::decode(&Bytes::copy_from_slice(stored_key));
        let key = decoded.map(|it| format!("{}/{}", it.keyspace, it.key));
        Self { key, ..self }
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.what)
    }
}
