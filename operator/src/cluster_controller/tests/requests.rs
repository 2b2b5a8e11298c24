//! Tests that the number of requests to the API server is bounded, whatever the nodes do.

use super::*;

#[tokio::test]
async fn a_run_at_rest_is_one_request_however_many_nodes_there_are() {
    for nodes in [3, 50] {
        let lab = Lab::ready(nodes).await;
        lab.run().await.unwrap();
        lab.api.take_requests();
        lab.run().await.unwrap();
        assert_eq!(lab.api.take_requests(), ["get kvrings"], "{nodes} nodes");
    }
}

#[tokio::test]
async fn requests_do_not_grow_with_the_data() {
    const RUNS: usize = 24;
    let lab = Lab::ready(50).await;
    lab.api.take_requests();
    for _ in 0..RUNS {
        lab.every_node(|node| node.data_bytes += 10 << 30);
        lab.run().await.unwrap();
        pass(5);
    }
    let asked = lab.api.take_requests();
    let written = asked.iter().filter(|it| *it == "patch kvnodes/status");
    let written = written.count();
    assert!((50..=100).contains(&written), "{written} in two minutes");
    assert_eq!(asked.len(), RUNS + written);
}

/// Returns the numbers of reads and writes per minute, if runs follow each other as the loop asks, and each node's data
/// grows by this number of bytes per second.
async fn requests_a_minute(lab: &Lab, bytes_a_second: u64) -> [f64; 2] {
    const MEASURED: u64 = 600;
    lab.api.take_requests();
    let mut passed = 0;
    while passed < MEASURED {
        let look = lab.run().await.unwrap();
        let mut intervals = [MOVING_INTERVAL, POLL_INTERVAL, STEADY_INTERVAL].into_iter();
        let next = intervals.find(|interval| look == Action::requeue(*interval));
        let seconds = next.unwrap().as_secs();
        lab.every_node(|node| node.data_bytes += bytes_a_second * seconds);
        pass(i64::try_from(seconds).unwrap());
        passed += seconds;
    }
    let asked = lab.api.take_requests().into_iter();
    let (reads, writes): (Vec<_>, Vec<_>) = asked.partition(|it| it.starts_with("get "));
    [reads, writes].map(|asked| asked.len() as f64 * 60.0 / passed as f64)
}

#[tokio::test]
async fn fifty_nodes_cost_a_request_a_second_at_most() {
    let lab = Lab::ready(50).await;
    lab.run().await.unwrap();
    let at_rest = requests_a_minute(&lab, 0).await;
    let written_to = requests_a_minute(&lab, 10 << 20).await;
    for (when, [reads, writes]) in [("at rest", at_rest), ("written to", written_to)] {
        println!("50 nodes {when}: {reads:.1} reads and {writes:.1} writes a minute");
        assert!(reads < 6.0, "{reads} {when}");
    }
    assert!(at_rest[1] < 0.5, "{} writes at rest", at_rest[1]);
    assert!(written_to[1] < 60.0, "{} writes", written_to[1]);
}

#[tokio::test]
async fn a_context_key_that_is_lost_is_made_anew_when_a_pod_needs_it() {
    for loses_kvring in [false, true] {
        let lab = Lab::ready(3).await;
        let has_key = || lab.api.get("secrets", "orders-context-key").is_some();
        lab.api.remove("secrets", "orders-context-key");
        lab.run().await.unwrap();
        assert!(!has_key(), "nobody would read it");
        if loses_kvring {
            lab.api.remove("kvrings", "orders"); // which does not make the cluster a new one
        }
        lab.api.remove("pods", "orders-default-1");
        lab.run().await.unwrap();
        assert!(has_key());
        let told = lab.api.take_events();
        let is_told = told.iter().any(|it| it.starts_with("ContextKeyReplaced"));
        assert!(is_told, "{told:?}");
    }
}

#[tokio::test]
async fn a_context_key_is_made_anew_for_a_pod_that_crashes_for_lack_of_it() {
    let lab = Lab::ready(3).await;
    lab.api.remove("secrets", "orders-context-key");
    for (last_words, is_made) in [
        ("open the data: it is locked", false),
        (
            "read configuration file \"/etc/annulus-secrets/context.key\": No such file",
            true,
        ),
    ] {
        let mut pod = lab.api.get("pods", "orders-default-1").unwrap();
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{
            "name": "node", "image": "node:1", "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "message": last_words}},
        }]});
        lab.api.put("pods", pod);
        let _ = lab.run().await;
        let key = lab.api.get("secrets", "orders-context-key");
        assert_eq!(key.is_some(), is_made, "{last_words}");
    }
}

#[tokio::test]
async fn moves_that_stand_still_are_looked_at_less_often() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    let mut looks = Vec::new();
    for _ in 0..40 {
        lab.every_node(|node| node.idle = true);
        looks.push(lab.run().await.unwrap());
        pass(5);
    }
    let mut looks = looks.into_iter();
    assert!(looks.any(|look| look == Action::requeue(MOVING_INTERVAL)));
    assert!(looks.any(|look| look == Action::requeue(POLL_INTERVAL)));
}

#[tokio::test]
async fn a_quota_that_refuses_a_context_key_stalls_only_if_the_key_is_missing() {
    let lab = Lab::ready(3).await;
    let key = || lab.api.get("secrets", "orders-context-key");
    let restart_with_full_quota = async || {
        lab.api.remove("pods", "orders-default-1");
        lab.api.forbid_next("secrets", 1);
        lab.run().await.unwrap();
        lab.message("Stalled")
    };
    let before = key();
    assert_eq!(restart_with_full_quota().await, "");
    assert_eq!(key(), before);
    lab.api.remove("secrets", "orders-context-key");
    let message = restart_with_full_quota().await;
    assert!(message.contains("Secret orders-context-key"), "{message}");
    assert_eq!(key(), None);
}

#[tokio::test]
async fn a_node_that_gets_no_pod_gets_no_new_certificates_until_it_does() {
    for refused in ["persistentvolumeclaims", "pods"] {
        let lab = Lab::new(3);
        lab.encrypt(crate::crd::Encryption::Required, None);
        lab.run_until("Ready").await;
        lab.api.refuse(refused, 403);
        lab.edit(|cluster| cluster.spec.nodes = Some(4));
        let writes_of = async |runs: usize| {
            for _ in 0..runs {
                pass(5);
                let _ = lab.run().await;
            }
            let mut writes = lab.api.take_log();
            writes.retain(|it| it.contains("/orders-default-3"));
            writes
        };
        writes_of(4).await;
        assert_eq!(lab.condition("Stalled").1, "ObjectRefused");
        assert_eq!(writes_of(4).await, Vec::<String>::new(), "{refused}");
        lab.api.refuse_nothing();
        let writes = writes_of(1).await;
        let at = |write: &str| writes.iter().position(|it| it.starts_with(write));
        let both = at("PUT secrets/").zip(at("POST pods/"));
        assert!(both.is_some_and(|(secret, pod)| secret < pod), "{writes:?}");
    }
}
