//! Rolls out another image, one node after the other, under load. A broken image must stop at the first node, and
//! setting it back must repair that node.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    namespace::with_namespace,
    operator::seed,
    recorded::Load,
};
use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use serde_json::json;

const REQUESTS_PER_SECOND: u64 = 60;
const ROLLING: Duration = Duration::from_secs(300);
/// Tag of a second image that all machines have, built by `e2e/lab/image --next next`.
const NEXT: &str = "next";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_changed_image_reaches_all_nodes_and_a_broken_one_a_single_one() -> Result<()> {
    let seed = seed()?;
    with_namespace("rolls-out", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        let image = next_image(&cluster).await?;

        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;
        let (before, ran) = (pods(&cluster).await?, what_runs(&cluster).await?);
        let changed = json!({
            "image": image,
            "machines": "Required",
            "podTemplate": {
                "metadata": {"labels": {"example.com/team": "shop"}},
                "tolerations": [{"key": "example.com/databases", "operator": "Exists"}],
                "securityContext": {"runAsUser": 65532, "supplementalGroups": [1234]},
            },
        });
        cluster.patch(json!({"spec": changed})).await?;
        cluster.await_condition("Ready", "True", ROLLING).await?;
        let rolled = pods(&cluster).await?;
        for pod in cluster.pods().await? {
            ensure!(pod.labels().contains_key("example.com/team"), "{pod:?}");
            let security = pod.spec.and_then(|spec| spec.security_context);
            let groups = security.and_then(|it| it.supplemental_groups);
            ensure!(groups == Some(vec![1234]), "{groups:?}");
        }
        cluster.runs_everywhere(&image).await?;
        let runs = what_runs(&cluster).await?;
        ensure!(runs.is_disjoint(&ran), "{ran:?}, {runs:?}");
        let same = |(name, uid): (&String, &String)| before.get(name) == Some(uid);
        ensure!(!rolled.iter().any(same), "{before:?}, {rolled:?}");
        eprintln!("rolled out after {:.0} s", load.elapsed().as_secs_f64());

        let broken = json!({"spec": {"image": "localhost/nowhere:1"}});
        cluster.patch(broken).await?;
        let stalled = cluster.await_condition("Stalled", "True", ROLLING).await?;
        ensure!(stalled.reason == "RolloutHalted", "{stalled:?}");
        ensure!(stalled.message.contains("cannot be pulled"), "{stalled:?}");
        load.go_on(Duration::from_secs(10)).await;
        eventually("two nodes go on as they were", FOUNDING, || async {
            let now = pods(&cluster).await?;
            let kept = now
                .iter()
                .filter(|(name, uid)| rolled.get(*name) == Some(uid));
            ensure!(kept.count() == 2, "{rolled:?}, {now:?}");
            Ok(())
        })
        .await?;
        cluster.patch(json!({"spec": {"image": image}})).await?;
        cluster.await_condition("Ready", "True", ROLLING).await?;

        let told = load.stop().await?;
        told.one_was_away_at_a_time(3)?;
        told.is_noticed_little()?;
        told.judge()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn six_nodes_are_made_anew_one_by_one() -> Result<()> {
    let seed = seed()?;
    with_namespace("rolls-out-to-six", |namespace| async move {
        let manifest = three_nodes("orders").replace("nodes: 3", "nodes: 6");
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        cluster.await_ready(FOUNDING).await?;
        let (image, before) = (next_image(&cluster).await?, pods(&cluster).await?);
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;
        cluster.patch(json!({"spec": {"image": image}})).await?;
        cluster.await_condition("Ready", "True", ROLLING).await?;
        eprintln!("rolled out after {:.0} s", load.elapsed().as_secs_f64());
        cluster.runs_everywhere(&image).await?;
        let rolled = pods(&cluster).await?;
        ensure!(before.keys().eq(rolled.keys()), "{before:?}, {rolled:?}");

        let told = load.stop().await?;
        told.one_was_away_at_a_time(6)?;
        told.is_noticed_little()?;
        told.judge()
    })
    .await
}

/// Returns the name of the other image, in the registry of the nodes' current one.
async fn next_image(cluster: &KvCluster) -> Result<String> {
    let nodes = annulus_api(cluster.namespace(), "KVNode");
    let node = nodes.get("orders-default-0").await?;
    let image = node.data["spec"]["image"].as_str();
    let image = image.context("the node has no image")?;
    let (repository, tag) = image.rsplit_once(':').context("the image has no tag")?;
    ensure!(tag != NEXT, "the nodes have that image already");
    Ok(format!("{repository}:{NEXT}"))
}

/// Returns the digests of the images that the machines run: two tags may lead to the same image.
async fn what_runs(cluster: &KvCluster) -> Result<BTreeSet<String>> {
    let pods = cluster.pods().await?.into_iter();
    let containers = pods.filter_map(|pod| pod.status?.container_statuses);
    Ok(containers.flatten().map(|it| it.image_id).collect())
}

/// Returns the uids of the nodes' pods.
async fn pods(cluster: &KvCluster) -> Result<BTreeMap<String, String>> {
    let pods = cluster.pods().await?;
    let named = pods.iter().map(|pod| {
        let uid = pod.uid().context("a pod has no uid")?;
        Ok((pod.name_any(), uid))
    });
    named.collect()
}
