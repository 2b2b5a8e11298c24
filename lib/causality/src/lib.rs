//! Versions of a key: which actor wrote what, which writes each copy has seen, and how two copies merge.
//!
//! | module | owns |
//! |---|---|
//! | [`dot`] | names of single write events and of their actors |
//! | [`version_vector`] | summaries of events, and their partial order |
//! | [`hlc`] | timestamps of a hybrid logical clock |
//! | [`sibling`] | one written value, tombstone or sum |
//! | [`key_state`] | everything that a replica knows of a key, and the merge of two replicas' knowledge |
//! | [`ballot`] | states of keys whose owners agree on one value at a time |
//! | [`ancestry`] | what concurrent values began with, while it is remembered |
//! | [`recent_requests`] | answers to retried requests |
//! | [`register`], [`cut`] | keys that several vnodes may add to at the same time, and records of deleted members |
//! | [`minting`] | which vnode may name a new event, and under which name |
//! | [`context`] | what a client returns with a write, protected against forgery |
//! | [`codec`] | the encoding of a key's state on disk and between nodes |
//!
//! The crate is pure: no clock, no randomness, no I/O. Times are arguments, and random ids are made by the caller.
//!
//! Invariants that the rest of the system relies on:
//! - a dot names at most one value for ever (rules V1 to V5, [`minting`]);
//! - merging is idempotent, commutative and associative ([`KeyState::sync`]);
//! - a write has a larger stamp than anything its context covers (I5, [`KeyState::reduce_lww`]);
//! - a digest depends on the clock and the dots only, never on values or expiry ([`KeyState::digest`]).

#![forbid(unsafe_code)]
// The iteration order of a hash map differs between runs, even with the same simulation seed.
#![warn(clippy::iter_over_hash_type)]

pub mod ancestry;
pub mod ballot;
pub mod codec;
pub mod context;
pub mod cut;
pub mod dot;
pub mod hlc;
pub mod key_state;
pub mod minting;
pub mod recent_requests;
pub mod register;
pub mod sibling;
pub mod version_vector;
mod vnode_clock;
mod wire;

pub use ancestry::{Ancestry, common_ancestors};
pub use ballot::Ballot;
pub use codec::CodecError;
pub use context::{Context, ContextError, ContextKey, MAX_CONTEXT_ACTORS};
pub use cut::Cut;
pub use dot::{Actor, Counter, Dot, KeyEpoch, ParseActorError, VnodeId};
pub use hlc::{HlcError, HlcStamp, MAX_SKEW_MS};
pub use key_state::KeyState;
pub use minting::{
    ConflictPolicy, KEY_BYTES_MAX, MintError, Minted, NewWrite, Received, SIBLINGS_MAX,
};
pub use recent_requests::{RECENT_REQUESTS_MAX, RECENT_REQUESTS_WINDOW_MS, RecentRequest};
pub use register::{Adding, Setting, Shown, Sight};
pub use sibling::{Content, Notes, RequestId, Sibling, Sum};
pub use version_vector::VersionVector;
#[cfg(feature = "ablation")]
pub use vnode_clock::Rule;
pub use vnode_clock::{EPOCH_LEASE, EpochError, VnodeClock, VnodeRecord};
