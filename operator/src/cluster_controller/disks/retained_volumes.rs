//! Keeps the volume of a disk that is given up, until its replicas are whole elsewhere.
//!
//! A machine that seems gone may have come back under another name, and a second disk may fail during the rebuild. So
//! the volume gets the reclaim policy `Retain` before its claim is deleted, and a label that says who has set it.

use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{Api, ListParams, Patch};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use crate::cluster_controller::writes::apply::patch_params;
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError};
use crate::crd::KVCluster;
use crate::lookup::Lookup as _;
use crate::names::RETAINED_FOR_LABEL;
use crate::status::{ConditionType, Facts};

/// Keeps a volume from being deleted with its claim, for the cluster with this uid.
pub(crate) async fn retain_volume(
    name: &str,
    uid: &str,
    client: &Client,
) -> Result<(), WriteError> {
    let failed = |error| WriteError::new(ObjectName::new("PersistentVolume", name), &error);
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let spec = volumes
        .find(name)
        .await
        .map_err(failed)?
        .and_then(|it| it.spec);
    if spec.is_some_and(|it| it.persistent_volume_reclaim_policy.as_deref() == Some("Delete")) {
        set_policy(&volumes, name, "Retain", Some(uid))
            .await
            .map_err(failed)?;
    }
    Ok(())
}

/// Lets Kubernetes delete the retained volumes of a cluster at rest, when it has just become whole again.
///
/// After a failure they stay until the next time.
pub(crate) async fn release_volumes(cluster: &KVCluster, facts: &Facts, client: &Client) {
    let was = |kind: ConditionType| {
        let mut conditions = cluster.status.iter().flat_map(|it| &it.conditions);
        conditions.any(|it| it.type_ == kind.as_str() && it.status == "True")
    };
    let was_whole = was(ConditionType::Ready) && was(ConditionType::FullyReplicated);
    if was_whole || !facts.is_whole() {
        return;
    }
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let uid = cluster.uid().unwrap_or_default();
    let own = ListParams::default().labels(&format!("{RETAINED_FOR_LABEL}={uid}"));
    // An operator without the right to list volumes has retained none.
    for volume in volumes.list_metadata(&own).await.into_iter().flatten() {
        let name = volume.name_any();
        if let Err(error) = set_policy(&volumes, &name, "Delete", None).await {
            tracing::warn!(volume = name, %error, "cannot release a retained volume: delete it by hand");
        }
    }
}

async fn set_policy(
    volumes: &Api<PersistentVolume>,
    name: &str,
    policy: &str,
    retained_for: Option<&str>,
) -> kube::Result<()> {
    let patch = Patch::Merge(json!({
        "metadata": {"labels": {RETAINED_FOR_LABEL: retained_for}},
        "spec": {"persistentVolumeReclaimPolicy": policy},
    }));
    volumes.patch(name, &patch_params(), &patch).await.map(drop)
}
