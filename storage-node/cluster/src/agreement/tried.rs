//! Determines whether a change was decided, if its proposal may have been completed by another node: pure.

use annulus_proto::model::KeyspaceName;
use annulus_replica::keyspace::change::Change;
use annulus_replica::keyspace::document::Document;

/// The proposals that were made for one change.
#[derive(Debug, Default)]
pub(super) struct Tried {
    /// The last proposal that some node may have accepted, as long as it may still be decided.
    last: Option<Document>,
    /// Whether an earlier proposal may have been decided, and the document changed again since.
    is_overtaken: bool,
    /// The keyspace that the change deletes, by its name in storage; `None`: the change deletes none.
    deletes: Option<KeyspaceName>,
}

impl Tried {
    /// Notes that `next` was proposed as the successor of `base`, and that some node may have accepted it.
    pub(super) fn propose(&mut self, base: &Document, next: Document, change: &Change) {
        self.last = Some(next);
        self.deletes = base.deleted_by(change);
    }

    /// Returns whether the document in use shows that the change was made.
    pub(super) fn is_done(&mut self, in_use: &Document, change: &Change) -> bool {
        // If a keyspace of the same name was created again since, it is a different one, which nobody asked to delete.
        if self.deletes.is_some() && self.deletes != in_use.deleted_by(change) {
            return true;
        }
        let Some(last) = self.last.take() else {
            return false;
        };
        // Another node may have completed this node's own proposal.
        if last == *in_use {
            return true;
        }
        self.is_overtaken |= last.version < in_use.version;
        self.last = Some(last).filter(|last| last.version > in_use.version);
        false
    }

    /// Returns whether a proposal may have been decided, or may still be, although the document in use does not show
    /// it.
    pub(super) fn may_be_decided(&self) -> bool {
        self.is_overtaken || self.last.is_some()
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::keyspace::KeyspaceRules;
    use annulus_replica::keyspace::examples::{first, ring};

    use super::*;

    fn after(document: &Document, change: &Change) -> Document {
        document.after(change, &ring(3)).unwrap().unwrap()
    }

    #[test]
    fn what_became_of_a_change_is_told_by_the_document_in_use() {
        let name = |name: &str| KeyspaceName::new(name).unwrap();
        let create = |keyspace: &str| Change::Create {
            name: name(keyspace),
            rules: KeyspaceRules::default(),
            manager: String::new(),
        };
        let delete = Change::Delete {
            name: name("a"),
            manager: String::new(),
        };
        let base = after(&first(&[]), &create("a"));
        let proposed = || {
            let mut tried = Tried::default();
            assert!(!tried.is_done(&base, &delete) && !tried.may_be_decided());
            tried.propose(&base, after(&base, &delete), &delete);
            tried
        };
        assert!(proposed().is_done(&after(&base, &delete), &delete));
        let mut pending = proposed();
        assert!(!pending.is_done(&base, &delete) && pending.may_be_decided());
        let other = after(&base, &create("b"));
        let mut lost = proposed();
        assert!(!lost.is_done(&other, &delete) && !lost.may_be_decided());
        let again = after(&after(&base, &delete), &create("a"));
        assert!(proposed().is_done(&again, &delete), "it is another one");
        let mut overtaken = proposed();
        let later = after(&other, &create("c"));
        assert!(!overtaken.is_done(&later, &delete) && overtaken.may_be_decided());
    }
}
