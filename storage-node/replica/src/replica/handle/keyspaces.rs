//! Keeps a copy of the ring's keyspace document in the database, whose keys mean nothing without it.

use bytes::Bytes;

use super::Replica;
use crate::replica::ReplicaError;
use crate::storage::{Batch, Persistence, Space};

const KEY: &[u8] = b"keyspaces";

impl Replica {
    /// Returns the text that [`Self::copy_keyspaces`] has stored last. A record that can't be read counts as none.
    pub fn copy_of_keyspaces(&self) -> Option<Bytes> {
        self.shared.engine.get(Space::Meta, KEY).ok().flatten()
    }

    /// Stores the text of the document. It is on disk before any later write.
    pub async fn copy_keyspaces(&self, text: Bytes) -> Result<(), ReplicaError> {
        let batch = Batch::of_meta(KEY, text);
        self.on_engine(move |engine| engine.write(&batch, Persistence::Buffered))
            .await
    }
}
