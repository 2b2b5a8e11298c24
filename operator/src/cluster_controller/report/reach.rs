//! Finds members that serve but do not reach each other. Kubernetes can't see that: their pods are ready. Pure.

use std::collections::BTreeSet;

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::Cuts;

use crate::cluster_controller::observe::ObservedCluster;
use crate::crd::NodePhase;
use crate::node_client::NodeReport;
use crate::status::Reach;

/// Returns how the `serving` members reach each other. Only those count that answer the operator: of the others, it is
/// not known whether they run.
pub(crate) fn reach<'a>(
    ring: &Placement,
    world: &'a ObservedCluster,
    serving: &BTreeSet<NodeId>,
    quorum: impl Fn(usize) -> usize,
) -> Reach {
    let reports = world.reports();
    let running = reports.filter(|it| it.phase == NodePhase::Serving && serving.contains(&it.id));
    let missed = |it: &'a NodeReport| (it.id, &it.health.disconnected);
    let settled = running.clone().filter(|it| it.health.has_settled);
    let lasting = Cuts::among(ring, settled.map(missed));
    let all = Cuts::among(ring, running.map(missed));
    Reach {
        missing: all.in_words(),
        lacks_quorum: all.below_quorum(serving, &quorum) > 0,
        lasting: lasting.in_words(),
        below_quorum: lasting.below_quorum(serving, quorum),
    }
}
