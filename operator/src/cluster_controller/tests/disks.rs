//! Tests of growing disks.

use super::*;
use crate::node_client::Room;

impl Lab {
    /// Gives all claims this status, as a storage driver does.
    fn every_disk(&self, status: &Value) {
        for mut claim in self.api.all::<Value>("persistentvolumeclaims") {
            claim["status"] = status.clone();
            self.api.put("persistentvolumeclaims", claim);
        }
    }

    /// Gives each claim the size that it asks for.
    fn grant_disks(&self) {
        for mut claim in self.api.all::<Value>("persistentvolumeclaims") {
            claim["status"] = json!({"capacity": claim["spec"]["resources"]["requests"]});
            self.api.put("persistentvolumeclaims", claim);
        }
    }

    /// Creates a claim that is left from a node which was removed.
    fn keep_a_claim(&self, size: &str) {
        let plural = "persistentvolumeclaims";
        let mut claim = self.api.get(plural, "orders-default-0").unwrap();
        claim["metadata"]["name"] = json!("orders-default-7");
        claim["metadata"]["uid"] = json!("uid-7000");
        claim["status"] = json!({"capacity": {"storage": size}});
        self.api.put(plural, claim);
    }

    /// Returns a cluster of three nodes whose disks of 10Gi may grow to 13Gi.
    async fn growing() -> Self {
        let lab = Self::new(3);
        lab.edit(|cluster| {
            let rule = json!({"max": "13Gi"});
            cluster.spec.pools[0].storage.auto_grow = serde_json::from_value(rule).unwrap();
        });
        lab.run_until("Ready").await;
        lab.every_disk(&json!({"capacity": {"storage": "10Gi"}}));
        lab.run().await.unwrap();
        lab.api.take_events();
        lab
    }

    /// Makes the file systems of all running pods wait for a restart to grow.
    fn make_disks_wait_for_restarts(&self) {
        for mut pod in self.api.all::<Value>("pods") {
            pod["metadata"]["creationTimestamp"] = json!("1970-01-01T00:00:00Z");
            self.api.put("pods", pod);
        }
        let waits = json!({
            "type": "FileSystemResizePending", "status": "True",
            "lastTransitionTime": "1970-01-01T00:01:00Z",
        });
        self.every_disk(&json!({"conditions": [waits]}));
    }

    /// Sets how full the second node's disk is.
    fn fill(&self, percent: u64) {
        for node in self.nodes.0.lock().values_mut() {
            node.percent_used = if node.name == "orders-default-1" {
                percent
            } else {
                10
            };
        }
    }

    fn sizes(&self) -> Vec<String> {
        let claims = self.api.all::<Value>("persistentvolumeclaims").into_iter();
        let size = |claim: Value| {
            let size = &claim["spec"]["resources"]["requests"]["storage"];
            size.as_str().unwrap().to_owned()
        };
        claims.map(size).collect()
    }
}

#[tokio::test]
async fn the_cluster_is_not_as_asked_for_before_its_disks_have_grown() {
    let lab = Lab::ready(3).await;
    lab.every_disk(&json!({"capacity": {"storage": "10Gi"}}));
    lab.size("20Gi");
    lab.run().await.unwrap();
    assert_eq!(lab.sizes(), ["20Gi"; 3]);
    let growing = ("False".to_owned(), "GrowingDisks".to_owned());
    assert_eq!(lab.condition("Ready"), growing);
    let message = lab.message("Ready");
    let first = "orders-default-0 has 10Gi of 20Gi, ";
    assert!(message.starts_with(first), "{message}");
    lab.every_disk(&json!({"capacity": {"storage": "20Gi"}}));
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_size_that_the_driver_cannot_give_is_told_and_can_be_taken_back() {
    let lab = Lab::ready(3).await;
    lab.size("20Gi");
    lab.run().await.unwrap();
    lab.every_disk(&json!({
        "capacity": {"storage": "10Gi"},
        "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"},
    }));
    lab.run().await.unwrap();
    let refused = ("True".to_owned(), "DiskCannotGrow".to_owned());
    assert_eq!(lab.condition("Stalled"), refused);
    assert_eq!(lab.cluster().status.unwrap().pools[0].disk_size, "10Gi");
    lab.size("10Gi");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_full_disk_gets_its_restart_although_another_full_one_lacks_writes() {
    for (mending, restarts) in [(0, 1), (1, 0)] {
        let lab = Lab::ready(3).await;
        lab.make_disks_wait_for_restarts();
        let is_full = |name: &str| name != "orders-default-0";
        let mut owes = BTreeMap::new();
        for node in lab
            .nodes
            .0
            .lock()
            .values_mut()
            .filter(|it| is_full(&it.name))
        {
            (node.health.room, node.mending) = (Room::Full, mending);
            owes.insert(node.id, 4);
        }
        lab.every_node(|node| {
            if !is_full(&node.name) {
                node.owes.clone_from(&owes);
            }
        });
        let before = lab.uids();
        pass(420);
        lab.run().await.unwrap();
        let after = lab.uids();
        assert!(after.contains(&before[0]), "it has the only whole copies");
        let gone = before.iter().filter(|uid| !after.contains(uid));
        assert_eq!(gone.count(), restarts, "mending {mending}");
    }
}

#[tokio::test]
async fn a_full_disk_gets_its_restart_although_it_lacks_writes_and_requests_need_all_copies() {
    let lab = Lab::ready(3).await;
    lab.make_disks_wait_for_restarts();
    let is_full = |node: &FakeNode| node.name == "orders-default-2";
    let full = lab
        .nodes
        .0
        .lock()
        .values()
        .find(|it| is_full(it))
        .unwrap()
        .id;
    lab.every_node(|node| {
        node.write = "all".into();
        if is_full(node) {
            node.health.room = Room::Full;
        } else {
            node.owes = BTreeMap::from([(full, 4)]);
        }
    });
    let before = lab.uids();
    pass(420);
    lab.run().await.unwrap();
    let stay: Vec<_> = before.iter().map(|it| lab.uids().contains(it)).collect();
    assert_eq!(stay, [true, true, false]);
}

#[tokio::test]
async fn a_disk_whose_growth_keeps_failing_is_told_and_holds_up_no_other() {
    let lab = Lab::growing().await;
    lab.fill(85);
    lab.run().await.unwrap();
    lab.every_disk(&json!({"capacity": {"storage": "12Gi"}}));
    let plural = "persistentvolumeclaims";
    let mut claim = lab.api.get(plural, "orders-default-2").unwrap();
    let fails = json!({
        "type": "ControllerResizeError", "status": "True", "message": "the group is full",
    });
    claim["status"] = json!({"capacity": {"storage": "10Gi"}, "conditions": [fails]});
    lab.api.put(plural, claim);
    lab.run().await.unwrap();
    assert_eq!(lab.sizes()[..2], ["13Gi"; 2]);
    assert_eq!(lab.condition("Ready").1, "GrowingDisks");
    assert!(lab.message("Ready").contains("the group is full"));
}

#[tokio::test]
async fn a_claim_whose_growth_is_refused_holds_up_no_other() {
    let lab = Lab::growing().await;
    lab.api.fix_disks("orders-default-2");
    lab.fill(85);
    for sizes in [["12Gi", "12Gi", "10Gi"], ["13Gi", "13Gi", "10Gi"]] {
        lab.run().await.unwrap();
        assert_eq!(lab.sizes(), sizes);
        assert_eq!(lab.condition("Stalled").1, "ObjectRefused");
        lab.grant_disks();
    }
}

#[tokio::test]
async fn a_growth_leaves_a_lost_disk_its_part_of_the_quota() {
    let plural = "persistentvolumeclaims";
    for (quota, first) in [(30, "10Gi"), (32, "12Gi")] {
        for lost in ["orders-default-0", "orders-default-2"] {
            let lab = Lab::growing().await;
            lab.api.limit_disks(quota);
            lab.fill(85);
            for _ in 0..2 {
                lab.run().await.unwrap();
                lab.grant_disks();
            }
            lab.delete_pod_and_claim(lost);
            lab.run().await.unwrap();
            let mut claim = lab.api.get(plural, lost).unwrap();
            claim["status"] = json!({"phase": "Pending"});
            lab.api.put(plural, claim);
            for _ in 0..3 {
                lab.run().await.unwrap();
                assert_eq!(lab.sizes(), [first, "10Gi", "10Gi"], "{quota} GiB, {lost}");
            }
        }
    }
}

#[tokio::test]
async fn new_disks_are_as_large_as_the_lost_ones_although_no_other_is_left() {
    let lab = Lab::growing().await;
    lab.fill(85);
    lab.run().await.unwrap();
    lab.grant_disks();
    lab.fill(10);
    lab.run().await.unwrap();
    for name in lab.pods() {
        lab.delete_pod_and_claim(&name);
    }
    for _ in 0..3 {
        lab.run().await.unwrap();
        assert_eq!(lab.sizes(), ["12Gi"; 3]);
    }
}

#[tokio::test]
async fn disks_grow_early_if_a_move_needs_the_room() {
    let lab = Lab::growing().await;
    lab.edit(|cluster| {
        let pool = &mut cluster.spec.pools[0];
        pool.storage.auto_grow.as_mut().unwrap().at = "90%".into();
        pool.nodes = 4;
    });
    lab.settle().await;
    lab.grant_disks();
    lab.every_node(|node| node.percent_used = 83);
    lab.run().await.unwrap();
    assert_eq!(lab.sizes(), ["10Gi"; 4]);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    for _ in 0..8 {
        lab.every_node(|node| node.idle = true);
        lab.run().await.unwrap();
    }
    assert_eq!(lab.sizes()[..3], ["12Gi"; 3]);
}

#[tokio::test]
async fn file_systems_that_grow_with_a_restart_get_one_after_the_other() {
    let lab = Lab::ready(3).await;
    lab.make_disks_wait_for_restarts();
    let before = lab.uids();
    pass(120);
    lab.run().await.unwrap();
    assert_eq!(lab.uids(), before, "most grow in use");
    pass(300);
    for _ in 0..12 {
        lab.run().await.unwrap();
        let serving = lab.nodes.0.lock().len();
        assert!(serving >= 2, "{serving} nodes serve");
    }
    let after = lab.uids();
    assert!(after.iter().all(|uid| !before.contains(uid)));
    lab.run_times(3).await;
    assert_eq!(lab.uids(), after, "once is enough");
}

#[tokio::test]
async fn full_disks_grow_by_themselves_step_by_step_and_never_beyond_the_most() {
    let lab = Lab::growing().await;
    lab.fill(85);
    lab.run().await.unwrap();
    assert_eq!(lab.sizes(), ["12Gi"; 3]);
    let told = "DisksFillUp: the disks of pool default grow from 10Gi to 12Gi: orders-default-1 is 85 % full";
    assert_eq!(lab.api.take_events(), [told]);
    // As long as the disks have not grown, no further step follows, even if a later run decides anew.
    lab.api.take_log();
    lab.run_times(3).await;
    assert_eq!(lab.sizes(), ["12Gi"; 3]);
    assert_eq!(
        (lab.api.take_log(), lab.api.take_events()),
        (vec![], vec![])
    );
    assert_eq!(lab.condition("Ready").0, "True");
    for (full, size) in [(71, "12Gi"), (80, "13Gi"), (99, "13Gi")] {
        lab.every_disk(&json!({"capacity": {"storage": lab.sizes()[0]}}));
        lab.fill(full);
        lab.run().await.unwrap();
        assert_eq!(lab.sizes(), [size; 3], "{full} % full");
    }
    let manifest = lab.cluster().spec.pools[0].storage.size.clone();
    assert_eq!(manifest, "10Gi", "it is the user's");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 4);
    lab.run().await.unwrap();
    assert_eq!(
        lab.sizes(),
        ["13Gi"; 4],
        "a new node gets what the others have"
    );
}

#[tokio::test]
async fn an_operator_that_is_killed_in_the_middle_of_a_step_grows_no_disk_twice() {
    for writes in 0..4 {
        let lab = Lab::growing().await;
        lab.fill(90);
        lab.api.limit_writes(Some(writes));
        let _ = lab.run().await;
        lab.api.limit_writes(None);
        for _ in 0..3 {
            let _ = lab.run().await;
        }
        assert_eq!(lab.sizes(), ["12Gi"; 3], "killed after {writes} writes");
    }
}

#[tokio::test]
async fn claims_that_were_kept_when_their_nodes_left_hold_up_nothing() {
    let lab = Lab::growing().await;
    lab.fill(85);
    lab.run().await.unwrap();
    lab.every_disk(&json!({"capacity": {"storage": "12Gi"}}));
    lab.keep_a_claim("10Gi");
    lab.run().await.unwrap();
    assert_eq!(lab.sizes(), ["13Gi", "13Gi", "13Gi", "12Gi"]);
    lab.size("20Gi");
    lab.run().await.unwrap();
    lab.every_disk(&json!({"capacity": {"storage": "20Gi"}}));
    lab.keep_a_claim("10Gi");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_storage_class_that_there_is_not_is_mended_by_the_right_one() {
    let lab = Lab::new(3);
    let classes = || -> Vec<Value> {
        let claims = lab.api.all::<Value>("persistentvolumeclaims").into_iter();
        claims
            .map(|claim| claim["spec"]["storageClassName"].clone())
            .collect()
    };
    let set = |class: &str| {
        lab.edit(|cluster| {
            cluster.spec.pools[0].storage.storage_class_name = Some(class.into());
        });
    };
    set("fsat");
    lab.run().await.unwrap();
    assert_eq!(classes(), ["fsat"; 3]);
    lab.every_disk(&json!({"phase": "Pending"}));
    let pods = lab.pods();
    for name in &pods {
        lab.unschedule(name);
    }
    set("fast");
    lab.run().await.unwrap();
    lab.run().await.unwrap();
    assert_eq!(classes(), ["fast"; 3]);
    // The disks can be provisioned now, so the pods get machines.
    for name in &pods {
        lab.api.remove("pods", name);
    }
    lab.run_until("Ready").await;
}

#[tokio::test]
async fn while_data_moves_only_a_node_whose_room_is_awaited_is_restarted_to_grow() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.nodes = Some(4));
    for _ in 0..8 {
        lab.every_node(|node| node.idle = true);
        lab.run().await.unwrap();
    }
    lab.make_disks_wait_for_restarts();
    let before = lab.uids();
    pass(420);
    lab.run_times(6).await;
    let after = lab.uids();
    assert_eq!(after[..3], before[..3]);
    assert_ne!(after[3], before[3]);
}
