//! Changes of a vnode's stage: it drops its data, is filled, serves again. The partition's committer makes them, so
//! that no client's write happens in between.
//!
//! On disk there is a record next to the vnode's own, as long as the vnode is not complete. A vnode drops its data in
//! one synced batch with its hash tree, its new id and that record. So no crash leaves part of the old data in a
//! vnode that serves, and states that are merged later stay. A vnode that was created for a partition move stores the
//! move's id as long as it exists: a vnode that was created for another move, or for none, does not contain what that
//! move has sent.

use std::collections::BTreeMap;

use annulus_causality::{VnodeClock, VnodeId};
use annulus_ring::{MoveId, PartitionId, RingEpoch};
use bytes::Bytes;

use super::caches;
use super::deleted::DeletedKeys;
use super::horizons::{self, HORIZONS};
use super::last_stamp::LAST_STAMPS;
use super::rebuilding::{Origin, Rebuilding};
use super::round_lease::{self, LEASES};
use super::unproven::{self, UNPROVEN};
use super::vnode::Vnode;
use super::vnode_record::{VNODES, leave_out_rule, put_record};
use crate::hash_tree::{Leaves, tree_range};
use crate::mistake::{self, Mistake};
use crate::storage::{
    Batch, Engine, EngineError, Entry, KeyRange, PerPartition, Persistence, Space, SumBlock,
    key_encoding,
};

/// The progress of vnodes that are not complete.
const REBUILDS: PerPartition = PerPartition(b"rebuild/");

/// The moves that vnodes were created for.
const JOINED: PerPartition = PerPartition(b"joined/");

/// Marks of replicas that began to serve without the data of the partition's earlier owners.
const BEGAN_EMPTY: PerPartition = PerPartition(b"began-empty/");

/// Marks of deleted vnodes whose disk space has yet to be given back.
const ERASED: PerPartition = PerPartition(b"erased/");

/// A change of a vnode's stage.
#[derive(Debug, Clone)]
pub(super) enum StageChange {
    /// The vnode drops its data and starts again, empty, under this id.
    GiveUp(VnodeId, Rebuilding),
    /// The vnode has lost some of the writes that it acknowledged. It starts again under this id, and keeps its data.
    Doubt(VnodeId, Rebuilding),
    /// The vnode continues under this id, and nothing else changes. It is on disk with the next synced write.
    Rename(VnodeId),
    /// The vnode has been filled up to this point, with states that are in the log.
    Fill(Rebuilding),
    /// The vnode is complete and serves.
    Serve,
    /// The vnode refuses the keys of these leaves.
    DoubtLeaves(Leaves),
    /// The vnode answers for the keys of these leaves again.
    TrustLeaves(Leaves),
    /// The vnode deletes all keys of caches, and nothing else.
    ForgetCaches,
}

/// The condition of the database, which decides how new vnodes must be filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DatabaseCondition {
    /// Whether this database was created after an earlier one of the same node was lost.
    pub(super) data_lost: bool,
    /// Whether the records of some vnodes may be lost, but not their data. That data may be all that is left of a
    /// partition.
    pub(super) has_leftovers: bool,
    /// Whether the disk has turned out to be an older copy, in this run. It knows nothing of the partitions that moved
    /// here after the copy was made.
    pub(super) is_older: bool,
}

impl DatabaseCondition {
    /// Returns why a vnode that is created at this epoch must be filled; `None`: it lacks nothing, because the ring
    /// begins. `joins`: it is created for a partition move.
    pub(super) fn origin(self, epoch: RingEpoch, joins: bool) -> Option<Origin> {
        if self.has_leftovers && !joins {
            Some(Origin::Older)
        } else if self.data_lost {
            Some(Origin::Lost)
        } else if joins {
            Some(Origin::Joining)
        } else if self.is_older {
            Some(Origin::Older)
        } else {
            (epoch > RingEpoch::FIRST).then_some(Origin::New)
        }
    }
}

/// A vnode that is being created.
#[derive(Debug, Clone)]
pub(super) struct NewVnode {
    pub(super) partition: PartitionId,
    /// Why it must be filled, and the progress; `None`: it is complete.
    pub(super) rebuilding: Option<Rebuilding>,
    /// The partition move that it is created for; `None`: none.
    pub(super) joined: Option<MoveId>,
}

/// Stores why the new vnodes must be filled, and for which moves; on disk when this returns. This must happen before
/// their own records are written: with only its own record, a vnode would count as complete.
pub(super) fn found(
    engine: &dyn Engine,
    database: DatabaseCondition,
    made: &[NewVnode],
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    for new_vnode in made {
        let partition = new_vnode.partition;
        if let Some(rebuilding) = &new_vnode.rebuilding {
            put(&mut batch, partition, rebuilding);
        }
        if let Some(joined) = new_vnode.joined {
            if database.has_leftovers {
                // The move's sources have all of the data, without keys that were deleted since.
                batch = emptying(batch, partition);
                caches::forget(&mut batch, partition);
            }
            let (key, id) = (joined_key(partition), joined.to_string());
            batch.put(Space::Meta, key, id.into_bytes());
        }
    }
    if batch.is_empty() {
        return Ok(());
    }
    engine.write(&batch, Persistence::Synced)
}

/// Deletes a vnode with all its data. On disk when this returns, and files that contained nothing else are dropped.
/// No write for it may be in progress. After an error the node must stop, as after any failed log write.
pub(super) fn erase(engine: &dyn Engine, partition: PartitionId) -> Result<(), EngineError> {
    let mut batch = emptying(Batch::new(), partition);
    caches::forget(&mut batch, partition);
    for records in [
        VNODES,
        REBUILDS,
        JOINED,
        BEGAN_EMPTY,
        LEASES,
        LAST_STAMPS,
        UNPROVEN,
        HORIZONS,
    ] {
        batch.delete(Space::Meta, records.key(partition));
    }
    batch.put(Space::Meta, ERASED.key(partition), Bytes::new());
    engine.write(&batch, Persistence::Synced)?;
    drop_files(engine, partition)
}

/// Reads which deleted vnodes still take disk space.
pub(super) fn load_erased(engine: &dyn Engine) -> Result<Vec<PartitionId>, EngineError> {
    let found = ERASED.all(engine)?;
    let numbers = found.iter().filter_map(|mark| mark.key.last_chunk());
    Ok(numbers
        .map(|it| PartitionId(u16::from_be_bytes(*it)))
        .collect())
}

/// Removes the marks of deleted vnodes. After an error the node must stop, as after any failed log write.
pub(super) fn unmark_erased(
    engine: &dyn Engine,
    erased: &[PartitionId],
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    for partition in erased {
        batch.delete(Space::Meta, ERASED.key(*partition));
    }
    engine.write(&batch, Persistence::Buffered)
}

/// Makes a change; in the log and in effect when this returns. Only the partition's committer may call it. After an
/// error the node must stop, as after any failed log write.
pub(super) fn make(
    engine: &dyn Engine,
    vnode: &Vnode,
    change: StageChange,
) -> Result<(), EngineError> {
    let partition = vnode.partition();
    match change {
        StageChange::GiveUp(vnode_id, rebuilding) => give_up(engine, vnode, vnode_id, rebuilding),
        StageChange::Doubt(vnode_id, rebuilding) => {
            reset_for_rebuild(engine, vnode, Batch::new(), (vnode_id, rebuilding))
        }
        StageChange::Rename(vnode_id) => rename(engine, vnode, vnode_id),
        StageChange::Fill(rebuilding) => {
            let mut batch = Batch::new();
            put(&mut batch, partition, &rebuilding);
            engine.write(&batch, Persistence::Synced)?;
            vnode.filled(Some(rebuilding));
            Ok(())
        }
        StageChange::Serve => {
            let mut batch = Batch::new();
            batch.delete(Space::Meta, REBUILDS.key(partition));
            // A move may have only one source, and the mark of a single owner must not spread.
            let began_empty = vnode.rebuilding().is_some_and(|it| {
                let has_nothing = it.inherits_empty_beginning() || it.lacks_its_stream();
                it.began_empty() || (has_nothing && !vnode.is_joining())
            });
            // An earlier mark stays: the owners that a vnode is rebuilt from may have begun empty, too.
            if began_empty {
                batch.put(Space::Meta, BEGAN_EMPTY.key(partition), Bytes::new());
            }
            round_lease::inherit_promises(&mut batch, vnode);
            horizons::inherit(vnode, &mut batch);
            engine.write(&batch, Persistence::Synced)?;
            vnode.filled(None);
            tracing::info!(%partition, "vnode is filled and serves");
            Ok(())
        }
        StageChange::DoubtLeaves(leaves) => unproven::set(engine, vnode, vnode.unproven() | leaves),
        StageChange::TrustLeaves(leaves) => unproven::set(engine, vnode, vnode.unproven() - leaves),
        StageChange::ForgetCaches => {
            let mut batch = Batch::new();
            caches::forget(&mut batch, partition);
            engine.write(&batch, Persistence::Buffered)
        }
    }
}

fn give_up(
    engine: &dyn Engine,
    vnode: &Vnode,
    vnode_id: VnodeId,
    rebuilding: Rebuilding,
) -> Result<(), EngineError> {
    let partition = vnode.partition();
    let vnode_id = if mistake::is_made(Mistake::RebuiltUnderOldId) {
        vnode.vnode_id()
    } else {
        vnode_id
    };
    let emptied = emptying(Batch::new(), partition);
    reset_for_rebuild(engine, vnode, emptied, (vnode_id, rebuilding))?;
    // This also removes the damage itself, which a later compaction would find otherwise.
    drop_files(engine, partition)?;
    tracing::warn!(%partition, %vnode_id, "vnode gave up its damaged data and is rebuilt");
    Ok(())
}

/// Starts a new incarnation of a vnode under a new id. The batch contains the deletion of its data, if it is to be
/// deleted.
fn reset_for_rebuild(
    engine: &dyn Engine,
    vnode: &Vnode,
    mut batch: Batch,
    (vnode_id, rebuilding): (VnodeId, Rebuilding),
) -> Result<(), EngineError> {
    // This comes before anything is deleted: reads in progress check afterwards whether the vnode still serves.
    vnode.suspend();
    let is_emptied = !batch.is_empty();
    // Caches are not compared with other replicas, so nothing doubtful may stay in them.
    caches::forget(&mut batch, vnode.partition());
    let clock = new_clock(&mut batch, vnode.partition(), vnode_id);
    put(&mut batch, vnode.partition(), &rebuilding);
    batch.delete(Space::Meta, UNPROVEN.key(vnode.partition()));
    if is_emptied {
        batch.delete(Space::Meta, HORIZONS.key(vnode.partition()));
    }
    engine.write(&batch, Persistence::Synced)?;
    if is_emptied {
        vnode.horizons.lock().clear();
        vnode.set_root(SumBlock::default());
        *vnode.deleted() = DeletedKeys::none();
    }
    vnode.reset_for_rebuild(clock, rebuilding);
    Ok(())
}

/// Gives a vnode a new id. It keeps its data, and its promises to ballots.
///
/// This needs no fsync: if the record is lost, so is the random id, and none of its dots is used again.
fn rename(engine: &dyn Engine, vnode: &Vnode, vnode_id: VnodeId) -> Result<(), EngineError> {
    let (partition, mut batch) = (vnode.partition(), Batch::new());
    round_lease::hand_over_lease(engine, &mut batch, partition, (vnode.vnode_id(), vnode_id))?;
    let clock = new_clock(&mut batch, partition, vnode_id);
    engine.write(&batch, Persistence::Buffered)?;
    vnode.rename(clock);
    Ok(())
}

/// Returns the clock for a new id. It may be used once the batch, which gets its first lease, is written.
fn new_clock(batch: &mut Batch, partition: PartitionId, vnode_id: VnodeId) -> VnodeClock {
    let mut clock = VnodeClock::create(vnode_id);
    let lease = clock.needs_lease().expect("a new vnode has no lease yet");
    put_record(batch, partition, &lease);
    clock.lease_granted(&lease);
    leave_out_rule(&mut clock);
    clock
}

fn ranges_of(partition: PartitionId) -> [(Space, KeyRange); 2] {
    [
        (Space::Data, key_encoding::partition_range(partition)),
        (Space::Tree, tree_range(partition)),
    ]
}

/// Adds the deletion of a partition's records and hash tree to a batch.
fn emptying(mut batch: Batch, partition: PartitionId) -> Batch {
    for (space, range) in ranges_of(partition) {
        let end = range.end.expect("no partition is the last prefix");
        batch.delete_range(space, range.start, end);
    }
    batch
}

/// Drops the files that hold only an emptied partition, and deletes whatever older data comes to light beneath them.
fn drop_files(engine: &dyn Engine, partition: PartitionId) -> Result<(), EngineError> {
    for (space, range) in ranges_of(partition) {
        if let Err(error) = engine.drop_files(space, &range) {
            tracing::warn!(%partition, %error, "files of an emptied vnode stay");
        }
    }
    engine.write(&emptying(Batch::new(), partition), Persistence::Synced)
}

/// Reads the moves that vnodes were created for.
pub(super) fn load_joined(
    engine: &dyn Engine,
) -> Result<BTreeMap<PartitionId, MoveId>, EngineError> {
    let found = JOINED.all(engine)?;
    let decoded = found.iter().map(|entry| {
        let id = std::str::from_utf8(&entry.value).ok();
        let id: Option<MoveId> = id.and_then(|id| id.parse().ok());
        let id = id.ok_or_else(|| EngineError::Corruption {
            operation: "read the move that a vnode was made for",
            detail: format!("{:?}", entry.value),
        })?;
        Ok((id.partition, id))
    });
    decoded.collect()
}

/// Reads the progress of all vnodes that are not complete.
pub(super) fn load(engine: &dyn Engine) -> Result<BTreeMap<PartitionId, Rebuilding>, EngineError> {
    REBUILDS.all(engine)?.iter().map(decode).collect()
}

fn put(batch: &mut Batch, partition: PartitionId, rebuilding: &Rebuilding) {
    let text = serde_json::to_vec(rebuilding).expect("plain fields become JSON");
    batch.put(Space::Meta, REBUILDS.key(partition), text);
}

/// Returns the key under which a vnode stores the id of the move that it was created for.
pub fn joined_key(partition: PartitionId) -> Bytes {
    JOINED.key(partition)
}

/// Returns whether a replica began to serve without the data of the partition's earlier owners.
pub(super) fn began_empty(
    engine: &dyn Engine,
    partition: PartitionId,
) -> Result<bool, EngineError> {
    Ok(BEGAN_EMPTY.get(engine, partition)?.is_some())
}

fn decode(entry: &Entry) -> Result<(PartitionId, Rebuilding), EngineError> {
    let operation = "read how far a vnode is filled";
    let partition = REBUILDS.partition(&entry.key, operation)?;
    let rebuilding = serde_json::from_slice(&entry.value).map_err(|error| {
        let detail = error.to_string();
        match error.classify() {
            // It is valid JSON, but has content that this program does not know.
            serde_json::error::Category::Data => EngineError::Newer { operation, detail },
            _ => EngineError::Corruption { operation, detail },
        }
    })?;
    Ok((partition, rebuilding))
}
