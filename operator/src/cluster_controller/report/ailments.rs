//! Finds problems of running nodes, from what they and the other nodes report. Pure.

use std::collections::BTreeSet;

use annulus_ring::NodeId;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::cut_off::is_withheld;
use crate::cluster_controller::report::repairs::repairs_awaited;
use crate::node_client::{NodeReport, Room};
use crate::status::{Ailment, Ailments};

/// Returns the problems of all existing nodes, by name.
pub(crate) fn ailments(world: &ObservedCluster) -> Ailments {
    let hung = world.reports().flat_map(|report| &report.health.hung);
    let hung: BTreeSet<NodeId> = hung.copied().collect();
    let nodes = world.nodes.iter();
    let ailments = nodes.map(|(name, view)| (name.clone(), of_node(view, &hung, world)));
    ailments.filter(|(_, found)| !found.is_empty()).collect()
}

fn of_node(view: &NodeView, hung: &BTreeSet<NodeId>, world: &ObservedCluster) -> Vec<Ailment> {
    let id = view.id();
    // A node that serves has since told the others otherwise; of a node that does not run, the reports are out of date.
    let may_hang = !view.serves() && view.admin_address().is_some();
    let hangs = may_hang && id.is_some_and(|id| hung.contains(&id));
    let lacks = view.serves() && id.is_some_and(|id| repairs_awaited(id, Some(view), world) > 0);
    let mut found = view.report.as_ref().map_or_default(own);
    found.extend(hangs.then_some(Ailment::DiskHangs));
    found.extend(is_withheld(view).then_some(Ailment::CutOff));
    found.extend(lacks.then_some(Ailment::LacksWrites));
    found.sort_unstable();
    found
}

fn own(report: &NodeReport) -> Vec<Ailment> {
    let health = &report.health;
    let all = [
        (health.room == Room::Full, Ailment::DiskFull),
        (health.clock_wrong, Ailment::ClockWrong),
        (health.certificate_expired, Ailment::CertificateExpired),
        (health.hears_too_few, Ailment::HearsTooFew),
        (report.mending > 0, Ailment::MendsCopies),
        (health.room == Room::Little, Ailment::DiskNearlyFull),
        (health.disk_slow, Ailment::DiskSlow),
    ];
    let found = all.into_iter().filter(|(is_so, _)| *is_so);
    found.map(|(_, ailment)| ailment).collect()
}
