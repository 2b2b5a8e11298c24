//! Reads and writes a simulated node's copy of a key from outside.

use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError};
use tokio::time::Instant;

use super::{Running, SimNode};

impl SimNode {
    /// Returns the node's own copy of a key.
    ///
    /// # Errors
    /// When it is down or its record is damaged.
    pub async fn copy(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
    ) -> Result<Option<KeyState>, ReplicaError> {
        let running = self.running.lock().clone();
        let running = running.ok_or(ReplicaError::Stopped { applied: false })?;
        let Some(address) = self.address(&running, keyspace, key) else {
            return Ok(None);
        };
        running.parts.replica.read(&address).await
    }

    /// Merges a state directly into the node's copy, as when lost records are rebuilt.
    ///
    /// # Errors
    /// When the node is down or refuses.
    pub async fn rebuild(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        state: KeyState,
    ) -> Result<(), ReplicaError> {
        let running = self.running.lock().clone();
        let running = running.ok_or(ReplicaError::Stopped { applied: false })?;
        let Some(address) = self.address(&running, keyspace, key) else {
            return Ok(());
        };
        let Some(placement) = running.parts.placement.current() else {
            return Ok(());
        };
        let merge = Merge {
            address,
            state,
            deadline: Instant::now() + Duration::from_secs(60),
            fence: placement.epoch(),
        };
        running.parts.replica.merge(merge).await.map(|_| ())
    }

    fn address(&self, running: &Running, keyspace: &KeyspaceName, key: &Key) -> Option<KeyAddress> {
        let placement = running.parts.placement.current()?;
        let keyspace = self.keyspaces.get(keyspace).ok()?;
        Some(KeyAddress::of(&placement, keyspace, key.clone()))
    }
}
