//! The keyspaces of a new ring, from the configuration.

use annulus_proto::model::KeyspaceName;
use annulus_replica::keyspace::{ConflictPolicy, KeyspaceRules};

use super::{Config, ConfigError, refuse};

impl Config {
    /// Returns the keyspaces of a ring that this node creates, including `kv`, `data` and `types`.
    pub(crate) fn first_keyspaces(
        &self,
    ) -> Result<Vec<(KeyspaceName, KeyspaceRules)>, ConfigError> {
        let unnamed = KeyspaceRules::default();
        let built_in = [
            KeyspaceName::kv(),
            KeyspaceName::data(),
            KeyspaceName::types(),
        ];
        let built_in = built_in.into_iter().map(|name| {
            let rules = self.keyspaces.get(name.as_str()).unwrap_or(&unnamed);
            (name, rules)
        });
        let mut all: Vec<_> = built_in.collect();
        for (name, rules) in &self.keyspaces {
            let name = KeyspaceName::new(name).map_err(|refused| {
                ConfigError::field(format!("keyspaces.{name}"), refused.reason)
            })?;
            if !all.iter().any(|(known, _)| *known == name) {
                all.push((name, rules));
            }
        }
        let checked = all.into_iter().map(|(name, rules)| {
            let keyspace = rules.keyspace(name.clone(), self.consistency);
            let keyspace = keyspace.map_err(|refused| {
                let path = format!("keyspaces.{name}.{}", refused.field);
                ConfigError::field(path, refused.reason)
            })?;
            if name == KeyspaceName::kv() && keyspace.conflict == ConflictPolicy::Strong {
                let reason = "can't be strong: clients write new keys of kv without a condition; give the keyspace another name";
                return refuse("keyspaces.kv.conflict", reason);
            }
            // The conflict rule of a keyspace never changes, so it is recorded even where it is the default: a later
            // version of the program may have another default.
            let rules = KeyspaceRules {
                conflict: Some(keyspace.conflict),
                ..rules.clone()
            };
            Ok((name, rules))
        });
        checked.collect()
    }
}
