//! The KVNode: records what was decided and learned about one node.

use crate::cluster_controller::build::{NodeSource, cluster_owner, node_meta};
use crate::cluster_controller::validate::ValidCluster;
use crate::crd::{KVNode, KVNodeSpec, int32};
use crate::names::CERTIFIED_AS_ANNOTATION;

pub(super) fn node(cluster: &ValidCluster, source: &NodeSource<'_>) -> KVNode {
    let mut metadata = node_meta(cluster, source);
    metadata.owner_references = Some(vec![cluster_owner(cluster)]);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(
        CERTIFIED_AS_ANNOTATION.to_owned(),
        cluster.certified_as.clone(),
    );
    let spec = KVNodeSpec {
        cluster: cluster.name.clone(),
        pool: source.seat.pool.clone(),
        ordinal: source.seat.ordinal,
        capacity: int32(source.seat.capacity),
        image: source.record.image.clone(),
        revision: Some(source.record.revision.clone()).filter(|it| !it.is_empty()),
        desired_state: source.record.desired_state,
        machine: source.record.machine.clone(),
        zone: source.record.zone.clone(),
        node_id: source.record.node_id.clone(),
        claim: source.record.claim.clone(),
    };
    KVNode {
        metadata,
        spec,
        status: None,
    }
}
