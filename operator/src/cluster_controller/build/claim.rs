//! The volume claim of a node: its disk, and so its identity.
//!
//! The claim has no owner, so garbage collection never takes it: see `deletion`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;

use crate::cluster_controller::build::{NodeSource, node_meta};
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::names;

/// Returns the node's volume claim.
pub(crate) fn claim(cluster: &ValidCluster, source: &NodeSource<'_>) -> PersistentVolumeClaim {
    let storage = &source.pool.storage;
    let mut metadata = node_meta(cluster, source);
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend(names::never_pruned());
    annotations.insert(names::USED_BY_ANNOTATION.to_owned(), cluster.uid.clone());
    let class = storage.storage_class_name.as_deref().unwrap_or("-");
    let size = cluster
        .replacing_sizes
        .get(source.name)
        .unwrap_or(&storage.size);
    annotations.insert(names::ASKED.to_owned(), format!("{size} {class}"));
    let requests = BTreeMap::from([("storage".to_owned(), Quantity(size.clone()))]);
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: storage.storage_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(requests),
                ..VolumeResourceRequirements::default()
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

/// Adapts a claim to the existing one: it asks for no less than that one has, and a disk keeps its storage class. A
/// claim may have more than the spec says, because it was made from a larger snapshot, or grown by hand.
pub(crate) fn fitted(
    mut desired: PersistentVolumeClaim,
    live: Option<&PersistentVolumeClaim>,
) -> PersistentVolumeClaim {
    if let Some(live) = live.filter(|live| waits_as_asked(live, &desired)) {
        if let (Some(spec), Some(live)) = (&mut desired.spec, &live.spec)
            && spec.storage_class_name.is_some()
        {
            spec.storage_class_name.clone_from(&live.storage_class_name);
        }
        return without_growth(desired, live);
    }
    let kept = live.and_then(|live| kept_request(asked_size(&desired)?, live));
    let bound = live.and_then(|live| live.spec.as_ref());
    let bound = bound.filter(|live| live.volume_name.is_some());
    if let (Some(spec), Some(bound)) = (&mut desired.spec, bound) {
        spec.storage_class_name
            .clone_from(&bound.storage_class_name);
    }
    match kept {
        Some(kept) => with_size(desired, kept),
        None => desired,
    }
}

/// Whether a claim waits for its disk, and was made from what is wanted now. If it differs, admission has changed it,
/// and would change another one in the same way.
fn waits_as_asked(live: &PersistentVolumeClaim, desired: &PersistentVolumeClaim) -> bool {
    let [before, now] = [live, desired].map(|it| it.annotations().get(names::ASKED));
    is_pending(live) && before == now
}

/// Whether a claim has no disk yet.
pub(crate) fn is_pending(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Pending")
}

/// Adapts a claim whose size may have been refused: it asks for the size that the existing one asks for, so that
/// everything else can be applied.
pub(crate) fn without_growth(
    desired: PersistentVolumeClaim,
    live: &PersistentVolumeClaim,
) -> PersistentVolumeClaim {
    match asked_size(live) {
        Some(size) => with_size(desired, size.clone()),
        None => desired,
    }
}

fn with_size(mut claim: PersistentVolumeClaim, size: Quantity) -> PersistentVolumeClaim {
    let resources = claim.spec.as_mut().and_then(|spec| spec.resources.as_mut());
    if let Some(requests) = resources.and_then(|resources| resources.requests.as_mut()) {
        requests.insert("storage".to_owned(), size);
    }
    claim
}

/// Returns the size that `live` asks for, if it has to stay. A growth that has not happened yet can be taken back, but
/// Kubernetes refuses any size up to the present one.
fn kept_request(wanted: &Quantity, live: &PersistentVolumeClaim) -> Option<Quantity> {
    let asked = asked_size(live)?;
    let (wanted, before) = (bytes(&wanted.0)?, bytes(&asked.0)?);
    let is_there = || capacity(live).is_some_and(|has| wanted <= has);
    (wanted == before || (wanted < before && is_there())).then(|| asked.clone())
}

/// Returns the size that a claim certainly has, in bytes and as text. The requested size can go back to it, but not
/// below. `None` before the claim has a volume.
pub(crate) fn granted(claim: &PersistentVolumeClaim) -> Option<(u64, String)> {
    let (asked, has) = (asked_size(claim)?, capacity(claim)?);
    let before = bytes(&asked.0)?;
    if before <= has {
        return Some((before, asked.0.clone()));
    }
    Some((has, disk_size(claim)?.0.clone()))
}

/// Returns the size that a claim asks for.
pub(crate) fn asked_size(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    resources.requests.as_ref()?.get("storage")
}

/// Returns the size of a claim's volume; `None` before it has one.
pub(crate) fn disk_size(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.status.as_ref()?.capacity.as_ref()?.get("storage")
}

fn capacity(claim: &PersistentVolumeClaim) -> Option<u64> {
    bytes(&disk_size(claim)?.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claim(asked: &str, has: Option<&str>) -> PersistentVolumeClaim {
        let mut claim = json!({"spec": {"resources": {"requests": {"storage": asked}}}});
        if let Some(has) = has {
            claim["status"] = json!({"capacity": {"storage": has}});
        }
        serde_json::from_value(claim).unwrap()
    }

    #[test]
    fn no_less_is_asked_for_than_there_is() {
        for (wanted, before, has, asks) in [
            ("20Gi", "10Gi", Some("10Gi"), "20Gi"),
            ("10Gi", "20Gi", Some("20Gi"), "20Gi"),
            ("1024Gi", "1Ti", Some("1Ti"), "1Ti"),
            // The growth failed: it is taken back as far as Kubernetes allows.
            ("15Gi", "20Gi", Some("10Gi"), "15Gi"),
            ("10Gi", "20Gi", Some("10Gi"), "20Gi"),
            // There is no volume yet: the claim is made anew.
            ("10Gi", "100Ti", None, "10Gi"),
        ] {
            let fitted = fitted(claim(wanted, None), Some(&claim(before, has)));
            assert_eq!(fitted, claim(asks, None), "{wanted} {before} {has:?}");
        }
    }

    #[test]
    fn what_is_refused_is_no_longer_asked_for() {
        let asks = without_growth(claim("20Gi", None), &claim("10Gi", Some("10Gi")));
        assert_eq!(asks, claim("10Gi", None));
    }

    #[test]
    fn a_disk_keeps_its_class() {
        let of_class = |class: &str, volume: Option<&str>| -> PersistentVolumeClaim {
            let spec = json!({"storageClassName": class, "volumeName": volume});
            serde_json::from_value(json!({"spec": spec})).unwrap()
        };
        let wanted = || of_class("fast", None);
        let before = of_class("standard", Some("pv-1"));
        assert_eq!(fitted(wanted(), Some(&before)), of_class("standard", None));
        assert_eq!(
            fitted(wanted(), Some(&of_class("standard", None))),
            wanted()
        );
    }

    #[test]
    fn a_wish_may_go_back_to_what_was_granted() {
        let size = |asked, has| granted(&claim(asked, has)).map(|(_, size)| size);
        assert_eq!(size("20Gi", Some("10Gi")).as_deref(), Some("10Gi"));
        assert_eq!(size("100M", Some("1Gi")).as_deref(), Some("100M"));
        assert_eq!(size("100Ti", None), None);
    }
}
