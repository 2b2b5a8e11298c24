//! The KVNode: records what was decided and learned about one node.

use crate::cluster_controller::build::{NodeSource, cluster_owner, node_meta};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::{KVNode, KVNodeSpec};
use crate::names::CERTIFIED_AS_ANNOTATION;

/// Returns the KVNode with this spec.
pub(crate) fn node(cluster: &ValidCluster, source: &NodeSource<'_>, spec: KVNodeSpec) -> KVNode {
    let mut metadata = node_meta(cluster, source);
    metadata.owner_references = Some(vec![cluster_owner(cluster)]);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(
        CERTIFIED_AS_ANNOTATION.to_owned(),
        cluster.certified_as.clone(),
    );
    KVNode {
        metadata,
        spec,
        status: None,
    }
}
