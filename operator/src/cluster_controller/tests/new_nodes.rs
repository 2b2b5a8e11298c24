//! Tests of rollouts while nodes are added.

use super::*;

const NEW: &str = "orders-default-3";

impl Lab {
    /// Returns a cluster of three nodes after the first run for a spec with this image and a fourth node, and the uids
    /// of the members' pods.
    async fn with_a_new_node(image: &str) -> (Self, Vec<Option<String>>) {
        let lab = Self::ready(3).await;
        let members = lab.uids();
        lab.set_image(image);
        lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
        lab.run_beside(&json!({"phase": "Pending"}), 1).await;
        (lab, members)
    }

    /// Runs the loop and the kubelet, while each pod of the new node has this status and does not answer.
    async fn run_beside(&self, status: &Value, runs: usize) {
        for _ in 0..runs {
            self.hold_new_node(status);
            self.run().await.unwrap();
            self.hold_new_node(status);
        }
    }

    fn hold_new_node(&self, status: &Value) {
        if let Some(mut pod) = self.api.get("pods", NEW) {
            pod["status"] = status.clone();
            self.api.put("pods", pod);
        }
        for kind in ["pods", "configmaps", "kvnodes", "persistentvolumeclaims"] {
            for mut object in self.api.all::<Value>(kind) {
                if object["metadata"]["creationTimestamp"].is_null() {
                    object["metadata"]["creationTimestamp"] = now();
                    self.api.put(kind, object);
                }
            }
        }
    }
}

fn now() -> Value {
    json!(CLOCK.get().to_string())
}

/// Returns the status of a pod whose container is in this state.
fn container(state: &Value) -> Value {
    json!({"phase": "Running", "containerStatuses": [{
        "name": "node", "image": "node:2", "imageID": "", "ready": false, "restartCount": 0, "state": state,
    }]})
}

fn waiting(reason: &str) -> Value {
    container(&json!({"waiting": {"reason": reason}}))
}

/// Adds nodes to a ring of three, and checks that no member gets two bad images. Returns it after a good one.
async fn grow_with_bad_images(added: &str, add: impl FnOnce(&Lab)) -> Lab {
    let lab = Lab::ready(3).await;
    let members = lab.uids();
    add(&lab);
    for image in ["broken:1", "broken:2"] {
        lab.set_image(image);
        for _ in 0..8 {
            lab.run().await.unwrap();
            pass(600);
        }
        assert_eq!(lab.uids()[..3], members, "{added}, {image}");
        assert_eq!(lab.condition("Stalled").1, "RolloutHalted");
    }
    lab.set_image("node:2");
    lab.settle().await;
    lab
}

#[tokio::test]
async fn an_image_that_new_nodes_cannot_pull_reaches_no_member() {
    for nodes in [4, 5] {
        let add = |lab: &Lab| lab.edit(|cluster| cluster.spec.pools[0].nodes = nodes);
        let lab = grow_with_bad_images(&format!("{nodes} nodes"), add).await;
        assert!(lab.images().iter().all(|it| it == "node:2"));
    }
}

#[tokio::test]
async fn an_image_that_a_new_pool_cannot_pull_reaches_no_member() {
    let add = |lab: &Lab| lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("fast", 2)));
    let lab = grow_with_bad_images("a pool", add).await;
    assert_eq!(lab.images(), ["node:2"; 5]);
}

#[tokio::test]
async fn a_new_pool_that_fails_with_the_image_of_the_members_holds_up_no_rollout() {
    let lab = Lab::ready(3).await;
    let members = lab.uids();
    lab.edit(|cluster| {
        cluster.spec.pools.push(fixtures::pool("fast", 1));
        cluster.spec.rollout.restart = Some("now".into());
    });
    for _ in 0..12 {
        lab.run().await.unwrap();
        let mut pod = lab.api.get("pods", "orders-fast-0").unwrap();
        pod["status"] = waiting("CrashLoopBackOff");
        lab.api.put("pods", pod);
    }
    assert!(members.iter().all(|uid| !lab.uids().contains(uid)));
}

#[tokio::test]
async fn members_wait_while_a_new_node_starts_and_while_its_process_ends_again_and_again() {
    let (lab, members) = Lab::with_a_new_node("node:2").await;
    pass(30);
    lab.run_beside(&waiting("ContainerCreating"), 2).await;
    assert_eq!(lab.uids()[..3], members, "it has not been tried yet");
    pass(600);
    lab.run_beside(&waiting("CrashLoopBackOff"), 2).await;
    assert_eq!(lab.uids()[..3], members);
    let once_more = container(&json!({"running": {"startedAt": now()}}));
    lab.run_beside(&once_more, 2).await;
    assert_eq!(lab.uids()[..3], members, "it runs between two ends");
}

#[tokio::test]
async fn a_new_node_without_a_machine_holds_up_no_rollout() {
    let (lab, _) = Lab::with_a_new_node("node:2").await;
    let condition = json!({"type": "PodScheduled", "status": "False"});
    let unscheduled = json!({"phase": "Pending", "conditions": [condition]});
    lab.run_beside(&unscheduled, 12).await;
    assert_eq!(lab.images(), ["node:2"; 4]);
}

#[tokio::test]
async fn a_new_node_that_neither_starts_nor_fails_is_waited_for_two_minutes() {
    let silent = container(&json!({"running": {"startedAt": now()}}));
    for status in [silent, waiting("ContainerCreating")] {
        let (lab, members) = Lab::with_a_new_node("node:2").await;
        pass(119);
        lab.run_beside(&status, 2).await;
        assert_eq!(lab.uids()[..3], members);
        pass(1);
        lab.run_beside(&status, 12).await;
        assert_eq!(lab.images(), ["node:2"; 4]);
    }
}

#[tokio::test]
async fn a_new_node_that_gets_no_pod_holds_up_no_rollout_for_long() {
    let lab = Lab::ready(3).await;
    lab.api.refuse("persistentvolumeclaims", 403);
    lab.set_image("node:2");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run_beside(&Value::Null, 1).await;
    pass(120);
    lab.run_beside(&Value::Null, 12).await;
    assert_eq!(lab.images(), ["node:2"; 3]);
}

#[tokio::test]
async fn a_rollout_that_waits_for_the_refused_pod_of_a_new_node_says_what_to_do() {
    let lab = Lab::ready(3).await;
    let members = lab.uids();
    lab.api.refuse("pods", 403);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run_beside(&Value::Null, 2).await;
    assert!(!lab.message("Stalled").contains("rollout"), "there is none");
    lab.set_image("node:2");
    lab.run_beside(&Value::Null, 2).await;
    pass(600);
    lab.run_beside(&Value::Null, 2).await;
    assert_eq!(lab.uids(), members);
    assert_eq!(lab.condition("Stalled").1, "ObjectRefused");
    let message = lab.message("Stalled");
    for words in [NEW, "The rollout waits", "take the node out of the spec"] {
        assert!(message.contains(words), "{message}");
    }
    lab.api.refuse_nothing();
    lab.settle().await;
    assert_eq!(lab.images(), ["node:2"; 4]);
}

#[tokio::test]
async fn a_process_that_ends_on_a_kept_disk_holds_up_no_rollout() {
    let (lab, _) = Lab::with_a_new_node("node:2").await;
    let mut claim = lab.api.get("persistentvolumeclaims", NEW).unwrap();
    claim["metadata"]["creationTimestamp"] = json!("1969-01-01T00:00:00Z");
    lab.api.put("persistentvolumeclaims", claim);
    lab.run_beside(&waiting("CrashLoopBackOff"), 12).await;
    assert_eq!(lab.images(), ["node:2"; 4]);
}

#[tokio::test]
async fn a_new_node_that_fails_with_what_a_member_serves_with_holds_up_no_rollout() {
    let lab = Lab::ready(3).await;
    lab.set_image("node:2");
    while !lab.images().contains(&"node:2".to_owned()) {
        lab.run().await.unwrap();
    }
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run_beside(&waiting("ImagePullBackOff"), 12).await;
    assert_eq!(lab.images(), ["node:2"; 4]);
}

#[tokio::test]
async fn a_member_that_does_not_serve_gets_what_may_mend_it_though_a_new_node_fails() {
    let (lab, _) = Lab::with_a_new_node("node:2").await;
    lab.show_not_ready("orders-default-1");
    lab.run_beside(&waiting("ImagePullBackOff"), 2).await;
    assert_eq!(lab.images()[1], "node:2");
}

#[tokio::test]
async fn a_new_node_does_not_take_the_quota_of_a_member_that_restarts() {
    const MEMBER: &str = "orders-default-1";
    // The names of these pools come before and after that of the members' pool.
    for pool in ["added", "fast"] {
        let lab = Lab::ready(3).await;
        let new = names::node("orders", pool, 0);
        let has_pod = |name: &str| lab.api.get("pods", name).is_some();
        lab.api.limit_pods(3);
        lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool(pool, 1)));
        let _ = lab.run().await;

        let mut pod = lab.api.get("pods", MEMBER).unwrap();
        pod["metadata"]["deletionTimestamp"] = now();
        pod["status"] = json!({"phase": "Succeeded"});
        lab.api.put("pods", pod);
        let _ = lab.run().await;
        assert!(!has_pod(&new), "{pool}: the member's pod has just ended");
        lab.api.remove("pods", MEMBER);
        let _ = lab.run().await;
        assert!(has_pod(MEMBER) && !has_pod(&new), "{pool}");

        lab.api.limit_pods(4);
        let _ = lab.run().await;
        assert!(has_pod(&new), "{pool}: there is room now");
    }
}

#[tokio::test]
async fn a_member_whose_pod_never_ends_keeps_no_new_node_away() {
    let lab = Lab::ready(3).await;
    let mut pod = lab.api.get("pods", "orders-default-1").unwrap();
    pod["metadata"]["deletionTimestamp"] = now();
    lab.api.put("pods", pod);
    pass(120);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    let _ = lab.run().await;
    assert!(lab.api.get("pods", NEW).is_some());
}

#[tokio::test]
async fn a_member_that_the_quota_keeps_refusing_keeps_no_new_node_away_for_ever() {
    let lab = Lab::ready(3).await;
    lab.api.limit_pods(2);
    lab.api.remove("pods", "orders-default-1");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    // The quota refuses the new pod, too, and that shows whether it was asked for.
    for (seconds, is_asked_for) in [(0, false), (599, false), (1, true)] {
        pass(seconds);
        let _ = lab.run().await;
        let refused = lab.message("Stalled");
        assert_eq!(refused.contains(NEW), is_asked_for, "{refused}");
    }
}
