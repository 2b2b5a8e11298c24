//! Finds out whether a new site still waits for the data of the others. Pure.
//!
//! Its pods are ready meanwhile, because the other sites send that data through a Service. The answer goes into the
//! status only: rollouts, moves and keyspaces must go on, for the site may need them to join.

use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::KVCluster;
use crate::status::{Reason, SiteJoining};

/// Returns what the site waits for; `None` if it does not join, or has joined. It is known to have joined only once all
/// nodes that serve have said so.
pub(crate) fn site_joining(
    cluster: &KVCluster,
    valid: &ValidCluster,
    world: &ObservedCluster,
) -> Option<SiteJoining> {
    let sites = valid.sites.as_ref().filter(|sites| sites.join)?;
    let serving = world.nodes.values().filter(|view| view.serves());
    let told = serving.map(|view| Some(view.report.as_ref()?.health.site_joining));
    let told: Vec<Option<bool>> = told.collect();
    let is_unknown = told.is_empty() || told.contains(&None);
    let waits = told.contains(&Some(true)) || (is_unknown && was_joining(cluster));
    waits.then(|| SiteJoining {
        others: sites.others.iter().map(|it| it.name.clone()).collect(),
        has_open_node: told.contains(&Some(false)),
    })
}

fn was_joining(cluster: &KVCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| it.reason == Reason::SiteJoining.as_str())
}
