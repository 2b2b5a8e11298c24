//! Claims that have no disk yet, and ask for another one than is wanted now. Pure.
//!
//! Kubernetes does not allow changes to what such a claim asks for. Nothing is lost with it, so it is deleted and made
//! anew. Thus a storage class that does not exist, or a size that no driver provides, can be corrected in the spec.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;

use crate::cluster_controller::build::{asked_size, is_pending};
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::writes::given_up::gives_up;
use crate::names::CLUSTER_LABEL;

/// Whether a claim has to be made anew to become as wanted.
pub(crate) fn asks_in_vain(claim: &PersistentVolumeClaim, wanted: &PersistentVolumeClaim) -> bool {
    is_blank(claim) && (asks_otherwise(claim, wanted) || gives_up(claim, wanted))
}

/// Whether a claim still waits for its first disk. Claims that somebody made for a certain volume, or for a copy of
/// one, do not count, and are left alone.
fn is_blank(claim: &PersistentVolumeClaim) -> bool {
    let takes_any = claim.spec.as_ref().is_some_and(|spec| {
        spec.volume_name.is_none()
            && spec.selector.is_none()
            && spec.data_source.is_none()
            && spec.data_source_ref.is_none()
    });
    is_pending(claim) && takes_any && claim.labels().contains_key(CLUSTER_LABEL)
}

fn asks_otherwise(claim: &PersistentVolumeClaim, wanted: &PersistentVolumeClaim) -> bool {
    let size = |claim: &PersistentVolumeClaim| asked_size(claim).and_then(|size| bytes(&size.0));
    let class = class_of(wanted);
    size(claim) != size(wanted) || (class.is_some() && class != class_of(claim))
}

fn class_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(size: &str, class: Option<&str>, phase: &str, more: &Value) -> PersistentVolumeClaim {
        let mut spec = json!({"resources": {"requests": {"storage": size}}});
        spec["storageClassName"] = json!(class);
        for (field, value) in more.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        let metadata = json!({"name": "orders-default-0", "labels": {CLUSTER_LABEL: "orders"}});
        let claim = json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}});
        serde_json::from_value(claim).unwrap()
    }

    #[test]
    fn a_claim_is_made_anew_only_where_nothing_is_lost_with_it() {
        let wanted = claim("10Gi", Some("fast"), "Pending", &json!({}));
        let is_vain = |size, class, phase, more: Value| {
            asks_in_vain(&claim(size, Some(class), phase, &more), &wanted)
        };
        assert!(is_vain("10Gi", "fsat", "Pending", json!({})));
        assert!(is_vain("100Ti", "fast", "Pending", json!({})));
        assert!(
            !is_vain("10240Mi", "fast", "Pending", json!({})),
            "the same"
        );
        assert!(!is_vain("10Gi", "fsat", "Bound", json!({})));
        for source in [
            json!({"volumeName": "pv-1"}),
            json!({"dataSource": {"kind": "VolumeSnapshot", "name": "last-night"}}),
            json!({"selector": {"matchLabels": {"disk": "old"}}}),
        ] {
            assert!(!is_vain("10Gi", "fsat", "Pending", source));
        }
    }
}
