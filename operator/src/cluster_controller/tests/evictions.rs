//! Tests of the PodDisruptionBudget: which nodes it lets go, and when.

use super::*;

impl Lab {
    /// Returns the members that the budget counts, and how many of them must stay.
    fn budget(&self) -> (Vec<String>, i64) {
        let budget = self.api.get("poddisruptionbudgets", "orders").unwrap();
        let spec = &budget["spec"];
        let members = &spec["selector"]["matchExpressions"][0]["values"];
        let members = serde_json::from_value(members.clone()).unwrap_or_default();
        (members, spec["minAvailable"].as_i64().unwrap())
    }

    /// Runs once more, and returns status and message of the condition `DisruptionAllowed`.
    async fn disruption(&self) -> (String, String) {
        self.run().await.unwrap();
        let conditions = self.cluster().status.unwrap().conditions;
        let found = conditions.iter().find(|it| it.type_ == "DisruptionAllowed");
        let found = found.unwrap();
        (found.status.clone(), found.message.clone())
    }

    /// Makes each of the other nodes report that `orders-default-2` needs `partitions` comparisons with it.
    fn needs_repairs(&self, partitions: u32) {
        let nodes: Vec<FakeNode> = self.nodes.0.lock().values().cloned().collect();
        let late = nodes.iter().find(|it| it.name.ends_with("-2")).unwrap().id;
        self.every_node(|node| {
            if node.id != late {
                node.health.repairs = BTreeMap::from([(late, partitions)]);
            }
        });
    }

    pub(super) fn every_node(&self, change: impl Fn(&mut FakeNode)) {
        self.nodes.0.lock().values_mut().for_each(change);
    }
}

#[tokio::test]
async fn one_member_may_go_while_all_are_whole() {
    let lab = Lab::ready(3).await;
    assert_eq!(lab.disruption().await.0, "True");
    let (members, stay) = lab.budget();
    assert_eq!(
        members,
        ["orders-default-0", "orders-default-1", "orders-default-2"]
    );
    assert_eq!(stay, 2);
}

#[tokio::test]
async fn nobody_may_go_while_a_node_mends_its_copies() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.mending = 7 * u32::from(node.name.ends_with("-1")));
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(
        message.contains("orders-default-1 repairs 7 of its replicas"),
        "{message}"
    );
    assert_eq!(lab.budget().1, 3);
    lab.every_node(|node| node.mending = 0);
    assert_eq!(lab.disruption().await.0, "True");
    assert_eq!(lab.budget().1, 2);
}

#[tokio::test]
async fn the_budget_is_closed_again_although_the_watch_has_not_shown_it_open() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.mending = 7);
    lab.run().await.unwrap();
    let lagging = Arc::new(lab.context());
    lab.every_node(|node| node.mending = 0);
    lab.run().await.unwrap();
    assert_eq!(lab.budget().1, 2);
    lab.every_node(|node| node.mending = 7);
    let run = reconcile(Arc::new(lab.cluster()), lagging);
    Box::pin(run).await.unwrap();
    assert_eq!(lab.budget().1, 3);
}

#[tokio::test]
async fn nobody_may_go_while_a_node_lacks_what_it_missed() {
    let lab = Lab::ready(3).await;
    let nodes: Vec<FakeNode> = lab.nodes.0.lock().values().cloned().collect();
    let late = nodes.iter().find(|it| it.name.ends_with("-2")).unwrap();
    lab.every_node(|node| {
        node.owes = BTreeMap::from([(late.id, 4)]);
    });
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(message.contains("12 writes that it missed"), "{message}");
}

#[tokio::test]
async fn what_nobody_kept_for_a_node_counts_although_it_stayed_ready_but_not_for_ever() {
    let lab = Lab::ready(3).await;
    let serve_until_an_hour_later = |advance: fn(i64)| {
        let mut pod = lab.api.get("pods", "orders-default-2").unwrap();
        pod["status"]["conditions"][0]["lastTransitionTime"] = json!("1970-01-01T00:00:00Z");
        lab.api.put("pods", pod);
        advance(3600);
    };
    serve_until_an_hour_later(pass);
    let nodes: Vec<FakeNode> = lab.nodes.0.lock().values().cloned().collect();
    let late = nodes.iter().find(|it| it.name.ends_with("-2")).unwrap().id;
    lab.every_node(|node| {
        if node.id != late {
            node.health.repairs = BTreeMap::from([(late, 4)]);
        }
    });
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(message.contains("8 comparisons"), "{message}");
    let missed = ("False".to_owned(), "WritesMissed".to_owned());
    assert_eq!(lab.condition("FullyReplicated"), missed);
    let node = lab.api.all::<KVNode>("kvnodes").remove(2);
    assert_eq!(node.status.unwrap().repairs_needed, 8);

    serve_until_an_hour_later(set_clock);
    lab.run().await.unwrap();
    assert_eq!(lab.budget().1, 3, "a clock that is set makes no time pass");
    lab.run().await.unwrap();

    serve_until_an_hour_later(pass);
    assert_eq!(lab.disruption().await.0, "True", "it may never be mended");
}

#[tokio::test]
async fn a_repair_is_waited_for_as_long_as_it_gets_on() {
    let lab = Lab::ready(3).await;
    let nodes: Vec<FakeNode> = lab.nodes.0.lock().values().cloned().collect();
    let late = nodes.iter().find(|it| it.name.ends_with("-2")).unwrap().id;
    for (minutes, partitions, may_go) in [
        (0, 1, "False"),
        (1, 8, "False"),
        (40, 6, "False"),
        (40, 4, "False"),
        // What is repaired from now on had been repaired before.
        (10, 8, "False"),
        (10, 5, "False"),
        (40, 4, "True"),
    ] {
        let mut pod = lab.api.get("pods", "orders-default-2").unwrap();
        pod["status"]["conditions"][0]["lastTransitionTime"] = json!("1970-01-01T00:00:00Z");
        lab.api.put("pods", pod);
        lab.every_node(|node| {
            if node.id != late {
                node.health.repairs = BTreeMap::from([(late, partitions)]);
            }
        });
        pass(minutes * 60);
        assert_eq!(lab.disruption().await.0, may_go, "{minutes}, {partitions}");
    }
}

#[tokio::test]
async fn a_repair_gets_on_although_a_new_node_has_no_pod() {
    let lab = Lab::ready(3).await;
    lab.api.refuse("pods", 403);
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    for partitions in [8, 7, 6, 5, 4] {
        let mut pod = lab.api.get("pods", "orders-default-2").unwrap();
        pod["status"]["conditions"][0]["lastTransitionTime"] = json!("1970-01-01T00:00:00Z");
        lab.api.put("pods", pod);
        lab.needs_repairs(partitions);
        pass(40 * 60);
        let _ = lab.run().await;
        assert_eq!(lab.budget().1, 3, "{partitions}");
    }
}

#[tokio::test]
async fn the_progress_of_a_repair_is_written_once_a_minute() {
    let lab = Lab::ready(3).await;
    lab.needs_repairs(13);
    lab.run().await.unwrap();
    lab.api.take_log();
    for partitions in (1..=12).rev() {
        lab.needs_repairs(partitions);
        pass(5);
        lab.run().await.unwrap();
    }
    let mut writes = lab.api.take_log();
    writes.retain(|it| it.contains("kvnodes/orders-default-2"));
    assert_eq!(writes.len(), 1, "{writes:?}");
}

#[tokio::test]
async fn nobody_may_go_while_members_do_not_reach_each_other() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.is_cut_off = node.name.ends_with("-2"));
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(
        message.contains("orders-default-2 does not reach"),
        "{message}"
    );
}

#[tokio::test]
async fn nobody_may_go_while_a_lost_disk_is_copied() {
    let lab = Lab::ready(3).await;
    lab.api.remove("persistentvolumeclaims", "orders-default-1");
    lab.api.remove("pods", "orders-default-1");
    lab.run_times(3).await;
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(message.contains("another disk"), "{message}");
    assert_eq!(lab.budget().1, 3);
}

#[tokio::test]
async fn nodes_that_join_do_not_count() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run().await.unwrap();
    let (members, stay) = lab.budget();
    assert_eq!((members.len(), stay), (3, 2));
}

#[tokio::test]
async fn what_nodes_still_go_by_counts_beside_the_spec() {
    let lab = Lab::ready(3).await;
    lab.every_node(|node| node.write = "all".into());
    let (status, message) = lab.disruption().await;
    assert_eq!(status, "False");
    assert!(message.contains("requests need every replica"), "{message}");
    lab.every_node(|node| node.write = "quorum".into());
    lab.edit(|cluster| cluster.spec.consistency.write = "all".into());
    assert_eq!(lab.disruption().await.0, "False");
}

#[tokio::test]
async fn a_third_copy_lets_a_node_go_when_it_is_there_not_when_it_is_asked_for() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.replication_factor = 2);
    lab.run_until("Ready").await;
    lab.edit(|cluster| cluster.spec.replication_factor = 3);
    assert_eq!(lab.disruption().await.0, "False");
    assert_eq!(lab.budget().1, 3);
    lab.settle().await;
    assert_eq!(lab.disruption().await.0, "True");
    assert_eq!(lab.budget().1, 2);
}

#[tokio::test]
async fn a_majority_stays_whatever_the_spec_asks_for() {
    let lab = Lab::new(3);
    lab.edit(|it| {
        it.spec.consistency.read = "one".into();
        it.spec.consistency.write = "one".into();
    });
    lab.run_until("Ready").await;
    lab.every_node(|node| (node.read, node.write) = ("one".into(), "one".into()));
    assert_eq!(lab.disruption().await.0, "True");
    lab.every_node(|node| node.mending = u32::from(node.name.ends_with("-1")));
    assert_eq!(lab.disruption().await.0, "False");
}

#[tokio::test]
async fn an_emptied_node_may_go_although_requests_need_every_replica() {
    let lab = Lab::new(2);
    lab.edit(|cluster| (cluster.spec.replication_factor, cluster.spec.partitions) = (1, 16));
    lab.run_until("Ready").await;
    let mut node = lab.api.get("kvnodes", "orders-default-1").unwrap();
    node["metadata"]["annotations"][names::DRAIN_ANNOTATION] = json!("true");
    lab.api.put("kvnodes", node);
    lab.run_times(2).await;
    assert_eq!(lab.budget().1, 2, "it still has data");
    lab.settle().await;
    lab.run().await.unwrap();
    assert_eq!(lab.budget(), (vec!["orders-default-0".to_owned()], 1));
}
