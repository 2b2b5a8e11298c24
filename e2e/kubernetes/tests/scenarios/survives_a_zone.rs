//! A whole zone fails and returns. Nothing may be moved or deleted, service must continue, and everything must be as
//! before when the zone is back.

use std::{collections::BTreeMap, time::Duration};

use annulus_e2e::{
    cluster::Lab,
    conditions::await_object,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    namespace::{TestNamespace, with_namespace},
    operator::seed,
    recorded::Load,
    ring::Owners,
    scaling::is_settled,
};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kube::{Api, api::ListParams};
use serde_json::json;

/// Time within which the control plane must notice a lost node: it takes 20 s in the lab, 50 s in kind.
const NOTICE: Duration = Duration::from_secs(120);
/// Duration of the failure: twice `replaceAfter`, so that a node that is given up at all is given up by then.
const AWAY: Duration = Duration::from_secs(20);
const REQUESTS_PER_SECOND: u64 = 60;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn a_zone_may_go_and_come_back() -> Result<()> {
    let seed = seed()?;
    with_namespace("survives-a-zone", |namespace| async move {
        // With four nodes in three zones, one zone has two nodes.
        let manifest = three_nodes("orders").replace("nodes: 3", "nodes: 4");
        let cluster = KvCluster::create(&namespace, &manifest).await?;
        cluster
            .patch(json!({"spec": {"replaceAfter": "10s"}}))
            .await?;
        cluster.await_ready(FOUNDING).await?;
        let (owners, claims) = (Owners::read(&cluster).await?, claims(&namespace).await?);
        let machine = crowded_machine(&cluster).await?;
        let load = Load::start(&cluster, REQUESTS_PER_SECOND, seed).await?;

        let lab = Lab::detect()?;
        lab.kill_node(&machine)?;
        let outcome =
            is_left_alone(&namespace, &cluster, &machine, (&owners, &claims), &load).await;
        lab.start_node(&machine)?;
        outcome?;
        let machines: Api<Node> = Api::all(namespace.client.clone());
        await_object(&machines, &machine, "the machine is back", NOTICE, is_ready).await?;

        assert_eq!(is_settled(&cluster, 4).await?, owners);
        assert_eq!(self::claims(&namespace).await?, claims);
        let told = load.stop().await?;
        eprintln!(
            "refusals of {} attempts: {:?}",
            told.attempts, told.refusals
        );
        ensure!(told.not_retryable.is_empty(), "{:?}", told.not_retryable);
        told.judge()?;

        // The lab's other way to lose a machine.
        lab.partition(&machine)?;
        let noticed = await_object(
            &machines,
            &machine,
            "the machine is cut off",
            NOTICE,
            is_lost,
        )
        .await;
        lab.heal(&machine)?;
        noticed?;
        await_object(
            &machines,
            &machine,
            "the machine is reached again",
            NOTICE,
            is_ready,
        )
        .await?;
        Ok(())
    })
    .await
}

async fn is_left_alone(
    namespace: &TestNamespace,
    cluster: &KvCluster,
    machine: &str,
    (owners, claims): (&Owners, &BTreeMap<String, String>),
    load: &Load,
) -> Result<()> {
    let machines: Api<Node> = Api::all(namespace.client.clone());
    await_object(&machines, machine, "the machine is lost", NOTICE, is_lost).await?;
    cluster.await_condition("Degraded", "True", NOTICE).await?;
    load.go_on(AWAY).await;
    let available = cluster.condition("Available").await?;
    let available = available.context("no such condition")?;
    ensure!(available.status == "True", "{available:?}");
    assert_eq!(&Owners::read(cluster).await?, owners, "nothing moves");
    assert_eq!(
        &self::claims(namespace).await?,
        claims,
        "nothing is deleted"
    );
    Ok(())
}

/// Returns the uids of the claims by name.
async fn claims(namespace: &TestNamespace) -> Result<BTreeMap<String, String>> {
    let api: Api<PersistentVolumeClaim> = namespace.api();
    let claims = api.list(&ListParams::default()).await?.items;
    let claim = |it: PersistentVolumeClaim| Some((it.metadata.name?, it.metadata.uid?));
    Ok(claims.into_iter().filter_map(claim).collect())
}

/// Returns the machine (and so the zone) with the most nodes.
async fn crowded_machine(cluster: &KvCluster) -> Result<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for pod in cluster.pods().await? {
        let machine = pod.spec.and_then(|spec| spec.node_name);
        *counts
            .entry(machine.context("a pod has no machine")?)
            .or_default() += 1;
    }
    let most = counts.into_iter().max_by_key(|(_, count)| *count);
    most.map(|(machine, _)| machine)
        .context("there are no pods")
}

fn is_ready(node: Option<&Node>) -> bool {
    !is_lost(node)
}

fn is_lost(node: Option<&Node>) -> bool {
    let conditions = node.and_then(|node| node.status.as_ref()?.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    !conditions.any(|found| found.type_ == "Ready" && found.status == "True")
}
