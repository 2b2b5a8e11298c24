//! Deletes pods, which is routine in Kubernetes. Writers at quorum may see only retryable errors, and no acknowledged
//! write may be lost. Then a pod is cut off from the others: it must leave the Service, and the status must say
//! why.

use std::time::Duration;

use annulus_e2e::{
    cluster::Lab,
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    namespace::with_namespace,
    workload::{Workload, read_back},
};
use anyhow::{Context, Result, ensure};
use kube::api::DeleteParams;
use tokio::time::{MissedTickBehavior, interval};

const KEYS: usize = 10_000;
/// Rate at which keys are written, so low that the writes last longer than the three deletions.
const KEYS_PER_SECOND: u32 = 140;
const BETWEEN_DELETIONS: Duration = Duration::from_secs(20);
const RECOVERY: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn acknowledged_writes_survive_the_deletion_of_pods() -> Result<()> {
    with_namespace("survives-pod-deletion", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;

        let workload = Workload::new(&cluster).await?;
        let writing = tokio::spawn(workload.write(KEYS, KEYS_PER_SECOND));
        delete_pods_in_turn(&cluster).await?;
        let account = writing.await.context("the workload panicked")??;
        eprintln!(
            "{} acknowledged, refusals {:?}",
            account.acknowledged.len(),
            account.refusals
        );

        assert!(
            account.given_up.is_empty(),
            "never acknowledged: {:?}",
            account.given_up
        );
        assert_eq!(account.acknowledged.len(), KEYS);
        assert!(
            account.not_retryable.is_empty(),
            "not retryable: {:?}",
            account.not_retryable
        );

        cluster.await_ready(RECOVERY).await?;
        read_back(&cluster.all_endpoints(3).await?, &account.acknowledged).await?;
        a_pod_that_is_cut_off_leaves_the_service(&cluster).await
    })
    .await
}

/// Deletes the pods one by one. Each deletion waits until the previous node serves again, because two at once would
/// break the quorum.
async fn delete_pods_in_turn(cluster: &KvCluster) -> Result<()> {
    let mut schedule = interval(BETWEEN_DELETIONS);
    schedule.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for victim in cluster.all_endpoints(3).await? {
        schedule.tick().await;
        let how = DeleteParams::default();
        cluster.replace_pod(&victim.pod, &how).await?;
    }
    Ok(())
}

/// Blocks the port between nodes for one pod, which still answers its kubelet and the operator.
async fn a_pod_that_is_cut_off_leaves_the_service(cluster: &KvCluster) -> Result<()> {
    let Lab::Netns(lab) = Lab::detect()? else {
        eprintln!("left out: only the lab can block a port");
        return Ok(());
    };
    let victim = cluster.all_endpoints(3).await?.remove(0);
    lab.block(Some(&victim.address(9602)))?;
    let left = eventually("only the other pods are ready", RECOVERY, || async {
        let ready = cluster.all_endpoints(2).await?;
        ensure!(ready.iter().all(|it| it.pod != victim.pod), "{ready:?}");
        Ok(())
    })
    .await;
    // In its first minute, a node is only called not ready.
    let told = eventually("the status names the cut", RECOVERY, || async {
        let told = cluster
            .await_condition("Degraded", "True", RECOVERY)
            .await?;
        let is_right = told.reason == "NodesDisconnected" && told.message.contains(&victim.pod);
        ensure!(is_right, "{told:?}");
        Ok(())
    })
    .await;
    lab.block(None)?;
    left?;
    told?;
    cluster.await_ready(RECOVERY).await
}
