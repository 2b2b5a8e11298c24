//! I14: a node deletes its copy of a partition only if it is no longer an owner, or to rebuild the copy from scratch. A
//! node that leaves the partition deletes it only when the new owners have all of its writes on disk.

use std::collections::{BTreeSet, HashMap};

use annulus_causality::VersionVector;
use annulus_node::simulation::{Erased, SimCluster, UNSYNCED_KEYSPACE};
use annulus_replica::storage::key_encoding;
use annulus_ring::{Move, NodeId, RingEpoch, Stage};

use super::acknowledged_is_on_disk::is_on_disk;
use super::dots_are_unique::DotsAreUnique;
use super::reaped_was_everywhere::ReapedWasEverywhere;
use crate::broken::Broken;

/// Checks a copy that is about to be deleted. `lossy`: nodes that have lost data, with the epoch under which they were
/// repaired. A node that lost data during the move may get back writes that were not guaranteed only later.
/// `restored`: nodes on an older disk.
pub(super) fn erased(
    cluster: &SimCluster,
    erased: &Erased,
    (dots, reaped): (&DotsAreUnique, &ReapedWasEverywhere),
    (lossy, restored): (&HashMap<NodeId, Option<RingEpoch>>, &BTreeSet<NodeId>),
) -> Result<(), Broken> {
    let Erased {
        node, partition, ..
    } = erased;
    let issued = cluster.layout().current();
    let own = issued.index_of(*node);
    let mut targets = issued.write_sets(*partition).targets();
    // A node that joins may replace a leftover copy that was not made by its current move and that nobody reads yet.
    // An older disk can bring one back at any stage, and its node may first hear of an earlier stage.
    let is_leftover = |mv: &Move| {
        let joins = mv.add == own && (!mv.stage.serves_new() || restored.contains(node));
        joins && erased.joined != Some(mv.id)
    };
    let may_begin_again = issued.move_of(*partition).is_some_and(is_leftover);
    if !may_begin_again && own.is_some_and(|own| targets.any(|target| target == own)) {
        let held = cluster.node(*node).held_placement();
        let held = held.map(|held| held.epoch());
        let what = format!(
            "{node} deletes its copy of {partition}, holding {held:?}, and {} sends it writes",
            issued.epoch()
        );
        return Err(broken(what));
    }
    let Some(held) = cluster.node(*node).held_placement() else {
        return Ok(());
    };
    let is_leaver = |mv: &Move| {
        let leaves = mv.remove.is_some() && mv.remove == held.index_of(*node);
        leaves && !mv.lost && mv.stage == Stage::Cleanup
    };
    let Some(mv) = held.move_of(*partition).filter(|mv| is_leaver(mv)) else {
        return Ok(());
    };
    let was_whole = |owner: &NodeId| {
        let mended = lossy.get(owner);
        mended.is_none_or(|mended| mended.is_some_and(|epoch| epoch < mv.id.epoch))
    };
    let layout = cluster.layout();
    let owners = held.owners(*partition).iter();
    let owners: Vec<_> = owners.map(|owner| held.node(*owner).id).collect();
    for (stored, state) in &erased.had {
        let key = key_encoding::decode(stored);
        if key.is_some_and(|key| key.keyspace.as_str() == UNSYNCED_KEYSPACE) {
            continue;
        }
        let events = state.clock().iter();
        let mut had = VersionVector::new();
        events
            .map(|(actor, counter)| actor.dot(counter))
            .filter(|dot| dots.is_of_a_write(stored, *dot) && !reaped.covers(stored, *dot))
            .for_each(|dot| had.insert(dot));
        let has_it = |owner: &NodeId| is_on_disk(layout, layout.position_of(*owner), stored, &had);
        let lacks = owners
            .iter()
            .find(|owner| !has_it(owner) && was_whole(owner));
        let is_lost = !owners.iter().any(has_it);
        if !had.is_empty()
            && let Some(lacks) = lacks.or(is_lost.then_some(&owners[0]))
        {
            let what = format!("{node} deletes {state:?}, and {lacks} does not have it");
            return Err(broken(what).about(stored));
        }
    }
    Ok(())
}

fn broken(what: String) -> Broken {
    Broken::new("I14 copies end when others have all", what)
}
