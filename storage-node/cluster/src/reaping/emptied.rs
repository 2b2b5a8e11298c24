//! Deletes keys whose members are all removed.
//!
//! Such a key is absent, but its own record still names a collection. Once the members' tombstones are gone and that
//! record is as old as tombstones get, the first live owner deletes the key as a client would, after all owners have
//! said that it has no members. While a backup is being restored, these records stay, because their members may still
//! arrive. So do the tombstones of `strong` keys: a vnode that crashes after any ballot refuses all older ones, and so
//! the rest of the backup.

use annulus_proto::model::{Consistency, Key, KeyspaceName};
use annulus_replica::types::{Step, Update};
use futures::future::join_all;

use super::reaper::Reaper;

/// Most keys without members that are deleted at the same time.
const EMPTIED_AT_ONCE: usize = 64;

impl Reaper {
    /// Deletes keys whose members are all removed. The owner that makes the change asks all owners first whether
    /// there are any: the keyspace's own level may miss one. A later scan finds the tombstones.
    pub(super) async fn delete_emptied(&mut self, emptied: &[(KeyspaceName, Key)]) {
        for some in emptied.chunks(EMPTIED_AT_ONCE) {
            self.pay_for_changes(some.len()).await;
            let deadline = self.deadline();
            let updates = some.iter().map(|(keyspace, key)| {
                self.coordinator.update(Update {
                    keyspace: keyspace.clone(),
                    steps: Step::delete_emptied(key),
                    read: Some(Consistency::All),
                    write: None,
                    short_pops: false,
                    deadline,
                })
            });
            let updated = join_all(updates).await.into_iter();
            for error in updated.filter_map(Result::err) {
                tracing::debug!(%error, "a key without members stays for now");
            }
        }
    }
}
