//! Finds nodes that do not answer the operator, so that their state is unknown. Pure.

use std::collections::BTreeMap;

use annulus_ring::Placement;
use jiff::{SignedDuration, Timestamp};

use crate::cluster_controller::observe::ObservedCluster;

/// Time for which a node's last report still counts. A single lost request, or a restart, is not yet a silence.
const SILENT_AFTER: SignedDuration = SignedDuration::from_secs(30);

/// Returns the nodes that do not answer though their pods are ready, each with the time since when.
pub(crate) fn silent(world: &ObservedCluster) -> BTreeMap<String, Timestamp> {
    let nodes = world.nodes.iter();
    let silent = nodes.filter_map(|(name, view)| Some((name.clone(), view.silent_since()?)));
    silent
        .filter(|(_, since)| is_lasting(world, *since))
        .collect()
}

/// Returns the members that have not answered for a while, whether their pods are ready or not.
pub(crate) fn unheard(ring: &Placement, world: &ObservedCluster) -> Vec<String> {
    let members = ring.nodes().iter().map(|member| &member.name);
    let is_unheard = |name: &&String| {
        let Some(view) = world.nodes.get(*name).filter(|view| view.report.is_none()) else {
            return false;
        };
        let since = view.silent_since().or_else(|| view.missing_since());
        since.is_some_and(|since| is_lasting(world, since))
    };
    members.filter(is_unheard).cloned().collect()
}

/// Whether a member does not answer the operator, and most members have no connection to it.
///
/// The pod of a dead machine stays ready for most of a minute, but the other nodes notice within seconds. Fewer than
/// most are no evidence, because they may be cut off themselves.
pub(crate) fn is_down(name: &str, world: &ObservedCluster) -> bool {
    if world.report(name).is_some() {
        return false;
    }
    let Some(member) = world.ring.member(name) else {
        return false;
    };
    let members = world.ring.members();
    let reports = members.iter().filter_map(|it| world.report(&it.name));
    let missing_it = reports.filter(|it| it.health.disconnected.contains(&member.id));
    missing_it.count() * 2 > members.len()
}

fn is_lasting(world: &ObservedCluster, since: Timestamp) -> bool {
    world.has_passed(SILENT_AFTER, since)
}
