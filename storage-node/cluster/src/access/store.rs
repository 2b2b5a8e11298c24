//! Stores the access rules that the node was sent on its disk, so that users are known after a restart even without the
//! operator.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_proto::admin::v1 as pb;
use annulus_proto::model::FieldRefused;
use annulus_replica::storage::atomic_file;
use arc_swap::ArcSwapOption;
use prost::Message as _;
use tokio::sync::Mutex;

use super::audit::Audit;
use super::login::Login;
use super::rules::{Right, Rules};
use crate::tasks::blocking;

/// File with [`CHECKSUM_TAG`], the CRC-32C of the document, and the document as it was received.
const FILE: &str = "access.bin";

/// Protobuf's tag of field 15 with 32 bits, which `Access` reserves.
const CHECKSUM_TAG: u8 = (15 << 3) | 5;

/// Why new rules were not stored.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The rules are invalid. The previous ones stay in force.
    #[error(transparent)]
    Refused(#[from] FieldRefused),
    /// The rules could not be written to disk. They are in force all the same.
    #[error("write {}: {error}", path.display())]
    File {
        /// Path of the file.
        path: PathBuf,
        /// The error of the file system.
        error: io::Error,
    },
}

/// Holds the access rules. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct AccessStore(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// File in which the rules are kept; `None` in simulations.
    file: Option<PathBuf>,
    rules: ArcSwapOption<Rules>,
    installing: Mutex<()>,
    /// Held by the thread that writes the file, which goes on if its caller gives up.
    writing: Arc<Mutex<()>>,
    /// Whether rules were received since this process started.
    was_told: AtomicBool,
    /// Whether this process has written the rules in force to disk.
    is_stored: AtomicBool,
    audit: Audit,
}

impl AccessStore {
    /// Opens the rules in a data directory. If they can't be read, they are ignored, since the operator sends them
    /// again.
    pub fn open(directory: &Path) -> Self {
        let file = directory.join(FILE);
        let rules = read(&file).unwrap_or_else(|why| {
            tracing::error!(file = %file.display(), why, "the access rules can't be read; clients wait until the node is told again");
            None
        });
        Self(Arc::new(Inner {
            file: Some(file),
            rules: ArcSwapOption::new(rules.map(Arc::new)),
            ..Inner::default()
        }))
    }

    /// Returns whether a data directory has rules, readable or not: its node was told about users.
    pub fn is_in(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// Returns the rules in force; `None`: the node has not received any yet.
    pub fn rules(&self) -> Option<Arc<Rules>> {
        self.0.rules.load_full()
    }

    /// Returns the audit log.
    pub fn audit(&self) -> &Audit {
        &self.0.audit
    }

    /// Returns whether rules were received since the start. If not, those in force come from an earlier run.
    pub(super) fn was_told(&self) -> bool {
        self.0.was_told.load(Ordering::Relaxed)
    }

    /// Returns the name of the user with this login, if that user has this right in all keyspaces. `wall_ms` is the time
    /// in milliseconds since 1970.
    pub fn may_everywhere(&self, login: &Login, right: Right, wall_ms: u64) -> Option<String> {
        let rules = self.rules()?;
        rules
            .may_everywhere(login, right, wall_ms)
            .map(str::to_owned)
    }

    /// Returns the name of the rules in force if they were stored since the start; otherwise it is empty. So a node is told again
    /// after a failed write, and after each start: an earlier program may have stored the rules without the parts that it did not know.
    pub fn issue(&self) -> String {
        let rules = self.rules();
        let rules = rules.filter(|_| self.0.is_stored.load(Ordering::SeqCst));
        rules.map_or_else(String::new, |rules| rules.issue().to_owned())
    }

    /// Puts new rules in force, then stores them on disk. If they name no issuer of tokens, the former one stays: an
    /// operator that can't read its keys at the moment still revokes users, and locks nobody out.
    pub async fn install(&self, mut document: pb::Access) -> Result<(), AccessError> {
        let _one_at_a_time = self.0.installing.lock().await;
        let former = || self.rules()?.token_issuer().cloned();
        document.token_issuer = document.token_issuer.or_else(former);
        let content = with_checksum(&document.encode_to_vec());
        let rules = Rules::read(document)?;
        // Whoever repeats an issue must not make the node seem to have none, which would bring further repetitions.
        let is_repeated = self.issue() == rules.issue();
        self.0.is_stored.store(is_repeated, Ordering::SeqCst);
        self.0.rules.store(Some(Arc::new(rules)));
        self.0.was_told.store(true, Ordering::Relaxed);
        let written = match self.0.file.clone() {
            Some(path) => write(path.clone(), content, self.0.writing.clone())
                .await
                .map_err(|error| AccessError::File { path, error }),
            None => Ok(()),
        };
        self.0.is_stored.store(written.is_ok(), Ordering::SeqCst);
        written
    }
}

fn with_checksum(document: &[u8]) -> Vec<u8> {
    let checksum = crc32c::crc32c(document).to_le_bytes();
    [&[CHECKSUM_TAG][..], &checksum, document].concat()
}

fn read(file: &Path) -> Result<Option<Rules>, String> {
    let Some(content) = atomic_file::read(file).map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    if !matches!(&content[..], [_, _, _, _, _, document @ ..] if with_checksum(document) == content)
    {
        return Err("its checksum is wrong".to_owned());
    }
    let document = pb::Access::decode(&*content).map_err(|error| error.to_string())?;
    let rules = Rules::read(document).map_err(|error| error.to_string())?;
    Ok(Some(rules))
}

async fn write(path: PathBuf, content: Vec<u8>, turns: Arc<Mutex<()>>) -> io::Result<()> {
    let turn = turns.lock_owned().await;
    let writing = blocking(move || {
        let _turn = turn;
        atomic_file::replace(&path, &content)
    });
    writing.await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::access::TestIssuer;

    #[tokio::test]
    async fn what_was_handed_over_outlives_the_process_and_a_mistake() {
        let directory = tempfile::tempdir().unwrap();
        let issue = || {
            let restarted = AccessStore::open(directory.path());
            assert_eq!(restarted.issue(), "", "it is to be told again");
            restarted
                .rules()
                .map_or_else(String::new, |it| it.issue().to_owned())
        };
        assert_eq!(issue(), "");
        let store = AccessStore::open(directory.path());
        let document = |issue: &str, users: &[&str]| pb::Access {
            issue: issue.to_owned(),
            users: users
                .iter()
                .map(|name| pb::User {
                    name: (*name).to_owned(),
                    ..pb::User::default()
                })
                .collect(),
            token_issuer: None,
        };
        store.install(document("1", &["a", "b"])).await.unwrap();
        store.install(document("2", &["a", "a"])).await.unwrap_err();
        assert_eq!((issue(), store.issue()), ("1".to_owned(), "1".to_owned()));
        let again = store.install(document("1", &["a", "b"]));
        let (again, meanwhile) = futures::join!(again, async { store.issue() });
        assert_eq!((again.is_ok(), &*meanwhile), (true, "1"));
        std::fs::write(directory.path().join(FILE), b"\xff").unwrap();
        assert_eq!(issue(), "", "the operator hands it over again");
    }

    #[tokio::test]
    async fn a_flipped_bit_changes_no_rule() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let document = pb::Access {
            issue: "orders".to_owned(),
            ..pb::Access::default()
        };
        let store = AccessStore::open(directory.path());
        store.install(document.clone()).await.unwrap();
        let sound = std::fs::read(&file).unwrap();
        assert_eq!(pb::Access::decode(&*sound).unwrap(), document);
        let issue_in = |content: Vec<u8>| {
            std::fs::write(&file, content).unwrap();
            Some(read(&file).ok()??.issue().to_owned())
        };
        assert_eq!(issue_in(sound.clone()).unwrap(), "orders");
        for bit in 0..sound.len() * 8 {
            let mut damaged = sound.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(issue_in(damaged), None, "{bit}");
        }
    }

    #[tokio::test]
    async fn a_user_is_revoked_even_if_the_disk_takes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let store = AccessStore::open(directory.path());
        let only = |name: &str| pb::Access {
            issue: name.to_owned(),
            users: vec![pb::User {
                name: name.to_owned(),
                passwords: vec![blake3::hash(b"secret").as_bytes().to_vec().into()],
                ..pb::User::default()
            }],
            token_issuer: None,
        };
        let knows = |name: &str| {
            let login = Login::new(name.to_owned(), b"secret");
            store.rules().unwrap().judge(Some(&login), None, 0).is_ok()
        };
        store.install(only("former")).await.unwrap();
        std::fs::remove_dir_all(directory.path()).unwrap();
        store.install(only("next")).await.unwrap_err();
        assert!(!knows("former") && knows("next"));
        assert_eq!(store.issue(), "", "it is to be told again");
        std::fs::create_dir(directory.path()).unwrap();
        store.install(only("next")).await.unwrap();
        assert_eq!(store.issue(), "next");
    }

    #[test]
    fn a_write_keeps_its_turn_when_its_caller_gives_up() {
        let directory = tempfile::tempdir().unwrap();
        let store = AccessStore::open(directory.path());
        let document = |issue: &str| pb::Access {
            issue: issue.to_owned(),
            ..pb::Access::default()
        };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            // The only thread for files is kept busy, so the write outlasts its caller.
            let (release, held) = std::sync::mpsc::channel::<()>();
            assert!(blocking(move || held.recv()).now_or_never().is_none());
            assert!(store.install(document("older")).now_or_never().is_none());
            assert!(store.0.writing.try_lock().is_err(), "the next one waits");
            drop(release);
            store.install(document("newer")).await.unwrap();
        });
        let stored = AccessStore::open(directory.path()).rules().unwrap();
        assert_eq!(stored.issue(), "newer");
    }

    #[tokio::test]
    async fn the_issuer_of_tokens_stays_until_another_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second] = ["1", "2"].map(|id| Some(TestIssuer::new(id).told()));
        for (named, kept) in [(&first, &first), (&None, &first), (&second, &second)] {
            let document = pb::Access {
                token_issuer: named.clone(),
                ..pb::Access::default()
            };
            let store = AccessStore::open(directory.path());
            store.install(document).await.unwrap();
            assert_eq!(store.rules().unwrap().token_issuer(), kept.as_ref());
        }
    }
}
