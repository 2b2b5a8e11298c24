//! Tests of the places where nodes run: zones and machines.

use super::*;

const NODE: &str = "orders-default-3";

impl Lab {
    fn label(&self, machine: &str, zone: &str) {
        let mut object = self.api.get("nodes", machine).unwrap();
        object["metadata"]["labels"]["topology.kubernetes.io/zone"] = json!(zone);
        self.api.put("nodes", object);
    }

    /// Moves a pod to another machine than usual.
    fn place(&self, pod: &str, machine: &str) {
        let mut object = self.api.get("pods", pod).unwrap();
        object["spec"]["nodeName"] = json!(machine);
        self.api.put("pods", object);
    }

    /// Returns the machine that takes a new pod: the machines take turns, as far as they exist.
    pub(super) fn usual_machine(&self, pod: &str) -> String {
        let (_, number) = pod.rsplit_once('-').unwrap();
        let machine = format!("m{}", number.parse::<usize>().unwrap() % 3);
        let is_there = self.api.get("nodes", &machine).is_some();
        if is_there { machine } else { "m0".into() }
    }

    /// Puts all disks on the machines where their nodes run.
    fn put_disks_on_machines(&self) {
        for pod in self.api.all::<Pod>("pods") {
            let (name, machine) = (pod.name_any(), pod.spec.unwrap().node_name);
            let host =
                json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]});
            let terms = json!([{"matchExpressions": [host]}]);
            self.api.put(
                "persistentvolumes",
                json!({
                    "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
                    "spec": {
                        "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
                        "persistentVolumeReclaimPolicy": "Delete",
                    }
                }),
            );
            let mut claim = self.api.get("persistentvolumeclaims", &name).unwrap();
            claim["spec"]["volumeName"] = json!(name);
            self.api.put("persistentvolumeclaims", claim);
        }
    }

    pub(super) fn is_bound_to_a_lost_machine(&self, claim: &str) -> bool {
        let claim = self.api.get("persistentvolumeclaims", claim).unwrap();
        let volume = claim["spec"]["volumeName"].as_str();
        let volume = volume.and_then(|volume| self.api.get("persistentvolumes", volume));
        volume.is_some_and(|volume| {
            let terms = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
            let machine = &terms[0]["matchExpressions"][0]["values"][0];
            self.api.get("nodes", machine.as_str().unwrap()).is_none()
        })
    }

    /// Removes the second node's machine, and its disk with it.
    async fn lose_a_machine(&self) {
        self.put_disks_on_machines();
        self.api.remove("nodes", "m1");
        self.api.remove("pods", "orders-default-1");
        for _ in 0..4 {
            self.run().await.unwrap();
            pass(30);
        }
    }

    /// Returns the zone of each member, by the member's name.
    fn zones(&self) -> BTreeMap<String, String> {
        let nodes = self.ring().unwrap().spec.nodes.into_iter();
        nodes.map(|node| (node.name, node.zone)).collect()
    }
}

#[tokio::test]
async fn a_zone_that_was_recorded_wrong_is_set_right_in_the_ring() {
    let lab = Lab::new(3);
    lab.label("m1", "");
    lab.label("m2", "a");
    lab.run_until("Ready").await;
    let zones = |lab: &Lab| lab.zones().into_values().collect::<Vec<_>>();
    assert_eq!(zones(&lab), ["a", names::NO_ZONE, "a"]);
    lab.label("m1", "b");
    lab.label("m2", "c");
    pass(300);
    lab.settle().await;
    assert_eq!(zones(&lab), ["a", "b", "c"]);
    let node = &lab.api.all::<KVNode>("kvnodes")[1].spec;
    assert_eq!(
        (node.zone.as_deref(), node.machine.as_deref()),
        (Some("b"), Some("m1"))
    );
    // A missing label does not change a known zone.
    lab.label("m1", "");
    lab.api.remove("nodes", "m2");
    pass(300);
    lab.run().await.unwrap();
    assert_eq!(zones(&lab), ["a", "b", "c"]);
}

#[tokio::test]
async fn a_ring_that_has_lost_one_of_three_zones_is_not_called_spread() {
    let lab = Lab::ready(3).await;
    lab.label("m2", "a");
    pass(300);
    lab.settle().await;
    let too_few = ("False".to_owned(), "TooFewZones".to_owned());
    assert_eq!(lab.condition("TopologySatisfied"), too_few);
}

#[tokio::test]
async fn a_node_without_a_zone_is_named_and_proves_no_spread() {
    let lab = Lab::new(3);
    lab.label("m1", "");
    lab.run_until("Ready").await;
    let unknown = ("Unknown".to_owned(), "NoZones".to_owned());
    assert_eq!(lab.condition("TopologySatisfied"), unknown);
    let message = lab.message("TopologySatisfied");
    assert!(message.contains("orders-default-1"), "{message}");
}

#[tokio::test]
async fn an_operator_that_starts_with_its_clock_ahead_still_waits_for_a_machine() {
    let lab = Lab::ready(4).await;
    lab.lose_a_machine().await;
    set_clock(3 * 86_400);
    let watching = Watching::default();
    let lab = Lab { watching, ..lab };
    let claim = || {
        let claim = lab.api.get("persistentvolumeclaims", "orders-default-1");
        claim.map(|claim| claim["metadata"].clone())
    };
    let before = claim();
    for (seconds, stays) in [(30, true), (300, false)] {
        for _ in 0..5 {
            lab.run().await.unwrap();
            pass(seconds);
        }
        assert_eq!(claim() == before, stays, "runs {seconds} s apart");
    }
}

#[tokio::test]
async fn a_new_disk_counts_in_the_zone_where_it_came_up() {
    let lab = Lab::ready(4).await;
    assert_eq!(lab.zones()[NODE], "a");
    lab.delete_pod_and_claim(NODE);
    lab.run().await.unwrap();
    lab.place(NODE, "m1");
    for _ in 0..4 {
        lab.run().await.unwrap();
        pass(30);
    }
    let epoch = lab.ring().unwrap().spec.epoch;
    assert_eq!(epoch, 1, "the lost disk was where it was");
    pass(900);
    lab.settle().await;
    assert_eq!(lab.zones()[NODE], "b");
    assert_eq!(lab.condition("TopologySatisfied").0, "True");
}

#[tokio::test]
async fn copies_that_one_machine_has_are_told_also_while_a_node_restarts() {
    let lab = Lab::ready(3).await;
    lab.place("orders-default-1", "m0");
    lab.run().await.unwrap();
    let shared = ("False".to_owned(), "MachinesShared".to_owned());
    assert_eq!(lab.condition("TopologySatisfied"), shared);
    let message = lab.message("TopologySatisfied");
    assert!(message.starts_with("256 of 256 partitions"), "{message}");
    let names = "m0 (orders-default-0, orders-default-1)";
    assert!(message.ends_with(names), "{message}");
    lab.api.remove("pods", "orders-default-1");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("TopologySatisfied"), shared);
}

#[tokio::test]
async fn a_disk_that_went_with_its_machine_is_replaced_like_any_other() {
    let lab = Lab::ready(4).await;
    let before = lab.ring().unwrap().spec.nodes;
    lab.lose_a_machine().await;
    let gone = ("True".to_owned(), "MachineGone".to_owned());
    assert_eq!(lab.condition("Degraded"), gone);
    let message = lab.message("Degraded");
    assert!(
        message.contains("orders-default-1 went with the machine m1"),
        "{message}"
    );
    assert!(message.ends_with("replaced 900 s after that"), "{message}");
    assert_eq!(lab.ring().unwrap().spec.epoch, 1);
    pass(900);
    lab.settle().await;
    let after = lab.ring().unwrap().spec.nodes;
    let kept = after
        .iter()
        .filter(|node| before.iter().any(|it| it.id == node.id));
    assert_eq!((after.len(), kept.count()), (4, 3));
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_machine_under_another_name_keeps_its_disk() {
    let lab = Lab::ready(4).await;
    let mut renamed = lab.api.get("nodes", "m1").unwrap();
    renamed["metadata"]["name"] = json!("m1.example.internal");
    lab.api.put("nodes", renamed);
    lab.lose_a_machine().await;
    let claim = || lab.api.get("persistentvolumeclaims", "orders-default-1");
    let before = claim();
    pass(9_000);
    lab.run_times(2).await;
    assert_eq!(claim(), before);
}

#[tokio::test]
async fn a_volume_outlasts_its_claim_until_its_replicas_are_whole() {
    let lab = Lab::ready(4).await;
    lab.lose_a_machine().await;
    pass(900);
    let claim = || lab.api.get("persistentvolumeclaims", "orders-default-1");
    let policy = || {
        let mut volume = lab
            .api
            .get("persistentvolumes", "orders-default-1")
            .unwrap();
        volume["spec"]["persistentVolumeReclaimPolicy"].take()
    };
    lab.api.refuse("persistentvolumes", 403);
    lab.run().await.unwrap();
    assert!(claim().is_some() && lab.message("Stalled").contains("patch volumes"));
    lab.api.refuse_nothing();
    lab.run_times(8).await;
    assert_eq!(lab.condition("FullyReplicated").0, "False");
    assert_eq!(policy(), "Retain");
    lab.settle().await;
    assert_eq!(policy(), "Delete");
}

#[tokio::test]
async fn no_disk_is_given_up_while_another_copy_is_mended_though_writes_ask_for_all() {
    let lab = Lab::new(4);
    lab.edit(|cluster| cluster.spec.consistency.write = "all".into());
    lab.run_until("Ready").await;
    lab.every_node(|node| node.mending = u32::from(node.name.ends_with("-2")));
    lab.lose_a_machine().await;
    pass(900);
    let claim = |lab: &Lab| lab.api.get("persistentvolumeclaims", "orders-default-1");
    let before = claim(&lab);
    lab.run().await.unwrap();
    assert_eq!(claim(&lab), before, "a keyspace may ask for a quorum");
    lab.every_node(|node| node.mending = 0);
    lab.run().await.unwrap();
    assert_eq!(claim(&lab), None);
}

#[tokio::test]
async fn no_disk_is_given_up_that_may_hold_the_only_copy_of_a_keyspace_s_write() {
    let lab = Lab::ready(4).await;
    lab.every_node(|node| node.keyspace_levels = vec![["all".into(), "one".into()]]);
    lab.lose_a_machine().await;
    pass(900);
    let claim = |lab: &Lab| lab.api.get("persistentvolumeclaims", "orders-default-1");
    lab.run().await.unwrap();
    assert!(claim(&lab).is_some());
    lab.every_node(|node| node.keyspace_levels.clear());
    lab.run().await.unwrap();
    assert_eq!(claim(&lab), None);
}

#[tokio::test]
async fn an_operator_that_is_killed_while_it_gives_a_disk_up_goes_on() {
    let lab = Lab::ready(4).await;
    lab.lose_a_machine().await;
    pass(900);
    lab.api.take_log();
    lab.api.limit_writes(Some(1));
    assert!(lab.run().await.is_err());
    assert_eq!(lab.api.take_log(), ["DELETE pods/orders-default-1"]);
    lab.api.limit_writes(None);
    lab.settle().await;
    assert_eq!(lab.condition("FullyReplicated").0, "True");
}

#[tokio::test]
async fn a_machine_that_is_back_keeps_its_disk_also_at_the_last_moment() {
    let lab = Lab::ready(4).await;
    let machine = lab.api.get("nodes", "m1").unwrap();
    lab.lose_a_machine().await;
    pass(900);
    let (cluster, context) = (lab.cluster(), lab.context());
    let mut world = observe(&cluster, &context).await.unwrap();
    lab.api.put("nodes", machine);
    let accepted = accept(&cluster, &context.defaults).ok().unwrap();
    drive_membership(&accepted.cluster, &mut world, &context).await;
    for kind in ["persistentvolumeclaims", "pods"] {
        assert!(lab.api.get(kind, "orders-default-1").is_some(), "{kind}");
    }
}

#[tokio::test]
async fn a_machine_that_was_back_while_no_operator_looked_on_is_waited_for_anew() {
    let lab = Lab::ready(4).await;
    lab.lose_a_machine().await;
    pass(900);
    // The node's earlier pod ran on the machine until a moment ago.
    let mut pod = lab.api.get("pods", "orders-default-1").unwrap();
    pod["metadata"]["creationTimestamp"] = json!("1970-01-01T00:17:00Z");
    lab.api.put("pods", pod);
    let claim = |lab: &Lab| lab.api.get("persistentvolumeclaims", "orders-default-1");
    let before = claim(&lab);
    lab.run().await.unwrap();
    assert_eq!(claim(&lab), before);
    pass(900);
    lab.run().await.unwrap();
    assert_eq!(claim(&lab), None);
}

#[tokio::test]
async fn what_the_operator_may_not_see_is_no_evidence() {
    for kind in ["persistentvolumes", "nodes"] {
        let lab = Lab::ready(4).await;
        let claims: Vec<Value> = lab.api.all("persistentvolumeclaims");
        lab.api.hide(kind);
        lab.lose_a_machine().await;
        pass(9_000);
        lab.run().await.unwrap();
        lab.run().await.unwrap();
        assert_eq!(lab.ring().unwrap().spec.epoch, 1, "{kind}");
        let uid = |claim: &Value| claim["metadata"]["uid"].clone();
        let now: Vec<Value> = lab.api.all("persistentvolumeclaims");
        assert!(now.iter().map(uid).eq(claims.iter().map(uid)), "{kind}");
        let message = lab.message("Degraded");
        assert!(message.contains("may not see"), "{kind}: {message}");
    }
}

/// Returns a cluster that is to get its fourth node back, whose claim was kept and has its disk on `m3`.
async fn with_a_kept_claim() -> Lab {
    let lab = Lab::ready(4).await;
    let mut machine = lab.api.get("nodes", "m0").unwrap();
    machine["metadata"]["name"] = json!("m3");
    machine["metadata"]["labels"]["kubernetes.io/hostname"] = json!("m3");
    lab.api.put("nodes", machine);
    lab.place(NODE, "m3");
    lab.put_disks_on_machines();
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.settle().await;
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab
}

#[tokio::test]
async fn a_kept_claim_whose_machine_is_gone_is_named_and_left_to_a_person() {
    for policy in [RetentionPolicy::Retain, RetentionPolicy::Delete] {
        let lab = with_a_kept_claim().await;
        lab.edit(|cluster| cluster.spec.pools[0].storage.when_scaled = policy);
        lab.api.remove("nodes", "m3");
        for _ in 0..4 {
            lab.run().await.unwrap();
            pass(900);
        }
        let claim = lab.api.get("persistentvolumeclaims", NODE).unwrap();
        assert_eq!(claim["spec"]["volumeName"], NODE);
        let waits = lab.waits_for();
        for words in [
            "its claim is bound to a disk on the machine m3, and Kubernetes has no machine of that name",
            "`kubectl delete pvc/orders-default-3 pod/orders-default-3`",
        ] {
            assert!(waits.contains(words), "{waits}");
        }
        lab.api.remove("persistentvolumeclaims", NODE);
        lab.api.remove("pods", NODE);
        lab.settle().await;
        assert_eq!(lab.members().len(), 4);
    }
}

#[tokio::test]
async fn a_machine_that_goes_before_its_node_has_joined_is_named_too() {
    let lab = with_a_kept_claim().await;
    lab.edit(|cluster| cluster.spec.approval = Approval::Manual);
    lab.run().await.unwrap();
    lab.place(NODE, "m3");
    lab.run().await.unwrap();
    lab.api.remove("nodes", "m3");
    lab.api.remove("pods", NODE);
    lab.run_times(3).await;
    let status = lab.api.get("kvnodes", NODE).unwrap()["status"].take();
    assert!(status["machineGoneSince"].is_string(), "{status}");
    let problem = status["problem"].as_str().unwrap();
    assert!(problem.contains("a disk on the machine m3"), "{problem}");
}

#[tokio::test]
async fn nobody_is_told_to_delete_a_kept_claim_whose_machine_may_be_there() {
    for hidden in [None, Some("persistentvolumes"), Some("nodes")] {
        let lab = with_a_kept_claim().await;
        lab.run().await.unwrap();
        lab.unschedule(NODE);
        let mut pod = lab.api.get("pods", NODE).unwrap();
        pod["spec"]["nodeName"].take();
        lab.api.put("pods", pod);
        if let Some(kind) = hidden {
            lab.api.hide(kind);
        }
        pass(5);
        lab.run().await.unwrap();
        let waits = lab.waits_for();
        assert!(!waits.contains("kubectl delete"), "{waits}");
        assert_eq!(waits.contains("may not see"), hidden.is_some(), "{waits}");
    }
}

#[tokio::test]
async fn nobody_is_told_to_delete_the_claim_of_a_member() {
    for lost in [None, Some(("kvnodes", "orders-default-1"))] {
        let lab = Lab::ready(4).await;
        lab.lose_a_machine().await;
        if let Some((kind, name)) = lost {
            lab.api.remove(kind, name);
        }
        lab.run().await.unwrap();
        let node = lab.api.get("kvnodes", "orders-default-1").unwrap();
        let problem = node["status"]["problem"].as_str().unwrap();
        assert!(!problem.contains("kubectl delete"), "{problem}");
    }
}
