//! Disks that any machine can use, like network disks: the lab's machines share one file system, so directories serve
//! as such.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::{Api, api::PostParams};
use serde_json::json;

use crate::{kvcluster::KvCluster, namespace::TestNamespace};

/// Creates volumes and claims for the three nodes of a cluster that does not exist yet. They are placed next to those
/// of another cluster, and exist as long as the lab.
pub async fn make_network_disks(beside: &KvCluster, cluster: &str) -> Result<()> {
    let namespace = beside.namespace();
    let volumes: Api<PersistentVolume> = Api::all(namespace.client.clone());
    let neighbour = format!("{}-default-0", beside.name());
    let neighbour = directory(namespace, &volumes, &neighbour).await?;
    for node in 0..3 {
        let claim = format!("{cluster}-default-{node}");
        let volume = format!("{}-{claim}", namespace.name);
        let directory = Path::new(&neighbour).with_file_name(&volume);
        fs::create_dir(&directory)
            .and_then(|()| fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)))
            .with_context(|| format!("create {}", directory.display()))?;
        let size = json!({"storage": "1Gi"});
        // Any storage class will do: the volume and its claim are bound to each other, so it creates nothing.
        let made = serde_json::from_value(json!({
            "metadata": {"name": volume},
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": size,
                "storageClassName": "standard",
                "persistentVolumeReclaimPolicy": "Retain",
                "hostPath": {"path": directory},
                "claimRef": {"namespace": namespace.name, "name": claim},
            },
        }))?;
        let created = volumes.create(&PostParams::default(), &made).await;
        created.with_context(|| format!("create the volume {volume}"))?;
        let made = serde_json::from_value(json!({
            "metadata": {"name": claim},
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": size},
                "storageClassName": "standard",
                "volumeName": volume,
            },
        }))?;
        let claims: Api<PersistentVolumeClaim> = namespace.api();
        let created = claims.create(&PostParams::default(), &made).await;
        created.with_context(|| format!("create the claim {claim}"))?;
    }
    Ok(())
}

/// Returns the directory of a claim's volume.
async fn directory(
    namespace: &TestNamespace,
    volumes: &Api<PersistentVolume>,
    claim: &str,
) -> Result<String> {
    let claims: Api<PersistentVolumeClaim> = namespace.api();
    let claim = claims.get(claim).await?.spec;
    let volume = claim.and_then(|claim| claim.volume_name);
    let volume = volume.context("the claim is not bound")?;
    let spec = volumes.get(&volume).await?.spec;
    let spec = spec.context("the volume has no spec")?;
    let local = spec.local.map(|local| local.path);
    let path = local.or_else(|| spec.host_path.map(|host| host.path));
    path.context("the volume is no directory")
}
