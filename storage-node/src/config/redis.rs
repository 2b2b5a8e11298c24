//! Validation of the settings for Redis clients.

use annulus_proto::model::KeyspaceName;

use super::{ConfigError, Redis, refuse};

/// Highest number of a Redis database.
const LAST_DATABASE: u32 = 1_023;

pub(super) fn validate(redis: &Redis) -> Result<(), ConfigError> {
    for (number, name) in &redis.databases {
        let path = format!("redis.databases.{number}");
        if *number > LAST_DATABASE {
            let reason = format!("databases have numbers up to {LAST_DATABASE}");
            return refuse(path, reason);
        }
        let name =
            KeyspaceName::new(name).map_err(|refused| ConfigError::field(&path, refused.reason))?;
        if [KeyspaceName::kv(), KeyspaceName::data()].contains(&name) {
            let reason = "must be a keyspace whose values have types, such as types, or one with conflict: strong";
            return refuse(path, reason);
        }
    }
    if redis.databases.contains_key(&0) {
        return Ok(());
    }
    refuse("redis.databases.0", "must be there: clients begin with it")
}
