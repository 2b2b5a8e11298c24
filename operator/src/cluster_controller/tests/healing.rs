//! Tests that what is deleted, changed or lost comes back, and that nothing else is written.

use super::*;

#[tokio::test]
async fn a_cluster_at_rest_is_not_written_to() {
    let lab = Lab::ready(3).await;
    lab.run().await.unwrap();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());
}

#[tokio::test]
async fn what_is_deleted_by_hand_is_made_anew() {
    let lab = Lab::ready(3).await;
    for (plural, name) in [
        ("services", "orders"),
        ("services", "orders-peers"),
        ("poddisruptionbudgets", "orders"),
        ("serviceaccounts", "orders-node"),
        ("pods", "orders-default-1"),
        ("kvnodes", "orders-default-2"),
        ("kvrings", "orders"),
    ] {
        assert!(
            lab.api.remove(plural, name),
            "{plural}/{name} was not there"
        );
        lab.run().await.unwrap();
        assert!(
            lab.api.get(plural, name).is_some(),
            "{plural}/{name} was not made anew"
        );
        lab.run_until("Ready").await;
    }
    let ids: Vec<String> = lab
        .ring()
        .unwrap()
        .spec
        .nodes
        .into_iter()
        .map(|node| node.id)
        .collect();
    for node in lab.api.all::<KVNode>("kvnodes") {
        assert!(
            ids.contains(&node.spec.node_id.unwrap()),
            "a node changed its disk"
        );
    }
}

#[tokio::test]
async fn what_is_changed_by_hand_is_set_back() {
    let lab = Lab::ready(3).await;
    let mut service = lab.api.get("services", "orders").unwrap();
    service["spec"]["selector"] = json!({"app": "other"});
    lab.api.put("services", service);
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), ["PATCH services/orders"]);
}

#[tokio::test]
async fn an_evicted_pod_makes_room_for_the_next() {
    let lab = Lab::ready(3).await;
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    pod["status"] = json!({"phase": "Failed", "reason": "Evicted"});
    lab.api.put("pods", pod);
    lab.run_without_kubelet().await;
    assert_eq!(
        lab.condition("Degraded"),
        ("True".into(), "NodesNotReady".into())
    );
    assert_eq!(lab.condition("Available").0, "True");
    lab.run_until("Ready").await;
}

#[tokio::test]
async fn a_lost_disk_degrades_and_founds_nothing() {
    let lab = Lab::ready(3).await;
    let before = lab.ring().unwrap().spec;
    lab.delete_pod_and_claim("orders-default-0");
    lab.run_times(4).await;
    assert_eq!(
        lab.condition("Degraded"),
        ("True".into(), "NodeReplaced".into())
    );
    assert_eq!(lab.condition("Available").0, "True");
    assert_eq!(lab.condition("FullyReplicated").0, "False");
    assert_eq!(lab.cluster().status.unwrap().ready, "2/3");
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn all_pods_deleted_at_once_come_back_with_their_data() {
    let lab = Lab::ready(3).await;
    let before = lab.ring().unwrap().spec;
    for pod in lab.api.all::<Pod>("pods") {
        lab.api.remove("pods", &pod.name_any());
    }
    lab.nodes.0.lock().clear();
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("Available"),
        ("False".into(), "QuorumLost".into())
    );
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn a_cluster_without_its_kvring_is_degraded_if_no_node_serves() {
    let lab = Lab::ready(3).await;
    lab.api.remove("kvrings", "orders");
    for pod in lab.pods() {
        lab.api.remove("pods", &pod);
    }
    lab.nodes.0.lock().clear();
    lab.run().await.unwrap();
    // The alert for an outage needs both.
    assert_eq!(lab.condition("Available").0, "False");
    assert_eq!(lab.condition("Degraded").0, "True");
}

#[tokio::test]
async fn a_cluster_without_its_kvring_is_degraded_if_only_some_nodes_serve() {
    let lab = Lab::ready(3).await;
    lab.api.remove("kvrings", "orders");
    lab.api.refuse("kvrings", 500);
    for pod in &lab.pods()[1..] {
        lab.api.remove("pods", pod);
    }
    lab.run_without_kubelet().await;
    assert_eq!(lab.condition("Available").0, "Unknown");
    assert_eq!(lab.condition("Degraded").0, "True");
}

#[tokio::test]
async fn a_node_that_was_killed_for_memory_is_told_once_even_if_it_serves_again() {
    let lab = Lab::ready(3).await;
    let killed =
        json!({"exitCode": 137, "reason": "OOMKilled", "finishedAt": CLOCK.get().to_string()});
    for (seconds, events, is_shown) in [(1, 1, true), (1, 0, true), (600, 0, false)] {
        pass(seconds);
        let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
        pod["status"]["containerStatuses"] = json!([{
            "name": "node", "image": "node:2", "imageID": "", "ready": true, "restartCount": 1,
            "state": {"running": {}}, "lastState": {"terminated": killed},
        }]);
        lab.api.put("pods", pod);
        lab.run().await.unwrap();
        let mut told = lab.api.take_events();
        told.retain(|it| it.starts_with("OutOfMemory: orders-default-0"));
        assert_eq!(told.len(), events, "{told:?}");
        let node = lab.api.get("kvnodes", "orders-default-0").unwrap();
        let problem = node["status"]["problem"].as_str().unwrap_or_default();
        let advises = problem.contains("OOMKilled") && problem.contains("resources");
        assert_eq!(advises, is_shown, "{problem}");
        assert_eq!(lab.condition("Ready").0, "True");
    }
}
