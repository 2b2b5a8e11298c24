//! The node's settings for Redis clients.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Settings for Redis clients.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Keyspaces by the database number that `SELECT` takes. Each must hold typed values or be strongly consistent
    /// (`conflict: strong`). Default `{0: types}`.
    pub databases: BTreeMap<u32, String>,
    /// Whether `FLUSHDB` and `FLUSHALL` may delete all keys; meant for tests and development. Default false.
    pub allow_flush: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            databases: BTreeMap::from([(0, "types".to_owned())]),
            allow_flush: false,
        }
    }
}
