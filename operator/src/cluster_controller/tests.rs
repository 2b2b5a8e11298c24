//! Tests of the whole reconcile loop with an API server and nodes in memory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::NodeId;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::Resource;
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use crate::context::{Backoff, Figures, Turns, Watching};
use crate::crd::{Approval, DesiredNodeState, KVNode, KVRing, OperationType, RetentionPolicy};
use crate::fake_api::FakeApi;
use crate::fixtures;
use crate::metrics::Metrics;
use crate::names::{self, NODE_LABEL};
use crate::node_client::Health;
use crate::watches::Cache;

mod backups;
mod disks;
mod encryption;
mod ending_claims;
mod evictions;
mod evidence;
mod fake_nodes;
mod foreign_disks;
mod formats;
mod made_anew;
mod moving;
mod new_nodes;
mod other_tools;
mod places;
mod pools;
mod refusals;
mod requests;
mod rollout;
mod scale;
mod service;
mod users;

use fake_nodes::{FakeNode, FakeNodes};

thread_local! {
    static CLOCK: Cell<Timestamp> = const { Cell::new(Timestamp::UNIX_EPOCH) };
    static PASSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Advances this test's clock as time passes, or sets it back.
fn pass(seconds: i64) {
    set_clock(seconds);
    PASSED.set(PASSED.get() + Duration::from_secs(seconds.try_into().unwrap_or(0)));
}

/// Sets this test's clock forward or back, while no time passes.
fn set_clock(seconds: i64) {
    CLOCK.set(CLOCK.get() + SignedDuration::from_secs(seconds));
}

/// A simulated API server, kubelet and disks.
#[derive(Clone, Default)]
struct Lab {
    api: FakeApi,
    nodes: FakeNodes,
    disks: Arc<Mutex<BTreeMap<String, FakeNode>>>,
    watching: Watching,
    figures: Figures,
    zones: Zones,
    token_keys: TokenKeys,
}

impl Lab {
    fn new(nodes: i32) -> Self {
        let lab = Self::default();
        lab.api.put(
            "kvclusters",
            serde_json::to_value(fixtures::cluster(nodes)).unwrap(),
        );
        for (machine, zone) in [("m0", "a"), ("m1", "b"), ("m2", "c")] {
            let labels = json!({"topology.kubernetes.io/zone": zone});
            lab.api.put(
                "nodes",
                json!({
                    "apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata",
                    "metadata": {"name": machine, "labels": labels}
                }),
            );
        }
        lab
    }

    async fn ready(nodes: i32) -> Self {
        let lab = Self::new(nodes);
        lab.run_until("Ready").await;
        lab.api.take_log();
        lab
    }

    fn cluster(&self) -> KVCluster {
        self.api.all("kvclusters").remove(0)
    }

    fn edit(&self, change: impl FnOnce(&mut KVCluster)) {
        let mut cluster = self.cluster();
        change(&mut cluster);
        self.api
            .put("kvclusters", serde_json::to_value(cluster).unwrap());
    }

    fn condition(&self, kind: &str) -> (String, String) {
        let mut conditions = self.cluster().status.unwrap().conditions.into_iter();
        let found = conditions.find(|it| it.type_ == kind).unwrap();
        (found.status, found.reason)
    }

    /// Runs the reconcile loop once, then the kubelet.
    async fn run(&self) -> Result<Action, ReconcileError> {
        let (cluster, context) = (Arc::new(self.cluster()), Arc::new(self.context()));
        let result = reconcile(cluster.clone(), context.clone()).await;
        if let Err(error) = &result {
            on_error(cluster, error, context);
        }
        self.kubelet();
        result
    }

    async fn run_until(&self, condition: &str) {
        for _ in 0..12 {
            let _ = self.run().await;
            if self.cluster().status.is_some() && self.condition(condition).0 == "True" {
                return;
            }
        }
        panic!("never {condition}: {:#?}", self.cluster().status);
    }

    fn context(&self) -> Context<FakeNodes> {
        let (cache, mut writers) = Cache::new();
        fill(&self.api, "kvnodes", &mut writers.nodes);
        fill(&self.api, "pods", &mut writers.pods);
        fill(&self.api, "persistentvolumeclaims", &mut writers.claims);
        fill(&self.api, "services", &mut writers.services);
        fill(&self.api, "configmaps", &mut writers.config_maps);
        fill(&self.api, "poddisruptionbudgets", &mut writers.budgets);
        fill(&self.api, "serviceaccounts", &mut writers.service_accounts);
        fill(&self.api, "kvusers", &mut writers.users);
        fill(&self.api, "cronjobs", &mut writers.cron_jobs);
        // The caches stay readable when their writers are gone, once they are filled.
        std::mem::forget(writers);
        let client = self.api.client();
        let reporter = Reporter {
            controller: "test".into(),
            instance: None,
        };
        Context {
            recorder: Recorder::new(client.clone(), reporter),
            client,
            cache,
            nodes: self.nodes.clone(),
            defaults: fixtures::defaults(),
            metrics: Arc::new(Metrics::new()),
            backoff: Backoff::default(),
            watching: self.watching.clone(),
            figures: self.figures.clone(),
            turns: Turns::default(),
            zones: self.zones.clone(),
            token_keys: self.token_keys.clone(),
            safe: Safe::new("shop"),
            now: || CLOCK.get(),
            passed: || PASSED.get(),
            random: || [7; 32],
        }
    }

    /// Starts the pods whose claim exists, on the disk of that claim. They are ready once they hold a placement. The
    /// disk of a deleted claim is gone.
    fn kubelet(&self) {
        let claims: Vec<Value> = self.api.all("persistentvolumeclaims");
        let claim_uid = |name: &str| {
            let claim = claims
                .iter()
                .find(|claim| claim["metadata"]["name"] == name)?;
            claim["metadata"]["uid"].as_str().map(str::to_owned)
        };
        self.nodes.0.lock().values().for_each(|node| {
            self.disks.lock().insert(node.id.to_string(), node.clone());
        });
        self.nodes.0.lock().clear();
        for (at, pod) in self.api.all::<Pod>("pods").into_iter().enumerate() {
            let name = pod.name_any();
            let Some(uid) = claim_uid(&name) else {
                continue;
            };
            if pod_state::is_unscheduled(&pod) {
                continue;
            }
            if self.is_bound_to_a_lost_machine(&name) {
                self.unschedule(&name);
                continue;
            }
            if image(&pod).starts_with("broken") {
                self.api.put("pods", without_image(&pod));
                continue;
            }
            let Ok(certificates) = self.papers(&pod) else {
                continue; // it waits for its Secret
            };
            let number: u128 = uid.trim_start_matches("uid-").parse().unwrap();
            let id = NodeId(Uuid::from_u128(number));
            let fresh = FakeNode {
                name: name.clone(),
                cluster_name: "shop/orders".into(),
                id,
                placement: None,
                comparisons_overdue: 0,
                mending: 0,
                mends: BTreeSet::new(),
                health: Health::default(),
                data_bytes: 0,
                percent_used: 0,
                is_cut_off: false,
                is_silent: false,
                owes: BTreeMap::new(),
                read: "quorum".into(),
                write: "quorum".into(),
                keyspace_levels: Vec::new(),
                rate: 0,
                idle: false,
                certificates: None,
                certificate_refused: String::new(),
                access: None,
            };
            let mut node = self
                .disks
                .lock()
                .entry(id.to_string())
                .or_insert(fresh)
                .clone();
            node.certificates = certificates;
            let ready = if node.placement.is_some() {
                "True"
            } else {
                "False"
            };
            let mut pod = serde_json::to_value(pod).unwrap();
            let ip = format!("10.0.0.{at}");
            let machine = &mut pod["spec"]["nodeName"];
            if machine.is_null() {
                *machine = json!(self.usual_machine(&name));
            }
            pod["status"] = json!({
                "phase": "Running", "podIP": ip,
                "conditions": [{"type": "Ready", "status": ready}]
            });
            self.api.put("pods", pod);
            self.nodes.0.lock().insert(format!("{ip}:9603"), node);
        }
    }

    /// Deletes all objects whose owner does not exist any more.
    fn collect_garbage(&self) {
        const KINDS: [&str; 9] = [
            "kvrings",
            "kvnodes",
            "persistentvolumeclaims",
            "services",
            "configmaps",
            "serviceaccounts",
            "poddisruptionbudgets",
            "secrets",
            "pods",
        ];
        let everything = |kinds: &[&'static str]| -> Vec<(&'static str, Value)> {
            let of = |kind: &&'static str| {
                let kind = *kind;
                self.api
                    .all::<Value>(kind)
                    .into_iter()
                    .map(move |it| (kind, it))
            };
            kinds.iter().flat_map(of).collect()
        };
        for (kind, object) in everything(&KINDS) {
            let uids: Vec<Value> = everything(&["kvclusters", "kvnodes"])
                .into_iter()
                .map(|(_, owner)| owner["metadata"]["uid"].clone())
                .collect();
            let mut owners = object["metadata"]["ownerReferences"]
                .as_array()
                .into_iter()
                .flatten();
            if owners.any(|owner| !uids.contains(&owner["uid"])) {
                self.api
                    .remove(kind, object["metadata"]["name"].as_str().unwrap());
            }
        }
    }

    fn ring(&self) -> Option<KVRing> {
        self.api.all("kvrings").pop()
    }
}

fn image(pod: &Pod) -> &str {
    let container = &pod.spec.as_ref().unwrap().containers[0];
    container.image.as_deref().unwrap()
}

/// Returns a pod whose image cannot be pulled.
fn without_image(pod: &Pod) -> Value {
    let mut object = serde_json::to_value(pod).unwrap();
    object["status"] = json!({"phase": "Pending", "containerStatuses": [{
        "name": "node", "image": image(pod), "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": "ImagePullBackOff"}},
    }]});
    object
}

fn fill<K>(api: &FakeApi, plural: &str, writer: &mut Writer<K>)
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + 'static,
{
    writer.apply_watcher_event(&watcher::Event::Init);
    // Users are created by people, and lack the operator's label.
    let ours =
        |object: &K| plural == "kvusers" || object.labels().get(names::MANAGED_BY_LABEL).is_some();
    for object in api.all::<K>(plural).into_iter().filter(ours) {
        writer.apply_watcher_event(&watcher::Event::InitApply(object));
    }
    writer.apply_watcher_event(&watcher::Event::InitDone);
}

#[tokio::test]
async fn a_cluster_comes_up_from_its_manifest() {
    let lab = Lab::new(3);
    lab.run_until("Ready").await;
    let status = lab.cluster().status.unwrap();
    assert_eq!(
        (status.ready.as_str(), status.summary.as_str()),
        ("3/3", "Ready")
    );
    assert_eq!((status.ring_epoch, status.operation), (Some(1), None));
    assert_eq!(
        status.selector,
        "annulus.dev/cluster=orders,app.kubernetes.io/component=node"
    );
    assert_eq!(status.conditions.len(), 12);
    for kind in [
        "Available",
        "FullyReplicated",
        "TopologySatisfied",
        "MembershipConverged",
        "CopiesCompared",
    ] {
        assert_eq!(lab.condition(kind).0, "True", "{kind}");
    }
    for kind in ["Reconciling", "Stalled", "Progressing", "Degraded"] {
        assert_eq!(lab.condition(kind).0, "False", "{kind}");
    }
    let ring = lab.ring().unwrap();
    let zones: Vec<&str> = ring
        .spec
        .nodes
        .iter()
        .map(|node| node.zone.as_str())
        .collect();
    assert_eq!(
        zones
            .iter()
            .collect::<std::collections::BTreeSet<_>>()
            .len(),
        3
    );
    assert_eq!(
        lab.api.all::<KVNode>("kvnodes")[0].spec.zone.as_deref(),
        Some("a")
    );
}

#[tokio::test]
async fn the_founding_is_seen_while_it_lasts() {
    let lab = Lab::new(3);
    lab.run().await.unwrap();
    let status = lab.cluster().status.unwrap();
    assert_eq!(status.operation.as_ref().unwrap().phase, "StartingNodes");
    assert_eq!(
        (status.summary.as_str(), status.ready.as_str()),
        ("Founding", "0/3")
    );
    assert_eq!(
        lab.condition("Reconciling"),
        ("True".into(), "Founding".into())
    );
    assert_eq!(
        lab.condition("Available"),
        ("False".into(), "NotFounded".into())
    );
}

#[tokio::test]
async fn copies_that_are_not_compared_in_time_are_told() {
    let lab = Lab::ready(3).await;
    for node in lab.nodes.0.lock().values_mut() {
        node.comparisons_overdue = u32::from(node.name.ends_with("-1"));
    }
    lab.run().await.unwrap();
    assert_eq!(
        lab.condition("CopiesCompared"),
        ("False".into(), "ComparisonsOverdue".into())
    );
    assert_eq!(lab.condition("Ready").0, "True");
}

#[tokio::test]
async fn a_cluster_at_rest_is_not_written_to() {
    let lab = Lab::ready(3).await;
    lab.run().await.unwrap();
    lab.run().await.unwrap();
    assert_eq!(lab.api.take_log(), Vec::<String>::new());
}

#[tokio::test]
async fn killed_after_any_number_of_writes_it_comes_up_all_the_same() {
    for writes in 0..32 {
        let lab = Lab::new(3);
        lab.api.limit_writes(Some(writes));
        for _ in 0..4 {
            let _ = lab.run().await;
        }
        lab.api.limit_writes(None);
        lab.run_until("Ready").await;
        let log = lab.api.take_log();
        let foundings = log
            .iter()
            .filter(|line| *line == "POST kvrings/orders")
            .count();
        assert_eq!(foundings, 1, "killed after {writes} writes");
    }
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
    let _ = reconcile(Arc::new(lab.cluster()), Arc::new(lab.context())).await;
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
    lab.api.remove("pods", "orders-default-0");
    lab.api.remove("persistentvolumeclaims", "orders-default-0");
    for _ in 0..4 {
        lab.run().await.unwrap();
    }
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
async fn before_the_founding_the_number_of_nodes_may_change() {
    let lab = Lab::new(5);
    lab.run().await.unwrap();
    assert_eq!(lab.api.all::<Pod>("pods").len(), 5);
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    for _ in 0..3 {
        let _ = lab.run().await;
        // Garbage collection.
        let kept: Vec<String> = lab
            .api
            .all::<KVNode>("kvnodes")
            .iter()
            .map(ResourceExt::name_any)
            .collect();
        for pod in lab.api.all::<Pod>("pods") {
            if !kept.contains(&pod.labels()[NODE_LABEL]) {
                lab.api.remove("pods", &pod.name_any());
            }
        }
    }
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec.nodes.len(), 3);
    let claims = lab.api.all::<Value>("persistentvolumeclaims").len();
    assert_eq!(claims, 5, "whenScaled is Retain");
}

#[tokio::test]
async fn a_node_that_is_lost_before_the_founding_can_be_done_without() {
    let lab = Lab::new(5);
    lab.run().await.unwrap();
    lab.unschedule("orders-default-3");
    lab.kubelet();
    lab.run().await.unwrap();
    lab.api.remove("pods", "orders-default-4");
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    lab.run_until("Ready").await;
    assert_eq!(lab.ring().unwrap().spec.nodes.len(), 3);
}

#[tokio::test]
async fn the_claim_of_a_node_that_never_said_it_is_empty_is_kept() {
    let lab = Lab::new(5);
    lab.edit(|c| c.spec.pools[0].storage.when_scaled = RetentionPolicy::Delete);
    lab.run().await.unwrap();
    let silent = |node: &FakeNode| node.name != "orders-default-4";
    lab.nodes.0.lock().retain(|_, node| silent(node));
    lab.edit(|cluster| cluster.spec.pools[0].nodes = 3);
    let _ = reconcile(Arc::new(lab.cluster()), Arc::new(lab.context())).await;
    for node in ["orders-default-3", "orders-default-4"] {
        assert!(lab.api.get("kvnodes", node).is_none(), "{node}");
    }
    let claim = |name: &str| lab.api.get("persistentvolumeclaims", name);
    assert!(claim("orders-default-3").is_none(), "it said so");
    assert!(claim("orders-default-4").is_some());
}
