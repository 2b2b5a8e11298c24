//! Finds pods that have outlived their KVCluster, as after `kubectl delete --cascade=orphan`. Pure.
//!
//! Their certificates name its uid, and a node that runs takes none with another. So the KVNodes record that uid, and the
//! next KVCluster goes on using it. It gives no rights: those come from the authority (see `safe`).
//!
//! Earlier operators did not record it. Such pods refuse the operator, and every pod that is made from now on. All have to
//! restart together. A person chooses the moment, because they still serve, and applications then need new passwords.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use uuid::Uuid;

use crate::cluster_controller::certify::AuthoritiesView;
use crate::cluster_controller::dereference::{NodeView, ObservedCluster};
use crate::cluster_controller::ownership::is_still_owned;
use crate::cluster_controller::write_error::{ObjectName, WriteError};
use crate::crd::KVCluster;
use crate::names::{CERTIFIED_AS_ANNOTATION, CLUSTER_LABEL};

/// Returns the uid by which certificates name the cluster: the one that most KVNodes have recorded, or else its own.
///
/// KVNodes with an owner come first. Those that a backup brings back beside them have none, and may be of an earlier
/// cluster.
pub(super) fn certified_as(cluster: &KVCluster, nodes: &BTreeMap<String, NodeView>) -> String {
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

/// Returns what to tell people if a pod has a certificate with a uid that was not recorded.
pub(super) fn orphaned_pod(cluster: &KVCluster, world: &ObservedCluster) -> Option<WriteError> {
    if cluster.uid()? != world.certified_as {
        return None;
    }
    let founded = cluster.creation_timestamp()?;
    // Without an authority the operator shows no certificate, and is told the status like any stranger.
    let is_stranger = matches!(world.authorities, AuthoritiesView::Read(None));
    let is_orphaned = |view: &NodeView| {
        let is_older = view.pod.as_deref().is_some_and(|pod| {
            is_still_owned(pod) && pod.creation_timestamp().is_some_and(|made| made < founded)
        });
        is_older && view.is_certified() && (is_stranger || view.report.is_none())
    };
    let (name, _) = world.nodes.iter().find(|(_, view)| is_orphaned(view))?;
    Some(WriteError::refused(
        ObjectName::new("Pod", name),
        format!(
            "it has the certificate of an earlier KVCluster of this name, and refuses the operator and new pods; run \
             `kubectl delete pod -l {CLUSTER_LABEL}={}`, then restart the applications, whose passwords change",
            cluster.name_any()
        ),
    ))
}
