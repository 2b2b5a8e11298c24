//! The keyspaces that this node knows: a snapshot for fast lookup, which is replaced as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_proto::model::phrases::{DOES_NOT_EXIST, HAVE_TYPES, OF_KEYSPACE};
use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use arc_swap::ArcSwap;

use super::document::Document;
use super::{ConflictPolicy, Keyspace, Levels};
use crate::versions;
use crate::watched::Watched;

/// The keyspaces that this node knows, as the ring's document lists them. A lookup costs one atomic load.
#[derive(Debug)]
pub struct Keyspaces {
    known: ArcSwap<Known>,
    version: Watched<u64>,
    /// Number of documents in which a keyspace of the previous one was missing.
    deletions: Watched<u64>,
}

#[derive(Debug, Default)]
struct Known {
    /// Version of the document; 0: no document is known yet, and so no keyspace.
    version: u64,
    /// Keyspaces by the names that users gave them.
    given: BTreeMap<KeyspaceName, Arc<Keyspace>>,
    /// Keyspaces by their stored names, which nodes use.
    stored: BTreeMap<KeyspaceName, Arc<Keyspace>>,
    /// Keyspaces whose rules this version of the program can't read, by stored name, each with the reason.
    unread: BTreeMap<KeyspaceName, String>,
    /// Deleted keyspaces that were in the ring's first document.
    removed: BTreeSet<KeyspaceName>,
    /// Whether one of the keyspaces marks a restore.
    has_restore_mark: bool,
}

impl Keyspaces {
    /// Creates a fixed set of keyspaces. `kv` (siblings), `data` (lww) and `types` are added with their default rules
    /// if they are not given. If two have the same name, the later one counts.
    pub fn new(given: impl IntoIterator<Item = Keyspace>) -> Self {
        let built_in = [
            Keyspace::new(KeyspaceName::kv(), ConflictPolicy::Siblings),
            Keyspace::new(KeyspaceName::data(), ConflictPolicy::Lww),
            Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types),
        ];
        let mut known = Known {
            version: 1,
            ..Known::default()
        };
        for keyspace in built_in.into_iter().chain(given) {
            known.add(keyspace.name.clone(), keyspace);
        }
        Self::of(known)
    }

    /// Creates an empty set, for a node that does not know the ring's document until it [follows](Self::follow) one.
    pub fn unknown() -> Self {
        Self::of(Known::default())
    }

    fn of(known: Known) -> Self {
        Self {
            version: Watched::new(known.version),
            deletions: Watched::new(0),
            known: ArcSwap::from_pointee(known),
        }
    }

    /// Replaces the known keyspaces by those of the document. `levels` are the defaults for keyspaces that set none.
    pub fn follow(&self, document: &Document, levels: Levels) {
        let known = Known::read(document, levels);
        for (name, why) in &known.unread {
            tracing::warn!(keyspace = %name, why, "this version can't serve the keyspace; a later one can");
        }
        let (version, before) = (known.version, self.known.load_full());
        // Before the first document nothing was known, so keyspaces may have been deleted unnoticed.
        let lacks_some = before.version == 0 || before.names().any(|name| known.is_deleted(name));
        self.known.store(Arc::new(known));
        self.version.set(version);
        if lacks_some {
            self.deletions.set(self.deletions.get() + 1);
        }
    }

    /// Returns the version of the current document; 0: none is known yet.
    pub fn version(&self) -> u64 {
        self.version.get()
    }

    /// Waits until the version of the current document is not `seen`.
    pub async fn version_after(&self, seen: u64) {
        self.version.wait_for(|version| version != seen).await;
    }

    /// Returns a counter that changes whenever this node learns of deleted keyspaces. Most new documents delete none:
    /// each node that joins or leaves creates one.
    pub fn deletions(&self) -> u64 {
        self.deletions.get()
    }

    /// Waits until the counter of `deletions` is not `seen`.
    pub async fn deletions_after(&self, seen: u64) {
        self.deletions.wait_for(|deletions| deletions != seen).await;
    }

    /// Returns the keyspace with this stored name. An unknown keyspace is an invalid request, not an absent key,
    /// which would be `not_found`.
    pub fn get(&self, name: &KeyspaceName) -> Result<Arc<Keyspace>, RequestError> {
        let known = self.known.load();
        let found = known.stored.get(name).cloned();
        found.ok_or_else(|| known.refusal(name))
    }

    /// Returns the keyspace like [`Self::get`], for clients that read and write values as plain bytes. Keyspaces with
    /// typed values are refused.
    pub fn of_bytes(&self, name: &KeyspaceName) -> Result<Arc<Keyspace>, RequestError> {
        let keyspace = self.get(name)?;
        if keyspace.conflict != ConflictPolicy::Types {
            return Ok(keyspace);
        }
        let message = format!(
            "{OF_KEYSPACE}the values of {name} {HAVE_TYPES}; use /v1/keyspaces/{name}/types, or Types of gRPC"
        );
        Err(RequestError::rejected(ErrorCode::InvalidArgument, message))
    }

    /// Returns the keyspace with this name, which a user gave it.
    pub fn named(&self, name: &KeyspaceName) -> Result<Arc<Keyspace>, RequestError> {
        let known = self.known.load();
        let found = known.given.get(name).cloned();
        found.ok_or_else(|| {
            let unread = known.unread.keys();
            let mut unread = unread.filter(|unread| unread.given() == name.given());
            known.refusal(unread.next().unwrap_or(name))
        })
    }

    /// Returns the user-given names of all keyspaces whose keys have slots.
    pub fn with_slots(&self) -> Vec<KeyspaceName> {
        let known = self.known.load();
        let all = known.given.iter();
        let slotted = all.filter(|(_, keyspace)| keyspace.conflict.has_slots());
        slotted.map(|(name, _)| name.clone()).collect()
    }

    /// Returns whether a backup is being restored into the ring, or was not restored completely.
    pub fn has_restore_mark(&self) -> bool {
        self.known.load().has_restore_mark
    }

    /// Returns the sum of the size limits of all caches on this node, in bytes; `u64::MAX` if one has no limit.
    /// `None`: no document is known yet.
    pub fn cache_bytes(&self) -> Option<u64> {
        let known = self.known.load();
        let caches = known.stored.values().filter(|it| it.is_cache());
        let bytes = caches.map(|cache| match cache.max_bytes {
            0 => u64::MAX,
            bytes => bytes,
        });
        (known.version > 0).then(|| bytes.fold(0, u64::saturating_add))
    }

    /// Returns the stored names of all keyspaces whose owners agree on each change.
    pub fn strong(&self) -> BTreeSet<KeyspaceName> {
        let known = self.known.load();
        let all = known.stored.values();
        let strong = all.filter(|keyspace| keyspace.is_strong());
        strong.map(|keyspace| keyspace.name.clone()).collect()
    }

    /// Returns the consistency levels of all keyspaces but caches, each pair once.
    pub fn levels(&self) -> Vec<Levels> {
        let (known, mut all) = (self.known.load(), Vec::new());
        for keyspace in known.stored.values().filter(|it| !it.is_cache()) {
            let (read, write) = (keyspace.read, keyspace.write);
            let levels = Levels { read, write };
            if !all.contains(&levels) {
                all.push(levels);
            }
        }
        all
    }

    /// Returns whether the stored name may belong to a new keyspace that this node has not heard of yet.
    pub fn may_be_new(&self, stored: &str) -> bool {
        let name = KeyspaceName::from_stored(stored).ok();
        // Keyspaces as old as the ring are in its first document.
        name.and_then(|name| name.made()).unwrap_or(1) > self.known.load().version
    }

    /// Returns whether the document has a keyspace with this stored name. If it is deleted, [`Self::deletions`] changes.
    pub fn knows(&self, name: &KeyspaceName) -> bool {
        self.known.load().has(name)
    }

    /// Returns whether the keyspace was deleted. Its remaining data may be removed, and must not be restored from
    /// anywhere.
    pub fn is_deleted(&self, name: &KeyspaceName) -> bool {
        self.known.load().is_deleted(name)
    }
}

impl Default for Keyspaces {
    fn default() -> Self {
        Self::new([])
    }
}

impl Known {
    fn read(document: &Document, levels: Levels) -> Self {
        let mut known = Self {
            version: document.version,
            removed: document.removed_names(),
            ..Self::default()
        };
        for (given, entry) in document.entries() {
            let name = entry.stored_name(&given);
            match entry.keyspace(name.clone(), levels) {
                Ok(keyspace) => known.add(given, keyspace),
                Err(why) => {
                    known.unread.insert(name, why);
                }
            }
        }
        known
    }

    fn add(&mut self, given: KeyspaceName, keyspace: Keyspace) {
        let keyspace = Arc::new(keyspace);
        self.has_restore_mark |= given.marks_a_restore();
        self.stored.insert(keyspace.name.clone(), keyspace.clone());
        self.given.insert(given, keyspace);
    }

    /// Returns the stored names of all keyspaces, also of those that this program can't read.
    fn names(&self) -> impl Iterator<Item = &KeyspaceName> {
        self.stored.keys().chain(self.unread.keys())
    }

    fn has(&self, name: &KeyspaceName) -> bool {
        self.stored.contains_key(name) || self.unread.contains_key(name)
    }

    fn is_deleted(&self, name: &KeyspaceName) -> bool {
        if self.has(name) {
            return false;
        }
        match name.made() {
            Some(made) => made <= self.version,
            None => self.removed.contains(name),
        }
    }

    fn refusal(&self, name: &KeyspaceName) -> RequestError {
        if self.version == 0 {
            let message =
                "this node has not been told the ring's keyspaces yet; try again, or another node";
            return RequestError::rejected(ErrorCode::Unavailable, message);
        }
        if let Some(why) = self.unread.get(name) {
            let program = versions::own().program;
            let message = format!(
                "keyspace {name} has rules that version {program} of this node does not know ({why}); ask a node of a \
                 later one"
            );
            return RequestError::rejected(ErrorCode::Unsupported, message);
        }
        if name.made().is_some_and(|made| made > self.version) {
            let message = format!("this node has not been told of keyspace {name} yet; try again");
            return RequestError::rejected(ErrorCode::Unavailable, message);
        }
        // The message does not say whether other users have such a keyspace.
        let message = format!(
            "{OF_KEYSPACE}{name} {DOES_NOT_EXIST}; `annulus keyspace list` names those that you may use"
        );
        RequestError::rejected(ErrorCode::InvalidArgument, message)
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::Consistency;

    use super::*;
    use crate::keyspace::KeyspaceRules;
    use crate::keyspace::change::Change;
    use crate::keyspace::examples::{first, ring};

    fn name(name: &str) -> KeyspaceName {
        KeyspaceName::new(name).unwrap()
    }

    #[test]
    fn kv_and_data_always_exist_and_can_be_given_other_rules() {
        let slow = Keyspace {
            write: Consistency::All,
            ..Keyspace::new(KeyspaceName::data(), ConflictPolicy::Lww)
        };
        let keyspaces = Keyspaces::new([slow]);
        let kv = keyspaces.get(&KeyspaceName::kv()).unwrap();
        assert_eq!(kv.conflict, ConflictPolicy::Siblings);
        assert_eq!(
            keyspaces.get(&KeyspaceName::data()).unwrap().write,
            Consistency::All
        );
    }

    #[test]
    fn values_with_types_are_not_read_as_bytes() {
        let keyspaces = Keyspaces::default();
        assert!(keyspaces.of_bytes(&KeyspaceName::kv()).is_ok());
        let error = keyspaces.of_bytes(&KeyspaceName::types()).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidArgument);
    }

    #[test]
    fn an_unknown_keyspace_is_no_absent_key() {
        let other = Keyspace::new(name("salaries"), ConflictPolicy::Lww);
        let error = Keyspaces::new([other]).get(&name("orders")).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidArgument);
        assert!(!error.message.contains("salaries"), "{error}");
        let error = Keyspaces::unknown().get(&KeyspaceName::kv()).unwrap_err();
        assert_eq!(error.code, ErrorCode::Unavailable, "it may know it soon");
    }

    #[test]
    fn keys_of_values_with_types_have_slots() {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Types),
            ..KeyspaceRules::default()
        };
        let create = Change::Create {
            name: name("tags"),
            rules,
            manager: String::new(),
        };
        let document = first(&[]).after(&create, &ring(3)).unwrap().unwrap();
        let keyspaces = Keyspaces::unknown();
        keyspaces.follow(&document, Levels::QUORUM);
        let tags = keyspaces.named(&name("tags")).unwrap();
        assert_eq!(tags.name.as_str(), "tags.2s");
        assert!(keyspaces.get(&tags.name).is_ok() && !keyspaces.is_deleted(&tags.name));
        assert_eq!(
            keyspaces.with_slots(),
            [name("tags"), KeyspaceName::types()]
        );
    }

    #[test]
    fn only_documents_that_lack_a_keyspace_count_as_deletions() {
        let manager = String::new();
        let create = Change::Create {
            name: name("orders"),
            rules: KeyspaceRules::default(),
            manager: manager.clone(),
        };
        let delete = |given| Change::Delete {
            name: name(given),
            manager: manager.clone(),
        };
        let keyspaces = Keyspaces::unknown();
        let mut document = first(&["sessions"]);
        keyspaces.follow(&document, Levels::QUORUM);
        let mut seen = keyspaces.deletions();
        assert_ne!(seen, 0, "what was deleted before is not known");
        for (change, nodes, deletes) in [
            (Change::Voters, 4, false),
            (create, 4, false),
            (delete("orders"), 4, true),
            (Change::Voters, 5, false),
            (delete("sessions"), 5, true),
        ] {
            document = document.after(&change, &ring(nodes)).unwrap().unwrap();
            keyspaces.follow(&document, Levels::QUORUM);
            let before = std::mem::replace(&mut seen, keyspaces.deletions());
            assert_eq!(seen != before, deletes, "{change:?}");
        }
    }

    #[test]
    fn one_that_is_made_again_is_another_one_and_the_earlier_is_deleted() {
        let (orders, manager) = (name("orders"), String::new());
        let create = Change::Create {
            name: orders.clone(),
            rules: KeyspaceRules::default(),
            manager: manager.clone(),
        };
        let delete = Change::Delete {
            name: orders.clone(),
            manager,
        };
        let keyspaces = Keyspaces::unknown();
        let mut document = first(&["sessions"]);
        let mut seen = Vec::new();
        for change in [&create, &delete, &create] {
            document = document.after(change, &ring(3)).unwrap().unwrap();
            keyspaces.follow(&document, Levels::QUORUM);
            seen.push(keyspaces.named(&orders).map(|found| found.name.clone()));
        }
        let (old, new) = (orders.made_at(2), orders.made_at(4));
        assert_eq!(seen[0], Ok(old.clone()));
        assert!(seen[1].is_err());
        assert_eq!(seen[2], Ok(new.clone()));
        assert!(keyspaces.is_deleted(&old) && !keyspaces.is_deleted(&new));
        assert!(keyspaces.get(&old).is_err() && keyspaces.get(&new).is_ok());
        let later = orders.made_at(5);
        assert!(!keyspaces.is_deleted(&later), "it is not known yet");
        assert!(keyspaces.may_be_new(later.as_str()) && !keyspaces.may_be_new(old.as_str()));
        assert!(
            !keyspaces.is_deleted(&name("unheard-of")),
            "nobody deleted it"
        );
        let delete = Change::Delete {
            name: name("sessions"),
            manager: String::new(),
        };
        let document = document.after(&delete, &ring(3)).unwrap().unwrap();
        keyspaces.follow(&document, Levels::QUORUM);
        assert!(keyspaces.is_deleted(&name("sessions")));
    }
}
