//! Tests of how changes of the spec reach running nodes.

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::*;

impl Lab {
    /// Returns a cluster of three nodes on `node:1`, one of which has tried `broken:1` without success.
    async fn halted() -> Self {
        let lab = Self::ready(3).await;
        lab.set_image("node:1");
        lab.run_until("Ready").await;
        lab.set_image("broken:1");
        lab.run_times(8).await;
        lab
    }

    fn live_pods(&self) -> Vec<Pod> {
        self.api.all("pods")
    }

    pub(super) fn images(&self) -> Vec<String> {
        let pods = self.live_pods();
        pods.iter().map(|pod| image(pod).to_owned()).collect()
    }

    pub(super) fn uids(&self) -> Vec<Option<String>> {
        self.live_pods().iter().map(ResourceExt::uid).collect()
    }

    /// Takes a pod from its machine, as if no other machine could take it.
    pub(super) fn unschedule(&self, name: &str) {
        let mut pod = self.api.get("pods", name).unwrap();
        let condition = json!({"type": "PodScheduled", "status": "False", "message": "0/3 nodes"});
        pod["status"] = json!({"phase": "Pending", "conditions": [condition]});
        self.api.put("pods", pod);
    }

    /// Returns the configuration that a pod's container reads when it starts.
    fn configuration(&self, pod: &Pod) -> Value {
        let volumes = pod.spec.as_ref().unwrap().volumes.iter().flatten();
        let mut maps = volumes.filter_map(|volume| volume.config_map.as_ref());
        let map = self.api.get("configmaps", &maps.next().unwrap().name);
        map.unwrap()["data"].clone()
    }

    /// Runs until a node has got `node:2`, and returns its name.
    async fn first_with_another_image(&self) -> String {
        self.set_image("node:2");
        loop {
            self.run().await.unwrap();
            let mut pods = self.live_pods().into_iter();
            if let Some(pod) = pods.find(|pod| image(pod) == "node:2") {
                return pod.name_any();
            }
        }
    }

    /// Runs until the last node has got `node:2`, and returns its name.
    async fn last_with_another_image(&self) -> String {
        self.set_image("node:2");
        let mut last = String::new();
        while self.images() != ["node:2"; 3] {
            let mut pods = self.live_pods().into_iter();
            if let Some(pod) = pods.find(|pod| image(pod) != "node:2") {
                last = pod.name_any();
            }
            self.run().await.unwrap();
        }
        last
    }

    /// Lets the process of a pod end again and again, and runs once more.
    pub(super) async fn crash(&self, name: &str) {
        self.show_crashes(name);
        pass(60);
        self.run().await.unwrap();
    }

    /// Gives a pod the status of one whose process ends again and again. It lasts for one run.
    pub(super) fn show_crashes(&self, name: &str) {
        let mut pod = self.api.get("pods", name).unwrap();
        pod["status"] = json!({"phase": "Running", "containerStatuses": [{
            "name": "node", "image": "node:2", "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        }]});
        self.api.put("pods", pod);
    }

    /// Lets the machine refuse a pod that has just been made, and runs once more without the kubelet.
    async fn refuse_pod(&self, name: &str) {
        let mut pod = self.api.get("pods", name).unwrap();
        pod["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
        pod["status"] = json!({"phase": "Failed", "reason": "SysctlForbidden"});
        self.api.put("pods", pod);
        self.run_without_kubelet().await;
    }

    pub(super) fn set_image(&self, image: &str) {
        self.edit(|cluster| cluster.spec.image = Some(image.into()));
    }
}

#[tokio::test]
async fn a_changed_image_reaches_one_node_after_the_other() {
    let lab = Lab::ready(3).await;
    lab.set_image("node:2");
    let mut with_new = Vec::new();
    for _ in 0..12 {
        lab.run().await.unwrap();
        let serving = lab.nodes.0.lock().len();
        assert!(serving >= 2, "{serving} nodes serve");
        with_new.push(lab.images().iter().filter(|it| *it == "node:2").count());
    }
    assert_eq!(with_new.last(), Some(&3));
    assert!(
        with_new.windows(2).all(|two| two[1] <= two[0] + 1),
        "{with_new:?}"
    );
    assert_eq!(lab.condition("Ready").0, "True");
    let kept: Vec<ConfigMap> = lab.api.all("configmaps");
    assert_eq!(kept.len(), 2, "what all nodes have, and the default image");
}

#[tokio::test]
async fn a_spec_that_names_an_image_no_longer_brings_the_default_back() {
    let lab = Lab::ready(3).await;
    let release = |image: Option<&str>, read: &str| {
        lab.edit(|cluster| {
            cluster.spec.image = image.map(str::to_owned);
            cluster.spec.consistency.read = read.into();
        });
    };
    release(Some("node:2"), "one");
    lab.run_until("Ready").await;
    lab.run().await.unwrap();
    assert_eq!(lab.images(), ["node:2"; 3]);
    release(None, "quorum");
    lab.run_until("Ready").await;
    lab.run().await.unwrap();
    assert_eq!(lab.images(), ["node:1"; 3]);
    let kept: Vec<ConfigMap> = lab.api.all("configmaps");
    assert_eq!(kept.len(), 1, "what no node has any more is deleted");
}

#[tokio::test]
async fn while_it_lasts_the_cluster_is_not_ready() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.consistency.read = "one".into());
    lab.run().await.unwrap();
    let rolling = ("False".to_owned(), "RollingOut".to_owned());
    assert_eq!(lab.condition("Ready"), rolling);
    assert_eq!(lab.cluster().status.unwrap().summary, "Changing");
    assert_eq!(lab.condition("Available").0, "True");
}

#[tokio::test]
async fn a_broken_image_stops_at_the_first_node_and_the_old_one_mends_it() {
    let lab = Lab::halted().await;
    let before = lab.uids();
    let broken = lab.images().iter().filter(|it| *it == "broken:1").count();
    assert_eq!(broken, 1);
    let halted = ("True".to_owned(), "RolloutHalted".to_owned());
    assert_eq!(lab.condition("Stalled"), halted);
    assert_eq!(lab.condition("Available").0, "True");
    // Another pod that is lost now comes back as it was.
    let pods = lab.live_pods();
    let well = pods.iter().find(|pod| image(pod) == "node:1").unwrap();
    lab.api.remove("pods", &well.name_any());
    lab.run().await.unwrap();
    lab.run().await.unwrap();
    let well = lab.api.get("pods", &well.name_any()).unwrap();
    assert_eq!(well["spec"]["containers"][0]["image"], "node:1");
    lab.set_image("node:1");
    lab.run_until("Ready").await;
    assert_eq!(lab.images(), ["node:1"; 3]);
    let same = before.iter().filter(|uid| lab.uids().contains(uid));
    assert_eq!(same.count(), 1, "the third was never touched");
}

#[tokio::test]
async fn a_node_that_runs_and_is_never_ready_stops_the_rollout_too() {
    let lab = Lab::ready(3).await;
    let name = lab.first_with_another_image().await;
    for (seconds, is_stalled) in [(0, "False"), (600, "True")] {
        let mut pod = lab.api.get("pods", &name).unwrap();
        pod["status"]["conditions"] = json!([{
            "type": "Ready", "status": "False", "lastTransitionTime": "1970-01-01T00:00:00Z",
        }]);
        lab.api.put("pods", pod);
        pass(seconds);
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Stalled").0, is_stalled);
    }
    assert_eq!(lab.condition("Stalled").1, "RolloutHalted");
    let new = lab.images().iter().filter(|it| *it == "node:2").count();
    assert_eq!(new, 1);
}

#[tokio::test]
async fn pods_that_their_machine_refuses_stop_the_rollout_too() {
    let lab = Lab::ready(3).await;
    let name = lab.first_with_another_image().await;
    for (seconds, is_stalled) in [(0, "False"), (59, "False"), (1, "True")] {
        pass(seconds);
        lab.refuse_pod(&name).await;
        assert_eq!(lab.condition("Stalled").0, is_stalled);
    }
    assert_eq!(lab.condition("Stalled").1, "RolloutHalted");
    let new = lab.images().iter().filter(|it| *it == "node:2").count();
    assert_eq!(new, 1);
}

#[tokio::test]
async fn a_node_whose_pod_is_refused_follows_a_corrected_spec_though_another_is_away() {
    let lab = Lab::ready(3).await;
    let name = lab.first_with_another_image().await;
    let other = lab.pods().into_iter().find(|other| *other != name);
    lab.unschedule(&other.unwrap());
    lab.set_image("node:3");
    lab.refuse_pod(&name).await;
    assert!(lab.api.get("pods", &name).is_none());
    lab.run_without_kubelet().await;
    let pod = lab.api.get("pods", &name).unwrap();
    assert_eq!(pod["spec"]["containers"][0]["image"], "node:3");
}

#[tokio::test]
async fn a_pod_comes_back_from_what_was_kept_whatever_the_operator_would_make_now() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    let mut kept = lab.api.all::<Value>("configmaps").remove(0);
    let pod = kept["data"]["pod.json"].as_str().unwrap();
    let earlier = pod.replace(
        "\"terminationGracePeriodSeconds\":63",
        "\"terminationGracePeriodSeconds\":99",
    );
    assert_ne!(pod, earlier);
    kept["data"]["pod.json"] = json!(earlier);
    lab.api.put("configmaps", kept);
    lab.run().await.unwrap();
    assert_eq!(lab.uids(), before, "a later operator touches no pod");
    lab.api.remove("pods", "orders-default-1");
    lab.run().await.unwrap();
    let pod = lab.api.get("pods", "orders-default-1").unwrap();
    assert_eq!(pod["spec"]["terminationGracePeriodSeconds"], 99);
}

#[tokio::test]
async fn a_paused_rollout_touches_no_further_node() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.edit(|cluster| {
        cluster.spec.rollout.paused = true;
        cluster.spec.rollout.restart = Some("now".into());
    });
    lab.run_times(3).await;
    assert_eq!(lab.uids(), before);
    lab.edit(|cluster| cluster.spec.rollout.paused = false);
    lab.run_until("Ready").await;
    assert!(before.iter().all(|uid| !lab.uids().contains(uid)));
}

#[tokio::test]
async fn the_same_amount_written_otherwise_restarts_nobody() {
    let lab = Lab::new(3);
    let write = |amount: &str| {
        lab.edit(|cluster| {
            let requests = &mut cluster.spec.pools[0].resources.requests;
            requests.insert("cpu".into(), Quantity(amount.into()));
        });
    };
    write("1000m");
    lab.run_until("Ready").await;
    let before = lab.uids();
    write("1");
    lab.run_times(3).await;
    assert_eq!(lab.condition("Ready").0, "True");
    assert_eq!(lab.uids(), before);
    write("2");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Ready").1, "RollingOut");
}

#[tokio::test]
async fn where_every_copy_is_always_needed_nodes_are_restarted_all_the_same() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.consistency.write = "all".into());
    lab.run_until("Ready").await;
    lab.set_image("node:2");
    lab.run_times(12).await;
    assert_eq!(lab.images(), ["node:2"; 3]);
}

#[tokio::test]
async fn a_pod_that_kubernetes_refuses_costs_no_node() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.api.refuse("pods", 422);
    lab.set_image("node:2");
    lab.run_times(4).await;
    assert_eq!(lab.uids(), before);
    assert_eq!(lab.condition("Stalled").0, "True");
    // A pod that is lost in the meantime comes back as soon as the spec is correct.
    lab.api.remove("pods", "orders-default-0");
    let _ = lab.run().await;
    lab.edit(|cluster| cluster.spec.image = None);
    lab.api.refuse_nothing();
    lab.run_until("Ready").await;
    let same = before.iter().filter(|uid| lab.uids().contains(uid));
    assert_eq!(same.count(), 2, "the others were never touched");
}

#[tokio::test]
async fn while_another_node_is_away_a_corrected_spec_is_followed_all_the_same() {
    let lab = Lab::halted().await;
    let broken = |pod: &Pod| image(pod) == "broken:1";
    let well = lab.live_pods().into_iter().find(|pod| !broken(pod));
    // The pod's machine is gone, and no other machine takes it.
    lab.unschedule(&well.unwrap().name_any());
    lab.set_image("node:1");
    lab.run_times(4).await;
    assert!(!lab.live_pods().iter().any(broken));
}

#[tokio::test]
async fn a_node_that_is_never_ready_follows_a_corrected_spec_though_another_is_away() {
    for corrected in ["node:3", "node:1"] {
        follows_though_another_is_away(corrected).await;
    }
}

/// Checks that a node that is never ready with `node:2` is restarted for another image. All served with `node:1`.
async fn follows_though_another_is_away(corrected: &str) {
    let (lab, since) = (Lab::ready(3).await, CLOCK.get().to_string());
    lab.set_image("node:1");
    lab.run_until("Ready").await;
    let late = lab.first_with_another_image().await;
    let away = lab.pods().into_iter().find(|other| *other != late);
    let away = away.unwrap();
    for (name, deleted) in [(&late, None), (&away, Some(&since))] {
        let mut pod = lab.api.get("pods", name).unwrap();
        pod["metadata"]["deletionTimestamp"] = json!(deleted);
        pod["status"]["conditions"] = json!([{
            "type": "Ready", "status": "False", "lastTransitionTime": since,
        }]);
        lab.api.put("pods", pod);
    }
    lab.every_node(|node| node.is_silent = [&late, &away].contains(&&node.name));
    lab.set_image(corrected);
    for (seconds, is_there) in [(599, true), (1, false)] {
        pass(seconds);
        lab.run_without_kubelet().await;
        let is_left = lab.api.get("pods", &late).is_some();
        assert_eq!(is_left, is_there, "{corrected}");
    }
}

#[tokio::test]
async fn a_lost_record_brings_no_node_back_from_what_does_not_run() {
    let lab = Lab::halted().await;
    for name in ["orders-default-0", "orders-default-1", "orders-default-2"] {
        lab.api.remove("kvnodes", name);
        lab.run().await.unwrap();
        lab.collect_garbage();
        lab.run().await.unwrap();
    }
    lab.run().await.unwrap();
    let broken = lab.images().iter().filter(|it| *it == "broken:1").count();
    assert!(broken <= 1, "{:?}", lab.images());
}

#[tokio::test]
async fn a_lost_kvring_gives_no_further_node_what_does_not_run() {
    let lab = Lab::halted().await;
    lab.api.remove("kvrings", "orders");
    lab.run_times(3).await;
    for name in lab.pods() {
        lab.api.remove("pods", &name);
    }
    lab.run_times(3).await;
    assert_eq!(lab.images(), ["broken:1", "node:1", "node:1"]);
}

#[tokio::test]
async fn a_restart_while_paused_changes_nothing() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.rollout.paused = true);
    lab.set_image("node:2");
    lab.api.remove("pods", "orders-default-1");
    lab.run_times(4).await;
    assert!(!lab.images().contains(&"node:2".to_owned()));
}

#[tokio::test]
async fn while_a_node_mends_its_copies_no_other_is_made_anew() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    lab.every_node(|node| node.mending = 7 * u32::from(node.name.ends_with("-1")));
    lab.set_image("node:2");
    lab.run_times(8).await;
    // The node that repairs copies may be restarted itself, because the others have all that it has.
    let after = lab.uids();
    assert_eq!((&after[0], &after[2]), (&before[0], &before[2]));
    lab.every_node(|node| node.mending = 0);
    lab.run_until("Ready").await;
    assert_eq!(lab.images(), ["node:2"; 3]);
}

#[tokio::test]
async fn a_node_that_mends_stays_while_the_cache_has_not_seen_another_one_go() {
    let lab = Lab::ready(3).await;
    lab.set_image("node:2");
    let stale = Arc::new(lab.context());
    lab.run_without_kubelet().await;
    assert_eq!(lab.live_pods().len(), 2, "one was evicted");
    lab.every_node(|node| node.mending = u32::from(node.name.ends_with("-1")));
    let _ = Box::pin(reconcile(Arc::new(lab.cluster()), stale)).await;
    assert!(lab.api.get("pods", "orders-default-1").is_some());
}

#[tokio::test]
async fn pods_go_by_evictions_and_when_the_budget_allows_one() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    let allow = |evictions: i32| {
        let mut budget = lab.api.get("poddisruptionbudgets", "orders").unwrap();
        budget["status"] = json!({
            "disruptionsAllowed": evictions, "currentHealthy": 2 + evictions,
            "desiredHealthy": 2, "expectedPods": 3,
        });
        lab.api.put("poddisruptionbudgets", budget);
    };
    allow(0);
    lab.set_image("node:2");
    lab.run_times(4).await;
    assert_eq!(lab.uids(), before);
    allow(1);
    lab.api.take_requests();
    lab.run_until("Ready").await;
    assert_eq!(lab.images(), ["node:2"; 3]);
    let requests = lab.api.take_requests();
    let asked = |what: &str| requests.iter().filter(|it| *it == what).count();
    assert_eq!(asked("create pods/eviction"), 3);
    assert_eq!(asked("delete pods"), 0);
}

#[tokio::test]
async fn pods_that_start_after_a_power_cut_stay_though_the_spec_has_changed() {
    let lab = Lab::ready(3).await;
    let before = lab.uids();
    for mut pod in lab.api.all::<Value>("pods") {
        pod["status"] = json!({"phase": "Pending", "containerStatuses": [{
            "name": "node", "image": "node:1", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"waiting": {"reason": "ContainerCreating"}},
        }]});
        lab.api.put("pods", pod);
    }
    lab.nodes.0.lock().clear();
    lab.set_image("node:2");
    for _ in 0..3 {
        lab.run_without_kubelet().await;
    }
    assert_eq!(lab.uids(), before);
    lab.run_until("Ready").await;
    assert_eq!(lab.images(), ["node:2"; 3]);
}

#[tokio::test]
async fn a_container_that_restarts_in_place_reads_what_it_read_before() {
    let lab = Lab::ready(3).await;
    let pods = lab.live_pods();
    let read = || -> Vec<Value> { pods.iter().map(|pod| lab.configuration(pod)).collect() };
    let before = read();
    lab.edit(|cluster| {
        cluster.spec.rollout.paused = true;
        cluster.spec.consistency.read = "one".into();
    });
    lab.run_times(2).await;
    assert_eq!(lab.condition("Ready").1, "RollingOut", "the edit is seen");
    assert_eq!(read(), before);
}

#[tokio::test]
async fn a_rollout_whose_last_node_does_not_run_is_halted_like_any_other() {
    let lab = Lab::ready(3).await;
    let last = lab.last_with_another_image().await;
    lab.crash(&last).await;
    let halted = ("True".to_owned(), "RolloutHalted".to_owned());
    assert_eq!(lab.condition("Stalled"), halted);
    assert!(lab.message("Stalled").starts_with(&last));
    assert_eq!(lab.condition("Progressing").1, "RollingOut");
    lab.run_until("Ready").await;
    lab.crash(&last).await;
    assert_eq!(lab.condition("Stalled").0, "False", "it has run like this");
    assert_eq!(lab.condition("Progressing").0, "False");
}

#[tokio::test]
async fn a_rollout_that_is_set_back_is_not_over_before_its_node_serves_again() {
    let lab = Lab::halted().await;
    let mut pods = lab.live_pods().into_iter();
    let name = pods
        .find(|pod| image(pod) == "broken:1")
        .unwrap()
        .name_any();
    lab.set_image("node:1");
    while lab.images() != ["node:1"; 3] {
        lab.run().await.unwrap();
    }
    lab.crash(&name).await;
    assert_eq!(lab.condition("Progressing").1, "RollingOut");
    assert_eq!(lab.condition("Stalled").1, "RolloutHalted");
    lab.run_until("Ready").await;
    assert_eq!(lab.condition("Progressing").0, "False");
}

#[tokio::test]
async fn a_node_that_waits_for_the_copies_of_its_lost_disk_halts_no_rollout() {
    let lab = Lab::ready(3).await;
    let name = lab.first_with_another_image().await;
    lab.delete_pod_and_claim(&name);
    lab.run_times(3).await;
    let mut pod = lab.api.get("pods", &name).unwrap();
    pod["status"]["conditions"][0]["lastTransitionTime"] = json!(CLOCK.get().to_string());
    lab.api.put("pods", pod);
    pass(600);
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Degraded").1, "NodeReplaced");
    assert_eq!(lab.condition("Stalled").0, "False");
}

#[tokio::test]
async fn a_moment_in_which_all_pods_are_refused_breaks_no_second_node() {
    let lab = Lab::halted().await;
    let pods = lab.live_pods();
    let well = pods.iter().find(|pod| image(pod) == "node:1").unwrap();
    lab.api.remove("pods", &well.name_any());
    lab.api.refuse("pods", 403);
    let _ = lab.run().await;
    lab.api.refuse_nothing();
    lab.run().await.unwrap();
    let well = lab.api.get("pods", &well.name_any()).unwrap();
    assert_eq!(well["spec"]["containers"][0]["image"], "node:1");
}

#[tokio::test]
async fn a_pod_that_waits_for_a_machine_follows_no_node_that_hangs() {
    let lab = Lab::ready(3).await;
    let first = lab.first_with_another_image().await;
    let mut pod = lab.api.get("pods", &first).unwrap();
    pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
    lab.api.put("pods", pod);
    lab.every_node(|node| node.is_silent = node.name == first);
    let other = lab.pods().into_iter().find(|it| *it != first).unwrap();
    lab.unschedule(&other);
    lab.run().await.unwrap();
    assert_eq!(lab.given_image(&other), "node:1");
}

#[tokio::test]
async fn a_pod_that_waits_for_a_machine_while_paused_stays_as_it_is() {
    let lab = Lab::ready(3).await;
    lab.edit(|cluster| cluster.spec.rollout.paused = true);
    lab.set_image("node:2");
    lab.unschedule("orders-default-1");
    lab.run_times(3).await;
    assert_eq!(lab.images(), ["node:1"; 3]);
}

#[tokio::test]
async fn a_pod_that_never_ends_keeps_no_change_from_a_node_that_crashes() {
    let lab = Lab::ready(3).await;
    let (away, crashing) = ("orders-default-0", "orders-default-1");
    let mut pod = lab.api.get("pods", away).unwrap();
    let due = CLOCK.get() + SignedDuration::from_secs(60);
    pod["metadata"]["deletionTimestamp"] = json!(due.to_string());
    lab.api.put("pods", pod.clone());
    lab.every_node(|node| node.is_silent = node.name == away);
    lab.set_image("node:2");
    lab.run().await.unwrap();
    assert_eq!(lab.given_image(away), "node:2");
    // Its machine is down, so the pod stays however often it is deleted.
    lab.api.put("pods", pod);
    lab.crash(crashing).await;
    assert_eq!(
        lab.given_image(crashing),
        "node:1",
        "the other may start any moment"
    );
    lab.crash(crashing).await;
    assert_eq!(lab.given_image(crashing), "node:2");
}

#[tokio::test]
async fn a_node_on_an_empty_disk_keeps_no_change_from_a_node_that_hangs() {
    let lab = Lab::ready(3).await;
    let (empty, hanging) = ("orders-default-0", "orders-default-1");
    lab.delete_pod_and_claim(empty);
    lab.run_times(4).await;
    assert_eq!(lab.first_with_another_image().await, empty);
    let mut pod = lab.api.get("pods", hanging).unwrap();
    pod["status"]["conditions"] = json!([{
        "type": "Ready", "status": "False", "lastTransitionTime": CLOCK.get().to_string(),
    }]);
    lab.api.put("pods", pod);
    lab.every_node(|node| node.is_silent = node.name == hanging);
    pass(600);
    lab.run().await.unwrap();
    assert_eq!(lab.given_image(hanging), "node:2");
}

#[tokio::test]
async fn a_pod_that_no_scheduler_looks_at_stops_the_rollout_too() {
    let lab = Lab::ready(3).await;
    let name = lab.first_with_another_image().await;
    let mut pod = lab.api.get("pods", &name).unwrap();
    pod["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
    pod["status"] = json!({"phase": "Pending"});
    for (seconds, is_halted) in [(599, false), (1, true)] {
        lab.api.put("pods", pod.clone());
        pass(seconds);
        lab.run().await.unwrap();
        assert_eq!(lab.condition("Stalled").1 == "RolloutHalted", is_halted);
    }
}

#[tokio::test]
async fn a_pod_that_never_started_on_a_machine_that_is_down_keeps_no_change_from_others() {
    let lab = Lab::halted().await;
    let (away, crashing) = ("orders-default-0", "orders-default-1");
    let mut pod = lab.api.get("pods", away).unwrap();
    assert_eq!(pod["status"]["phase"], "Pending");
    pod["spec"]["nodeName"] = json!("m0");
    pod["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
    lab.set_image("node:2");
    lab.run().await.unwrap();
    lab.api.put("pods", pod);
    lab.crash(crashing).await;
    assert_eq!(lab.given_image(crashing), "node:2");
}

#[tokio::test]
async fn a_node_whose_eviction_has_failed_keeps_no_change_from_pods_that_cannot_run() {
    let lab = Lab::ready(3).await;
    let pod = lab.api.get("pods", "orders-default-0").unwrap();
    lab.set_image("node:2");
    lab.run().await.unwrap();
    assert_eq!(lab.given_image("orders-default-0"), "node:2");
    lab.api.put("pods", pod);
    lab.unschedule("orders-default-1");
    lab.unschedule("orders-default-2");
    lab.run().await.unwrap();
    assert_eq!(lab.given_image("orders-default-1"), "node:2");
}

#[tokio::test]
async fn a_pod_that_waits_a_while_for_a_machine_gets_no_spec_that_found_none() {
    let lab = Lab::ready(3).await;
    let first = lab.first_with_another_image().await;
    let other = lab.pods().into_iter().find(|it| *it != first).unwrap();
    follows_after_ten_minutes(&lab, &first, &other).await;
}

#[tokio::test]
async fn a_pod_that_waits_a_while_gets_no_spec_that_found_no_machine_in_another_pool() {
    let lab = Lab::new(3);
    lab.edit(|cluster| cluster.spec.pools.push(fixtures::pool("fast", 1)));
    lab.run_until("Ready").await;
    let first = lab.first_with_another_image().await;
    assert_eq!(first, "orders-default-0");
    follows_after_ten_minutes(&lab, &first, "orders-fast-0").await;
}

/// Checks when the node `other` gets `node:2`, if no machine takes its new pod, nor that of `first`, which has it.
async fn follows_after_ten_minutes(lab: &Lab, first: &str, other: &str) {
    lab.unschedule(first);
    lab.unschedule(other);
    let mut pod = lab.api.get("pods", other).unwrap();
    pod["metadata"]["creationTimestamp"] = json!(CLOCK.get().to_string());
    lab.api.put("pods", pod);
    // In the end it gets the spec, because the first node may lack a machine for reasons of its own.
    for (seconds, image) in [(0, "node:1"), (599, "node:1"), (1, "node:2")] {
        pass(seconds);
        lab.run().await.unwrap();
        assert_eq!(lab.given_image(other), image, "after {seconds} s more");
    }
}
