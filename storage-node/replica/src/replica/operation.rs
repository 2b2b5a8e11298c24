//! The operations of a replica, and their answers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use annulus_causality::{KeyState, RequestId, VersionVector, VnodeId};
use annulus_proto::model::{Key, KeyspaceName, TimeToLive};
use annulus_ring::{MoveId, PartitionId, RingEpoch};
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::address::KeyAddress;
use super::error::ReplicaError;
use super::horizons::Horizons;
use super::rebuilding::{Origin, Rebuilding};
use super::vnode::Vnode;
use crate::hash_tree::Leaves;
use crate::storage::key_encoding::{DecodedKey, Member};

/// The channel through which a committer answers an operation.
pub(super) type Reply<T> = oneshot::Sender<Result<T, ReplicaError>>;

/// The vnode that has applied an operation, and the ring epoch under which that was admitted.
#[derive(Debug)]
pub(super) struct Admitted(pub(super) Arc<Vnode>, pub(super) RingEpoch);

impl Admitted {
    /// Returns the operation's answer if the log was written, and the epoch is still served.
    pub(super) fn confirm<T>(
        &self,
        written: Result<(), ReplicaError>,
        answer: T,
    ) -> Result<T, ReplicaError> {
        let Self(vnode, epoch) = self;
        written?;
        vnode.check_fence(*epoch, true).map(|()| answer)
    }
}

/// A partition of which this node holds a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The lowest ring epoch that is served; requests that were admitted under an older one are refused.
    pub fence: RingEpoch,
    /// The partition move that is about to make this node an owner, whose replica starts empty. `None`: it is an
    /// owner.
    pub joins: Option<MoveId>,
    /// Whether that move has yet to reach the stage STREAM.
    pub is_before_stream: bool,
}

impl HeldPartition {
    /// Describes a partition that this node owns, with its fence at that epoch.
    pub fn since(partition: PartitionId, fence: RingEpoch) -> Self {
        let joins = None;
        Self {
            partition,
            fence,
            joins,
            is_before_stream: false,
        }
    }
}

/// A client's write, to be applied as a new event.
#[derive(Debug, Clone)]
pub struct Write {
    /// The key to write.
    pub address: KeyAddress,
    /// The new value; `None` deletes the key.
    pub content: Option<Bytes>,
    /// The causal context: what the client has seen; empty for a blind write. In `lww` keyspaces the replica's own
    /// state must cover it.
    pub context: VersionVector,
    /// Time to live of the value; `None`: as the keyspace says.
    pub ttl: Option<TimeToLive>,
    /// The client's id for the write, the same for each retry.
    pub request_id: Option<RequestId>,
    /// Wall time of an earlier try that may have been made, in milliseconds since 1970; `None` if there was none.
    pub retry_since_ms: Option<u64>,
    /// When the caller stops waiting; the write is not started after that.
    pub deadline: Instant,
    /// The ring epoch under which the write was admitted.
    pub fence: RingEpoch,
}

/// Another replica's state of a key, to be merged into this one's. It never creates a new event.
#[derive(Debug, Clone)]
pub struct Merge {
    /// The key.
    pub address: KeyAddress,
    /// The other replica's state.
    pub state: KeyState,
    /// When the caller stops waiting; the merge is not started after that.
    pub deadline: Instant,
    /// The ring epoch under which the merge was admitted.
    pub fence: RingEpoch,
}

/// A write that was applied, but is not durable yet. It is sent to the other owners while the log is written here.
#[derive(Debug)]
pub struct Minted {
    /// The key's new state.
    pub state: Arc<KeyState>,
    /// The key's new state, encoded for the other owners.
    pub encoded: Bytes,
    /// The client's new causal context: its old one and this write. It covers no sibling that the client was never
    /// shown (except older ones of the same actor, which a clock can't leave out).
    pub clock: VersionVector,
    /// Version of the write, which [`super::version_at`] computes from its timestamp.
    pub version: u64,
    /// Whether the write is a retry that had been applied before; the first answer is returned again.
    pub replayed: bool,
    /// Completes when the write counts as held by this replica.
    pub durable: Durable,
}

/// A future that completes when a write counts as held by this replica: its log is on disk (or, in `async` keyspaces,
/// written), and its epoch is still served. After any error the outcome is `unknown`. Dropping it does not stop the
/// write.
#[derive(Debug)]
pub struct Durable {
    pub(super) done: oneshot::Receiver<Result<(), ReplicaError>>,
    pub(super) admitted: Admitted,
}

impl Future for Durable {
    type Output = Result<(), ReplicaError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.done).poll(context).map(|done| {
            let written = done.unwrap_or(Err(ReplicaError::Stopped { applied: true }));
            self.admitted.confirm(written, ())
        })
    }
}

/// The answer to a merge, which is now as durable as the keyspace asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Merged {
    /// Whether it changed this replica's state.
    pub changed: bool,
    /// Whether this replica's new state differs from the one that was sent, because it knew more or had forgotten its
    /// own events. The sender may want to read it.
    pub differs: bool,
}

/// The result of scrubbing a part of a vnode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// Size of the records that were read, in bytes.
    pub bytes: usize,
    /// Number of wrong checksums in the hash tree, which were repaired.
    pub wrong: usize,
    /// Number of blocks of leaves with an unreadable record.
    pub unreadable: usize,
    /// The block with which the next part begins; `None`: this was the last part.
    pub next: Option<u32>,
}

/// Status of a vnode, for people and the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VnodeStatus {
    /// The partition.
    pub partition: PartitionId,
    /// A counter, from 1, that rises whenever the vnode's data is dropped or put in doubt while this process runs.
    pub incarnation: u64,
    /// The partition move that this replica was created for; `None`: none.
    pub joined: Option<MoveId>,
    /// Identifier of this replica's data.
    pub vnode_id: VnodeId,
    /// The lowest key epoch in which the vnode may still create events; it rises at every unclean start.
    pub min_valid_epoch: u32,
    /// Number of unused key epochs; a new key takes two. When few are left, the vnode gets a new id.
    pub epochs_left: u32,
    /// Whether it answers reads and accepts new writes.
    pub is_serving: bool,
    /// Whether damage was found and the vnode is not rebuilt yet; some of its keys are unavailable.
    pub is_damaged: bool,
    /// Whether it refuses keys that its sources could not give it.
    pub has_unproven: bool,
    /// Progress of filling the vnode; `None`: it is complete.
    pub rebuilding: Option<Rebuilding>,
}

/// A vnode that is damaged, not completely filled, or has unproven leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsoundVnode {
    /// The partition.
    pub partition: PartitionId,
    /// The vnode's incarnation. Decisions that were made for an earlier one are refused.
    pub incarnation: u64,
    /// Whether part of its data is damaged.
    pub is_damaged: bool,
    /// Progress of filling the vnode; `None`: it has its data.
    pub rebuilding: Option<Rebuilding>,
}

impl UnsoundVnode {
    /// Returns whether the vnode once had all of its keys. One that was created for a partition move or for a new
    /// owner had not.
    pub fn had_all_keys(&self) -> bool {
        let origin = self.rebuilding.as_ref().map(|it| it.origin);
        !matches!(origin, Some(Origin::New | Origin::Joining))
    }
}

/// A page of a vnode's states, for another owner that has lost its own.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StatesPage {
    /// Identifier of the vnode.
    pub vnode: VnodeId,
    /// Whether the vnode serves; if not, it is new, or its disk is an older copy.
    pub serving: bool,
    /// The states, in the order of the stored keys.
    pub states: Vec<StoredState>,
    /// The stored key after which the next page begins; `None`: this page is empty, and there are no more.
    pub last: Option<Bytes>,
    /// Approximate size of the whole replica, in bytes; set only if no states were requested.
    pub copy_bytes: u64,
    /// Whether the vnode serves without ever having received what the partition's earlier owners held. Then an
    /// earlier replica must not be deleted because of it. Earlier programs set it only if no states were requested.
    pub began_empty: bool,
    /// The vnode may have promised any round of ballots below this one; set only for a move that requests no states.
    pub promised_below: u64,
    /// The leaves in which the vnode may lack acknowledged writes.
    pub unproven: Leaves,
    /// How far the vnode has removed tombstones.
    pub horizons: Horizons,
}

impl StatesPage {
    /// Returns whether the vnode answers for all keys.
    pub fn is_whole(&self) -> bool {
        self.serving && self.unproven.is_empty()
    }

    /// Returns the size of its states and their keys, in bytes. Sending the page to another node takes about as much.
    pub fn bytes(&self) -> usize {
        let bytes = |stored: &StoredState| {
            let key = stored.keyspace.as_str().len() + stored.key.as_bytes().len();
            let member = stored.member.as_ref();
            key + member.map_or(0, |member| member.as_bytes().len()) + stored.state.len()
        };
        self.states.iter().map(bytes).sum()
    }
}

/// A key and its encoded state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredState {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member that the state belongs to; `None`: the key itself.
    pub member: Option<Member>,
    /// The encoded state, in the format of the causality crate.
    pub state: Bytes,
}

impl StoredState {
    pub(super) fn of(key: DecodedKey, state: Bytes) -> Self {
        Self {
            keyspace: key.keyspace,
            key: key.key,
            member: key.member,
            state,
        }
    }
}

/// The digest of a key's state, for comparing replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyDigest {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member that the digest belongs to; `None`: the key itself.
    pub member: Option<Member>,
    /// Hash of the state's clock and dots.
    pub digest: u64,
}

/// A page of a vnode's digests, in the order of the keys' hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DigestPage {
    /// The digests of the keys.
    pub digests: Vec<KeyDigest>,
    /// The stored key after which the next page begins; `None`: this was the last page.
    pub next: Option<Bytes>,
}
