//! Kills the operator between any two of its writes. This may only cost time.

use std::time::Duration;

use annulus_e2e::{
    kvcluster::{FOUNDING, KvCluster, three_nodes},
    namespace::with_namespace,
    operator::{kill_within, seed},
    picture::Picture,
    workload::HttpClient,
};
use anyhow::Result;
use rand::{SeedableRng, rngs::StdRng};
use serde_json::json;

const KILLS_WHILE_FOUNDING: u32 = 6;
const KILLS_AT_REST: u32 = 5;
const LONGEST_LIFE: Duration = Duration::from_millis(2500);
const RECOVERY: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a cluster with Annulus installed: e2e/README.md"]
async fn killing_the_operator_changes_nothing() -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed()?);
    with_namespace("operator-killed", |namespace| async move {
        let cluster = KvCluster::create(&namespace, &three_nodes("orders")).await?;
        for _ in 0..KILLS_WHILE_FOUNDING {
            kill_within(&namespace.client, LONGEST_LIFE, &mut random).await?;
        }
        cluster.await_ready(FOUNDING * 2).await?;
        let founded = Picture::take(&cluster).await?;
        assert_eq!(founded.rings.len(), 1, "one ring only: {:?}", founded.rings);
        assert_eq!(founded.pods.len(), 3);
        every_node_serves_one_epoch(&cluster).await?;

        for _ in 0..KILLS_AT_REST {
            kill_within(&namespace.client, LONGEST_LIFE, &mut random).await?;
        }
        // Any change makes the new operator check the whole cluster again.
        let rate = json!({"spec": {"rebalance": {"maxBytesPerSecond": "40Mi"}}});
        cluster.patch(rate).await?;
        cluster.await_ready(RECOVERY).await?;
        assert_eq!(Picture::take(&cluster).await?, founded);
        every_node_serves_one_epoch(&cluster).await
    })
    .await
}

async fn every_node_serves_one_epoch(cluster: &KvCluster) -> Result<()> {
    let http = HttpClient::new()?;
    let epoch = cluster.ring_epoch().await?;
    for node in cluster.all_endpoints(3).await? {
        assert_eq!(http.epoch(&node).await?, epoch, "{}", node.pod);
    }
    Ok(())
}
