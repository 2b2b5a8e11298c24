//! A node loses its disk for good. Its data must stay readable, the status must say what is wrong, and its replicas
//! must be restored without help.

use std::{cell::Cell, time::Duration};

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, annulus_api, three_nodes},
    large_values::{VALUE_BYTES, read_large_values, write_large_values},
    namespace::with_namespace,
    operator::seed,
    recorded::Load,
    scaling::is_settled,
    workload::{Workload, read_back},
};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;

const KEYS: usize = 800;
const SMALL_KEYS: usize = 100;
const REQUESTS_PER_SECOND: u64 = 60;
const REPLACING: Duration = Duration::from_secs(600);
const VICTIM: &str = "orders-default-1";
const OTHER: &str = "orders-default-0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_lost_disk_is_replaced_without_help() -> Result<()> {
    let seed = seed()?;
    with_namespace("replaces-a-lost-disk", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        write_large_values(&cluster, KEYS).await?;
        let small = Workload::new(&cluster).await?.write(SMALL_KEYS, 200).await?;
        assert_eq!(small.acknowledged.len(), SMALL_KEYS);
        let epoch = cluster.ring_epoch().await?;
        let mut survivors = cluster.all_endpoints(3).await?;
        survivors.retain(|node| node.pod != VICTIM);
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;
        let nodes = annulus_api(&namespace, "KVNode");
        let lost = nodes.get(VICTIM).await?.data["spec"]["nodeId"].clone();
        ensure!(lost.is_string(), "{VICTIM} has no identity");

        let lost_at = Instant::now();
        cluster.delete_disk(VICTIM).await?;
        eventually("the status names the lost disk", REPLACING, || async {
            let degraded = cluster.condition("Degraded").await?;
            let degraded = degraded.context("no such condition")?;
            ensure!(degraded.status == "True", "{degraded:?}");
            ensure!(degraded.reason == "NodeReplaced", "{degraded:?}");
            ensure!(!degraded.message.is_empty(), "{degraded:?}");
            Ok(())
        })
        .await?;
        eventually("the survivors have all keys", REPLACING, || {
            read_back(&survivors, &small.acknowledged)
        })
        .await?;
        // Not sooner, or a node that starts slowly would be replaced before the status names it.
        cluster
            .patch(json!({"spec": {"replaceAfter": "10s"}}))
            .await?;
        let copies_at = eventually("its copies are made anew", REPLACING, || async {
            let operation = cluster.status().await?["operation"].clone();
            ensure!(operation["type"] == "Replace", "{operation}");
            ensure!(operation["phase"] == "Moving", "{operation}");
            Ok(Instant::now())
        })
        .await?;
        let refusals = refusals_until_copied(&cluster, &lost).await?;
        eprintln!("no other machine could be drained, asked {refusals} times");
        eventually("the lost node is out of the ring", REPLACING, || async {
            let rings = annulus_api(&namespace, "KVRing");
            let ring = rings.get(cluster.name()).await?;
            let members = ring.data["spec"]["nodes"].as_array().context("no nodes")?;
            ensure!(members.len() == 3, "{members:?}");
            ensure!(members.iter().all(|node| node["id"] != lost), "{members:?}");
            Ok(())
        })
        .await?;
        is_settled(&cluster, 3).await?;
        cluster
            .await_condition("DisruptionAllowed", "True", REPLACING)
            .await?;
        ensure!(cluster.ring_epoch().await? >= epoch, "a second ring was founded");
        let gigabytes = (KEYS * VALUE_BYTES) as f64 / 1e9;
        let copied = copies_at.elapsed().as_secs_f64();
        eprintln!(
            "whole again {:.0} s after the loss; {gigabytes:.3} GB were copied in {copied:.1} s: {:.0} s per GB",
            lost_at.elapsed().as_secs_f64(),
            copied / gigabytes
        );
        let told = load.stop().await?;
        ensure!(told.not_retryable.is_empty(), "{:?}", told.not_retryable);
        told.judge()?;
        read_large_values(&cluster, KEYS).await
    })
    .await
}

/// Tries to drain another machine until that is allowed. It must be refused as long as the copies on the lost disk are
/// not restored. Returns the number of refusals.
async fn refusals_until_copied(cluster: &KvCluster, lost: &Value) -> Result<usize> {
    let refusals = Cell::new(0);
    eventually("another machine can be drained", REPLACING, || async {
        // Kubernetes lets a pod that is not ready be evicted at any time.
        let is_ready = async || {
            let serve = cluster.endpoints().await?;
            ensure!(serve.iter().any(|it| it.pod == OTHER), "{serve:?}");
            Ok(())
        };
        is_ready().await?;
        if cluster.may_be_evicted(OTHER).await? {
            return is_ready().await;
        }
        refusals.set(refusals.get() + 1);
        bail!("refused {} times", refusals.get())
    })
    .await?;
    ensure!(refusals.get() > 0, "it could be from the beginning");
    let rings = annulus_api(cluster.namespace(), "KVRing");
    let ring = rings.get(cluster.name()).await?.data["spec"].take();
    let members = ring["nodes"].as_array().context("no nodes")?;
    if let Some(place) = members.iter().position(|node| node["id"] == *lost) {
        let owners = ring["owners"].as_str().context("no owners")?;
        let mut owners = owners.split([' ', ',']);
        let is_owner = owners.any(|owner| owner == place.to_string());
        ensure!(
            !is_owner,
            "copies on the lost disk are not made anew: {ring}"
        );
    }
    Ok(refusals.get())
}
