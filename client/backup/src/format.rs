//! Files of a backup and their formats. Pure.
//!
//! ```text
//! objects/<BLAKE3 of the content>          keys with their states: a `KeyRecords` of admin.proto
//! backups/<id>/partitions/<number>.json    which objects hold the partition's keys: a `PartitionList`
//! backups/<id>/manifest.json               a `Manifest`, written last: without it there is no backup
//! deletes/objects-<random>                 a notice: objects that are being deleted
//! restores/<id>-<random>                   a notice: the backup is being restored or verified
//! ```
//! All backups in a place share their objects. Files written by a newer program are refused, never treated as damaged.
//!
//! All files are verified when they are read: an object by its name, a list by its hash in the manifest, a manifest by
//! its seal. A list of an interrupted backup has no manifest, so its pages have a seal, too.
//! All files may be [encrypted](crate::encryption).

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::keyspaces::Kept;
use crate::slices::Sum;

/// Version of the backup format.
pub(crate) const FORMAT: u32 = 1;

/// Name of the folder with all objects.
pub(crate) const OBJECTS: &str = "objects";

/// Name of the folder with all backups, each in its own subfolder.
pub const BACKUPS: &str = "backups";

/// Name of an object: the BLAKE3 hash of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct ObjectName(blake3::Hash);

impl ObjectName {
    /// Returns the name of an object with this content.
    pub(crate) fn of(content: &[u8]) -> Self {
        Self(blake3::hash(content))
    }

    /// Returns a name that tells nothing about the content to whoever lacks the key.
    pub(crate) fn keyed(self, key: &[u8; 32]) -> Self {
        Self(blake3::keyed_hash(key, self.0.as_bytes()))
    }

    /// Returns the object's path.
    pub(crate) fn path(self) -> String {
        format!("{OBJECTS}/{}", self.0)
    }
}

/// Placeholder for a manifest's own hash while that hash is computed: zeros.
const UNSEALED: ObjectName = ObjectName(blake3::Hash::from_bytes([0; 32]));

impl From<ObjectName> for String {
    fn from(name: ObjectName) -> Self {
        name.0.to_string()
    }
}

impl TryFrom<String> for ObjectName {
    type Error = blake3::HexError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        blake3::Hash::from_hex(text).map(Self)
    }
}

/// An object of a backup: a file with the states of some keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) name: ObjectName,
    /// Size of the file.
    pub(crate) bytes: u64,
    /// Number of keys in the object, deleted ones included.
    pub(crate) records: usize,
}

/// Keys of a range of slices of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) slices: Range<u32>,
    /// Checksum of the page's keys, if all copies were identical. As long as the copies still have this checksum, later
    /// backups reuse the page.
    pub(crate) sum: Option<Sum>,
    /// Number of keys that had a value when the page was made, by internal keyspace name.
    pub(crate) keys: BTreeMap<String, u64>,
    pub(crate) objects: Vec<Object>,
}

/// The cluster that a backup is made of.
///
/// A cluster that was copied from another one's disks has the same id, and may have other values under the same dots.
/// Only its name differs. So a file without a name belongs to no cluster that has one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Id of its ring.
    #[serde(rename = "cluster")]
    pub id: Uuid,
    /// Name of the cluster, on Kubernetes `namespace/name`.
    /// Empty if it has none.
    #[serde(
        rename = "cluster_name",
        default,
        skip_serializing_if = "String::is_empty"
    )]
    pub name: String,
}

impl From<Uuid> for Origin {
    fn from(id: Uuid) -> Self {
        let name = String::new();
        Self { id, name }
    }
}

/// List of a partition's pages and objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionList {
    pub(crate) format: u32,
    #[serde(flatten)]
    pub(crate) cluster: Origin,
    pub(crate) partition: u16,
    /// Pages in ascending order of their slices.
    pub(crate) pages: Vec<Page>,
    /// Hash of the pages as JSON.
    seal: ObjectName,
}

impl PartitionList {
    /// Returns the list of these pages, with their seal.
    pub(crate) fn new(cluster: Origin, partition: u16, pages: Vec<Page>) -> Self {
        Self {
            format: FORMAT,
            cluster,
            partition,
            seal: seal_of(&pages),
            pages,
        }
    }

    /// Returns whether the pages are known to be as they were written, without a manifest that says so.
    pub(crate) fn is_sealed(&self) -> bool {
        self.seal == seal_of(&self.pages)
    }

    /// Returns the folder with the lists of a backup.
    pub(crate) fn folder(backup: &str) -> String {
        format!("{BACKUPS}/{backup}/partitions")
    }

    /// Returns the path of the list in a backup.
    pub(crate) fn path(backup: &str, partition: usize) -> String {
        format!("{}/{partition}.json", Self::folder(backup))
    }

    /// Returns the partition's objects in order.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.pages.iter().flat_map(|page| &page.objects)
    }
}

fn seal_of(pages: &[Page]) -> ObjectName {
    ObjectName::of(&serde_json::to_vec(pages).expect("pages are plain data"))
}

/// Manifest of a backup: its metadata and the hashes of its partition lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) format: u32,
    /// Hash of the manifest's own text, computed with zeros in this field. `None`: it is not written yet.
    pub(crate) seal: Option<ObjectName>,
    /// Name of the backup. Names sort by age.
    pub id: String,
    /// Version of the program that made the backup.
    pub(crate) program: String,
    /// The cluster that the backup is of.
    #[serde(flatten)]
    pub cluster: Origin,
    /// Start of the backup, in milliseconds since 1970, like `ended_ms`. All writes acknowledged by then are in the
    /// backup.
    pub began_ms: u64,
    /// End of the backup.
    pub ended_ms: u64,
    /// Keyspaces of the backup; keys of other keyspaces are not restored.
    pub keyspaces: Vec<Kept>,
    /// Number of keys that had a value, by keyspace.
    pub keys: BTreeMap<String, u64>,
    /// Bytes of all objects.
    pub bytes: u64,
    /// Bytes of the objects that no earlier backup had.
    pub new_bytes: u64,
    /// Whether all files were read back before the manifest was written.
    #[serde(default)]
    pub verified: bool,
    /// Fingerprint of the key that the backup is encrypted with. It stands before the manifest's content, not in it.
    #[serde(skip)]
    pub key: Option<String>,
    /// Hash of each partition's list.
    pub(crate) lists: Vec<ObjectName>,
}

impl Manifest {
    /// Returns the manifest of a backup that has nothing yet.
    pub fn empty(id: &str, cluster: impl Into<Origin>) -> Self {
        Self {
            format: FORMAT,
            id: id.to_owned(),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            cluster: cluster.into(),
            ..Self::default()
        }
    }

    /// Returns the path of a backup's manifest.
    pub(crate) fn path(backup: &str) -> String {
        format!("{BACKUPS}/{backup}/manifest.json")
    }

    /// Serializes the manifest, with its seal.
    pub(crate) fn write(&self) -> serde_json::Result<Bytes> {
        let unsealed = Self {
            seal: Some(UNSEALED),
            ..self.clone()
        };
        let text = serde_json::to_string_pretty(&unsealed)?;
        Ok(with_seal(&text, UNSEALED, ObjectName::of(text.as_bytes())).into())
    }

    /// Reads a manifest and checks its seal. `path` appears in error messages.
    pub(crate) fn read(path: &str, content: &[u8]) -> anyhow::Result<Self> {
        let manifest: Self = read(path, content)?;
        let is_sealed = manifest.seal.is_some_and(|seal| {
            let text = with_seal(&String::from_utf8_lossy(content), seal, UNSEALED);
            ObjectName::of(text.as_bytes()) == seal
        });
        if !is_sealed {
            bail!("{path} is damaged: it is not what was written");
        }
        Ok(manifest)
    }

    /// Returns whether this is the content of a partition's list, as it was written.
    pub(crate) fn has_list(&self, partition: usize, content: &[u8]) -> bool {
        self.lists.get(partition) == Some(&ObjectName::of(content))
    }

    /// Returns the number of keys that had a value, over all keyspaces.
    pub fn all_keys(&self) -> u64 {
        self.keys.values().sum()
    }
}

/// Returns a manifest's text with one seal replaced by another.
fn with_seal(text: &str, seal: ObjectName, other: ObjectName) -> String {
    text.replacen(&String::from(seal), &String::from(other), 1)
}

/// Reads a list or a manifest, and checks its format version. `path` appears in error messages.
pub(crate) fn read<T: DeserializeOwned>(path: &str, content: &[u8]) -> anyhow::Result<T> {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
    }
    let damaged = || format!("{path} is damaged");
    let Head { format } = serde_json::from_slice(content).with_context(damaged)?;
    if format > FORMAT {
        bail!(
            "{path} was written by a newer program (format {format}; this one reads up to {FORMAT})"
        );
    }
    serde_json::from_slice(content).with_context(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> PartitionList {
        let object = Object {
            name: ObjectName::of(b""),
            bytes: 7,
            records: 2,
        };
        let page = Page {
            slices: 0..4096,
            sum: Some(Sum {
                hash: u64::MAX,
                keys: 2,
            }),
            keys: [("kv".to_owned(), 1)].into(),
            objects: vec![object],
        };
        PartitionList::new(Uuid::from_u128(9).into(), 7, vec![page])
    }

    /// Backups are kept for years.
    #[test]
    fn lists_are_a_stored_format() {
        let text = serde_json::to_string(&list()).unwrap();
        let hash = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";
        let unsealed = format!(
            r#"{{"format":1,"cluster":"00000000-0000-0000-0000-000000000009","partition":7,"pages":[{{"slices":{{"start":0,"end":4096}},"sum":{{"hash":18446744073709551615,"keys":2}},"keys":{{"kv":1}},"objects":[{{"name":"{hash}","bytes":7,"records":2}}]}}]}}"#
        );
        let seal = "d7c35cdee3796684674a8d35bef5193834576662afdda80b14decab584855b2c";
        assert_eq!(
            text,
            unsealed.replace("]}]}", &format!(r#"]}}],"seal":"{seal}"}}"#))
        );
        assert_eq!(read::<PartitionList>("x", text.as_bytes()).unwrap(), list());
    }

    #[test]
    fn any_other_letter_in_the_pages_of_a_list_is_seen() {
        assert!(list().is_sealed());
        let text = serde_json::to_vec(&list()).unwrap();
        for at in 0..text.len() {
            let mut damaged = text.clone();
            damaged[at] ^= 1;
            let read = read::<PartitionList>("x", &damaged).ok();
            let sealed = read.filter(PartitionList::is_sealed);
            assert!(sealed.is_none_or(|it| it.pages == list().pages), "{at}");
        }
    }

    #[test]
    fn any_other_letter_in_a_manifest_is_seen() {
        let manifest = Manifest::empty("t1", Uuid::from_u128(7));
        let text = manifest.write().unwrap();
        let read = Manifest::read("x", &text).unwrap();
        assert_eq!(Manifest { seal: None, ..read }, manifest);
        for at in 0..text.len() {
            let mut damaged = text.to_vec();
            damaged[at] ^= 1;
            assert!(Manifest::read("x", &damaged).is_err(), "{at}");
        }
    }

    #[test]
    fn a_newer_format_is_no_damage() {
        let said = |content: &[u8]| read::<PartitionList>("x.json", content).unwrap_err();
        let newer = said(br#"{"format": 2, "whatever": []}"#).to_string();
        assert!(newer.contains("newer program"), "{newer}");
        for damaged in [&b"{"[..], b"", br#"{"format": 1}"#] {
            assert_eq!(said(damaged).to_string(), "x.json is damaged");
        }
    }
}
