//! A cluster that is deleted and recreated at once reuses the disks that were kept, and so its ring. Its last spec
//! decides whether they are kept. While the cluster runs, only one node at a time can be evicted.

use std::time::Duration;

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::{TestNamespace, with_namespace},
    workload::{Workload, read_back},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::{
    Api,
    api::{DeleteParams, EvictParams, ListParams},
};
use serde_json::json;

const KEYS: usize = 200;
const KEYS_PER_SECOND: u32 = 200;
const NOTICE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_cluster_made_anew_has_the_keys_of_the_old_one() -> Result<()> {
    with_namespace("made-anew", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        let writer = Workload::new(&cluster).await?;
        let account = writer.write(KEYS, KEYS_PER_SECOND).await?;
        assert_eq!(account.acknowledged.len(), KEYS);
        let before = (ring_id(&namespace).await?, key_id(&namespace).await?);

        delete_right_after_a_change_to_retain(&cluster).await?;
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;

        let after = (ring_id(&namespace).await?, key_id(&namespace).await?);
        assert_eq!(after, before, "the ring and the context key");
        let nodes = cluster.all_endpoints(3).await?;
        // All nodes have just started, and may still be connecting to each other.
        eventually("all keys are readable", NOTICE, || async {
            read_back(&nodes, &account.acknowledged).await
        })
        .await?;
        one_node_at_a_time(&namespace, &cluster).await?;

        ask_for_deletion(&cluster).await?;
        let clusters = annulus_api(&namespace, "KVCluster");
        clusters.delete("orders", &DeleteParams::default()).await?;
        let claims: Api<PersistentVolumeClaim> = namespace.api();
        eventually("the claims are gone", FOUNDING, || async {
            let left = claims.list(&ListParams::default()).await?.items.len();
            ensure!(
                left == 0 && clusters.get_opt("orders").await?.is_none(),
                "{left} are left"
            );
            Ok(())
        })
        .await
    })
    .await
}

async fn when_deleted(cluster: &KvCluster, policy: &str) -> Result<()> {
    let storage = json!({"size": "1Gi", "whenDeleted": policy});
    let pool = json!({"name": "default", "nodes": 3, "storage": storage});
    cluster.patch(json!({"spec": {"pools": [pool]}})).await
}

/// Makes the claims go with the cluster, and waits until the operator has seen that.
async fn ask_for_deletion(cluster: &KvCluster) -> Result<()> {
    when_deleted(cluster, "Delete").await?;
    let clusters = annulus_api(cluster.namespace(), "KVCluster");
    eventually("the cluster has the finalizer", NOTICE, || async {
        clusters
            .get("orders")
            .await?
            .metadata
            .finalizers
            .context("it has none")
    })
    .await
    .map(drop)
}

/// Takes `Delete` back while the operator is paused, and deletes the cluster in the foreground.
async fn delete_right_after_a_change_to_retain(cluster: &KvCluster) -> Result<()> {
    ask_for_deletion(cluster).await?;
    cluster.patch(json!({"spec": {"paused": true}})).await?;
    when_deleted(cluster, "Retain").await?;
    let clusters = annulus_api(cluster.namespace(), "KVCluster");
    clusters
        .delete("orders", &DeleteParams::foreground())
        .await?;
    eventually("the cluster is gone", FOUNDING, || async {
        ensure!(clusters.get_opt("orders").await?.is_none(), "it is there");
        Ok(())
    })
    .await
}

async fn one_node_at_a_time(namespace: &TestNamespace, cluster: &KvCluster) -> Result<()> {
    let pods: Api<Pod> = namespace.api();
    eventually("Kubernetes lets a node go", NOTICE, || async {
        ensure!(cluster.disruptions_allowed().await? == 1, "nothing may go");
        Ok(())
    })
    .await?;
    let nodes = cluster.all_endpoints(3).await?;
    let evicted = pods.evict(&nodes[0].pod, &EvictParams::default()).await;
    evicted.context("evict a node")?;
    // Reads the budget, because the client would repeat a refused eviction until it succeeds.
    let allowed = cluster.disruptions_allowed().await?;
    ensure!(allowed == 0, "a second node may go, too");
    cluster.await_ready(FOUNDING).await
}

/// Returns the uid of the ring.
async fn ring_id(namespace: &TestNamespace) -> Result<String> {
    let ring = annulus_api(namespace, "KVRing").get("orders").await?;
    let id = ring.data["spec"]["clusterId"].as_str();
    id.map(str::to_owned).context("the KVRing has no clusterId")
}

/// Returns the uid of the Secret with the context key.
async fn key_id(namespace: &TestNamespace) -> Result<Option<String>> {
    let secrets: Api<Secret> = namespace.api();
    Ok(secrets.get("orders-context-key").await?.metadata.uid)
}
