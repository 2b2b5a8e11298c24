//! A cluster that an earlier version has founded is upgraded under load, and set back as the docs say: where the earlier
//! version refuses the newer data, each node gets an empty disk in its turn.

use std::time::Duration;

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    large_values::{read_large_values, write_large_values},
    namespace::with_namespace,
    operator::seed,
    recorded::Load,
};
use anyhow::{Context, Result, ensure};
use kube::ResourceExt;
use serde_json::json;

const KEYS: usize = 50;
const REQUESTS_PER_SECOND: u64 = 20;
const ROLLING: Duration = Duration::from_secs(300);
const FORMER: &str = "localhost/annulus-node:former";
const PRESENT: &str = "localhost/annulus-node:dev";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the image of an earlier version: cargo xtask upgrade"]
async fn an_earlier_version_is_upgraded_and_comes_back() -> Result<()> {
    let seed = seed()?;
    with_namespace("there-and-back", |namespace| async move {
        let manifest = three_nodes("orders") + &format!("  image: {FORMER}\n  replaceAfter: 10s\n");
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        cluster.await_ready(FOUNDING).await?;
        write_large_values(&cluster, KEYS).await?;
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;

        cluster.patch(json!({"spec": {"image": PRESENT}})).await?;
        cluster.await_ready(ROLLING).await?;
        cluster.runs_everywhere(PRESENT).await?;
        eprintln!("upgraded after {:.0} s", load.elapsed().as_secs_f64());

        cluster.patch(json!({"spec": {"image": FORMER}})).await?;
        let mut emptied = Vec::new();
        while let Some(node) = next_to_empty(&cluster, &emptied).await? {
            cluster.delete_disk(&node).await?;
            eprintln!("{node} emptied after {:.0} s", load.elapsed().as_secs_f64());
            emptied.push(node);
        }
        cluster.runs_everywhere(FORMER).await?;

        let told = load.stop().await?;
        eprintln!("refusals of {}: {:?}", told.attempts, told.refusals);
        ensure!(told.not_retryable.is_empty(), "{:?}", told.not_retryable);
        told.judge()?;
        read_large_values(&cluster, KEYS).await
    })
    .await
}

/// Waits until the rollout halts at a further node that refuses its data, and returns its name. `None`: the rollout is
/// over.
async fn next_to_empty(cluster: &KvCluster, emptied: &[String]) -> Result<Option<String>> {
    eventually("the rollout halts or ends", ROLLING, || async {
        let ready = cluster.condition("Ready").await?;
        let is_ready = ready.is_some_and(|ready| ready.status == "True");
        if is_ready && cluster.runs_everywhere(FORMER).await.is_ok() {
            return Ok(None);
        }
        let stalled = cluster.condition("Stalled").await?;
        let said = stalled.context("it has no status")?.message;
        ensure!(said.contains("give this node an empty directory"), "{said}");
        let mut names = cluster.pods().await?.into_iter().map(|pod| pod.name_any());
        let named = names.find(|name| said.contains(name) && !emptied.contains(name));
        named.map(Some).context(said)
    })
    .await
}
