//! Tests of the reconcile loop for keyspaces, with an API server and a node in memory.

use annulus_proto::kv::v1::Keyspace;
use kube::runtime::{reflector, watcher};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;
use crate::fake_api::FakeApi;
use crate::fake_clock::{CLOCK, PASSED, pass, set_clock};
use crate::fixtures;
use crate::metrics::Metrics;
use crate::names::KEYSPACE_FINALIZER as FINALIZER;

mod succession;

/// A node that has these keyspaces. It refuses every change if `refuses` is set.
#[derive(Clone, Default)]
struct FakeNode {
    keyspaces: Arc<Mutex<Vec<Keyspace>>>,
    refuses: Arc<Mutex<Option<KeyspaceFailure>>>,
    changes: Arc<Mutex<usize>>,
}

impl FakeNode {
    fn write(&self, name: &str, keyspace: Option<Keyspace>) -> Result<(), KeyspaceFailure> {
        if let Some(failure) = self.refuses.lock().clone() {
            return Err(failure);
        }
        *self.changes.lock() += 1;
        let mut all = self.keyspaces.lock();
        all.retain(|held| held.name != name);
        all.extend(keyspace);
        Ok(())
    }
}

fn too_few_nodes() -> KeyspaceFailure {
    KeyspaceFailure {
        message: "too few nodes".to_owned(),
        is_final: false,
    }
}

impl KeyspaceClient for FakeNode {
    async fn keyspaces(
        &self,
        address: &NodeAddress,
        up_to_date: bool,
    ) -> Result<Vec<Keyspace>, KeyspaceFailure> {
        // This node is cut off from the others, and has heard of no keyspace.
        if address.at == "10.0.0.8:9603" {
            return (!up_to_date).then(Vec::new).ok_or_else(too_few_nodes);
        }
        assert_eq!(address.at, "10.0.0.7:9603");
        Ok(self.keyspaces.lock().clone())
    }

    async fn create(&self, _: &NodeAddress, mut keyspace: Keyspace) -> Result<(), KeyspaceFailure> {
        let rules = keyspace.rules.get_or_insert_default();
        rules.conflict.get_or_insert("siblings".to_owned());
        self.write(&keyspace.name.clone(), Some(keyspace))
    }

    async fn change(&self, _: &NodeAddress, keyspace: Keyspace) -> Result<(), KeyspaceFailure> {
        self.write(&keyspace.name.clone(), Some(keyspace))
    }

    async fn delete(&self, _: &NodeAddress, name: &str, _: &str) -> Result<(), KeyspaceFailure> {
        self.write(name, None)
    }
}

/// Makes a spec say that its keys are deleted with it, unless it says something else.
fn disposable(spec: &Value) -> Value {
    let mut spec = spec.clone();
    let fields = spec.as_object_mut().unwrap();
    fields.entry("whenDeleted").or_insert(json!("Delete"));
    spec
}

#[derive(Default)]
struct Lab {
    api: FakeApi,
    node: FakeNode,
    watching: Watching,
}

impl Lab {
    /// Returns a founded cluster with one node, and a KVKeyspace `sessions`.
    fn new() -> Self {
        let lab = Self::default();
        let mut cluster = serde_json::to_value(fixtures::cluster(3)).unwrap();
        cluster["status"] = json!({"ringEpoch": 1});
        lab.api.put("kvclusters", cluster);
        let address = "10.0.0.7:1";
        let node = json!({
            "id": "n", "name": "orders-default-0", "zone": "a", "capacity": 1, "state": "Active",
            "grpc": address, "http": address, "peer": address, "admin": address,
        });
        lab.api.put(
            "kvrings",
            json!({
                "apiVersion": "annulus.dev/v1alpha1", "kind": "KVRing",
                "metadata": {"name": "orders"},
                "spec": {
                    "clusterId": "c", "epoch": 1, "hashSeed": "0", "partitions": 1,
                    "replicationFactor": 1, "nodes": [node], "owners": "0", "fingerprint": "0",
                },
            }),
        );
        lab.api.put(
            "pods",
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orders-default-0"},
                "status": {"phase": "Running", "podIP": "10.0.0.7"},
            }),
        );
        lab.put(&json!({"cluster": "orders", "write": 2}), &Value::Null);
        lab
    }

    fn put(&self, spec: &Value, deleted: &Value) {
        let held = self.api.get("kvkeyspaces", "sessions").unwrap_or_default();
        self.api.put(
            "kvkeyspaces",
            json!({
                "apiVersion": "annulus.dev/v1alpha1", "kind": "KVKeyspace",
                "metadata": {
                    "name": "sessions", "namespace": "shop", "generation": 1,
                    "deletionTimestamp": deleted,
                    "finalizers": held["metadata"]["finalizers"],
                },
                "spec": disposable(spec),
                "status": held["status"],
            }),
        );
    }

    /// Deletes the object. The API server's clock is a day behind the operator's.
    fn delete(&self) {
        let deleted = json!("1969-12-31T00:00:00Z");
        self.put(&json!({"cluster": "orders"}), &deleted);
    }

    /// Runs the loop once. Returns the finalizers and the condition that the KVKeyspace has afterwards.
    async fn run(&self) -> (Value, Value) {
        self.run_for("sessions").await
    }

    /// Runs the loop once for the KVKeyspace of this name.
    async fn run_for(&self, name: &str) -> (Value, Value) {
        self.run_on(self.api.get("kvkeyspaces", name).unwrap())
            .await;
        let object = self.api.get("kvkeyspaces", name).unwrap();
        (
            object["metadata"]["finalizers"].clone(),
            object["status"]["conditions"][0].clone(),
        )
    }

    /// Runs the loop once for a KVKeyspace as the watch has shown it.
    async fn run_on(&self, keyspace: Value) {
        let keyspace = serde_json::from_value(keyspace).unwrap();
        let context = KeyspaceContext {
            client: self.api.client(),
            nodes: self.node.clone(),
            recorder: Recorder::new(self.api.client(), "test".into()),
            safe: Safe::default(),
            now: || CLOCK.get(),
            passed: || PASSED.get(),
            watching: self.watching.clone(),
        };
        let run = reconcile_keyspace(Arc::new(keyspace), Arc::new(context));
        run.await.unwrap();
    }

    fn rules(&self) -> annulus_proto::kv::v1::KeyspaceRules {
        self.node.keyspaces.lock()[0].rules.clone().unwrap()
    }
}

#[tokio::test]
async fn a_keyspace_follows_its_object_and_is_left_alone_when_it_is_as_wanted() {
    let lab = Lab::new();
    let (finalizers, condition) = lab.run().await;
    assert_eq!(finalizers, json!([FINALIZER]));
    assert_eq!(condition["status"], "True", "{condition}");
    let rules = lab.rules();
    assert_eq!(
        (rules.write.as_deref(), rules.default_ttl),
        (Some("2"), Some(0))
    );
    lab.run().await;
    assert_eq!(*lab.node.changes.lock(), 1);
    lab.put(
        &json!({"cluster": "orders", "defaultTtlSeconds": 60}),
        &Value::Null,
    );
    lab.run().await;
    let rules = lab.rules();
    assert_eq!(rules.default_ttl, Some(60));
    assert_eq!(
        rules.write.as_deref(),
        Some("quorum"),
        "the cluster's again"
    );
}

#[tokio::test]
async fn a_new_spec_is_not_ready_on_the_word_of_a_node_without_a_quorum() {
    let lab = Lab::new();
    lab.run().await;
    *lab.node.refuses.lock() = Some(too_few_nodes());
    assert_eq!(lab.run().await.1["status"], "True");
    // The spec was changed and set back. For all that the node knows, the change is in force at the others.
    let mut object = lab.api.get("kvkeyspaces", "sessions").unwrap();
    object["metadata"]["generation"] = json!(3);
    lab.api.put("kvkeyspaces", object);
    assert_eq!(lab.run().await.1["reason"], "Retrying");
}

#[tokio::test]
async fn an_operator_that_has_no_certificate_yet_leaves_the_condition_as_it_is() {
    let lab = Lab::new();
    assert_eq!(lab.run().await.1["status"], "True");
    let mut pod = lab.api.get("pods", "orders-default-0").unwrap();
    pod["spec"] = json!({"containers": [], "volumes": [{"name": "certificates"}]});
    lab.api.put("pods", pod);
    assert_eq!(lab.run().await.1["status"], "True");
}

#[tokio::test]
async fn where_owners_agree_on_each_change_the_clusters_levels_do_not_count() {
    let lab = Lab::new();
    let mut cluster = lab.api.get("kvclusters", "orders").unwrap();
    cluster["spec"]["consistency"] = json!({"read": "one", "write": "all"});
    lab.api.put("kvclusters", cluster);
    lab.put(
        &json!({"cluster": "orders", "conflict": "strong"}),
        &Value::Null,
    );
    lab.run().await;
    let rules = lab.rules();
    assert_eq!(rules.conflict.as_deref(), Some("strong"));
    assert_eq!(
        (rules.read.as_deref(), rules.write.as_deref()),
        (Some("quorum"), Some("quorum"))
    );
}

#[tokio::test]
async fn a_cache_has_defaults_of_its_own() {
    let lab = Lab::new();
    lab.put(
        &json!({"cluster": "orders", "evict": "lfu", "maxBytes": 2_000_000}),
        &Value::Null,
    );
    lab.run().await;
    let rules = lab.rules();
    assert_eq!(
        (rules.evict.as_deref(), rules.max_bytes),
        (Some("lfu"), Some(2_000_000))
    );
    assert_eq!(
        (rules.read.as_deref(), rules.default_ttl),
        (Some("one"), Some(86_400))
    );
    assert_eq!(rules.durability.as_deref(), Some("async"));
}

#[tokio::test]
async fn a_deleted_object_goes_when_its_keyspace_is_gone() {
    let lab = Lab::new();
    lab.run().await;
    lab.delete();
    lab.run().await;
    pass(30);
    *lab.node.refuses.lock() = Some(too_few_nodes());
    let (finalizers, condition) = lab.run().await;
    assert_eq!(finalizers, json!([FINALIZER]), "not yet");
    assert_eq!(condition["message"], "too few nodes");
    *lab.node.refuses.lock() = None;
    let (finalizers, _) = lab.run().await;
    assert_eq!(finalizers, json!([]));
    assert!(lab.node.keyspaces.lock().is_empty());
}

#[tokio::test]
async fn an_object_whose_finalizer_was_removed_keeps_its_keys_although_the_watch_lags() {
    for has_other_finalizer in [false, true] {
        let lab = Lab::new();
        lab.run().await;
        lab.delete();
        lab.run().await;
        let watched = lab.api.get("kvkeyspaces", "sessions").unwrap();
        lab.api.remove("kvkeyspaces", "sessions");
        if has_other_finalizer {
            let mut released = watched.clone();
            released["metadata"]["finalizers"] = json!(["example.com/other"]);
            lab.api.put("kvkeyspaces", released);
        }
        pass(30);
        lab.run_on(watched).await;
        assert_eq!(lab.node.keyspaces.lock().len(), 1);
    }
}

#[tokio::test]
async fn a_deletion_that_was_noted_by_a_clock_that_was_ahead_takes_no_longer() {
    let lab = Lab::new();
    lab.run().await;
    pass(3 * 86_400);
    lab.delete();
    lab.run().await;
    pass(-3 * 86_400);
    lab.run().await;
    assert_eq!(lab.node.keyspaces.lock().len(), 1);
    pass(30);
    assert_eq!(lab.run().await.0, json!([]));
}

#[tokio::test]
async fn a_clock_that_is_set_forward_deletes_no_keys_early() {
    let lab = Lab::new();
    lab.run().await;
    lab.delete();
    lab.run().await;
    set_clock(3600);
    lab.run().await;
    assert_eq!(lab.node.keyspaces.lock().len(), 1);
    pass(30);
    assert_eq!(lab.run().await.0, json!([]));
}

#[tokio::test]
async fn an_object_of_a_deleted_cluster_keeps_nobody_waiting() {
    let lab = Lab::new();
    lab.run().await;
    lab.api.remove("kvclusters", "orders");
    let (_, condition) = lab.run().await;
    assert_eq!(condition["reason"], "ClusterNotReady");
    lab.delete();
    let (finalizers, _) = lab.run().await;
    assert_eq!(finalizers, json!([]));
    assert_eq!(lab.node.keyspaces.lock().len(), 1, "nobody was asked");
}

#[tokio::test]
async fn a_deletion_goes_on_while_the_cluster_has_lost_its_status() {
    let lab = Lab::new();
    lab.run().await;
    let without_status = serde_json::to_value(fixtures::cluster(3)).unwrap();
    lab.api.put("kvclusters", without_status);
    lab.delete_fully("sessions").await;
    assert_eq!(lab.node.keyspaces.lock().len(), 0);
}

#[tokio::test]
async fn the_ring_of_a_deleted_cluster_does_not_serve_its_successor() {
    let lab = Lab::new();
    let successor = serde_json::to_value(fixtures::cluster(3)).unwrap();
    lab.api.put("kvclusters", successor);
    let mut ring = lab.api.get("kvrings", "orders").unwrap();
    ring["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "annulus.dev/v1alpha1", "kind": "KVCluster", "name": "orders", "uid": "former",
    }]);
    lab.api.put("kvrings", ring);
    assert_eq!(lab.run().await.1["reason"], "ClusterNotReady");
}

#[tokio::test]
async fn what_is_deleted_together_with_its_cluster_keeps_its_keys() {
    let lab = Lab::new();
    lab.run().await;
    // For a minute before, it is not as wanted.
    *lab.node.refuses.lock() = Some(too_few_nodes());
    let spec = json!({"cluster": "orders", "defaultTtlSeconds": 60});
    lab.put(&spec, &Value::Null);
    assert_eq!(lab.run().await.1["reason"], "Retrying");
    *lab.node.refuses.lock() = None;
    pass(60);
    lab.delete();
    for seconds in [0, 29] {
        pass(seconds);
        let (finalizers, condition) = lab.run().await;
        assert_eq!(finalizers, json!([FINALIZER]));
        assert_eq!(condition["reason"], "Deleting");
    }
    let mut cluster = lab.api.get("kvclusters", "orders").unwrap();
    cluster["metadata"]["deletionTimestamp"] = json!(CLOCK.get().to_string());
    lab.api.put("kvclusters", cluster);
    let (finalizers, _) = lab.run().await;
    assert_eq!(finalizers, json!([]));
    assert_eq!(lab.node.keyspaces.lock().len(), 1);
}

#[tokio::test]
async fn what_the_nodes_refuse_is_said() {
    let lab = Lab::new();
    let failure = KeyspaceFailure {
        message: "it is managed by another".to_owned(),
        is_final: true,
    };
    *lab.node.refuses.lock() = Some(failure);
    let (_, condition) = lab.run().await;
    assert_eq!(
        (&condition["status"], &condition["reason"]),
        (&json!("False"), &json!("Refused"))
    );
    assert_eq!(condition["message"], "it is managed by another");
}

#[tokio::test]
async fn an_earlier_deletion_takes_no_keys_from_a_restored_cluster() {
    for is_released in [false, true] {
        let lab = Lab::new();
        lab.run().await;
        lab.delete();
        lab.run().await;
        if is_released {
            let mut object = lab.api.get("kvkeyspaces", "sessions").unwrap();
            object["metadata"]["finalizers"] = json!(["example.com/other"]);
            lab.api.put("kvkeyspaces", object);
        } else {
            let mut cluster = lab.api.get("kvclusters", "orders").unwrap();
            cluster["metadata"]["creationTimestamp"] = json!("1969-12-31T00:00:02Z");
            lab.api.put("kvclusters", cluster);
        }
        pass(30);
        lab.run().await;
        assert_eq!(lab.node.keyspaces.lock().len(), 1, "{is_released}");
    }
}

#[tokio::test]
async fn an_object_manages_its_keyspace_after_a_move_to_another_namespace() {
    let lab = Lab::new();
    lab.run().await;
    lab.node.keyspaces.lock()[0].managed_by = "KVKeyspace former/sessions".to_owned();
    lab.run().await;
    assert_eq!(*lab.node.changes.lock(), 1, "nodes refuse another manager");
    lab.delete();
    lab.run().await;
    pass(60);
    lab.run().await;
    assert_eq!(*lab.node.keyspaces.lock(), []);
}

#[tokio::test]
async fn a_metric_says_whether_it_is_ready_for_as_long_as_it_exists() {
    let (lab, metrics) = (Lab::new(), Metrics::new());
    let (store, mut writer) = reflector::store::<KVKeyspace>();
    metrics.follow(store);
    let object = || lab.api.all::<KVKeyspace>("kvkeyspaces").remove(0);
    let series = r#"keyspace_ready{namespace="shop",kvcluster="orders",kvkeyspace="sessions"}"#;
    for value in [0, 1] {
        writer.apply_watcher_event(&watcher::Event::Apply(object()));
        assert!(metrics.text().contains(&format!("{series} {value}")));
        lab.run().await;
    }
    writer.apply_watcher_event(&watcher::Event::Delete(object()));
    assert!(!metrics.text().contains(series));
}

#[tokio::test]
async fn nodes_that_have_missed_the_creation_do_not_end_a_deletion() {
    // The time decides which node is asked first.
    for seconds in [30, 31, 32] {
        let lab = Lab::new();
        lab.run().await;
        let mut ring = lab.api.get("kvrings", "orders").unwrap();
        let nodes = ring["spec"]["nodes"].as_array_mut().unwrap();
        for name in ["orders-default-1", "orders-default-2"] {
            let mut node = nodes[0].clone();
            node["name"] = json!(name);
            nodes.push(node);
            lab.api.put(
                "pods",
                json!({
                    "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
                    "status": {"phase": "Running", "podIP": "10.0.0.8"},
                }),
            );
        }
        lab.api.put("kvrings", ring);
        lab.delete();
        lab.run().await;
        pass(seconds);
        let informed = lab.api.get("pods", "orders-default-0").unwrap();
        lab.api.remove("pods", "orders-default-0");
        assert_eq!(lab.run().await.0, json!([FINALIZER]), "they run alone");
        lab.api.put("pods", informed);
        let (finalizers, _) = lab.run().await;
        assert_eq!(finalizers, json!([]));
        assert_eq!(*lab.node.keyspaces.lock(), [], "{seconds}");
    }
}

impl Lab {
    /// Creates another KVKeyspace.
    fn add(&self, name: &str, spec: &Value) {
        let object = json!({
            "apiVersion": "annulus.dev/v1alpha1", "kind": "KVKeyspace",
            "metadata": {"name": name, "generation": 1}, "spec": disposable(spec),
        });
        self.api.put("kvkeyspaces", object);
    }

    fn mark_deleted(&self, name: &str) {
        let mut object = self.api.get("kvkeyspaces", name).unwrap();
        object["metadata"]["deletionTimestamp"] = json!("1969-12-31T00:00:00Z");
        self.api.put("kvkeyspaces", object);
    }

    /// Deletes a KVKeyspace, and runs the loop until it is gone.
    async fn delete_fully(&self, name: &str) {
        self.mark_deleted(name);
        self.run_for(name).await;
        pass(30);
        assert!(self.run_for(name).await.0[0].is_null());
        self.api.remove("kvkeyspaces", name);
    }
}
