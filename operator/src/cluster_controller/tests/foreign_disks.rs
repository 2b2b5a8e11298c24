//! Tests of nodes that start on a disk of another ring, or of another node.

use annulus_ring_control::fixtures::{desired, members};
use annulus_ring_control::found;

use super::*;

const NODES: [&str; 3] = ["orders-default-0", "orders-default-1", "orders-default-2"];
const CLAIMS: &str = "persistentvolumeclaims";

impl Lab {
    /// Puts another ring on the disks of the running nodes whose names begin like this.
    fn give_another_ring(&self, prefix: &str) {
        let other = found(&members(3, 1), &desired(3), Uuid::from_u128(9), 5).unwrap();
        self.every_node(|node| {
            if node.name.starts_with(prefix) {
                node.placement = Some(other.clone());
            }
        });
        self.kubelet();
    }

    /// Gives each of two nodes the claim and the disk of the other.
    fn swap_disks(&self, one: &str, other: &str) {
        self.kubelet();
        self.nodes.0.lock().clear();
        for disk in self.disks.lock().values_mut() {
            if disk.name == one {
                other.clone_into(&mut disk.name);
            } else if disk.name == other {
                one.clone_into(&mut disk.name);
            }
        }
        let uid = |name| self.api.get(CLAIMS, name).unwrap()["metadata"]["uid"].take();
        for (name, uid) in [(one, uid(other)), (other, uid(one))] {
            let mut claim = self.api.get(CLAIMS, name).unwrap();
            claim["metadata"]["uid"] = uid;
            self.api.put(CLAIMS, claim);
        }
        self.kubelet();
    }

    /// Checks that only these nodes have pods from the next run on, and that the cluster says why.
    async fn runs_only(&self, pods: &[&str]) {
        for _ in 0..4 {
            self.run().await.unwrap();
            assert_eq!(self.pods(), pods);
            pass(5);
        }
        for kind in ["Stalled", "Degraded"] {
            let told = ("True".to_owned(), "ForeignDisk".to_owned());
            assert_eq!(self.condition(kind), told, "{kind}");
        }
    }

    /// Returns the names of the pods that the Service leads to.
    fn ready_pods(&self) -> Vec<String> {
        let is_ready = |name: &String| {
            let pod = self.api.get("pods", name).unwrap();
            pod["status"]["conditions"][0]["status"] == "True"
        };
        self.pods().into_iter().filter(is_ready).collect()
    }

    fn problem_of(&self, node: &str) -> String {
        let node = self.api.get("kvnodes", node).unwrap();
        node["status"]["problem"].as_str().unwrap().to_owned()
    }
}

#[tokio::test]
async fn a_pool_on_the_disks_of_another_ring_is_stopped() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("old", 3)]);
    lab.run().await.unwrap();
    lab.give_another_ring("orders-old");
    lab.runs_only(&NODES).await;
    let (stalled, problem) = (lab.message("Stalled"), lab.problem_of("orders-old-1"));
    for text in [stalled, lab.message("Degraded"), problem] {
        assert!(text.contains("another ring"), "{text}");
        assert!(text.contains("delete the KVCluster"), "{text}");
        assert!(!text.contains("PlanImpossible"), "{text}");
    }
    lab.edit(|cluster| cluster.spec.pools = vec![fixtures::pool("default", 3)]);
    lab.settle().await;
    assert_eq!(lab.uids(), before);
    assert_eq!(lab.api.all::<Value>(CLAIMS).len(), 6);
}

#[tokio::test]
async fn a_member_on_a_disk_of_another_ring_is_stopped_until_it_has_another_claim() {
    let lab = Lab::ready(3).await;
    lab.give_another_ring(NODES[2]);
    lab.runs_only(&NODES[..2]).await;
    lab.api.remove(CLAIMS, NODES[2]);
    lab.run_times(3).await;
    assert_eq!(lab.pods(), NODES);
    assert_eq!(lab.condition("Degraded").1, "NodeReplaced");
}

#[tokio::test]
async fn members_on_the_disks_of_each_other_are_stopped_until_they_have_their_own() {
    let lab = Lab::ready(3).await;
    lab.swap_disks(NODES[1], NODES[2]);
    lab.runs_only(&NODES[..1]).await;
    assert!(lab.problem_of(NODES[1]).contains("another node"));
    let whose = format!("{} has the disk of {}", NODES[1], NODES[2]);
    for text in [lab.message("Stalled"), lab.problem_of(NODES[1])] {
        assert!(text.contains(&whose), "{text}");
    }
    lab.swap_disks(NODES[1], NODES[2]);
    lab.settle().await;
    assert_eq!(lab.pods(), NODES);
}

#[tokio::test]
async fn without_a_record_the_ring_with_the_most_disks_goes_on() {
    let lab = Lab::ready(3).await;
    let before = lab.ring().unwrap().spec;
    lab.api.remove("kvrings", "orders");
    lab.give_another_ring(NODES[2]);
    lab.runs_only(&NODES[..2]).await;
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn without_a_record_neither_of_two_equal_rings_goes_on() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("old", 3)));
    lab.run().await.unwrap();
    lab.api.remove("kvrings", "orders");
    lab.give_another_ring("orders-old");
    lab.runs_only(&[]).await;
    assert!(lab.ring().is_none());
    for text in [lab.message("Stalled"), lab.problem_of(NODES[0])] {
        for pool in ["orders-default", "orders-old"] {
            let holders = format!("is on {pool}-0, {pool}-1, {pool}-2");
            assert!(text.contains(&holders), "{text}");
        }
        assert!(!text.contains("No answer yet"), "{text}");
    }
}

#[tokio::test]
async fn a_record_that_no_disk_agrees_with_stops_nobody() {
    let lab = Lab::ready(3).await;
    lab.give_another_ring("orders");
    lab.runs_only(&NODES).await;
    assert!(lab.message("Stalled").contains("delete the KVRing"));
}

#[tokio::test]
async fn a_node_on_a_disk_of_another_ring_is_not_ready_before_the_operator_has_looked() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("old", 3)));
    lab.api.remove("pods", NODES[2]);
    lab.run().await.unwrap();
    assert_eq!(lab.pods().len(), 6);
    lab.give_another_ring("orders-old");
    assert_eq!(lab.ready_pods(), NODES);
    lab.give_another_ring(NODES[2]);
    assert_eq!(lab.ready_pods(), NODES[..2]);
}

#[tokio::test]
async fn pods_that_name_a_ring_without_disks_are_made_anew_once() {
    let lab = Lab::ready(3).await;
    for node in NODES {
        lab.api.remove("pods", node);
    }
    lab.run().await.unwrap();
    lab.give_another_ring("orders");
    lab.run_times(3).await;
    let before = lab.uids();
    lab.runs_only(&NODES).await;
    assert_eq!(lab.ready_pods(), NODES);
    assert_eq!(lab.uids(), before);
}

#[tokio::test]
async fn swapped_disks_without_a_placement_stall_the_cluster_and_stop_nobody() {
    let lab = Lab::ready(3).await;
    lab.swap_disks(NODES[1], NODES[2]);
    lab.every_node(|node| {
        if node.name != NODES[0] {
            node.placement = None;
        }
    });
    lab.kubelet();
    lab.runs_only(&NODES).await;
    let whose = format!("{} has the disk of {}", NODES[1], NODES[2]);
    assert!(lab.message("Stalled").contains(&whose));
}

#[tokio::test]
async fn a_stopped_node_keeps_no_change_from_a_node_that_crashes() {
    let lab = Lab::ready(3).await;
    lab.give_another_ring(NODES[2]);
    lab.runs_only(&NODES[..2]).await;
    lab.set_image("node:2");
    lab.runs_only(&NODES[..2]).await;
    assert_eq!(lab.given_image(NODES[2]), "node:2");
    lab.crash(NODES[0]).await;
    assert_eq!(lab.given_image(NODES[0]), "node:2");
}
