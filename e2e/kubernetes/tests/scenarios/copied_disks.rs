//! Copies the disks of a cluster into another namespace, as volume snapshots would do. Each copy must become a cluster
//! of its own with the same keys, whatever its name is, and the clusters must never mix.

use std::{path::Path, process::Command, time::Duration};

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::{TestNamespace, with_namespace},
    workload::{Attempt, HttpClient},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, PostParams},
};
use serde_json::{Value, json};

const NOTICE: Duration = Duration::from_secs(60);
/// Names of the copied clusters. The first differs from the original only by its namespace.
const COPIES: [&str; 2] = ["orders", "copy"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_copy_in_another_namespace_never_reaches_the_original() -> Result<()> {
    with_namespace("copied-disks", |shop| async move {
        let cluster = KvCluster::create(&shop, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        let http = &HttpClient::new()?;
        put(http, &cluster, "before").await?;
        let clusters = annulus_api(&shop, "KVCluster");
        clusters
            .delete("orders", &DeleteParams::background())
            .await?;
        eventually("its processes have ended", NOTICE, || async {
            let pods = shop.api::<Pod>().list(&ListParams::default()).await?;
            ensure!(pods.items.is_empty(), "{} pods are left", pods.items.len());
            Ok(())
        })
        .await?;
        with_namespace("copies", |staging| async move {
            for name in COPIES {
                copy_disks(&shop, &staging, name).await?;
            }
            let original = KvCluster::create(&shop, &three_nodes("orders")).await?;
            let mut clusters = vec![("original".to_owned(), original)];
            for name in COPIES {
                let copy = KvCluster::create(&staging, &three_nodes(name)).await?;
                clusters.push((format!("copy-{name}"), copy));
            }
            for (_, cluster) in &clusters {
                cluster.await_ready(FOUNDING).await?;
            }
            for (key, cluster) in &clusters {
                put(http, cluster, key).await?;
            }
            let keys: Vec<&str> = clusters.iter().map(|(key, _)| key.as_str()).collect();
            for (own, cluster) in &clusters {
                has_its_own(http, cluster, own, &keys).await?;
            }
            Ok(())
        })
        .await
    })
    .await
}

async fn put(http: &HttpClient, cluster: &KvCluster, key: &str) -> Result<()> {
    let node = &cluster.all_endpoints(3).await?[0];
    eventually("the write is taken", NOTICE, || async {
        let written = http.put(node, key, &json!(key)).await;
        ensure!(written == Attempt::Acknowledged, "{key}: {written:?}");
        Ok(())
    })
    .await
}

/// Returns whether each node reads the old keys, and of the new ones only its own cluster's.
async fn has_its_own(
    http: &HttpClient,
    cluster: &KvCluster,
    own: &str,
    keys: &[&str],
) -> Result<()> {
    for node in cluster.all_endpoints(3).await? {
        // A node that has served alone stops for a moment when it meets the others. Wrong values get no second try.
        let node = &node;
        let get = |key| eventually("the node answers", NOTICE, move || http.get(node, key));
        let before = get("before").await?;
        ensure!(before == Some(json!("before")), "{node:?}: {before:?}");
        for key in keys {
            let read = get(key).await?;
            let wanted = (*key == own).then(|| json!(key));
            ensure!(read == wanted, "{key} at {node:?}: {read:?}");
        }
    }
    Ok(())
}

/// Copies the volumes of the cluster `orders`, which must not be running, for a cluster with this name in another
/// namespace.
async fn copy_disks(from: &TestNamespace, to: &TestNamespace, cluster: &str) -> Result<()> {
    let volumes: Api<PersistentVolume> = Api::all(from.client.clone());
    let claims: Api<PersistentVolumeClaim> = from.api();
    for claim in claims.list(&ListParams::default()).await? {
        let name = claim.name_any().replacen("orders", cluster, 1);
        let spec = claim.spec.context("a claim has a spec")?;
        let volume = spec.volume_name.context("the claim is not bound")?;
        let copied = copied_volume(&volumes.get(&volume).await?, (&to.name, &name))?;
        volumes.create(&PostParams::default(), &copied).await?;
        let claim: PersistentVolumeClaim = serde_json::from_value(json!({
            "metadata": {"name": name},
            "spec": {
                "accessModes": spec.access_modes,
                "resources": spec.resources,
                "storageClassName": spec.storage_class_name,
                "volumeName": copied.name_any(),
            },
        }))?;
        let created = to.api().create(&PostParams::default(), &claim).await;
        created.context("create the copy's claim")?;
    }
    Ok(())
}

/// Returns a copy of the volume with a new name and a copy of its directory, reserved for one claim.
fn copied_volume(
    volume: &PersistentVolume,
    (namespace, claim): (&str, &str),
) -> Result<PersistentVolume> {
    let mut copied = serde_json::to_value(volume)?;
    let source = ["hostPath", "local"].into_iter();
    let mut source = source.filter(|kind| !copied["spec"][kind].is_null());
    let source = source.next().context("the volume is no directory")?;
    let path = copied["spec"][source]["path"].as_str();
    let path = path.context("the volume has no path")?.to_owned();
    let directory = Path::new(&path).with_file_name(format!("{namespace}-{claim}"));
    let copying = Command::new("cp")
        .arg("--archive")
        .args([Path::new(&path), &directory])
        .status();
    ensure!(
        copying.context("start cp")?.success(),
        "{path} can't be copied"
    );
    copied["metadata"] = json!({
        "name": format!("{namespace}-{claim}"),
        "annotations": volume.annotations(),
    });
    copied["spec"][source]["path"] = json!(directory);
    copied["spec"]["claimRef"] = json!({"namespace": namespace, "name": claim});
    copied["status"] = Value::Null;
    Ok(serde_json::from_value(copied)?)
}
