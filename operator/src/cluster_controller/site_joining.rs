//! Finds out whether a new site still waits for the data of the others. Pure.
//!
//! Its pods are ready meanwhile, because the other sites send that data through a Service. The answer goes into the
//! status only: rollouts, moves and keyspaces must go on, for the site may need them to join.

use crate::cluster_controller::dereference::ObservedCluster;
use crate::cluster_controller::validate::ValidCluster;
use crate::crd::KVCluster;
use crate::status::{Reason, SiteJoining};

/// Returns what the site waits for; `None` if it does not join, or has joined. If no node tells, the status stands.
pub(super) fn site_joining(
    cluster: &KVCluster,
    valid: &ValidCluster,
    world: &ObservedCluster,
) -> Option<SiteJoining> {
    let sites = valid.sites.as_ref().filter(|sites| sites.join)?;
    let serving = world.nodes.values().filter(|view| view.serves());
    let reports = serving.filter_map(|view| view.report.as_ref());
    let told: Vec<bool> = reports.map(|report| report.health.site_joining).collect();
    let waits = told.contains(&true) || (told.is_empty() && was_joining(cluster));
    waits.then(|| SiteJoining {
        others: sites.others.iter().map(|it| it.name.clone()).collect(),
        has_open_node: told.contains(&false),
    })
}

fn was_joining(cluster: &KVCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| it.reason == Reason::SiteJoining.as_str())
}
