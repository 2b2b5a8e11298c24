//! Events that invariants of a simulation observe while it runs.

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_ring::{MoveId, NodeId, PartitionId, RingEpoch};
use bytes::Bytes;

/// Event: a node writes a key's record.
#[derive(Debug)]
pub struct Wrote<'a> {
    /// Id of the node.
    pub node: NodeId,
    /// The key as it is stored; its first two bytes are the partition.
    pub stored_key: &'a [u8],
    /// State that the node had before.
    pub before: Option<&'a KeyState>,
    /// State that the node has now.
    pub after: &'a KeyState,
}

/// Event: a node removes a key's record.
#[derive(Debug)]
pub struct Removed<'a> {
    /// Id of the node.
    pub node: NodeId,
    /// The key as it is stored; its first two bytes are the partition.
    pub stored_key: &'a [u8],
    /// State that the node had.
    pub before: &'a KeyState,
}

/// Event: a node deletes its copy of a partition.
#[derive(Debug)]
pub struct Erased {
    /// Id of the node.
    pub node: NodeId,
    /// Id of the partition.
    pub partition: PartitionId,
    /// Move for which the copy was made, if any.
    pub joined: Option<MoveId>,
    /// Stored keys of the copy, with their states; records that are damaged are left out.
    pub had: Vec<(Bytes, Arc<KeyState>)>,
}

/// Event: a node answers another node's read, digest, merge or write, without refusing it.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is looked at by a rule of its own"
)]
pub struct Served {
    /// Id of the answering node.
    pub node: NodeId,
    /// Epoch under which the request was sent.
    pub asked_under: RingEpoch,
    /// Epoch that the node holds when it answers.
    pub held: Option<RingEpoch>,
    /// Whether the node's placement, when it answers, still has the partition as in the request's epoch.
    pub is_admitted: bool,
    /// Whether the answer includes everything that the node was sent under older placements.
    pub is_settled: bool,
    /// Kind of the answer.
    pub answer: Answered,
    /// Whether the key's record was damaged when the request arrived and still is, or a page leaves out a record that
    /// can't be read.
    pub is_damaged: bool,
    /// Whether a sync had failed in the node's current run when the request arrived.
    pub log_had_failed: bool,
}

/// Kind of a node's answer to another one, if it is not a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    /// A state or its digest.
    Present,
    /// There is no record of the key.
    Absent,
    /// A state was merged and is on disk.
    Merged,
    /// A write was minted and is on as many disks as requested.
    Written,
    /// A page of a copy.
    Page,
}

/// Event: a node has accepted a hint that another one kept for it.
#[derive(Debug)]
pub struct HintTaken {
    /// Id of the node that accepted it.
    pub node: NodeId,
    /// Age of the hint at that time, by that node's own wall clock, in milliseconds.
    pub age_ms: u64,
}

/// Event: a node removes a hint from its disk.
#[derive(Debug)]
pub struct HintRemoved<'a> {
    /// Id of the node.
    pub node: NodeId,
    /// Id of the node that the hint was kept for.
    pub target: NodeId,
    /// Stored key, as its owners have it.
    pub stored_key: &'a [u8],
    /// Time of the write in the hint, by its stamp, in milliseconds.
    pub written_ms: u64,
    /// Whether the hint counted for the acknowledgement of a sloppy write.
    pub sloppy: bool,
    /// State in the hint.
    pub state: &'a KeyState,
    /// Durable state of the key on the node's own disk, which observers can't read during this event. An error: the
    /// record is damaged.
    pub own: Result<Option<Arc<KeyState>>, String>,
}

/// Observer of events inside nodes. It is called in order, on the simulation's thread.
pub trait Observer: Send + Sync + 'static {
    /// Called when a node writes a key's record.
    fn wrote(&self, wrote: &Wrote<'_>);

    /// Called when a node removes a key's record.
    fn removed(&self, removed: &Removed<'_>);

    /// Called instead of [`Self::removed`] when the removal reaches the disk while its node crashes.
    fn removed_in_crash(&self, _: &Removed<'_>) {}

    /// Called when a node deletes its copy of a partition.
    fn erased(&self, _: &Erased) {}

    /// Called when a node answers another one.
    fn served(&self, served: &Served);

    /// Called when a node has accepted a hint.
    fn hint_taken(&self, _: &HintTaken) {}

    /// Called when a node removes a hint.
    fn hint_removed(&self, _: &HintRemoved<'_>) {}
}

/// Observer that ignores all events.
#[derive(Debug, Clone, Copy)]
pub struct Unobserved;

impl Observer for Unobserved {
    fn wrote(&self, _: &Wrote<'_>) {}

    fn removed(&self, _: &Removed<'_>) {}

    fn served(&self, _: &Served) {}
}
