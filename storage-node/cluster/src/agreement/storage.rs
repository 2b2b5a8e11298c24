//! Stores the document of keyspaces and this node's vote on disk: `keyspaces.json` in the data directory, replaced as a
//! whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use annulus_replica::storage::{DataDir, FileError, mirrored_file};
use serde::{Deserialize, Serialize};

use super::vote::Record;
#[cfg(feature = "simulation")]
use crate::placement::SimFile;
use crate::tasks::blocking;

const FILE: &str = "keyspaces.json";

/// Version of the file format that this program reads and writes. Adding a field does not need a new version.
const FORMAT_VERSION: u32 = 1;

/// Why the record can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum VoteStorageError {
    /// The file system reported an error.
    #[error(transparent)]
    Io(#[from] FileError),
    /// The file is damaged. After its removal, the node has the document from its database, but its vote is lost.
    #[error(
        "{} can't be read: {reason}; remove it: this node then takes the keyspaces from its database, or from other nodes",
        path.display()
    )]
    Damaged {
        /// Path of the file.
        path: PathBuf,
        /// Description of what is wrong with the file.
        reason: String,
    },
}

/// Where the document and the vote are stored, so that they survive the process.
#[derive(Debug, Clone)]
pub enum VoteStorage {
    /// In a file in the data directory.
    DataDir(Arc<DataDir>),
    /// In a file on a simulated disk.
    #[cfg(feature = "simulation")]
    Simulated(SimFile),
}

#[derive(Serialize, Deserialize)]
struct Content {
    format_version: u32,
    record: Record,
}

impl VoteStorage {
    /// Reads the stored record. It is empty if none was written yet.
    pub async fn read(&self) -> Result<Record, VoteStorageError> {
        match self {
            Self::DataDir(data_dir) => {
                let data_dir = data_dir.clone();
                blocking(move || read(data_dir.path())).await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(file) => {
                let text = file.read_keyspaces();
                Ok(serde_json::from_slice(&text).unwrap_or_default())
            }
        }
    }

    /// Stores a record. It is durable when this returns. Must not be called concurrently.
    pub(super) async fn write(&self, record: &Record) -> Result<(), VoteStorageError> {
        match self {
            Self::DataDir(data_dir) => {
                let (data_dir, record) = (data_dir.clone(), record.clone());
                blocking(move || write(data_dir.path(), record)).await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(file) => {
                let text = serde_json::to_vec(record);
                file.write_keyspaces(text.expect("names and plain fields become JSON"));
                Ok(())
            }
        }
    }
}

fn read(directory: &Path) -> Result<Record, VoteStorageError> {
    let path = directory.join(FILE);
    let damaged = |error: serde_json::Error| VoteStorageError::Damaged {
        path: path.clone(),
        reason: error.to_string(),
    };
    let record = mirrored_file::load(&path, damaged, |text| {
        let content: Content = serde_json::from_slice(text).map_err(damaged)?;
        match content.format_version {
            FORMAT_VERSION => Ok(content.record),
            found => Err(VoteStorageError::Damaged {
                path: path.clone(),
                reason: format!("it has format {found}, this program reads {FORMAT_VERSION}"),
            }),
        }
    })?;
    Ok(record.unwrap_or_default())
}

fn write(directory: &Path, record: Record) -> Result<(), VoteStorageError> {
    let path = directory.join(FILE);
    let content = Content {
        format_version: FORMAT_VERSION,
        record,
    };
    let text = serde_json::to_vec(&content).expect("names and plain fields become JSON");
    mirrored_file::replace(&path, &text).map_err(FileError::of("write", &path))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use annulus_replica::entropy::SystemRandomness;
    use annulus_replica::keyspace::examples::first;

    use super::*;

    #[tokio::test]
    async fn a_document_outlives_the_process_and_a_damaged_one_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
        let storage = VoteStorage::DataDir(Arc::new(data_dir));
        assert_eq!(storage.read().await.unwrap(), Record::default());
        let mut record = Record::default();
        record.learn(&first(&["carts"]));
        storage.write(&record).await.unwrap();
        assert_eq!(storage.read().await.unwrap(), record);
        std::fs::write(directory.path().join(FILE), "{").unwrap();
        let refused = storage.read().await.unwrap_err().to_string();
        assert!(refused.contains(FILE), "{refused}");
    }
}
