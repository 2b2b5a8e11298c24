//! Finds nodes that do not answer the operator, so that their state is unknown. Pure.

use std::collections::BTreeMap;

use annulus_ring::Placement;
use jiff::{SignedDuration, Timestamp};

use crate::cluster_controller::dereference::ObservedCluster;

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

fn is_lasting(world: &ObservedCluster, since: Timestamp) -> bool {
    world.seen.duration_since(since) >= SILENT_AFTER
}
