//! A cluster that is deleted and recreated at once reuses the disks that were kept, and so its ring. The deletion can't
//! overtake a change to `whenDeleted: Retain`. While the cluster runs, only one node at a time can be evicted.

use std::time::Duration;

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::{TestNamespace, with_namespace},
    workload::{Workload, read_back},
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{
    Api,
    api::{DeleteParams, EvictParams},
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
        one_node_at_a_time(&namespace, &cluster).await
    })
    .await
}

/// Lets the cluster own its claims, takes that back, and deletes the cluster as soon as Kubernetes allows it.
async fn delete_right_after_a_change_to_retain(cluster: &KvCluster) -> Result<()> {
    let pool = |policy: &str| {
        let storage = json!({"size": "1Gi", "whenDeleted": policy});
        json!({"name": "default", "nodes": 3, "storage": storage})
    };
    let set = |pools| cluster.patch(json!({"spec": {"pools": pools}}));
    let clusters = annulus_api(cluster.namespace(), "KVCluster");
    let delete = async |how: DeleteParams| clusters.delete("orders", &how).await.map(drop);

    set(json!([pool("Delete")])).await?;
    eventually("the claims have an owner", NOTICE, || async {
        let status = cluster.status().await?;
        ensure!(status["poolsWithOwnedClaims"][0] == "default", "{status}");
        Ok(())
    })
    .await?;
    delete(DeleteParams::background().dry_run()).await?;

    // The operator refuses so many nodes, and with them the change to `Retain`.
    let large = |name: &str| json!({"name": name, "nodes": 1000});
    let changed = json!([pool("Retain"), large("a"), large("b")]);
    let removed = json!([large("a"), large("b"), large("c")]);
    for pools in [changed, removed] {
        set(pools).await?;
        for how in [DeleteParams::background(), DeleteParams::foreground()] {
            let refusal = delete(how).await.err().context("it was deleted")?;
            let is_explained = refusal.to_string().contains("would be deleted with");
            ensure!(is_explained, "{refusal}");
        }
    }
    delete(DeleteParams::orphan().dry_run()).await?;

    set(json!([pool("Retain")])).await?;
    eventually("the cluster can be deleted", NOTICE, || async {
        Ok(delete(DeleteParams::background()).await?)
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
