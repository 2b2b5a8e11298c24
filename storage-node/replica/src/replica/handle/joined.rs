//! Remembers that this node's site has joined the other sites, so that it serves after a restart without asking them.

use bytes::Bytes;

use super::Replica;
use crate::replica::ReplicaError;
use crate::storage::{Batch, Persistence, Space};

/// Key of the record, which is empty.
const KEY: &[u8] = b"site-has-joined";

impl Replica {
    /// Returns whether [`Self::set_site_has_joined`] was called in any run. A record that can't be read counts as none.
    pub fn site_has_joined(&self) -> bool {
        matches!(self.shared.engine.get(Space::Meta, KEY), Ok(Some(_)))
    }

    /// Stores that the site has joined. It is on disk when this returns.
    pub async fn set_site_has_joined(&self) -> Result<(), ReplicaError> {
        let batch = Batch::of_meta(KEY, Bytes::new());
        self.on_engine(move |engine| engine.write(&batch, Persistence::Synced))
            .await
    }
}
