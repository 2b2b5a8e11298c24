//! The replica: this node's copy of the keys that it owns.
//!
//! | module | owns |
//! |---|---|
//! | [`acceptor`] | pure: the ballots that a vnode has promised, in keyspaces whose owners agree on each change |
//! | [`address`] | where a key is stored: keyspace, partition, token, encoded key |
//! | [`operation`] | the operations of a replica, and their answers |
//! | [`handle`] | [`Replica`]: the interface for all other modules; start and stop |
//! | [`transition`] | pure: the new state of a key after a write or a merge |
//! | [`committer`], [`commit_batch`] | the single writer thread of a partition: group commit, unflushed states |
//! | [`queued`] | the operations that wait in a committer's queue |
//! | [`minting`] | what a committer does with a key's versions: new events, and merges |
//! | [`mistaken`] | wrong behaviour of a committer, for simulations |
//! | [`before`] | the state of a key before an operation |
//! | [`update`], [`apply`] | updates of typed values, and the records that result (pure) |
//! | [`updating`], [`crowds`], [`lists`] | the same in the committer thread; member counts; the ends of lists |
//! | [`recent`] | the table in which counts and ends are remembered |
//! | [`memo`], [`stored_memos`] | counts, ends and gaps in their stored form (pure); how they outlast a restart |
//! | [`last_stamp`] | how the stamp of a vnode's last typed change outlasts a restart |
//! | [`ancestries`] | what the last writes began with, in memory |
//! | [`changed_leaves`] | where records were written since a reader last looked |
//! | [`caches`] | eviction of keys from caches that are full |
//! | [`aside`] | records that are stored next to the data, by the same thread and with the same fsync |
//! | [`gaps`] | pure: runs of deleted members, which reads skip |
//! | [`deleted`] | pure: the number of tombstones that are still kept |
//! | [`tombstones`], [`reclaiming`], [`together`] | when tombstones and expired values may go (pure); their removal |
//! | [`reclaimable`] | pure: where a vnode has such records, so that scans skip the rest |
//! | [`horizons`] | how far a vnode has removed tombstones |
//! | [`workers`] | whether a committer is a thread or a task of a simulation |
//! | [`voting`], [`round_lease`], [`unsettled`] | how a committer votes on a ballot; its lease; keys that need a new agreement |
//! | [`vnode`], [`vnode_record`] | the vnodes: identity, supply of key epochs, the epoch fence; their records on disk |
//! | [`damage`] | what happens to a vnode whose data can't be read or trusted |
//! | [`rebuilding`] | pure: which data a vnode still lacks while it is rebuilt |
//! | [`stage`] | the stages of a rebuild: a vnode drops its data, is filled from other owners, serves again |
//! | [`unproven`] | the leaves that the sources of a vnode could not give, and that it refuses |
//! | [`released`] | replicas that this node no longer owns, and their deletion |
//! | [`record`] | the format of a key's state on disk, with a checksum |
//! | [`stored_tree`] | the vnodes' hash trees on disk |
//! | [`version`] | the number that `lww` keyspaces show to clients as the version |
//! | [`fatal`] | the shutdown of a node that can't trust its disk any more |
//! | [`error`], [`metrics`] | errors and metrics |
//!
//! Invariants:
//! - each key has one writer, its partition's committer thread, which gives every operation the state that the
//!   previous one left, whether that state is on disk yet or not;
//! - a write is reported as durable after the fsync that covers it, or, in `async` keyspaces, after the log has it;
//!   after a failed log write nothing is acknowledged any more ([`fatal`]);
//! - ownership is checked before and after an operation is applied: the node must own the vnode, and the operation's
//!   epoch must not be below the vnode's fence;
//! - an unreadable record is an error, never an absent key.
//!
//! Not here: quorums, other nodes (`coordinator`), which node owns what (`placement`).

mod acceptor;
mod address;
mod ancestries;
mod apply;
mod aside;
mod before;
mod caches;
mod changed_leaves;
mod commit_batch;
mod committer;
mod crowds;
mod damage;
mod deleted;
mod error;
mod fatal;
mod gaps;
mod handle;
mod horizons;
mod last_stamp;
mod lists;
mod memo;
mod metrics;
mod minting;
mod mistaken;
mod operation;
mod queued;
mod rebuilding;
mod recent;
mod reclaimable;
mod reclaiming;
mod record;
mod released;
mod request_ids;
mod round_lease;
mod stage;
mod stored_memos;
mod stored_tree;
mod together;
pub mod tombstones;
mod transition;
mod unproven;
mod unsettled;
mod update;
mod updating;
mod version;
mod vnode;
mod vnode_record;
mod voting;
mod workers;

#[cfg(test)]
mod tests;

#[cfg(any(test, feature = "simulation"))]
pub use acceptor::Promises;
pub use address::KeyAddress;
pub use aside::SideRecords;
pub use changed_leaves::{ChangedLeaves, Sweep, TakenLeaves};
pub use crowds::Crowd;
pub use deleted::Amount;
pub use error::ReplicaError;
pub use handle::{
    HeadsWanted, MemberKnown, MembersPage, MembersWanted, Replica, ReplicaOptions, SlicesWanted,
    VnodeIds, patiently,
};
pub use horizons::Horizons;
pub use operation::{
    DigestPage, Durable, HeldPartition, KeyDigest, Merge, Merged, Minted, Scrubbed, StatesPage,
    StoredState, UnsoundVnode, VnodeStatus, Write,
};
pub use rebuilding::{Origin, Page, Rebuilding, Source, owners_needed};
#[cfg(feature = "simulation")]
pub use record::decode as decode_record;
pub use request_ids::FirstTry;
#[cfg(feature = "simulation")]
pub use stage::joined_key;
#[cfg(feature = "simulation")]
pub use stored_tree::recompute as recompute_tree;
pub use together::{BYTES_TOGETHER, MOST_TOGETHER, digest_together};
pub use tombstones::{
    Finding, Reclaim, ReclaimStep, Reclaimed, ScanPage, TombstoneFound, TombstoneRule,
    TombstonesFound,
};
pub use update::{Applied, Apply, Elements, PlacedStep, Seen, Unsure};
pub use version::{next_stamp, version_at, version_of};
pub use voting::{Proposal, ProposalStep, Vote};
