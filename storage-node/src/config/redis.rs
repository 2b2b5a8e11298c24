//! Settings for Redis clients.

use std::collections::BTreeMap;

use annulus_proto::model::KeyspaceName;
use serde::Deserialize;

use super::{ConfigError, refuse};

/// Highest number of a Redis database.
const LAST_DATABASE: u32 = 1_023;

/// Settings for Redis clients.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Redis {
    /// Keyspaces by the database number that `SELECT` takes. Each must hold typed values or be strongly consistent
    /// (`conflict: strong`). Default `{0: types}`.
    pub databases: BTreeMap<u32, String>,
    /// Whether `FLUSHDB` and `FLUSHALL` may delete all keys; meant for tests and development. Default false.
    pub allow_flush: bool,
}

impl Default for Redis {
    fn default() -> Self {
        Self {
            databases: BTreeMap::from([(0, "types".to_owned())]),
            allow_flush: false,
        }
    }
}

impl Redis {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (number, name) in &self.databases {
            let path = format!("redis.databases.{number}");
            if *number > LAST_DATABASE {
                let reason = format!("databases have numbers up to {LAST_DATABASE}");
                return refuse(path, reason);
            }
            let name = KeyspaceName::new(name)
                .map_err(|refused| ConfigError::field(&path, refused.reason))?;
            if [KeyspaceName::kv(), KeyspaceName::data()].contains(&name) {
                let reason = "must be a keyspace whose values have types, such as types, or one with conflict: strong";
                return refuse(path, reason);
            }
        }
        if self.databases.contains_key(&0) {
            return Ok(());
        }
        refuse("redis.databases.0", "must be there: clients begin with it")
    }
}
