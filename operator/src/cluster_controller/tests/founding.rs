//! Tests of how a cluster comes up, and of changes before its ring is founded.

use super::*;

#[tokio::test]
async fn a_cluster_comes_up_from_its_manifest() {
    let lab = Lab::new(3);
    lab.run_until("Ready").await;
    let status = lab.cluster().status.unwrap();
    assert_eq!(
        (status.ready.as_str(), status.summary.as_str()),
        ("3/3", "Ready")
    );
    assert_eq!((status.ring_epoch, status.operation), (Some(1), None));
    assert_eq!(
        status.selector,
        "annulus.dev/cluster=orders,app.kubernetes.io/component=node"
    );
    assert_eq!(status.conditions.len(), 13);
    for kind in [
        "Available",
        "FullyReplicated",
        "TopologySatisfied",
        "MembershipConverged",
        "CopiesCompared",
    ] {
        assert_eq!(lab.condition(kind).0, "True", "{kind}");
    }
    for kind in ["Reconciling", "Stalled", "Progressing", "Degraded"] {
        assert_eq!(lab.condition(kind).0, "False", "{kind}");
    }
    let ring = lab.ring().unwrap();
    let zones: Vec<&str> = ring
        .spec
        .nodes
        .iter()
        .map(|node| node.zone.as_str())
        .collect();
    assert_eq!(
        zones
            .iter()
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
        3
    );
    assert_eq!(
        lab.api.all::<KVNode>("kvnodes")[0].spec.zone.as_deref(),
        Some("a")
    );
}

#[tokio::test]
async fn the_founding_is_seen_while_it_lasts() {
    let lab = Lab::new(3);
    lab.run().await.unwrap();
    let status = lab.cluster().status.unwrap();
    assert_eq!(status.operation.as_ref().unwrap().phase, "StartingNodes");
    assert_eq!(
        (status.summary.as_str(), status.ready.as_str()),
        ("Founding", "0/3")
    );
    assert_eq!(
        lab.condition("Reconciling"),
        ("True".into(), "Founding".into())
    );
    assert_eq!(
        lab.condition("Available"),
        ("False".into(), "NotFounded".into())
    );
}

#[tokio::test]
async fn killed_after_any_number_of_writes_it_comes_up_all_the_same() {
    for writes in 0..32 {
        let lab = Lab::new(3);
        lab.api.limit_writes(Some(writes));
        for _ in 0..4 {
            let _ = lab.run().await;
        }
        lab.api.limit_writes(None);
        lab.run_until("Ready").await;
        let log = lab.api.take_log();
        let foundings = log
            .iter()
            .filter(|line| *line == "POST kvrings/orders")
            .count();
        assert_eq!(foundings, 1, "killed after {writes} writes");
    }
}

#[tokio::test]
async fn before_the_founding_the_number_of_nodes_may_change() {
    let lab = Lab::new(5);
    lab.run().await.unwrap();
    assert_eq!(lab.api.all::<Pod>("pods").len(), 5);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    for _ in 0..3 {
        let _ = lab.run().await;
        // Garbage collection.
        let kept: Vec<String> = lab
            .api
            .all::<KVNode>("kvnodes")
            .iter()
            .map(ResourceExt::name_any)
            .collect();
        for pod in lab.api.all::<Pod>("pods") {
            if !kept.contains(&pod.labels()[NODE_LABEL]) {
                lab.api.remove("pods", &pod.name_any());
            }
        }
    }
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec.nodes.len(), 3);
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!(claims, 5, "whenScaled is Retain");
}

#[tokio::test]
async fn a_node_that_is_lost_before_the_founding_can_be_done_without() {
    let lab = Lab::new(5);
    lab.run().await.unwrap();
    lab.unschedule("orders-default-3");
    lab.kubelet();
    lab.run().await.unwrap();
    lab.api.remove("pods", "orders-default-4");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec.nodes.len(), 3);
}

#[tokio::test]
async fn the_claim_of_a_node_that_never_said_it_is_empty_is_kept() {
    let lab = Lab::new(5);
    lab.edit(|c| c.spec.pools[0].storage.when_scaled = RetentionPolicy::Delete);
    lab.run().await.unwrap();
    let silent = |node: &FakeNode| node.name != "orders-default-4";
    lab.nodes.0.lock().retain(|_, node| silent(node));
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.run_without_kubelet().await;
    for node in ["orders-default-3", "orders-default-4"] {
        assert!(lab.api.get("kvnodes", node).is_none(), "{node}");
    }
    let claim = |name: &str| lab.api.get("persistentvolumeclaims", name);
    assert!(claim("orders-default-3").is_none(), "it said so");
    assert!(claim("orders-default-4").is_some());
}
