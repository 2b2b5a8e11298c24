//! I17: a hint is removed only when its target has the write durably; or, if the target no longer owns the key, when an
//! owner has it; or when the hint is too old. A sloppy write's hint, which counted for its acknowledgement, is never
//! removed for its age.

use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{HintRemoved, SimCluster, UNSYNCED_KEYSPACE};
use annulus_replica::storage::key_encoding;
use annulus_ring::{NodeIndex, PartitionId, Placement, Stage};
use bytes::Bytes;

use super::acknowledged_is_on_disk::{is_in, is_on_disk};
use crate::broken::Broken;
use crate::judgement::JUMP_MS;

pub(super) fn removed(
    cluster: &Arc<SimCluster>,
    removed: &HintRemoved<'_>,
    ttl: Duration,
) -> Result<(), Broken> {
    let stored = Bytes::copy_from_slice(removed.stored_key);
    let key = key_encoding::decode(&stored);
    if key.is_some_and(|key| key.keyspace.as_str() == UNSYNCED_KEYSPACE) {
        return Ok(()); // it waits for no disk
    }
    let mut nodes = cluster.nodes().iter();
    let Some(target) = nodes.find(|node| node.id() == removed.target) else {
        return Ok(());
    };
    let durable = target.disk().durable_state(removed.stored_key);
    if is_in(&durable, removed.stored_key, removed.state.clock())
        || owners_have_it(cluster, removed)
        || (!removed.sloppy && may_be_expired(cluster, removed, ttl))
    {
        return Ok(());
    }
    let kind = if removed.sloppy { "a sloppy" } else { "a" };
    let what = format!(
        "{} removes {kind} hint that {} has not on its disk",
        removed.node, removed.target
    );
    Err(Broken::new("I17 hints end at their targets", what))
}

/// Returns whether the target is no longer part of the partition, now or as the removing node knows it, and an owner
/// has the write.
fn owners_have_it(cluster: &SimCluster, removed: &HintRemoved<'_>) -> bool {
    let partition = PartitionId(u16::from_be_bytes([
        removed.stored_key[0],
        removed.stored_key[1],
    ]));
    let layout = cluster.layout();
    let current = layout.current();
    let known = cluster.node(removed.node).held_placement();
    let takes_writes = |placement: &Placement| {
        let target = placement.index_of(removed.target);
        let mut targets = placement.write_sets(partition).targets();
        target.is_some_and(|target| targets.any(|one| one == target))
    };
    let has_it = |owner: NodeIndex| {
        let owner = current.node(owner).id;
        let (stored, event) = (removed.stored_key, removed.state.clock());
        if owner == removed.node {
            is_in(&removed.own, stored, event)
        } else {
            is_on_disk(layout, layout.position_of(owner), stored, event)
        }
    };
    if takes_writes(&current) && known.as_deref().is_none_or(takes_writes) {
        // Before streaming begins, what its source has on disk is certain to reach a joining node.
        let joins = current.move_of(partition).filter(|it| {
            it.add == current.index_of(removed.target) && it.stage == Stage::Dual && !it.lost
        });
        return joins.and_then(|it| it.remove).is_some_and(has_it);
    }
    current.owners(partition).iter().copied().any(has_it)
}

/// Returns whether the hint may have expired. Sender or receiver may have used a clock that was wrong at that moment.
fn may_be_expired(cluster: &SimCluster, removed: &HintRemoved<'_>, ttl: Duration) -> bool {
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let jumps_ms = u64::try_from(2 * JUMP_MS).expect("positive");
    let latest_ms = cluster.nodes().iter().map(|node| node.wall_ms()).max();
    let latest_ms = latest_ms.unwrap_or_default().saturating_add(jumps_ms);
    latest_ms >= removed.written_ms.saturating_add(ttl_ms)
}
