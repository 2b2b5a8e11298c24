//! Shows which state each owner holds of a key, to people who look for the cause of a problem. Repairs and changes
//! nothing.

use annulus_causality::{Ancestry, KeyState, Sibling, common_ancestors};
use annulus_proto::model::{Key, KeyspaceName, RequestError};
use annulus_replica::replica::KeyAddress;
use annulus_ring::{NodeIndex, PartitionId, Placement};
use futures::future::join_all;
use tokio::time::Instant;

use super::{Coordinator, RoundError, merge_replies};

/// Copies of one key at all its owners.
#[derive(Debug)]
pub struct KeyCopies {
    pub partition: PartitionId,
    /// Merged state of the owners that answered, which a read of all owners would show.
    pub merged: Option<KeyState>,
    pub copies: Vec<KeyCopy>,
    /// What concurrent values began with, oldest first; `None`: there are none, or their owners don't remember it.
    pub ancestors: Option<Vec<Sibling>>,
    /// Time of the answer, in milliseconds since 1970: versions that expire earlier have expired.
    pub now_ms: u64,
}

/// Copy of a key at one owner.
#[derive(Debug)]
pub struct KeyCopy {
    /// The owner's name.
    pub owner: String,
    /// State that the owner holds; `None`: it has no record of the key. An error says why the owner gave no answer.
    pub state: Result<Option<KeyState>, String>,
}

impl Coordinator {
    /// Asks all owners of a key for their states; during a move the old and the new owners. Does not wait for nodes
    /// that are down.
    pub async fn copies_of(
        &self,
        keyspace: &KeyspaceName,
        key: Key,
        deadline: Instant,
    ) -> Result<KeyCopies, RequestError> {
        let keyspace = self.0.keyspaces.of_bytes(keyspace)?;
        let policy = keyspace.conflict;
        let placement = self.0.placement.require()?;
        let address = KeyAddress::of(&placement, keyspace, key);
        let partition = address.partition();
        let owners = placement.write_sets(partition).targets();
        let copies = owners.map(|owner| self.copy_at(&placement, owner, &address, deadline));
        let copies = join_all(copies).await;
        let known = copies.iter().filter_map(|copy| copy.state.as_ref().ok());
        let merged = merge_replies(known.map(Option::as_ref), policy);
        let ancestors = match &merged {
            Some(merged) if merged.siblings().len() > 1 => {
                let owners = placement.write_sets(partition).targets();
                let owners = owners.filter(|owner| !self.is_down(&placement, *owner));
                let asked =
                    owners.map(|owner| self.ancestries(&placement, owner, &address, deadline));
                common_ancestors(merged, &join_all(asked).await.concat())
            }
            _ => None,
        };
        Ok(KeyCopies {
            partition,
            merged,
            copies,
            ancestors,
            now_ms: self.0.clock.wall_ms(),
        })
    }

    /// Returns what an owner remembers of the key's last writes; nothing if it does not answer.
    async fn ancestries(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        address: &KeyAddress,
        deadline: Instant,
    ) -> Vec<Ancestry> {
        if self.is_self(placement, owner) {
            return self.0.replica.ancestries(address);
        }
        let asked = self.peer(placement, owner, deadline).ancestries(address);
        asked.await.unwrap_or_default()
    }

    async fn copy_at(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        address: &KeyAddress,
        deadline: Instant,
    ) -> KeyCopy {
        let state = if self.is_down(placement, owner) {
            Err("it is down".to_owned())
        } else {
            let state = self.read_state(placement, owner, address, deadline).await;
            state.map_err(|failure| match failure {
                RoundError::Stale(_) => {
                    "the placement has just changed; ask again in a moment".to_owned()
                }
                RoundError::Failed(error) => error.message,
            })
        };
        KeyCopy {
            owner: placement.node(owner).name.clone(),
            state,
        }
    }
}
