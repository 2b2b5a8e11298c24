//! Tests of pools that are added and removed.

use super::*;

impl Lab {
    /// Returns a cluster with three nodes in the pool `default`, and few partitions to move.
    async fn with_little_data() -> Self {
        let lab = Self::new(3);
        lab.edit(|cluster| cluster.spec.partitions = 16);
        lab.run_until("Ready").await;
        lab
    }

    /// Runs until the ring is as the spec asks. In the meantime every partition must have its quorum.
    async fn settle_in_service(&self) {
        for _ in 0..200 {
            let _ = self.run().await;
            self.collect_garbage();
            pass(1);
            assert_eq!(self.condition("Available").0, "True");
            let is_over = self.cluster().status.unwrap().operation.is_none();
            if is_over && self.condition("Ready").0 == "True" {
                return;
            }
        }
        panic!("does not settle: {:#?}", self.cluster().status);
    }

    /// Returns the pools of the accepted spec, with their numbers of nodes.
    fn accepted_pools(&self) -> Vec<(String, i64)> {
        let accepted = self.cluster().status.unwrap().accepted_spec.unwrap();
        let pools = accepted["pools"].as_array().unwrap().iter();
        let pool = |it: &Value| {
            let name = it["name"].as_str().unwrap();
            (name.to_owned(), it["nodes"].as_i64().unwrap())
        };
        pools.map(pool).collect()
    }
}

fn nodes_of(pool: &str) -> Vec<String> {
    (0..3)
        .map(|node| names::node("orders", pool, node))
        .collect()
}

#[tokio::test]
async fn another_pool_takes_the_place_of_one_and_nobody_notices() {
    let lab = Lab::with_little_data().await;
    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("fast", 3)));
    lab.settle_in_service().await;
    assert_eq!(lab.members().len(), 6);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 0);
    lab.settle_in_service().await;
    assert_eq!(lab.members(), nodes_of("fast"));
    lab.edit(|cluster| drop(cluster.spec.pools.remove(0)));
    lab.settle_in_service().await;
    assert_eq!(
        (lab.members(), lab.pods()),
        (nodes_of("fast"), nodes_of("fast"))
    );
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!(claims, 6, "whenScaled is Retain");
}

#[tokio::test]
async fn a_pool_that_is_taken_out_is_emptied_first() {
    let lab = Lab::with_little_data().await;
    lab.edit(|cluster| {
        cluster.spec.pools[0].storage.when_scaled = RetentionPolicy::Delete;
    });
    lab.run().await.unwrap();
    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("fast", 3)]);
    lab.run().await.unwrap();
    let both = [("fast".to_owned(), 3), ("default".to_owned(), 0)];
    assert_eq!(lab.accepted_pools(), both);
    let leaver = lab.api.get("kvnodes", "orders-default-1").unwrap();
    assert_eq!(leaver["spec"]["desiredState"], "Draining");
    lab.api.remove("pods", "orders-default-1");
    lab.run().await.unwrap();
    let pod = lab.api.get("pods", "orders-default-1");
    assert!(pod.is_some(), "it comes back: its data is still there");
    lab.settle().await;
    lab.run().await.unwrap();
    assert_eq!(
        (lab.members(), lab.pods()),
        (nodes_of("fast"), nodes_of("fast"))
    );
    assert_eq!(lab.accepted_pools(), both[..1]);
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!(claims, 3, "whenScaled is Delete, as it said last");
}

#[tokio::test]
async fn a_node_that_returns_to_its_old_claim_is_waited_for_like_a_new_one() {
    let lab = Lab::with_little_data().await;
    let returns = "orders-default-3";
    let made_now = |plural: &str| {
        let mut object = lab.api.get(plural, returns).unwrap();
        object["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
        lab.api.put(plural, object);
    };
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.settle().await;
    made_now("persistentvolumeclaims");
    lab.edit(|cluster| {
        cluster.spec.pools[0].nodes = 3;
        cluster.spec.pools.push(fixtures::pool("fast", 1));
    });
    lab.settle().await;
    pass(3600);

    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run().await.unwrap();
    made_now("kvnodes");
    lab.unschedule(returns);
    lab.kubelet();
    let before = lab.ring().unwrap().spec;
    lab.edit(|cluster| cluster.spec.pools[1].nodes = 0);
    lab.run().await.unwrap();
    assert_eq!(lab.ring().unwrap().spec, before, "orders-fast-0 stays");
    pass(900);
    lab.run().await.unwrap();
    assert_ne!(lab.ring().unwrap().spec, before, "but not for ever");
}

#[tokio::test]
async fn a_new_node_whose_claim_is_refused_is_waited_for() {
    let lab = Lab::with_little_data().await;
    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("fast", 1)));
    lab.settle().await;
    let before = lab.ring().unwrap().spec;

    lab.api.refuse("persistentvolumeclaims", 403);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    let _ = lab.run().await;
    let mut node = lab.api.get("kvnodes", "orders-default-3").unwrap();
    node["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
    lab.api.put("kvnodes", node);
    lab.edit(|cluster| cluster.spec.pools[1].nodes = 0);
    let _ = lab.run().await;
    assert_eq!(lab.ring().unwrap().spec, before, "orders-fast-0 stays");
    pass(900);
    let _ = lab.run().await;
    assert_ne!(lab.ring().unwrap().spec, before, "but not for ever");
}

/// Returns a cluster with two nodes and two copies, whose requests fail while a node restarts.
async fn with_two_copies() -> Lab {
    let lab = Lab::new(2);
    lab.edit(|cluster| {
        cluster.spec.partitions = 16;
        cluster.spec.replication_factor = 2;
    });
    lab.run_until("Ready").await;
    lab
}

#[tokio::test]
async fn no_request_fails_for_the_restart_of_a_node_that_leaves() {
    for (lab, copies) in [
        (Lab::with_little_data().await, 2),
        (with_two_copies().await, 3),
    ] {
        lab.set_image("node:2");
        lab.edit(|cluster| {
            cluster.spec.replication_factor = copies;
            cluster.spec.pools = vec![fixtures::pool("fast", copies)];
        });
        lab.settle_in_service().await;
        assert!(lab.members().iter().all(|name| name.contains("fast")));
    }
}

#[tokio::test]
async fn restarts_wait_for_a_third_copy_but_not_for_ever() {
    let lab = with_two_copies().await;
    let members = lab.uids();
    lab.set_image("node:2");
    lab.edit(|cluster| {
        cluster.spec.replication_factor = 3;
        cluster.spec.pools[0].nodes = 3;
    });
    lab.run().await.unwrap();
    lab.unschedule("orders-default-2");
    for kind in ["kvnodes", "persistentvolumeclaims"] {
        for mut object in lab.api.all::<Value>(kind) {
            object["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
            lab.api.put(kind, object);
        }
    }
    pass(599);
    lab.run_times(4).await;
    assert_eq!(lab.uids()[..2], members);
    pass(1);
    lab.run_times(12).await;
    assert_eq!(lab.images(), ["node:2"; 3], "that may free a machine");
}

#[tokio::test]
async fn no_copy_moves_to_a_node_whose_pod_is_not_ready() {
    let lab = with_two_copies().await;
    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("fast", 2)]);
    for _ in 0..10 {
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Available").1, "QuorumAvailable");
        for name in &nodes_of("fast")[..2] {
            lab.show_not_ready(name);
        }
    }
    lab.settle_in_service().await;
    assert_eq!(lab.members(), nodes_of("fast")[..2]);
}

#[tokio::test]
async fn nodes_restart_before_the_third_copy_is_dropped() {
    for nodes in [3, 2] {
        let lab = Lab::with_little_data().await;
        lab.set_image("node:2");
        lab.edit(|cluster| {
            cluster.spec.replication_factor = 2;
            cluster.spec.pools[0].nodes = nodes;
        });
        lab.settle_in_service().await;
        assert!(lab.images().iter().all(|it| it == "node:2"));
    }
}

#[tokio::test]
async fn a_paused_rollout_keeps_no_third_copy() {
    let lab = Lab::with_little_data().await;
    lab.set_image("node:2");
    lab.edit(|cluster| {
        cluster.spec.replication_factor = 2;
        cluster.spec.rollout.paused = true;
    });
    lab.run().await.unwrap();
    assert!(lab.ring().unwrap().spec.epoch > 1);
}

#[tokio::test]
async fn a_node_that_leaves_and_is_never_ready_keeps_no_third_copy_for_ever() {
    const LEAVER: &str = "orders-default-2";
    let lab = Lab::with_little_data().await;
    lab.set_image("node:2");
    lab.edit(|cluster| {
        cluster.spec.replication_factor = 2;
        cluster.spec.pools[0].nodes = 2;
    });
    let since = CLOCK.get().to_string();
    // It answers, as with a wrong clock. The rollout restarts it first, and then waits for it.
    let epoch_after_some_runs = async || {
        for _ in 0..6 {
            if let Some(mut pod) = lab.api.get("pods", LEAVER) {
                pod["status"]["conditions"] =
                    json!([{"type": "Ready", "status": "False", "lastTransitionTime": since}]);
                lab.api.put("pods", pod);
            }
            lab.run().await.unwrap();
        }
        lab.ring().unwrap().spec.epoch
    };
    assert_eq!(epoch_after_some_runs().await, 1, "it may be starting");
    pass(600);
    assert!(epoch_after_some_runs().await > 1);
}
