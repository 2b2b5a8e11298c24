//! A node loses its disk for good. Its data must stay readable from the other nodes, and the cluster's status must say
//! what is wrong.

use std::time::Duration;

use annulus_e2e::{
    conditions::eventually,
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    namespace::with_namespace,
    workload::{Workload, read_back},
};
use anyhow::{Context, Result, ensure};

const KEYS: usize = 500;
const KEYS_PER_SECOND: u32 = 200;
const NOTICE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn data_stays_readable_when_a_node_loses_its_disk() -> Result<()> {
    with_namespace("survives-claim-deletion", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        cluster.await_ready(FOUNDING).await?;
        let account = Workload::new(&cluster)
            .await?
            .write(KEYS, KEYS_PER_SECOND)
            .await?;
        assert_eq!(account.acknowledged.len(), KEYS);
        let epoch = cluster.ring_epoch().await?;

        let nodes = cluster.all_endpoints(3).await?;
        let (victim, survivors) = nodes.split_first().context("there are no nodes")?;
        cluster.delete_disk(&victim.pod).await?;

        cluster.await_condition("Degraded", "True", NOTICE).await?;
        eventually("the status names the lost disk", NOTICE, || async {
            let degraded = cluster
                .condition("Degraded")
                .await?
                .context("no such condition")?;
            ensure!(degraded.reason == "NodeReplaced", "{degraded:?}");
            ensure!(!degraded.message.is_empty(), "{degraded:?}");
            Ok(())
        })
        .await?;
        eventually(
            "all keys are readable through the survivors",
            NOTICE,
            || async { read_back(survivors, &account.acknowledged).await },
        )
        .await?;
        assert!(
            cluster.ring_epoch().await? >= epoch,
            "no second ring is founded"
        );
        Ok(())
    })
    .await
}
