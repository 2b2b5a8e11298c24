//! Tests that the status tells planned restarts from outages.

use super::*;

impl Lab {
    /// Runs until a rollout has taken a node down.
    async fn restarting() -> Self {
        let lab = Self::ready(3).await;
        lab.api.take_events();
        lab.set_image("node:2");
        for _ in 0..3 {
            lab.run_without_kubelet().await;
        }
        assert_eq!(lab.cluster().status.unwrap().ready, "2/3");
        lab
    }

    fn summary(&self) -> String {
        self.cluster().status.unwrap().summary
    }
}

#[tokio::test]
async fn a_rollout_and_a_new_node_degrade_nothing() {
    let lab = Lab::restarting().await;
    assert_eq!(lab.summary(), "Changing");
    assert_eq!(lab.condition("Ready").1, "RollingOut");
    for nodes in [3, 4] {
        lab.edit(|cluster| cluster.spec.pools[0].nodes = nodes);
        for _ in 0..20 {
            lab.run().await.unwrap();
            assert_eq!(
                lab.condition("Degraded").0,
                "False",
                "{}",
                lab.message("Degraded")
            );
        }
    }
    assert_eq!(lab.images(), ["node:2"; 4]);
    let events = lab.api.take_events();
    assert!(
        events.iter().all(|it| !it.starts_with("NodesNotReady")),
        "{events:?}"
    );
}

#[tokio::test]
async fn a_restart_that_lasts_is_an_outage() {
    let lab = Lab::restarting().await;
    pass(300);
    lab.run_without_kubelet().await;
    assert_eq!(lab.summary(), "Degraded");
}

#[tokio::test]
async fn a_machine_that_is_down_is_named() {
    let lab = Lab::ready(3).await;
    let mut machine = lab.api.get("nodes", "m1").unwrap();
    machine["status"] = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
    lab.api.put("nodes", machine);
    lab.every_node(|node| node.is_silent = node.name.ends_with("-1"));
    lab.show_not_ready("orders-default-1");
    lab.run().await.unwrap();
    let message = lab.message("Degraded");
    assert!(
        message.contains("its machine m1 is NotReady: wait"),
        "{message}"
    );
}

#[tokio::test]
async fn a_longer_stop_delay_is_rolled_out_with_a_longer_grace_period() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.rollout.stop_delay_seconds = Some(120));
    lab.run_times(20).await;
    for pod in lab.api.all::<Value>("pods") {
        let delay = &pod["spec"]["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"];
        let grace = &pod["spec"]["terminationGracePeriodSeconds"];
        assert_eq!((delay, grace), (&json!(120), &json!(180)));
    }
}
