//! Keeps the document in its file and in the database, so that it outlasts the loss of either.

use annulus_replica::keyspace::document::Document;

use super::Agreement;

impl Agreement {
    /// Stores the document with the data that it describes, so that it outlasts the loss of its file.
    pub(super) async fn copy_to_database(&self, document: &Document) {
        let copied = self.0.parts.replica.copy_keyspaces(document.text().into());
        if let Err(error) = copied.await {
            tracing::warn!(%error, "the database has no copy of the latest keyspaces");
        }
    }

    /// Writes the document to the file and the database, if one of them has lacked it since the start.
    pub(super) async fn mend_copies(&self) {
        let (record, storage) = (self.0.record.lock().await, &self.0.settings.storage);
        if storage.read().await.is_ok_and(|stored| stored != *record)
            && let Err(error) = storage.write(&record).await
        {
            tracing::warn!(%error, "the keyspaces can't be written");
        }
        let copy = self.0.parts.replica.copy_of_keyspaces();
        if let Some(document) = &record.document
            && copy.is_none_or(|copy| copy != document.text())
        {
            self.copy_to_database(document).await;
        }
    }
}
