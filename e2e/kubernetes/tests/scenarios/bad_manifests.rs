//! Tests that manifests that can't work are refused at once, with messages that say what to change.

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::{TestNamespace, with_namespace},
    picture::Picture,
    ring::Owners,
    scaling::SCALING,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::{
    core::v1::{PersistentVolumeClaim, ResourceQuota},
    storage::v1::StorageClass,
};
use kube::Api;
use kube::api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

/// HTTP status of a manifest that the API server parsed but refused.
const INVALID: u16 = 422;

/// Returns the code and message with which the API server refused a request.
fn refusal(outcome: Result<impl Sized>) -> Result<(u16, String)> {
    let error = outcome.err().context("the API server accepted it")?;
    match error
        .downcast::<kube::Error>()
        .context("not an answer of the API server")?
    {
        kube::Error::Api(status) => Ok((status.code, status.message)),
        other => Err(other).context("no answer of the API server"),
    }
}

/// Creates the standard cluster with one part of its manifest replaced, and checks that it is refused with these words.
async fn is_refused(namespace: &TestNamespace, from: &str, to: &str, says: &[&str]) -> Result<()> {
    let manifest = three_nodes("orders");
    assert!(
        manifest.contains(from),
        "the standard manifest has no {from:?}"
    );
    let outcome = KvCluster::create(namespace, &manifest.replace(from, to)).await;
    let (code, message) = refusal(outcome).with_context(|| format!("create with {to:?}"))?;
    assert_eq!(code, INVALID, "{to}: {message}");
    for words in says {
        assert!(
            message.contains(words),
            "{to}: the message should say {words:?}: {message}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn impossible_manifests_are_refused_with_a_reason() -> Result<()> {
    with_namespace("bad-manifests", |namespace| async move {
        let partitions = ["spec.partitions", "power of two"];
        is_refused(&namespace, "partitions: 64", "partitions: 100", &partitions).await?;
        is_refused(
            &namespace,
            "partitions: 64",
            "partitions: 0",
            &["spec.partitions"],
        )
        .await?;
        let replication = ["replicationFactor"];
        is_refused(
            &namespace,
            "replicationFactor: 3",
            "replicationFactor: 5",
            &replication,
        )
        .await?;
        is_refused(
            &namespace,
            "replicationFactor: 3",
            "replicationFactor: 0",
            &replication,
        )
        .await?;
        let long = "o".repeat(80);
        is_refused(
            &namespace,
            "name: orders",
            &format!("name: {long}"),
            &["name"],
        )
        .await?;
        for level in ["4", "\"4\"", "0", "most"] {
            let consistency = format!("partitions: 64\n  consistency: {{write: {level}}}");
            is_refused(
                &namespace,
                "partitions: 64",
                &consistency,
                &["consistency.write"],
            )
            .await?;
        }
        is_refused(&namespace, "size: 1Gi", "size: much", &["size"]).await?;
        is_refused(&namespace, "name: default", "name: Not_A_Name", &["pools"]).await
    })
    .await
}

/// Returns a change to disks of this size and to this image; `None` stands for the operator's default image.
fn disks_and_image(size: &str, image: Option<&str>) -> Value {
    let pool = json!({"name": "default", "nodes": 3, "storage": {"size": size}});
    json!({"spec": {"pools": [pool], "image": image}})
}

/// Returns a change to this number of nodes and this rate limit for moves.
fn nodes_and_rate(nodes: usize, rate: &str) -> Value {
    json!({"spec": {"nodes": nodes, "rebalance": {"maxBytesPerSecond": rate}}})
}

/// Waits until a condition has this status, and its message contains all of these words.
async fn says(cluster: &KvCluster, type_: &str, status: &str, words: &[&str]) -> Result<()> {
    eventually("the status says what is refused", FOUNDING, || async {
        let found = cluster.condition(type_).await?;
        let found = found.context("no such condition")?;
        let has = |word: &&str| found.message.contains(*word);
        ensure!(
            found.status == status && words.iter().all(has),
            "{type_} should be {status} and say {words:?}: {found:?}"
        );
        Ok(())
    })
    .await
}

/// Requests more disks than a quota allows, and an invalid rate limit; deletes a pod, which must be replaced; then
/// raises the quota and takes the changes back.
async fn a_quota_ends_no_healing(namespace: &TestNamespace, cluster: &KvCluster) -> Result<()> {
    let quotas: Api<ResourceQuota> = namespace.api();
    let quota = json!({
        "metadata": {"name": "three-disks"},
        "spec": {"hard": {"persistentvolumeclaims": "3"}},
    });
    let quota = serde_json::from_value(quota)?;
    quotas.create(&PostParams::default(), &quota).await?;
    eventually("the quota counts", FOUNDING, || async {
        let status = quotas.get("three-disks").await?.status;
        let used = status.and_then(|status| status.used);
        ensure!(used.is_some(), "it does not");
        Ok(())
    })
    .await?;
    cluster.patch(nodes_and_rate(4, "0")).await?;
    let words = ["maxBytesPerSecond", "orders-default-3", "exceeded quota"];
    says(cluster, "Stalled", "True", &words).await?;
    let how = DeleteParams::default();
    cluster.replace_pod("orders-default-0", &how).await?;

    let more = json!({"spec": {"hard": {"persistentvolumeclaims": "4"}}});
    let (params, more) = (PatchParams::default(), Patch::Merge(more));
    quotas.patch("three-disks", &params, &more).await?;
    eventually("the claim is made", FOUNDING, || async {
        let claims: Api<PersistentVolumeClaim> = namespace.api();
        let made = claims.get_opt("orders-default-3").await?;
        ensure!(made.is_some(), "orders-default-3 has no claim");
        Ok(())
    })
    .await?;
    cluster.patch(nodes_and_rate(3, "50Mi")).await?;
    cluster.await_ready(FOUNDING).await?;
    // The following steps must not be refused by the quota.
    quotas
        .delete("three-disks", &DeleteParams::default())
        .await?;
    Ok(())
}

/// Adds a pool with a storage class that does not exist; deletes a running pod, which must be replaced; then corrects
/// the class. The pool gets its share of the ring, and gives it back when it is removed.
async fn a_pool_with_a_wrong_class_ends_no_healing(cluster: &KvCluster) -> Result<()> {
    let before = json!({"name": "default", "nodes": 3, "storage": {"size": "1Gi"}});
    let with_another = |class: &str| {
        let storage = json!({"size": "1Gi", "storageClassName": class});
        let another = json!({"name": "fast", "nodes": 1, "storage": storage});
        json!({"spec": {"pools": [before, another]}})
    };
    cluster.patch(with_another("fsat")).await?;
    eventually("the status names the class", FOUNDING, || async {
        let status = cluster.status().await?;
        let waits = status["operation"]["waitingFor"].as_str();
        let waits = waits.unwrap_or_default();
        let is_named = waits.contains("orders-fast-0") && waits.contains("storage class fsat");
        ensure!(is_named, "{status}");
        Ok(())
    })
    .await?;
    let how = DeleteParams::default();
    cluster.replace_pod("orders-default-1", &how).await?;
    cluster.patch(with_another("standard")).await?;
    has_members(cluster, 4).await?;
    cluster.patch(json!({"spec": {"pools": [before]}})).await?;
    has_members(cluster, 3).await?;
    eventually("the pool's pod is gone", FOUNDING, || async {
        cluster.all_endpoints(3).await.map(drop)
    })
    .await
}

/// Waits until `count` nodes have a share of the ring, nothing moves, and everything is as in the spec.
async fn has_members(cluster: &KvCluster, count: usize) -> Result<()> {
    eventually("the ring has the spec's nodes", SCALING, || async {
        let owners = Owners::read(cluster).await?;
        let shares = owners.vnodes();
        let have_one = shares.values().all(|share| *share > 0);
        ensure!(have_one && shares.len() == count, "{shares:?}");
        Ok(())
    })
    .await?;
    cluster.await_ready(FOUNDING).await
}

/// Requests a disk size that the storage class can't provide, and an image that does not exist; deletes a running pod,
/// which must be replaced; then takes both changes back.
async fn a_storage_class_and_an_image_end_no_healing(cluster: &KvCluster) -> Result<()> {
    let wish = disks_and_image("2Gi", Some("localhost/nowhere:1"));
    cluster.patch(wish).await?;
    let words = ["PersistentVolumeClaim", "storage.size"];
    says(cluster, "Stalled", "True", &words).await?;
    // The image is tried on the first node only.
    let words = ["localhost/nowhere:1 cannot be pulled"];
    says(cluster, "Degraded", "True", &words).await?;
    let running = cluster.endpoints().await?;
    let running = running.first().context("no node runs")?;
    let how = DeleteParams::default();
    cluster.replace_pod(&running.pod, &how).await?;
    let (code, message) = refusal(cluster.patch(disks_and_image("512Mi", None)).await)?;
    assert_eq!(code, INVALID, "{message}");
    assert!(message.contains("cannot shrink"), "{message}");
    cluster.patch(disks_and_image("1Gi", None)).await?;
    cluster.await_ready(FOUNDING).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn changes_that_cannot_be_made_are_refused_or_reported() -> Result<()> {
    with_namespace("bad-changes", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;

        let (code, message) = refusal(cluster.patch(json!({"spec": {"partitions": 128}})).await)?;
        assert_eq!(code, INVALID, "{message}");
        assert!(message.contains("immutable"), "{message}");

        a_quota_ends_no_healing(&namespace, &cluster).await?;
        a_pool_with_a_wrong_class_ends_no_healing(&cluster).await?;
        let epoch = cluster.ring_epoch().await?;
        a_storage_class_and_an_image_end_no_healing(&cluster).await?;

        let nodes = annulus_api(&namespace, "KVNode");
        let drain = json!({"metadata": {"annotations": {"annulus.dev/drain": "true"}}});
        nodes
            .patch(
                "orders-default-2",
                &PatchParams::default(),
                &Patch::Merge(drain),
            )
            .await?;
        let stalled = cluster.await_condition("Stalled", "True", FOUNDING).await?;
        assert_eq!(stalled.reason, "PlanImpossible", "{stalled:?}");
        assert!(!stalled.message.is_empty(), "{stalled:?}");
        assert_eq!(cluster.ring_epoch().await?, epoch, "the placement stays");
        assert_eq!(cluster.all_endpoints(3).await?.len(), 3, "the nodes stay");
        Ok(())
    })
    .await
}

/// Requests larger disks, and does the work of the storage driver, since the lab's can't resize volumes. No pod may be
/// restarted.
async fn disks_grow_in_use(cluster: &KvCluster, class: &str) -> Result<()> {
    let before = Picture::take(cluster).await?;
    let storage = json!({"size": "2Gi", "storageClassName": class});
    let pool = json!({"name": "default", "nodes": 3, "storage": storage});
    cluster.patch(json!({"spec": {"pools": [pool]}})).await?;
    let words = ["orders-default-0 has 1Gi of 2Gi"];
    says(cluster, "Ready", "False", &words).await?;
    let claims: Api<PersistentVolumeClaim> = cluster.namespace().api();
    let grown = Patch::Merge(json!({"status": {"capacity": {"storage": "2Gi"}}}));
    for name in before.pods.keys() {
        let params = PatchParams::default();
        claims.patch_status(name, &params, &grown).await?;
    }
    cluster.await_ready(FOUNDING).await?;
    let after = Picture::take(cluster).await?;
    ensure!(after == before, "{before:?}, {after:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_cluster_begins_when_its_storage_class_is_there_and_grows_with_it() -> Result<()> {
    with_namespace("bad-class", |namespace| async move {
        let class = &namespace.name;
        let storage = format!("size: 1Gi, storageClassName: {class}");
        let manifest = three_nodes("orders").replace("size: 1Gi", &storage);
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        let words = ["orders-default-0", "PersistentVolumeClaim", class.as_str()];
        says(&cluster, "Ready", "False", &words).await?;

        let classes: Api<StorageClass> = Api::all(namespace.client.clone());
        let mut made = classes.get("standard").await?;
        made.metadata = ObjectMeta {
            name: Some(class.clone()),
            ..ObjectMeta::default()
        };
        made.allow_volume_expansion = Some(true);
        classes.create(&PostParams::default(), &made).await?;
        let outcome = async {
            cluster.await_ready(FOUNDING).await?;
            disks_grow_in_use(&cluster, class).await
        };
        let outcome = outcome.await;
        classes.delete(class, &DeleteParams::default()).await?;
        outcome
    })
    .await
}
