//! Tests of members that run, but reach no other member.

use super::*;

const VICTIM: &str = "orders-default-2";

impl Lab {
    /// Lets the nodes whose names end in these numbers reach nobody. All nodes have run for a while.
    fn isolate(&self, numbers: &[char]) {
        let all: BTreeSet<NodeId> = self.nodes.0.lock().values().map(|it| it.id).collect();
        self.every_node(|node| {
            let (own, is_cut_off) = (node.id, node.name.ends_with(numbers));
            let missed = all.iter().filter(|id| is_cut_off && **id != own);
            node.health.disconnected = missed.copied().collect();
            node.health.has_settled = true;
            node.is_cut_off = is_cut_off;
        });
    }

    /// Returns the names of the nodes that withhold their readiness.
    fn withholding(&self) -> Vec<String> {
        let nodes = self.nodes.0.lock();
        let told = nodes.values().filter(|node| node.withheld > 0);
        told.map(|node| node.name.clone()).collect()
    }

    /// Runs the reconcile loop once, while the victim's pod is not ready.
    async fn run_without_victim(&self) {
        self.show_not_ready(VICTIM);
        self.run().await.unwrap();
    }
}

#[tokio::test]
async fn a_cut_off_node_that_is_not_ready_gives_the_cut_as_the_reason_and_keeps_others_in_place() {
    let lab = Lab::ready(3).await;
    lab.isolate(&['2']);
    lab.run_without_victim().await;
    let reasons = ["Ready", "Degraded"].map(|kind| lab.condition(kind).1);
    assert_eq!(reasons, ["NodesDisconnected"; 2]);
    assert!(lab.message("Degraded").contains("DNS"));
    assert_eq!(lab.condition("Available").0, "True");
    assert_eq!(lab.condition("DisruptionAllowed").1, "NoCopyToSpare");
}

#[tokio::test]
async fn a_cut_off_node_withholds_its_readiness_as_long_as_the_others_serve() {
    let lab = Lab::ready(3).await;
    lab.isolate(&['2']);
    lab.run().await.unwrap();
    assert_eq!(lab.withholding(), [VICTIM]);
    lab.run_without_victim().await;
    assert_eq!(lab.withholding(), [VICTIM], "its own pod decides nothing");

    lab.every_node(|node| node.is_silent = node.name != VICTIM);
    lab.run_without_victim().await;
    assert!(lab.withholding().is_empty(), "it may be the last one alive");
}

#[tokio::test]
async fn nodes_that_are_all_cut_off_stay_ready() {
    let lab = Lab::ready(3).await;
    lab.isolate(&['0', '1', '2']);
    lab.run().await.unwrap();
    assert!(lab.withholding().is_empty());
}

#[tokio::test]
async fn a_node_that_has_just_started_waits_for_its_first_connection_and_that_is_no_fault() {
    let lab = Lab::ready(3).await;
    lab.isolate(&['2']);
    lab.every_node(|node| node.health.has_settled = node.name != VICTIM);
    lab.run_without_victim().await;
    assert_eq!(lab.withholding(), [VICTIM]);
    assert_eq!(lab.condition("Degraded").1, "NodesNotReady");
    assert_eq!(lab.condition("DisruptionAllowed").1, "NoCopyToSpare");

    lab.every_node(|node| node.is_silent = node.name != VICTIM);
    lab.run_without_victim().await;
    assert!(lab.withholding().is_empty(), "it may be the last one alive");
}

#[tokio::test]
async fn a_cut_off_node_follows_a_corrected_spec_though_requests_need_every_copy() {
    for (copies, level) in [(3, "all"), (1, "quorum")] {
        let lab = Lab::new(3);
        lab.edit(|cluster| {
            cluster.spec.replication_factor = copies;
            cluster.spec.consistency.write = level.into();
        });
        lab.run_until("Ready").await;
        lab.isolate(&['2']);
        lab.set_image("node:2");
        // A node with the only copies stays ready.
        if copies > 1 {
            lab.run_without_victim().await;
        }
        lab.run_times(8).await;
        assert_eq!(lab.images(), ["node:1", "node:1", "node:2"], "{copies}");
    }
}

#[tokio::test]
async fn no_node_is_restarted_while_all_are_cut_off() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.isolate(&['0', '1', '2']);
    lab.set_image("node:2");
    lab.run_times(4).await;
    assert_eq!(lab.uids(), before);
}

#[tokio::test]
async fn a_change_that_cuts_two_nodes_apart_does_not_spread_and_can_be_taken_back() {
    let lab = Lab::new(2);
    let date_new_revisions = |year: u32| {
        for mut map in lab.api.all::<Value>("configmaps") {
            if map["metadata"]["creationTimestamp"].is_null() {
                map["metadata"]["creationTimestamp"] = json!(format!("{year}-01-01T00:00:00Z"));
                lab.api.put("configmaps", map);
            }
        }
    };
    lab.edit(|cluster| cluster.spec.replication_factor = 2);
    lab.run_until("Ready").await;
    let before = lab.cluster().spec.image;
    date_new_revisions(1968);
    lab.set_image("node:2");
    for _ in 0..6 {
        if !lab.images().iter().any(|it| it == "node:2") {
            lab.run().await.unwrap();
        }
    }
    date_new_revisions(1969);
    lab.isolate(&['0', '1']);
    lab.run_times(4).await;
    assert_eq!(lab.images(), ["node:2", "node:1"]);

    lab.edit(|cluster| cluster.spec.image = before);
    lab.run_times(4).await;
    assert_eq!(lab.images(), ["node:1"; 2]);
}

#[tokio::test]
async fn a_silent_node_follows_a_corrected_spec_though_requests_need_every_copy() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.replication_factor = 2);
    lab.run_until("Ready").await;
    lab.every_node(|node| node.is_silent = node.name == VICTIM);
    lab.set_image("node:2");
    lab.run_times(8).await;
    assert_eq!(lab.images(), ["node:1", "node:1", "node:2"]);
}
