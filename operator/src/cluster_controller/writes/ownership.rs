//! Decides who owns an object that has one of the cluster's names: the cluster, a deleted cluster of the same name, or
//! somebody else. Pure.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::{Resource, ResourceExt};

use crate::crd::KVCluster;
use crate::names::{CLUSTER_LABEL, FIELD_MANAGER};

/// Whether garbage collection has still to delete the object, because the KVCluster that owned it is gone. `uid` is
/// that of the present KVCluster of this name. Using such an object would be a race against its deletion.
pub(crate) fn is_left_over<K: Resource>(object: &K, uid: &str) -> bool {
    let kind = KVCluster::kind(&());
    object
        .owner_references()
        .iter()
        .any(|owner| owner.kind == kind && owner.uid != uid)
}

/// Whether the object names an owner with this uid.
pub(crate) fn is_owned_by<K: Resource>(object: &K, uid: &str) -> bool {
    object.owner_references().iter().any(|it| it.uid == uid)
}

/// Whether a pod names an owner, and is not being deleted. The pod of a deleted cluster is so until garbage collection
/// begins with it, and looks like one that serves.
pub(crate) fn is_still_owned(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && !pod.owner_references().is_empty()
}

/// Whether the object does not belong to the cluster: it is another cluster's, or was not made by the operator. The
/// label tells, and without it the owner. Claims have no owner: they belong to the cluster if the
/// operator has written them before.
///
/// People may also make claims beforehand, for example from snapshots. These have no labels at all, while the claims of
/// StatefulSets, which can have the same names, always have some.
pub(crate) fn is_foreign<K>(object: &K, cluster: &str, uid: &str) -> bool
where
    K: Resource<DynamicType = ()>,
{
    if let Some(label) = object.labels().get(CLUSTER_LABEL) {
        return label != cluster;
    }
    let is_claim = K::kind(&()) == PersistentVolumeClaim::kind(&());
    let is_bare = object.labels().is_empty() && object.owner_references().is_empty();
    let is_own = is_claim && (is_bare || is_written_before(object));
    !is_own && !is_owned_by(object, uid)
}

fn is_written_before<K: Resource>(object: &K) -> bool {
    let mut writers = object.managed_fields().iter();
    writers.any(|writer| writer.manager.as_deref() == Some(FIELD_MANAGER))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, OwnerReference};
    use kube::api::ObjectMeta;

    use super::*;

    fn meta(label: Option<&str>, owner: Option<&str>) -> ObjectMeta {
        ObjectMeta {
            labels: label.map(|label| [(CLUSTER_LABEL.to_owned(), label.to_owned())].into()),
            owner_references: owner.map(|uid| {
                vec![OwnerReference {
                    kind: "KVCluster".into(),
                    uid: uid.into(),
                    ..OwnerReference::default()
                }]
            }),
            ..ObjectMeta::default()
        }
    }

    fn service(label: Option<&str>, owner: Option<&str>) -> Service {
        Service {
            metadata: meta(label, owner),
            ..Service::default()
        }
    }

    #[test]
    fn what_a_deleted_cluster_owns_is_left_over_and_what_nobody_owns_is_not() {
        assert!(is_left_over(&service(Some("orders"), Some("old")), "new"));
        assert!(!is_left_over(&service(Some("orders"), Some("new")), "new"));
        assert!(!is_left_over(&service(Some("orders"), None), "new"));
    }

    #[test]
    fn the_label_tells_and_without_it_the_owner() {
        let foreign = |object: &Service| is_foreign(object, "orders", "uid");
        assert!(!foreign(&service(Some("orders"), None)));
        assert!(!foreign(&service(None, Some("uid"))), "its label was taken");
        assert!(foreign(&service(None, None)));
        assert!(foreign(&service(Some("orders-eu"), Some("uid"))));
    }

    #[test]
    fn a_claim_may_be_made_beforehand_but_not_for_others() {
        let claim = |label| PersistentVolumeClaim {
            metadata: meta(label, None),
            ..PersistentVolumeClaim::default()
        };
        assert!(!is_foreign(&claim(Some("orders")), "orders", "uid"));
        assert!(is_foreign(&claim(Some("orders-eu")), "orders", "uid"));
        let mut without = claim(None);
        assert!(!is_foreign(&without, "orders", "uid"), "made by hand");
        without.metadata.labels = Some([("app".to_owned(), "shop".to_owned())].into());
        assert!(is_foreign(&without, "orders", "uid"), "of a StatefulSet");
        without.metadata.managed_fields = Some(vec![ManagedFieldsEntry {
            manager: Some(FIELD_MANAGER.to_owned()),
            ..ManagedFieldsEntry::default()
        }]);
        assert!(
            !is_foreign(&without, "orders", "uid"),
            "its label was taken"
        );
    }
}
