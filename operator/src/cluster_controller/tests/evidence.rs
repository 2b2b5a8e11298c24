//! Tests of what the status says, and from which evidence.

use annulus_ring::PartitionId;

use super::*;
use crate::node_client::Room;

impl Lab {
    /// Returns a cluster of three nodes with one copy of each key, whose spec has just asked for three.
    async fn from_one_copy_to_three() -> Self {
        let lab = Self::new(3);
        lab.edit(|cluster| cluster.spec.replication_factor = 1);
        lab.run_until("Ready").await;
        lab.edit(|cluster| cluster.spec.replication_factor = 3);
        lab
    }

    /// Cuts the nodes with these numbers off from all others, and returns the cluster's summary after a run.
    async fn cut_off(&self, numbers: &[char]) -> String {
        let nodes: Vec<FakeNode> = self.nodes.0.lock().values().cloned().collect();
        self.every_node(|node| {
            let others = nodes.iter().filter(|it| it.id != node.id);
            let missed =
                others.filter(|it| it.name.ends_with(numbers) || node.name.ends_with(numbers));
            node.health.disconnected = missed.map(|it| it.id).collect();
        });
        self.run().await.unwrap();
        self.cluster().status.unwrap().summary
    }

    /// Returns what the operation in progress waits for.
    pub(super) fn waits_for(&self) -> String {
        let operation = self.cluster().status.unwrap().operation;
        operation.unwrap().waiting_for.unwrap()
    }
}

#[tokio::test]
async fn the_founding_says_why_it_waits_for_a_node() {
    let lab = Lab::new(3);
    lab.run().await.unwrap();
    lab.unschedule("orders-default-0");
    lab.every_node(|node| node.is_silent = true);
    lab.run().await.unwrap();
    let waits = lab.waits_for();
    for why in [
        "orders-default-0 (no machine takes its pod: 0/3 nodes)",
        "orders-default-1 (the node does not answer: 10.0.0.1:9603)",
    ] {
        assert!(waits.contains(why), "{waits}");
    }
}

#[tokio::test]
async fn a_node_of_another_namespace_at_a_reused_address_is_no_founder() {
    let lab = Lab::new(3);
    lab.run().await.unwrap();
    let have_first_run_for = |cluster: &str| {
        lab.every_node(|node| {
            if node.name.ends_with("-0") {
                node.cluster_name = cluster.to_owned();
            }
        });
    };
    have_first_run_for("staging/orders");
    lab.run().await.unwrap();
    assert!(lab.ring().is_none());
    let waits = lab.waits_for();
    let why = "(orders-default-0 of staging/orders answers at its address)";
    assert!(waits.contains(why), "{waits}");
    have_first_run_for("shop/orders");
    lab.run_until("Ready").await;
}

#[tokio::test]
async fn a_claim_without_a_disk_is_told_with_its_storage_class() {
    let lab = Lab::new(3);
    lab.run().await.unwrap();
    for (node, class) in [(0, json!("fsat")), (1, Value::Null)] {
        let name = format!("orders-default-{node}");
        let mut claim = lab.api.get("persistentvolumeclaims", &name).unwrap();
        claim["spec"]["storageClassName"] = class;
        claim["status"] = json!({"phase": "Pending"});
        lab.api.put("persistentvolumeclaims", claim);
        lab.unschedule(&name);
    }
    lab.run().await.unwrap();
    let waits = lab.waits_for();
    for why in [
        "0/3 nodes; its claim has no disk yet, and asks for the storage class fsat)",
        "0/3 nodes; its claim has no disk yet, and names no storage class)",
    ] {
        assert!(waits.contains(why), "{waits}");
    }
}

#[tokio::test]
async fn scaling_out_says_why_it_waits_for_a_node() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run().await.unwrap();
    lab.unschedule("orders-default-3");
    pass(5);
    lab.run().await.unwrap();
    let waits = lab.waits_for();
    let why = "orders-default-3 does not answer yet (no machine takes its pod: 0/3 nodes)";
    assert!(waits.contains(why), "{waits}");
}

#[tokio::test]
async fn moves_that_cannot_begin_name_the_member_that_they_wait_for() {
    let lab = Lab::ready(4).await;
    lab.unschedule("orders-default-0");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    for _ in 0..3 {
        lab.run().await.unwrap();
        pass(5);
    }
    let why = "orders-default-0 does not answer yet (no machine takes its pod: 0/3 nodes)";
    assert_eq!(lab.waits_for(), why);
}

#[tokio::test]
async fn while_nobody_answers_no_condition_says_that_all_is_well() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.is_silent = true);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True", "one question was missed");
    pass(60);
    lab.run().await.unwrap();
    for kind in [
        "Ready",
        "Reconciling",
        "Available",
        "Degraded",
        "FullyReplicated",
        "MembershipConverged",
        "CopiesCompared",
    ] {
        let unknown = ("Unknown".to_owned(), "NodesSilent".to_owned());
        assert_eq!(lab.condition(kind), unknown, "{kind}");
    }
    let status = lab.cluster().status.unwrap();
    assert_eq!(status.summary, "Unknown");
    let message = &status.conditions[0].message;
    assert!(message.contains("no answer since 1970-01-01T"), "{message}");
    assert!(message.contains("NetworkPolicy"), "{message}");
    lab.every_node(|node| node.is_silent = false);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn one_silent_node_leaves_the_quorum_known() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.is_silent = node.name.ends_with("-1"));
    lab.run().await.unwrap();
    pass(60);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available").0, "True");
    assert_eq!(lab.condition("FullyReplicated").0, "Unknown");
}

#[tokio::test]
async fn a_node_that_is_down_says_nothing_of_its_comparisons() {
    let lab = Lab::ready(3).await;
    for _ in 0..2 {
        lab.unschedule("orders-default-1");
        lab.run().await.unwrap();
        pass(60);
    }
    let unknown = ("Unknown".to_owned(), "NodesNotReady".to_owned());
    assert_eq!(lab.condition("CopiesCompared"), unknown);
    assert_eq!(lab.condition("Degraded").0, "True");
}

#[tokio::test]
async fn a_pod_that_does_not_end_is_told_with_the_machine_to_delete() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.is_silent = node.name.ends_with("-1"));
    let mut pod = lab.api.get("pods", "orders-default-1").unwrap();
    pod["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
    let machine = pod["spec"]["nodeName"].as_str().unwrap();
    let advice = format!("`kubectl delete node {machine}`");
    lab.api.put("pods", pod);
    for (seconds, is_told) in [(0, false), (120, true)] {
        pass(seconds);
        lab.run().await.unwrap();
        let message = lab.message("Degraded");
        assert_eq!(message.contains(&advice), is_told, "{message}");
    }
}

#[tokio::test]
async fn full_disks_are_told_and_writes_that_they_refuse() {
    let lab = Lab::ready(3).await;
    let fill = |node: &mut FakeNode| node.health.room = Room::Full;
    lab.every_node(|node| {
        if node.name.ends_with("-0") {
            fill(node);
        }
    });
    lab.run().await.unwrap();
    let full = |status: &str| (status.to_owned(), "DiskFull".to_owned());
    assert_eq!(lab.condition("Ready"), full("False"));
    assert_eq!(lab.condition("Degraded"), full("True"));
    assert_eq!(lab.condition("Available").0, "True", "two of three do");
    let node = lab.api.all::<KVNode>("kvnodes").remove(0);
    let problem = node.status.unwrap().problem.unwrap();
    assert_eq!(problem, "its disk is full, values are refused");
    lab.every_node(fill);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available"), full("False"));
    assert_eq!(lab.cluster().status.unwrap().summary, "Unavailable");
}

#[tokio::test]
async fn copies_that_are_mended_are_not_counted_on() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.mending = u32::from(node.name.ends_with("-0")));
    lab.run().await.unwrap();
    let mended = |status: &str| (status.to_owned(), "CopiesMended".to_owned());
    assert_eq!(lab.condition("FullyReplicated"), mended("False"));
    assert_eq!(lab.condition("Degraded"), mended("True"));
    assert_eq!(lab.condition("Available").0, "True");
    lab.every_node(|node| node.mending = 1);
    lab.every_node(|node| {
        let number = node.name.rsplit('-').next().unwrap().parse().unwrap();
        node.mends = BTreeSet::from([PartitionId(number)]);
    });
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available").0, "True", "each has two others");
    lab.every_node(|node| node.mends = BTreeSet::from([PartitionId(0)]));
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available"), mended("Unknown"));
}

#[tokio::test]
async fn slow_disks_and_wrong_clocks_are_told_the_gravest_first() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| {
        node.health.disk_slow = node.name.ends_with("-0");
        node.health.clock_wrong = node.name.ends_with("-1");
    });
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("Degraded"),
        ("True".into(), "ClockWrong".into())
    );
    let message = lab.message("Degraded");
    assert!(
        message.contains("orders-default-0 (its disk is slow)"),
        "{message}"
    );
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn an_expired_certificate_degrades_the_cluster_until_it_is_renewed() {
    let lab = Lab::ready(3).await;
    for (is_expired, status, reason) in [
        (true, "True", "CertificateExpired"),
        (false, "False", "AsDesired"),
    ] {
        lab.every_node(|node| node.health.certificate_expired = is_expired);
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Degraded"), (status.into(), reason.into()));
    }
}

#[tokio::test]
async fn others_tell_of_a_node_whose_disk_hangs() {
    let lab = Lab::ready(3).await;
    let nodes: Vec<FakeNode> = lab.nodes.0.lock().values().cloned().collect();
    let hung = nodes.iter().find(|it| it.name.ends_with("-2")).unwrap().id;
    lab.every_node(|node| {
        node.is_silent = node.id == hung;
        node.health.hung = BTreeSet::from([hung]);
    });
    lab.show_not_ready("orders-default-2");
    lab.run().await.unwrap();
    let message = lab.message("Degraded");
    assert_eq!(message, "not serving: orders-default-2 (its disk hangs)");
    assert_eq!(lab.condition("Degraded").1, "DiskHangs");
}

#[tokio::test]
async fn a_node_that_is_not_ready_for_its_clock_gives_the_clock_as_the_reason() {
    let lab = Lab::ready(3).await;
    lab.api.take_events();
    lab.every_node(|node| node.health.clock_wrong = node.name.ends_with("-1"));
    let reasons = async || {
        lab.show_not_ready("orders-default-1");
        lab.run().await.unwrap();
        ["Ready", "Degraded"].map(|kind| lab.condition(kind).1)
    };
    assert_eq!(reasons().await, ["ClockWrong"; 2]);
    let told = lab.api.take_events();
    assert_eq!(count(&told, "NodesNotReady"), 0, "{told:?}");
    lab.unschedule("orders-default-2");
    assert_eq!(
        reasons().await,
        ["NodesNotReady"; 2],
        "it is not the only cause"
    );
}

#[tokio::test]
async fn a_zone_in_which_no_node_serves_is_named() {
    let lab = Lab::ready(6).await;
    for (node, reason, is_named) in [(1, "NodesNotReady", false), (4, "ZoneAway", true)] {
        lab.unschedule(&format!("orders-default-{node}"));
        lab.run().await.unwrap();
        for kind in ["Ready", "Degraded"] {
            assert_eq!(lab.condition(kind).1, reason);
            let message = lab.message(kind);
            let names_it = message.starts_with("no node serves in zone b; ");
            assert_eq!(names_it, is_named, "{message}");
        }
    }
}

#[tokio::test]
async fn a_zone_whose_nodes_answer_is_not_away_while_they_get_ready() {
    let lab = Lab::ready(6).await;
    for name in ["orders-default-1", "orders-default-4"] {
        lab.show_not_ready(name);
    }
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Degraded").1, "NodesNotReady");
}

#[tokio::test]
async fn the_only_node_of_a_zone_is_no_failure_of_the_zone() {
    let lab = Lab::ready(3).await;
    lab.unschedule("orders-default-1");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Degraded").1, "NodesNotReady");
    let message = lab.message("Degraded");
    assert!(
        message.starts_with("no node serves in zone b; "),
        "{message}"
    );
}

/// Returns how many of the events have this reason.
fn count(events: &[String], reason: &str) -> usize {
    let begin = format!("{reason}: ");
    let of_it = events.iter().filter(|event| event.starts_with(&begin));
    of_it.count()
}

#[tokio::test]
async fn what_people_would_ask_about_makes_one_event_each() {
    let lab = Lab::ready(3).await;
    lab.api.take_events();
    lab.set_image("node:2");
    lab.run_times(16).await;
    let told = lab.api.take_events();
    for reason in ["RollingOut", "RolloutFinished"] {
        assert_eq!(count(&told, reason), 1, "{reason}: {told:#?}");
    }
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    for _ in 0..80 {
        let _ = lab.run().await;
        pass(1);
    }
    let told = lab.api.take_events();
    for reason in ["ScalingOut", "OperationFinished"] {
        assert_eq!(count(&told, reason), 1, "{reason}: {told:#?}");
    }
    lab.run_times(3).await;
    assert_eq!(lab.api.take_events(), Vec::<String>::new());
}

#[tokio::test]
async fn nodes_that_do_not_reach_each_other_are_no_ready_cluster() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.health.has_settled = true);
    assert_eq!(lab.cut_off(&['2']).await, "Degraded");
    let disconnected = ("False".into(), "NodesDisconnected".into());
    assert_eq!(lab.condition("Ready"), disconnected);
    let message = lab.message("Degraded");
    let first =
        "orders-default-2 does not reach 2 nodes, orders-default-0 does not reach orders-default-2";
    assert!(message.starts_with(first), "{message}");

    assert_eq!(lab.cut_off(&['1', '2']).await, "Unavailable");
    assert_eq!(lab.condition("Available"), disconnected);
    for kind in ["Ready", "Available", "Degraded"] {
        assert!(lab.message(kind).contains("DNS"), "{kind}");
    }
    assert_eq!(lab.cut_off(&[]).await, "Ready");
}

#[tokio::test]
async fn a_node_that_has_just_started_is_waited_for_without_a_warning() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.health.has_settled = !node.name.ends_with('2'));
    assert_eq!(lab.cut_off(&['2']).await, "Converging");
    assert_eq!(lab.condition("Ready").1, "Connecting");
}

#[tokio::test]
async fn a_new_cluster_is_available_once_its_nodes_reach_a_quorum() {
    let lab = Lab::new(3);
    for _ in 0..12 {
        let ids: Vec<_> = lab.nodes.0.lock().values().map(|node| node.id).collect();
        lab.every_node(|node| {
            let others = ids.iter().copied().filter(|id| *id != node.id);
            node.health.disconnected = others.collect();
            node.health.has_settled = false;
        });
        let _ = lab.run().await;
        assert_eq!(lab.condition("Available").0, "False");
    }
    assert_eq!(lab.condition("Available").1, "Connecting");
    lab.cut_off(&['2']).await;
    assert_eq!(lab.condition("Available").0, "True", "two of three do");
}

#[tokio::test]
async fn nodes_that_have_just_started_keep_a_cluster_available_but_do_not_make_it_so() {
    let lab = Lab::ready(3).await;
    for (has_settled, status) in [(false, "True"), (true, "False"), (false, "False")] {
        lab.every_node(|node| node.health.has_settled = has_settled);
        lab.cut_off(&['1', '2']).await;
        assert_eq!(lab.condition("Available").0, status);
    }
    assert_eq!(lab.cut_off(&[]).await, "Ready");
}

#[tokio::test]
async fn the_network_is_not_blamed_for_a_node_that_may_have_died() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| {
        node.health.has_settled = true;
        node.is_silent = node.name.ends_with('2');
    });
    lab.cut_off(&['2']).await;
    assert_ne!(lab.condition("Degraded").1, "NodesDisconnected");
}

#[tokio::test]
async fn a_silent_node_that_most_members_miss_does_not_serve_though_its_pod_is_ready() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.is_silent = node.name.ends_with('2'));
    lab.run().await.unwrap();
    assert_eq!(lab.condition("DisruptionAllowed").1, "NoCopyToSpare");
    assert_eq!(lab.cut_off(&['2']).await, "Degraded");
    assert_eq!(lab.condition("FullyReplicated").1, "CopiesMissing");

    lab.every_node(|node| node.is_silent = !node.name.ends_with('2'));
    lab.cut_off(&['2']).await;
    let available = lab.condition("Available").0;
    assert_ne!(available, "False", "the two others may reach each other");
}

#[tokio::test]
async fn a_partition_is_judged_by_the_owners_that_it_has_while_it_is_to_get_more() {
    let lab = Lab::from_one_copy_to_three().await;
    for _ in 0..3 {
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Available").0, "True");
    }
}

#[tokio::test]
async fn the_stricter_of_read_and_write_decides_whether_the_cluster_is_available() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.consistency.write = "3".into());
    lab.run_until("Ready").await;
    lab.api.remove("pods", "orders-default-0");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Available").1, "QuorumLost");
}

#[tokio::test]
async fn copies_that_are_still_to_be_made_crowd_no_zone() {
    let lab = Lab::from_one_copy_to_three().await;
    for _ in 0..3 {
        lab.run().await.unwrap();
        assert_eq!(lab.condition("TopologySatisfied").1, "ZonesSpread");
    }
}

#[tokio::test]
async fn only_a_cluster_that_had_a_ring_warns_of_nodes_that_do_not_serve() {
    let lab = Lab::ready(3).await;
    let warnings = || {
        let told = lab.api.take_events().into_iter();
        told.filter(|it| it.starts_with("QuorumLost") || it.starts_with("NodesNotReady"))
            .count()
    };
    assert_eq!(warnings(), 0, "founded");
    for (is_restored, expected) in [(true, 0), (false, 2)] {
        if is_restored {
            lab.edit(|cluster| cluster.status = None);
        }
        for pod in lab.pods() {
            lab.api.remove("pods", &pod);
        }
        lab.run_until("Ready").await;
        assert_eq!(warnings(), expected, "restored: {is_restored}");
    }
}

#[tokio::test]
async fn copies_that_are_still_to_be_made_are_blamed_on_no_node() {
    let lab = Lab::from_one_copy_to_three().await;
    for _ in 0..10 {
        lab.run().await.unwrap();
        if lab.condition("FullyReplicated").1 == "CopiesMissing" {
            break;
        }
    }
    let told = lab.message("FullyReplicated");
    assert!(told.contains("lack a replica; all nodes serve"), "{told}");
}

#[tokio::test]
async fn copies_that_are_not_compared_in_time_are_told() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.comparisons_overdue = u32::from(node.name.ends_with("-1")));
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("CopiesCompared"),
        ("False".into(), "ComparisonsOverdue".into())
    );
    assert_eq!(lab.condition("Ready").0, "True");
}
