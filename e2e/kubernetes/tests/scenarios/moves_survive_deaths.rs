//! Kills nodes while data moves between them, and changes the requested size halfway. Nothing may be lost: moves
//! continue when the pods are back, and end with the size that was requested last.

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api},
    namespace::with_namespace,
    operator::seed,
    recorded::Load,
    scaling::{SCALING, in_one_zone, is_moving, is_settled, limit_rate, scale, until_or_over},
    workload::{Workload, read_back},
};
use anyhow::{Result, ensure};
use kube::api::DeleteParams;
use serde_json::Value;

const KEYS: usize = 3_000;
const KEYS_PER_SECOND: u32 = 600;
const REQUESTS_PER_SECOND: u64 = 60;
/// Rate limit so low that a move can be interrupted halfway.
const SLOWLY: &str = "4Ki";
/// Rate limit at which the moves outlast the restart of a pod, however long that takes.
const VERY_SLOWLY: &str = "1Ki";
const LESS_SLOWLY: &str = "32Ki";
const FAST: &str = "50Mi";
const SOURCE: &str = "orders-default-0";
const TARGET: &str = "orders-default-3";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn deaths_and_changes_of_mind_lose_nothing() -> Result<()> {
    let seed = seed()?;
    with_namespace("moves-survive-deaths", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &in_one_zone("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        let written = Workload::new(&cluster).await?;
        let written = written.write(KEYS, KEYS_PER_SECOND).await?.acknowledged;
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;

        limit_rate(&cluster, SLOWLY).await?;
        scale(&cluster, 4).await?;
        // The order matters: a target that restarts has no rate limit until it is set again.
        for victim in [SOURCE, TARGET] {
            is_streaming(&cluster).await?;
            limit_rate(&cluster, VERY_SLOWLY).await?;
            // Killed without warning, as by the failure of a machine.
            let now = DeleteParams::default().grace_period(0);
            cluster.replace_pod(victim, &now).await?;
            load.all_answer().await?;
        }
        limit_rate(&cluster, FAST).await?;
        is_settled(&cluster, 4).await?;

        changes_its_mind(&cluster, "at once", |_| true).await?;
        changes_its_mind(&cluster, "when data moves", |it| it["phase"] == "Moving").await?;
        changes_its_mind(&cluster, "half-way", is_half_way).await?;
        changes_its_mind(&cluster, "when it leaves", |it| it["phase"] == "Leaving").await?;

        let told = load.stop().await?;
        told.servers_refuse_little()?;
        told.judge()?;
        read_back(&cluster.all_endpoints(4).await?, &written).await
    })
    .await
}

/// Requests three nodes and, while data is moving, four again.
async fn changes_its_mind(
    cluster: &KvCluster,
    when: &str,
    is_now: impl Fn(&Value) -> bool,
) -> Result<()> {
    limit_rate(cluster, LESS_SLOWLY).await?;
    scale(cluster, 3).await?;
    let leaves = |operation: &Value| operation["type"] == "ScaleIn" && is_now(operation);
    let met = until_or_over(cluster, when, leaves).await?;
    eprintln!(
        "back {when}: {}",
        if met { "met" } else { "too late, it was over" }
    );
    scale(cluster, 4).await?;
    limit_rate(cluster, FAST).await?;
    is_settled(cluster, 4).await.map(drop)
}

fn is_half_way(operation: &Value) -> bool {
    let done = operation["partitionsDone"].as_u64().unwrap_or_default();
    let total = operation["partitionsTotal"].as_u64().unwrap_or_default();
    total > 0 && 2 * done >= total && done < total
}

/// Waits until a joining owner has received part of its data, but not all.
async fn is_streaming(cluster: &KvCluster) -> Result<()> {
    is_moving(cluster, "ScaleOut").await?;
    eventually("vnodes are copied", SCALING, || async {
        let operation = cluster.status().await?["operation"].clone();
        ensure!(
            operation["partitionsDone"].as_u64() > Some(0),
            "{operation}"
        );
        // The status names only the first few moves, so the ring is asked.
        let rings = annulus_api(cluster.namespace(), "KVRing");
        let moves = rings.get(cluster.name()).await?.data["spec"]["moves"].take();
        let mut all = moves.as_array().into_iter().flatten();
        ensure!(all.any(|it| it["stage"] == "STREAM"), "{moves}");
        Ok(())
    })
    .await
}
