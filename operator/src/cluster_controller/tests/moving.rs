//! Tests of changes of a founded ring.

use super::*;

impl Lab {
    /// Runs the loop, the kubelet and garbage collection, once a second, until the ring is as the spec asks.
    pub(super) async fn settle(&self) {
        for _ in 0..200 {
            let _ = self.run().await;
            self.collect_garbage();
            pass(1);
            let status = self.cluster().status.unwrap();
            if status.operation.is_none() && self.condition("Ready").0 == "True" {
                return;
            }
        }
        panic!("does not settle: {:#?}", self.cluster().status);
    }

    pub(super) fn members(&self) -> Vec<String> {
        let nodes = self.ring().unwrap().spec.nodes;
        let mut names: Vec<String> = nodes.into_iter().map(|node| node.name).collect();
        names.sort_unstable();
        names
    }

    pub(super) fn pods(&self) -> Vec<String> {
        let pods = self.api.all::<Pod>("pods");
        pods.iter().map(ResourceExt::name_any).collect()
    }

    fn scale(&self, nodes: i32) {
        self.edit(|cluster| cluster.spec.nodes = Some(nodes));
    }

    fn operation(&self) -> crate::crd::Operation {
        self.cluster().status.unwrap().operation.unwrap()
    }
}

fn names(nodes: i32) -> Vec<String> {
    (0..nodes)
        .map(|node| format!("orders-default-{node}"))
        .collect()
}

#[tokio::test]
async fn nodes_join_and_leave() {
    let lab = Lab::ready(3).await;
    lab.scale(5);
    lab.run().await.unwrap();
    let operation = lab.operation();
    assert_eq!(operation.r#type, OperationType::ScaleOut);
    assert_eq!(operation.phase, "StartingNodes");
    assert_eq!(lab.condition("Degraded").0, "False", "nothing is lost");
    assert_eq!(
        lab.condition("Progressing"),
        ("True".into(), "ScalingOut".into())
    );
    lab.settle().await;
    assert_eq!((lab.members(), lab.pods()), (names(5), names(5)));
    assert_eq!(lab.cluster().status.unwrap().ready, "5/5");

    lab.scale(4);
    lab.run().await.unwrap();
    assert_eq!(lab.operation().r#type, OperationType::ScaleIn);
    let leaver = lab.api.get("kvnodes", "orders-default-4").unwrap();
    assert_eq!(leaver["spec"]["desiredState"], "Draining");
    lab.settle().await;
    assert_eq!((lab.members(), lab.pods()), (names(4), names(4)));
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!(claims, 5, "whenScaled is Retain");
    for node in lab.api.all::<KVNode>("kvnodes") {
        assert_eq!(node.spec.desired_state, DesiredNodeState::Active);
    }
}

#[tokio::test]
async fn the_claim_of_a_node_that_left_empty_goes_if_that_is_wanted() {
    let lab = Lab::ready(4).await;
    lab.edit(|c| c.spec.pools[0].storage.when_scaled = RetentionPolicy::Delete);
    lab.scale(3);
    lab.settle().await;
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!((lab.members(), claims), (names(3), 3));
}

/// A node has copies but no placement after a person has removed its `placement.json`.
#[tokio::test]
async fn a_claim_stays_whose_node_has_copies_but_no_placement() {
    let lab = Lab::ready(3).await;
    lab.edit(|c| c.spec.pools[0].storage.when_scaled = RetentionPolicy::Delete);
    lab.edit(|cluster| cluster.spec.approval = Approval::Manual);
    lab.scale(4);
    lab.run_times(4).await;
    lab.every_node(|node| node.copies_aside = u32::from(node.placement.is_none()));
    lab.scale(3);
    lab.settle().await;
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!((lab.pods(), claims), (names(3), 4));
}

#[tokio::test]
async fn no_copy_is_called_missing_that_was_dropped_as_the_spec_asks() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.replication_factor = 2);
    for _ in 0..20 {
        lab.run().await.unwrap();
        let message = lab.message("FullyReplicated");
        assert_eq!(lab.condition("FullyReplicated").0, "True", "{message}");
    }
    let ring = lab.ring().unwrap().spec;
    assert!(ring.epoch > 8, "some copies have been dropped");
}

#[tokio::test]
async fn a_move_that_stalls_does_not_hide_that_a_replacement_needs_approval() {
    let lab = Lab::ready(4).await;
    lab.every_node(|node| node.idle = true);
    lab.scale(5);
    lab.run().await.unwrap();
    lab.every_node(|node| node.idle = true);
    lab.run_times(8).await;
    lab.edit(|cluster| cluster.spec.approval = Approval::Manual);
    lab.delete_pod_and_claim("orders-default-2");
    lab.run_times(3).await;
    pass(1000);
    lab.run_times(3).await;
    let operation = lab.operation();
    assert_eq!(operation.phase, "Moving");
    assert!(lab.message("Stalled").contains(&operation.plan.unwrap().id));
    let degraded = lab.message("Degraded");
    assert!(degraded.contains("once the plan is approved"), "{degraded}");
}

#[tokio::test]
async fn a_retained_disk_joins_again() {
    let lab = Lab::ready(4).await;
    let before: BTreeSet<String> = lab
        .ring()
        .unwrap()
        .spec
        .nodes
        .into_iter()
        .map(|it| it.id)
        .collect();
    lab.scale(3);
    lab.settle().await;
    lab.scale(4);
    lab.settle().await;
    let after: BTreeSet<String> = lab
        .ring()
        .unwrap()
        .spec
        .nodes
        .into_iter()
        .map(|it| it.id)
        .collect();
    assert_eq!((lab.members(), after), (names(4), before));
}

#[tokio::test]
async fn killed_after_any_number_of_writes_it_scales_all_the_same() {
    for writes in (0..40).step_by(3) {
        let lab = Lab::ready(3).await;
        lab.scale(4);
        lab.api.limit_writes(Some(writes));
        for _ in 0..12 {
            let _ = lab.run().await;
            pass(1);
        }
        lab.api.limit_writes(None);
        lab.scale(3);
        lab.settle().await;
        assert_eq!(
            (lab.members(), lab.pods()),
            (names(3), names(3)),
            "{writes}"
        );
    }
}

#[tokio::test]
async fn a_lost_disk_is_replaced_when_its_time_is_over() {
    let lab = Lab::ready(4).await;
    let lost = lab.ring().unwrap().spec.nodes;
    let lost = lost
        .iter()
        .find(|node| node.name == "orders-default-1")
        .unwrap()
        .id
        .clone();
    lab.delete_pod_and_claim("orders-default-1");
    for _ in 0..6 {
        lab.run().await.unwrap();
        pass(30);
    }
    assert_eq!(
        lab.condition("Degraded"),
        ("True".into(), "NodeReplaced".into())
    );
    let (message, when) = (lab.message("Degraded"), "it is replaced 900 s after that");
    assert!(
        message.contains(when) && message.contains(&lost),
        "{message}"
    );
    assert_eq!(lab.ring().unwrap().spec.epoch, 1);
    pass(900);
    let mut reasons = Vec::new();
    while lab.condition("FullyReplicated").1 == "CopiesMissing" && reasons.len() < 200 {
        let (status, reason) = lab.condition("Degraded");
        assert_eq!(status, "True", "after {reasons:?}");
        assert_eq!(lab.cluster().status.unwrap().summary, "Degraded");
        reasons.push(reason);
        let _ = lab.run().await;
        pass(1);
    }
    assert!(reasons.contains(&"CopiesMissing".to_owned()), "{reasons:?}");
    lab.settle().await;
    assert_eq!(lab.members(), names(4));
    let nodes = lab.ring().unwrap().spec.nodes;
    assert!(nodes.iter().all(|node| node.id != lost));
    assert_eq!(lab.condition("Degraded").0, "False");
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_clock_that_was_set_back_holds_no_replacement_up() {
    const YEAR: i64 = 365 * 24 * 3600;
    pass(YEAR);
    let lab = Lab::ready(4).await;
    lab.delete_pod_and_claim("orders-default-1");
    lab.run_times(3).await;
    pass(-YEAR);
    lab.run().await.unwrap();
    pass(900);
    lab.settle().await;
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_clock_that_was_set_forward_gives_no_disk_up() {
    let lab = Lab::ready(4).await;
    lab.delete_pod_and_claim("orders-default-1");
    lab.run_times(3).await;
    set_clock(3600);
    for _ in 0..6 {
        lab.run().await.unwrap();
        pass(30);
    }
    assert_eq!(lab.ring().unwrap().spec.epoch, 1);
    pass(900);
    lab.settle().await;
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_plan_waits_for_its_approval() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.approval = Approval::Manual);
    lab.scale(4);
    lab.run_times(4).await;
    let plan = lab.operation().plan.unwrap();
    // There is only one other node in the fourth node's zone, and it holds a copy of everything.
    assert_eq!(plan.moves, Some(128));
    assert_eq!(plan.pairs, ["orders-default-0 -> orders-default-3: 128"]);
    assert_eq!(
        lab.condition("Stalled"),
        ("True".into(), "AwaitingApproval".into())
    );
    assert_eq!(lab.ring().unwrap().spec.epoch, 1);
    lab.edit(|cluster| {
        let note = (names::APPROVE_ANNOTATION.to_owned(), plan.id.clone());
        cluster.metadata.annotations = Some(BTreeMap::from([note]));
    });
    lab.settle().await;
    assert_eq!(lab.members(), names(4));
    lab.run().await.unwrap();
    let notes = lab.cluster().metadata.annotations.unwrap_or_default();
    let is_left = notes.contains_key(names::APPROVE_ANNOTATION);
    assert!(!is_left, "the next change needs another approval");
}

#[tokio::test]
async fn the_metrics_tell_a_plan_that_only_waits_for_approval_from_a_fault() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.approval = Approval::Manual);
    lab.scale(4);
    lab.run_times(4).await;
    let only_waits = async || {
        let context = Arc::new(lab.context());
        let _ = Box::pin(reconcile(Arc::new(lab.cluster()), context.clone())).await;
        let sample = r#"kvcluster="orders",reason="AwaitingApproval"} 1"#;
        context.metrics.text().contains(sample)
    };
    assert!(only_waits().await);
    lab.api.refuse("services", 422);
    lab.api.remove("services", "orders");
    assert!(!only_waits().await);
    assert_eq!(lab.condition("Stalled").1, "ObjectRefused");
    assert!(lab.message("Stalled").contains("AwaitingApproval"));
}

#[tokio::test]
async fn an_approval_that_nobody_needs_is_left_alone() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| {
        let note = (names::APPROVE_ANNOTATION.to_owned(), "1234abcd".to_owned());
        cluster.metadata.annotations = Some(BTreeMap::from([note]));
    });
    for (approval, is_left) in [(Approval::Automatic, true), (Approval::Manual, false)] {
        lab.edit(|cluster| cluster.spec.approval = approval);
        lab.run().await.unwrap();
        let notes = lab.cluster().metadata.annotations.unwrap_or_default();
        assert_eq!(notes.contains_key(names::APPROVE_ANNOTATION), is_left);
    }
}

#[tokio::test]
async fn figures_are_written_every_five_seconds_and_epochs_once_a_run() {
    let lab = Lab::ready(3).await;
    lab.scale(4);
    lab.run_times(4).await;
    assert_eq!(lab.operation().phase, "Moving");
    for node in lab.nodes.0.lock().values() {
        let takes_part = ["orders-default-0", "orders-default-3"].contains(&node.name.as_str());
        let rate = if takes_part { 50 << 20 } else { 0 };
        assert_eq!(node.rate, rate, "{} was told its rate", node.name);
    }
    lab.api.take_log();
    let epoch = lab.ring().unwrap().spec.epoch;
    for _ in 0..5 {
        lab.run().await.unwrap();
        pass(1);
    }
    let log = lab.api.take_log();
    let count = |what: &str| log.iter().filter(|line| line.contains(what)).count();
    assert_eq!(count("PUT kvrings/orders"), 5);
    assert_eq!(lab.ring().unwrap().spec.epoch, epoch + 5);
    assert!(count("PATCH kvclusters/orders") <= 1, "{log:?}");
    assert!(count("PATCH kvnodes") <= 4, "{log:?}");
}

#[tokio::test]
async fn a_node_that_does_nothing_for_its_moves_is_named() {
    let lab = Lab::ready(3).await;
    lab.scale(4);
    lab.run().await.unwrap();
    lab.every_node(|node| node.idle = node.name == "orders-default-3");
    for _ in 0..8 {
        lab.run().await.unwrap();
        pass(5);
    }
    let operation = lab.operation();
    let waits = operation.waiting_for.unwrap();
    assert!(
        waits.contains("orders-default-3 has not made its vnode"),
        "{waits}"
    );
    assert!(operation.cancellable);
    lab.scale(3);
    lab.settle().await;
    assert_eq!(lab.members(), names(3));
    assert_eq!(lab.api.all::<Pod>("pods").len(), 3);
}

#[tokio::test]
async fn an_annotated_node_is_emptied() {
    let lab = Lab::ready(4).await;
    let mut node = lab.api.get("kvnodes", "orders-default-2").unwrap();
    node["metadata"]["annotations"] = json!({names::DRAIN_ANNOTATION: "true"});
    lab.api.put("kvnodes", node);
    lab.settle().await;
    // What nodes hold is reported by the run after the last change.
    lab.run().await.unwrap();
    let nodes = lab.api.all::<KVNode>("kvnodes");
    assert_eq!(nodes[2].spec.desired_state, DesiredNodeState::Draining);
    assert_eq!(nodes[2].status.as_ref().unwrap().vnodes, 0);
    assert_eq!(lab.members(), names(4));
}

#[tokio::test]
async fn a_destroyed_disk_that_the_ring_does_not_have_is_told() {
    let lab = Lab::ready(4).await;
    lab.delete_pod_and_claim("orders-default-1");
    lab.run_times(4).await;
    let node = lab.api.all::<KVNode>("kvnodes").remove(1);
    let (empty, mistyped) = (node.spec.node_id.unwrap(), Uuid::max());
    let name = |ids: String| {
        let note = (names::DESTROYED_ANNOTATION.to_owned(), ids);
        lab.edit(|cluster| cluster.metadata.annotations = Some(BTreeMap::from([note])));
    };
    name(format!("{empty},{mistyped}"));
    lab.api.take_events();
    for _ in 0..3 {
        lab.run().await.unwrap();
        let message = lab.message("Degraded");
        let both = format!("{empty} (the present disk of orders-default-1), {mistyped}");
        assert!(message.contains(&both), "{message}");
    }
    let mut told = lab.api.take_events();
    told.retain(|event| event.starts_with("UnknownDisk: "));
    assert_eq!(told.len(), 1, "{told:?}");
    assert_eq!(lab.condition("Stalled").0, "False");

    name(lab.ring().unwrap().spec.nodes.remove(0).id);
    pass(60);
    lab.run().await.unwrap();
    let message = lab.message("Degraded");
    assert!(!message.contains(names::DESTROYED_ANNOTATION), "{message}");
}

impl Lab {
    /// Returns the identity of the ring's member of this name.
    fn identity_of_member(&self, name: &str) -> String {
        let mut members = self.ring().unwrap().spec.nodes.into_iter();
        members.find(|member| member.name == name).unwrap().id
    }

    fn name_as_destroyed(&self, ids: &str) {
        self.edit(|cluster| {
            let notes = cluster.annotations_mut();
            notes.insert(names::DESTROYED_ANNOTATION.to_owned(), ids.to_owned());
        });
    }

    fn named_as_destroyed(&self) -> Option<String> {
        let cluster = self.cluster();
        cluster
            .annotations()
            .get(names::DESTROYED_ANNOTATION)
            .cloned()
    }
}

#[tokio::test]
async fn a_disk_that_answers_after_it_was_named_as_destroyed_outlasts_a_restart() {
    let lab = Lab::ready(4).await;
    let before = lab.ring().unwrap().spec;
    lab.name_as_destroyed(&lab.identity_of_member("orders-default-0"));
    lab.api.take_events();
    lab.run().await.unwrap();
    assert_eq!(lab.named_as_destroyed(), None);
    let told = lab.api.take_events();
    let tells = |it: &String| it.starts_with("DiskAnswers: ") && it.contains("orders-default-0");
    assert!(told.iter().any(tells), "{told:?}");
    lab.api.remove("pods", "orders-default-0");
    lab.settle().await;
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn a_name_that_was_taken_out_does_not_count_although_the_watch_still_shows_it() {
    let lab = Lab::ready(4).await;
    let before = lab.ring().unwrap().spec;
    lab.name_as_destroyed(&lab.identity_of_member("orders-default-0"));
    let lagging = Arc::new(lab.cluster());
    lab.run().await.unwrap();
    lab.api.remove("pods", "orders-default-0");
    lab.kubelet();
    for _ in 0..3 {
        let run = reconcile(lagging.clone(), Arc::new(lab.context()));
        Box::pin(run).await.unwrap();
    }
    assert_eq!(lab.ring().unwrap().spec, before);
}

#[tokio::test]
async fn a_lost_disk_that_is_named_beside_one_that_answers_is_replaced_at_once() {
    let lab = Lab::ready(4).await;
    let live = lab.identity_of_member("orders-default-0");
    let lost = lab.identity_of_member("orders-default-1");
    lab.delete_pod_and_claim("orders-default-1");
    lab.run_times(4).await;
    lab.name_as_destroyed(&format!("{live}, {lost}"));
    lab.settle().await;
    assert_eq!(lab.identity_of_member("orders-default-0"), live);
    assert_ne!(lab.identity_of_member("orders-default-1"), lost);
    assert_eq!(lab.named_as_destroyed(), Some(lost));
}

#[tokio::test]
async fn a_disk_does_not_count_as_destroyed_while_its_pod_is_ready() {
    let lab = Lab::ready(4).await;
    let before = lab.ring().unwrap().spec;
    lab.every_node(|node| node.is_silent = node.name == "orders-default-0");
    lab.name_as_destroyed(&lab.identity_of_member("orders-default-0"));
    lab.run_times(3).await;
    assert_eq!(lab.ring().unwrap().spec, before);
    assert!(
        lab.named_as_destroyed().is_some(),
        "its machine may be dead"
    );
    lab.every_node(|node| node.is_silent = false);
    lab.run().await.unwrap();
    assert_eq!(lab.named_as_destroyed(), None);
}
