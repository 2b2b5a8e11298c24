//! Keeps the progress of a restore in the keyspace that marks it, where a command on any machine finds it.
//!
//! Each finished partition has a key there. It counts only while the cluster has the same keyspaces and the same
//! vnodes: a keyspace that was created again is empty, and a vnode gets another id whenever it has lost data.

use annulus_backup::{Checkpoints, Kept};
use annulus_client::{Client, GetOptions, Key, KeyspaceName, PutOptions};
use annulus_proto::admin::v1::Vnode;
use itertools::Itertools as _;

/// The checkpoints of one restore. One that can't be read or written only costs time.
pub(super) struct InCluster<'a> {
    client: &'a Client,
    mark: &'a KeyspaceName,
    /// Hash of the keyspaces and the vnodes that are restored into.
    target: blake3::Hash,
    /// Whether an earlier attempt may have left checkpoints.
    may_exist: bool,
}

impl<'a> InCluster<'a> {
    pub(super) fn new(
        client: &'a Client,
        mark: &'a KeyspaceName,
        there: &[Kept],
        vnodes: &[Vnode],
    ) -> Self {
        let keyspaces = there.iter().map(|kept| kept.stored.clone());
        let ids = vnodes.iter().map(|vnode| vnode.vnode_id.to_string());
        let names = keyspaces.chain(ids).sorted().join(" ");
        Self {
            client,
            mark,
            target: blake3::hash(names.as_bytes()),
            may_exist: has_keys(vnodes), // checkpoints are keys
        }
    }

    fn key(&self, partition: usize) -> Key {
        Key::new(format!("{}-{partition}", self.target)).expect("a short text is a key")
    }
}

impl Checkpoints for InCluster<'_> {
    async fn has(&self, partition: usize) -> bool {
        if !self.may_exist {
            return false;
        }
        let (key, options) = (self.key(partition), GetOptions::of(self.mark.clone()));
        let read = self.client.get(&key, &options).await;
        read.is_ok_and(|read| !read.is_absent())
    }

    async fn add(&self, partition: usize) {
        let (key, options) = (self.key(partition), PutOptions::of(self.mark.clone()));
        let _ = self.client.put(&key, "restored", &options).await;
    }
}

/// Returns whether any of these vnodes has keys, deleted ones included.
pub(super) fn has_keys(vnodes: &[Vnode]) -> bool {
    vnodes.iter().any(|vnode| vnode.tree_keys > 0)
}
