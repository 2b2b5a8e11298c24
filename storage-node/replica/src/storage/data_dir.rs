//! The data directory: its lock, its format version, and the node's identity.
//!
//! A node is its disk: its identity is created with the directory and never changes, and an emptied directory is a
//! new node. The directory contains `lock`, `identity.json`, `rocksdb/`, and small files of other modules.
//!
//! Invariants: only one process at a time uses a directory; a directory that already has data never gets a new
//! identity.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use annulus_ring::{NodeId, RingEpoch};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid};

use super::reserve::write_with_reserve;
use super::{FileError, mirrored_file};
use crate::entropy::Randomness;
use crate::versions;

/// The reason why a data directory can't be used. Nothing was changed in it.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// Another process uses the directory.
    #[error("data directory {} is in use by another process; stop that one first", .0.display())]
    InUse(PathBuf),
    /// The directory has data, but no identity.
    #[error(
        "data directory {} holds data but no {}; restore that file, or empty the directory to \
         start as a new node", .0.display(), Identity::FILE
    )]
    NoIdentity(PathBuf),
    /// The identity file can't be read.
    #[error("{} is damaged: {reason}; empty the directory to start as a new node", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A newer program wrote the data.
    #[error(
        "data directory {} was last opened by a newer program ({by}) and has data format {found}, this program ({}) \
         reads up to {}; nothing was changed: start the newer program again, or give this node an empty directory, \
         which the other replicas then fill", path.display(), versions::own().program, versions::own().data
    )]
    Format {
        /// The directory.
        path: PathBuf,
        /// Data format of the directory.
        found: u32,
        /// Version of the program that wrote it.
        by: String,
    },
    /// The data belongs to another cluster.
    #[error("data directory {} belongs to cluster {held}, not to {offered}", path.display())]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster that its data belongs to.
        held: Uuid,
        /// The cluster that it was supposed to join.
        offered: Uuid,
    },
}

/// The content of `identity.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    format_version: u32,
    node_id: NodeId,
    /// The cluster that the data belongs to; `None` until the first placement has arrived.
    cluster_id: Option<Uuid>,
    /// Version of the program that last opened the directory. This and the version of RocksDB are only for people.
    #[serde(default)]
    program: String,
    #[serde(default)]
    rocksdb: String,
    /// Name of the cluster that the last process ran for; empty: it was given none.
    #[serde(default)]
    cluster_name: String,
    /// The origin of the disk, if it came from a cluster of another name.
    #[serde(default)]
    brought: Option<Brought>,
}

/// Marks that the placements on the disk came from another cluster. The node addresses in them lead there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Brought {
    from: String,
    /// Epoch of the last of those placements.
    epoch: RingEpoch,
}

/// The fields that every version of `identity.json` has.
#[derive(Deserialize)]
struct Header {
    format_version: u32,
    #[serde(default)]
    program: String,
}

impl Identity {
    const FILE: &str = "identity.json";

    /// Returns this identity, updated with the versions of this program.
    fn opened_by_this_program(&self) -> Self {
        Self {
            format_version: versions::own().data,
            program: versions::own().program.into(),
            rocksdb: versions::ROCKSDB.into(),
            ..self.clone()
        }
    }
}

/// An open data directory. Its lock is held until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: parking_lot::Mutex<Identity>,
    lock: File,
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process shares its lock until it has loaded its program.
        let _ = self.lock.unlock(); // after an error, the lock ends when the file is closed
    }
}

impl DataDir {
    /// Opens a directory, or creates one for a new node. It then records that this program has opened it, so that an
    /// older program, which may not be able to read newer data, refuses it.
    pub fn open(path: &Path, randomness: &dyn Randomness) -> Result<Self, DataDirError> {
        fs::create_dir_all(path).map_err(FileError::of("create data directory", path))?;
        let lock = lock(path)?;
        let identity = match read_identity(path)? {
            Some(found) => {
                let identity = found.opened_by_this_program();
                if identity != found {
                    write_identity(path, &identity)?;
                }
                identity
            }
            None => create_identity(path, randomness)?,
        };
        Ok(Self {
            path: path.to_owned(),
            identity: identity.into(),
            lock,
        })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the directory still exists at its path. If it was deleted or moved, writes still succeed, but
    /// are lost after a restart.
    pub fn is_in_place(&self) -> bool {
        let identify = |found: io::Result<fs::Metadata>| found.map(|file| (file.dev(), file.ino()));
        let held = identify(self.lock.metadata());
        match identify(fs::metadata(self.path.join(LOCK_FILE))) {
            Ok(found) => held.is_ok_and(|held| held == found),
            // Other errors don't tell whether the directory was moved.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }

    /// Returns the path of the database.
    pub fn database(&self) -> PathBuf {
        database_of(&self.path)
    }

    /// Returns the identifier of the node.
    pub fn node_id(&self) -> NodeId {
        self.identity.lock().node_id
    }

    /// Returns the cluster that the data belongs to, once it is known.
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.identity.lock().cluster_id
    }

    /// Records the name of the cluster that this process runs for. `held` is the epoch of the placement on disk, 0
    /// for none. Returns the last epoch that came with the disk from a cluster of another name, 0 for none. Blocks.
    pub fn run_for(&self, cluster_name: &str, held: RingEpoch) -> Result<RingEpoch, DataDirError> {
        let mut identity = self.identity.lock();
        let before = identity.cluster_name.clone();
        if !cluster_name.is_empty() && before != cluster_name {
            let came_back = |it: &Brought| it.from == cluster_name && it.epoch == held;
            let is_back = identity.brought.as_ref().is_some_and(came_back);
            let noted = Identity {
                cluster_name: cluster_name.to_owned(),
                brought: (!before.is_empty() && !is_back).then_some(Brought {
                    from: before,
                    epoch: held,
                }),
                ..identity.clone()
            };
            write_identity(&self.path, &noted)?;
            *identity = noted;
        }
        let brought = identity.brought.as_ref();
        Ok(brought.map_or(RingEpoch(0), |it| it.epoch))
    }

    /// Binds the data to a cluster permanently. On disk when this returns. Blocks.
    pub fn join_cluster(&self, cluster_id: Uuid) -> Result<(), DataDirError> {
        let mut identity = self.identity.lock();
        match identity.cluster_id {
            Some(held) if held == cluster_id => Ok(()),
            Some(held) => Err(DataDirError::OtherCluster {
                path: self.path.clone(),
                held,
                offered: cluster_id,
            }),
            None => {
                let joined = Identity {
                    cluster_id: Some(cluster_id),
                    ..identity.clone()
                };
                write_identity(&self.path, &joined)?;
                *identity = joined;
                Ok(())
            }
        }
    }
}

/// Name of the file that the process locks while it uses the directory.
const LOCK_FILE: &str = "lock";

fn database_of(path: &Path) -> PathBuf {
    path.join("rocksdb")
}

fn lock(path: &Path) -> Result<File, DataDirError> {
    let file = path.join(LOCK_FILE);
    let opened = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&file);
    let opened = opened.map_err(FileError::of("open", &file))?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(DataDirError::InUse(path.to_owned())),
        Err(TryLockError::Error(error)) => Err(FileError::of("lock", &file)(error).into()),
    }
}

fn read_identity(path: &Path) -> Result<Option<Identity>, DataDirError> {
    let file = path.join(Identity::FILE);
    let damaged = |error: serde_json::Error| DataDirError::Damaged {
        path: file.clone(),
        reason: error.to_string(),
    };
    mirrored_file::load(&file, damaged, |text| {
        // The format is checked first, because a newer program may have changed the other fields.
        let header: Header = serde_json::from_slice(text).map_err(damaged)?;
        if header.format_version > versions::own().data {
            return Err(DataDirError::Format {
                path: path.to_owned(),
                found: header.format_version,
                by: header.program,
            });
        }
        serde_json::from_slice(text).map_err(damaged)
    })
}

fn create_identity(path: &Path, randomness: &dyn Randomness) -> Result<Identity, DataDirError> {
    if database_of(path).exists() {
        return Err(DataDirError::NoIdentity(path.to_owned()));
    }
    let bytes = (u128::from(randomness.u64()) << 64) | u128::from(randomness.u64());
    let node_id = NodeId(Builder::from_random_bytes(bytes.to_be_bytes()).into_uuid());
    let identity = Identity {
        format_version: versions::own().data,
        node_id,
        cluster_id: None,
        program: versions::own().program.into(),
        rocksdb: versions::ROCKSDB.into(),
        cluster_name: String::new(),
        brought: None,
    };
    write_identity(path, &identity)?;
    Ok(identity)
}

fn write_identity(path: &Path, identity: &Identity) -> Result<(), DataDirError> {
    let file = path.join(Identity::FILE);
    let text = serde_json::to_vec_pretty(identity).expect("plain fields become JSON");
    // This comes before anything else that could free space on a full disk.
    write_with_reserve(path, || mirrored_file::replace(&file, &text))
        .map_err(FileError::of("write", &file))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SystemRandomness;

    #[test]
    fn a_directory_that_was_deleted_or_replaced_is_missed() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("node");
        let dir = DataDir::open(&path, &SystemRandomness).unwrap();
        assert!(dir.is_in_place());
        fs::remove_dir_all(&path).unwrap();
        assert!(!dir.is_in_place());
        let another = DataDir::open(&path, &SystemRandomness).unwrap();
        assert!(another.is_in_place());
        assert!(!dir.is_in_place());
    }

    fn open(path: &Path) -> Result<DataDir, DataDirError> {
        DataDir::open(path, &SystemRandomness)
    }

    #[test]
    fn a_directory_is_the_same_node_for_ever_and_another_is_another() {
        let [one, two] = [(), ()].map(|()| tempfile::tempdir().unwrap());
        let id = open(one.path()).unwrap().node_id();
        assert_eq!(open(one.path()).unwrap().node_id(), id);
        assert_ne!(open(two.path()).unwrap().node_id(), id);
        assert_eq!(id.0.get_version_num(), 4);
    }

    #[test]
    fn a_directory_is_free_although_a_child_has_inherited_its_lock() {
        let directory = tempfile::tempdir().unwrap();
        let first = open(directory.path()).unwrap();
        let _inherited = first.lock.try_clone().unwrap();
        drop(first);
        open(directory.path()).unwrap();
    }

    #[test]
    fn two_users_never_share_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let first = open(directory.path()).unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(DataDirError::InUse(_))
        ));
        drop(first);
        assert!(open(directory.path()).is_ok());
    }

    #[test]
    fn data_stays_with_its_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let [ours, other] = [1, 2].map(Uuid::from_u128);
        let data_dir = open(directory.path()).unwrap();
        assert_eq!(data_dir.cluster_id(), None);
        data_dir.join_cluster(ours).unwrap();
        data_dir.join_cluster(ours).unwrap();
        drop(data_dir);
        let data_dir = open(directory.path()).unwrap();
        assert_eq!(data_dir.cluster_id(), Some(ours));
        assert!(matches!(
            data_dir.join_cluster(other),
            Err(DataDirError::OtherCluster { .. })
        ));
    }

    #[test]
    fn a_disk_knows_what_it_brought_from_another_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let run_for = |name: &str, held: u64| {
            let dir = open(directory.path()).unwrap();
            dir.run_for(name, RingEpoch(held)).unwrap().0
        };
        assert_eq!(run_for("", 0), 0);
        assert_eq!(run_for("shop/orders", 4), 0, "it had no name before");
        assert_eq!(run_for("staging/orders", 5), 5);
        assert_eq!(run_for("staging/orders", 7), 5, "later ones are its own");
        assert_eq!(run_for("", 7), 5);
        assert_eq!(run_for("shop/orders", 7), 7, "back, but changed meanwhile");
        assert_eq!(run_for("staging/orders", 7), 0, "back, as it was");
    }

    #[test]
    fn data_without_an_identity_gets_no_new_one() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("rocksdb")).unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(DataDirError::NoIdentity(_))
        ));
    }

    #[test]
    fn damaged_and_newer_directories_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        drop(open(directory.path()).unwrap());
        let file = directory.path().join(Identity::FILE);
        let text = String::from_utf8(mirrored_file::read(&file).unwrap().unwrap()).unwrap();
        let (own, newer) = (versions::own().data, versions::own().data + 1);
        let version = |version| format!("\"format_version\": {version}");
        fs::write(&file, text.replace(&version(own), &version(newer))).unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(DataDirError::Format { found, .. }) if found == newer
        ));
        fs::write(&file, &text[..text.len() / 2]).unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(DataDirError::Damaged { .. })
        ));
    }
}
