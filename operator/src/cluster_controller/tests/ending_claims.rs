//! Tests of claims that are deleted while their nodes run.

use super::*;

const CLAIMS: &str = "persistentvolumeclaims";
const NODE: &str = "orders-default-3";

impl Lab {
    /// Deletes a claim, which Kubernetes keeps until its pod is gone.
    fn end_claim(&self, name: &str) {
        let mut claim = self.api.get(CLAIMS, name).unwrap();
        claim["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
        self.api.put(CLAIMS, claim);
    }

    /// Runs once more, and checks that the node's pod makes room for one with another disk.
    async fn changes_disk(&self) {
        self.end_claim(NODE);
        self.run().await.unwrap();
        assert!(self.api.get("pods", NODE).is_none());
        assert!(self.api.remove(CLAIMS, NODE));
    }
}

#[tokio::test]
async fn no_node_is_restarted_whose_disk_would_go_with_its_pod() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.pods().iter().for_each(|name| lab.end_claim(name));
    lab.set_image("node:2");
    lab.run_times(8).await;
    assert_eq!(lab.uids(), before);
    let deleted = ("True".to_owned(), "ClaimDeleted".to_owned());
    assert_eq!(lab.condition("Degraded"), deleted);
    assert_eq!(lab.condition("DisruptionAllowed").0, "False");
    assert_eq!(lab.condition("Available").0, "True");
}

#[tokio::test]
async fn a_deleted_claim_holds_up_no_other_node() {
    for level in ["quorum", "all"] {
        let lab = Lab::new(3);
        lab.edit(|cluster| cluster.spec.consistency.write = level.into());
        lab.run_until("Ready").await;
        let before = lab.uids();
        lab.end_claim("orders-default-0");
        lab.set_image("node:2");
        lab.run_times(12).await;
        let after = lab.uids();
        let is_same = before
            .iter()
            .zip(&after)
            .map(|(before, after)| before == after);
        assert_eq!(is_same.collect::<Vec<_>>(), [true, false, false], "{level}");
    }
}

#[tokio::test]
async fn a_pod_that_has_ended_goes_with_its_disk_only_while_all_others_serve() {
    let lab = Lab::ready(3).await;
    let (dead, away) = ("orders-default-0", "orders-default-1");
    lab.end_claim(dead);
    let serving = lab.api.get("pods", away).unwrap();
    for name in [dead, away] {
        let mut pod = lab.api.get("pods", name).unwrap();
        pod["status"] = json!({"phase": "Failed", "reason": "Terminated"});
        // A pod that has just been made is not replaced yet.
        let is_new = name == away;
        pod["metadata"]["creationTimestamp"] = json!(is_new.then_some("1970-01-01T00:00:00Z"));
        lab.api.put("pods", pod);
    }
    lab.run_without_kubelet().await;
    assert!(lab.api.get("pods", dead).is_some());
    lab.api.put("pods", serving);
    lab.run_without_kubelet().await;
    assert!(lab.api.get("pods", dead).is_none());
    assert!(lab.api.remove(CLAIMS, dead));
    lab.run_times(4).await;
    let replaced = ("True".to_owned(), "NodeReplaced".to_owned());
    assert_eq!(lab.condition("Degraded"), replaced);
}

#[tokio::test]
async fn the_last_copy_stays_though_its_pod_has_ended() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.replication_factor = 1);
    lab.run_until("Ready").await;
    keeps_the_pod_that_has_ended(&lab).await;
}

#[tokio::test]
async fn a_disk_stays_that_may_hold_the_only_copy_of_a_write() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.keyspace_levels = vec![["all".into(), "one".into()]]);
    keeps_the_pod_that_has_ended(&lab).await;
}

async fn keeps_the_pod_that_has_ended(lab: &Lab) {
    lab.end_claim("orders-default-0");
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    pod["status"] = json!({"phase": "Failed", "reason": "Terminated"});
    lab.api.put("pods", pod);
    lab.run_without_kubelet().await;
    assert!(lab.api.get("pods", "orders-default-0").is_some());
}

#[tokio::test]
async fn a_new_node_gets_another_disk_before_it_joins() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run().await.unwrap();
    lab.changes_disk().await;
    assert_eq!(lab.members().len(), 3);
    lab.settle().await;
    assert_eq!(lab.members().len(), 4);
}

#[tokio::test]
async fn a_node_that_was_emptied_gets_another_disk_at_once() {
    let lab = Lab::ready(4).await;
    let annotate = |drain: &str| {
        let mut node = lab.api.get("kvnodes", NODE).unwrap();
        node["metadata"]["annotations"] = json!({names::DRAIN_ANNOTATION: drain});
        lab.api.put("kvnodes", node);
    };
    annotate("true");
    lab.settle().await;
    lab.changes_disk().await;
    annotate("false");
    lab.settle().await;
    assert_eq!(lab.members().len(), 4);
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_pod_that_is_not_ready_is_not_evicted_with_its_disk() {
    let lab = Lab::ready(3).await;
    let policy = || {
        let budget = lab.api.get("poddisruptionbudgets", "orders").unwrap();
        budget["spec"]["unhealthyPodEvictionPolicy"].clone()
    };
    assert_eq!(policy(), "AlwaysAllow");
    lab.end_claim("orders-default-0");
    lab.run().await.unwrap();
    assert_eq!(policy(), "IfHealthyBudget");
}

#[tokio::test]
async fn no_disk_is_evicted_though_copies_are_to_spare() {
    let lab = Lab::new(5);
    lab.edit(|cluster| cluster.spec.replication_factor = 5);
    lab.run_until("Ready").await;
    lab.end_claim("orders-default-0");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("DisruptionAllowed").0, "False");
}

#[tokio::test]
async fn a_rollout_that_can_not_restart_a_node_does_not_hold_up_its_drain() {
    const ENDING: &str = "orders-default-2";
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.partitions = 16);
    lab.run_until("Ready").await;
    let has_pod_after = async |runs: usize| {
        for _ in 0..runs {
            let _ = lab.run().await;
            pass(1);
        }
        lab.api.get("pods", ENDING).is_some()
    };
    lab.end_claim(ENDING);
    lab.set_image("node:2");
    lab.edit(|cluster| cluster.spec.replication_factor = 2);
    assert!(has_pod_after(12).await);
    let epoch = lab.ring().unwrap().spec.epoch;
    assert_eq!(epoch, 1, "with three copies, its pod can be deleted");

    let mut node = lab.api.get("kvnodes", ENDING).unwrap();
    node["metadata"]["annotations"][names::DRAIN_ANNOTATION] = json!("true");
    lab.api.put("kvnodes", node);
    assert!(!has_pod_after(200).await, "it goes once it is empty");
    assert_eq!(lab.images(), ["node:2"; 2]);
}

#[tokio::test]
async fn a_pod_that_stays_for_its_disk_keeps_no_change_from_a_node_that_crashes() {
    let lab = Lab::ready(3).await;
    let (kept, crashing) = ("orders-default-0", "orders-default-1");
    lab.end_claim(kept);
    lab.set_image("node:2");
    for name in [kept, crashing] {
        lab.show_crashes(kept);
        lab.crash(name).await;
        assert_eq!(lab.given_image(name), "node:2", "{name}");
    }
}
