//! Tests of `spec.paused`.

use super::*;

#[tokio::test]
async fn a_paused_cluster_gets_statuses_and_nothing_else() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| (cluster.spec.paused, cluster.spec.pools[0].nodes) = (true, 4));
    lab.api.remove("pods", "orders-default-1");
    lab.api.take_requests();
    lab.run_times(2).await;
    let mut writes = lab.api.take_requests();
    writes.retain(|it| {
        !it.starts_with("get ") && !it.ends_with("/status") && !it.ends_with(" events")
    });
    assert_eq!(writes, [""; 0]);
    assert_eq!(lab.cluster().status.unwrap().summary, "Stalled: Paused");
    assert!(lab.message("Degraded").contains("orders-default-1"));

    lab.edit(|cluster| cluster.spec.paused = false);
    lab.settle().await;
    assert_eq!(lab.members().len(), 4);
}
