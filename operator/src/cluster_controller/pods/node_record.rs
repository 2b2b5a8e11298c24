//! Decides what a node's KVNode records. Pure.

use kube::ResourceExt;

use crate::cluster_controller::build::{NodeSource, Revision};
use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{DesiredNodeState, KVNodeSpec, int32};

/// Returns what the node's KVNode is to record: what is known now, and otherwise what it has recorded before.
pub(crate) fn record(
    cluster: &ValidCluster,
    source: &NodeSource<'_>,
    view: &NodeView,
    revision: Option<&Revision>,
) -> KVNodeSpec {
    let is_wanted = cluster.nodes.contains_key(source.name);
    let recorded = view.node.as_deref().map(|node| &node.spec);
    let reported = view.report.as_ref().map(|report| report.id.to_string());
    let claim = match &reported {
        Some(_) => view.claim.as_deref().and_then(ResourceExt::uid),
        None => recorded.and_then(|spec| spec.claim.clone()),
    };
    KVNodeSpec {
        cluster: cluster.name.clone(),
        pool: source.seat.pool.clone(),
        ordinal: source.seat.ordinal,
        capacity: int32(source.seat.capacity),
        revision: revision.map(|it| it.id.clone()).filter(|id| !id.is_empty()),
        image: revision
            .map(|it| it.image.clone())
            .or_else(|| recorded.map(|spec| spec.image.clone()))
            .unwrap_or_else(|| cluster.default_image.clone()),
        machine: view.machine().map(str::to_owned),
        zone: view.zone.clone(),
        node_id: reported.or_else(|| recorded.and_then(|spec| spec.node_id.clone())),
        claim,
        desired_state: if is_wanted && !view.drains() {
            DesiredNodeState::Active
        } else {
            DesiredNodeState::Draining
        },
    }
}
