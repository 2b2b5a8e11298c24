//! Tests of the whole reconcile loop with an API server and nodes in memory.
//!
//! This file has the simulation; the tests are in its modules.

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

use super::pods::pod_state;
use super::ring::drive_membership::drive_membership;
use super::spec::accept::accept;
use super::*;
use crate::context::{Backoff, Figures, Turns, Watching};
use crate::crd::{Approval, DesiredNodeState, KVNode, KVRing, OperationType, RetentionPolicy};
use crate::fake_api::FakeApi;
use crate::fake_clock::{CLOCK, PASSED, pass, set_clock};
use crate::fixtures;
use crate::metrics::Metrics;
use crate::names::{self, NODE_LABEL};
use crate::node_client::Health;
use crate::watches::Cache;

mod backups;
mod cut_off;
mod deletion;
mod disks;
mod encryption;
mod ending_claims;
mod evictions;
mod evidence;
mod fake_nodes;
mod foreign_disks;
mod formats;
mod founding;
mod healing;
mod made_anew;
mod moving;
mod new_nodes;
mod other_tools;
mod paused;
mod places;
mod pools;
mod refusals;
mod requests;
mod restarts;
mod restore;
mod rollout;
mod rollout_search;
mod scale;
mod service;
mod sites;
mod users;

use fake_nodes::{FakeNode, FakeNodes};

/// A simulated API server, kubelet and disks.
#[derive(Clone, Default)]
struct Lab {
    api: FakeApi,
    nodes: FakeNodes,
    disks: Arc<Mutex<BTreeMap<String, FakeNode>>>,
    watching: Watching,
    figures: Figures,
    admitted: Admitted,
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
            let labels =
                json!({"topology.kubernetes.io/zone": zone, "kubernetes.io/hostname": machine});
            lab.api.put(
                "nodes",
                json!({
                    "apiVersion": "v1", "kind": "Node",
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
        let result = Box::pin(reconcile(cluster.clone(), context.clone())).await;
        if let Err(error) = &result {
            on_error(cluster, error, context);
        }
        self.kubelet();
        result
    }

    /// Runs this many times. Every run must succeed.
    async fn run_times(&self, times: usize) {
        for _ in 0..times {
            self.run().await.unwrap();
        }
    }

    /// Runs the reconcile loop once, whether or not it fails. No kubelet starts a pod or changes its status.
    async fn run_without_kubelet(&self) {
        let (cluster, context) = (Arc::new(self.cluster()), Arc::new(self.context()));
        let _ = Box::pin(reconcile(cluster, context)).await;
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
            admitted: self.admitted.clone(),
            zones: self.zones.clone(),
            token_keys: self.token_keys.clone(),
            safe: Safe::new("shop"),
            now: || CLOCK.get(),
            passed: || PASSED.get(),
            random: || [7; 32],
        }
    }

    /// Starts the pods whose claim exists, on the disk of that claim. They are ready once their node serves. The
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
                copies_aside: 0,
                mending: 0,
                mends: BTreeSet::new(),
                health: Health::default(),
                data_bytes: 0,
                percent_used: 0,
                is_cut_off: false,
                withheld: 0,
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
            let ready = if serves(&node, &pod) { "True" } else { "False" };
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
        const KINDS: [&str; 10] = [
            "kvusers",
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
            let uids: Vec<Value> = everything(&["kvclusters", "kvnodes", "kvusers"])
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

    fn delete_pod_and_claim(&self, name: &str) {
        self.api.remove("pods", name);
        self.api.remove("persistentvolumeclaims", name);
    }

    /// Lets a running pod say that it is not ready. It lasts for one run.
    fn show_not_ready(&self, name: &str) {
        let mut pod = self.api.get("pods", name).unwrap();
        pod["status"]["conditions"][0]["status"] = json!("False");
        self.api.put("pods", pod);
    }

    /// Returns the image that a node's KVNode names. Its pod may still have another one.
    fn given_image(&self, name: &str) -> Value {
        self.api.get("kvnodes", name).unwrap()["spec"]["image"].clone()
    }

    fn ring(&self) -> Option<KVRing> {
        self.api.all("kvrings").pop()
    }
}

/// Whether a node holds a placement, and its pod names no other ring.
fn serves(node: &FakeNode, pod: &Pod) -> bool {
    let told = variable_from_annotation(pod, "ANNULUS_NODE_CLUSTER_ID");
    let held = node
        .placement
        .as_ref()
        .map(|it| it.cluster_id().to_string());
    held.is_some_and(|held| told.is_none_or(|told| *told == held))
}

/// Returns the value that the node's process finds in a variable that refers to an annotation.
fn variable_from_annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut variables = containers.flat_map(|it| it.env.iter().flatten());
    let source = variables.find(|it| it.name == name)?.value_from.as_ref()?;
    let path = &source.field_ref.as_ref()?.field_path;
    let key = path.strip_prefix("metadata.annotations['")?;
    pod.annotations().get(key.strip_suffix("']")?)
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
