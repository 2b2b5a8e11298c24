//! Keeps pods trusted that have outlived their KVCluster, as after `kubectl delete --cascade=orphan`. Pure.
//!
//! Their certificates name its uid, and a node that runs takes none with another. So the KVNodes record that uid, and the
//! next KVCluster goes on using it. It gives no rights: those come from the authority (see `safe`).

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use uuid::Uuid;

use crate::cluster_controller::observe::NodeView;
use crate::crd::KVCluster;
use crate::names::CERTIFIED_AS_ANNOTATION;

/// Returns the uid by which certificates name the cluster: the one that most KVNodes have recorded, or else its own.
///
/// KVNodes with an owner come first. Those that a backup brings back beside them have none, and may be of an earlier
/// cluster.
pub(crate) fn certified_as(cluster: &KVCluster, nodes: &BTreeMap<String, NodeView>) -> String {
    let mut counts: BTreeMap<(bool, Uuid), usize> = BTreeMap::new();
    for node in nodes.values().filter_map(|view| view.node.as_deref()) {
        let recorded = node.annotations().get(CERTIFIED_AS_ANNOTATION);
        if let Some(uid) = recorded.and_then(|uid| Uuid::parse_str(uid).ok()) {
            let is_owned = !node.owner_references().is_empty();
            *counts.entry((is_owned, uid)).or_default() += 1;
        }
    }
    let counts = counts.into_iter();
    let usual = counts.max_by_key(|((is_owned, _), nodes)| (*is_owned, *nodes));
    let usual = usual.map(|((_, uid), _)| uid.to_string());
    usual.or_else(|| cluster.uid()).unwrap_or_default()
}
