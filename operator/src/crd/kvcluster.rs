//! `KVCluster`: what the user asks for.
//!
//! Every field but `pools[].nodes` has a default. A field that this release cannot change on
//! a living cluster is immutable here, so that a wish is refused instead of ignored.
//!
//! The API server writes defaults into objects, which GitOps tools pass over, but not in items of lists: they compare these as
//! a whole. So a pool's defaults are filled in when it is read here; only its name has to have one in the schema, as a key.
#![expect(
    unreachable_pub,
    reason = "KubeSchema copies each struct into a function"
)]

use std::collections::BTreeMap;

use clap::ValueEnum;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

use crate::crd::auto_grow::AutoGrow;
use crate::crd::backups::{Backups, Restore};
use crate::crd::client_service::ClientService;
use crate::crd::kvcluster_status::{KVClusterStatus, Operation};
use crate::crd::pod_template::{Marks, PodTemplate};
use crate::crd::redis::Redis;
use crate::crd::sites::Sites;
use crate::crd::tls::Tls;
use crate::crd::traces::Traces;

/// The most nodes of one pool: an ordinal has at most three digits, so that the name of a
/// pod stays within the 63 characters of a DNS label.
pub const MAX_NODES_PER_POOL: i32 = 1000;

/// CEL: each pool asks for no less than before, or for no less than its claims have.
const DISKS_DO_NOT_SHRINK: &str = "self.spec.pools.all(p, !has(p.storage) || !has(p.storage.size) || !isQuantity(p.storage.size) \
    || oldSelf.spec.pools.exists(o, o.name == p.name && has(o.storage) && has(o.storage.size) && isQuantity(o.storage.size) \
        && quantity(p.storage.size).compareTo(quantity(o.storage.size)) >= 0) \
    || !has(self.status) || !has(self.status.pools) \
    || self.status.pools.all(d, d.name != p.name || !isQuantity(d.diskSize) \
        || quantity(p.storage.size).compareTo(quantity(d.diskSize)) >= 0))";

/// CEL: a size that is left out is 10Gi, and no way round the rule above.
const NOR_WHEN_UNSAID: &str = "self.spec.pools.all(p, (has(p.storage) && has(p.storage.size)) \
    || oldSelf.spec.pools.all(o, o.name != p.name || !has(o.storage) || !has(o.storage.size) || !isQuantity(o.storage.size) \
        || quantity(o.storage.size).compareTo(quantity('10Gi')) <= 0) \
    || !has(self.status) || !has(self.status.pools) \
    || self.status.pools.all(d, d.name != p.name || !isQuantity(d.diskSize) \
        || quantity(d.diskSize).compareTo(quantity('10Gi')) <= 0))";

/// CEL: there are as many nodes as copies, whichever of `nodes` and `pools[].nodes` counts.
const ENOUGH_NODES: &str = "self.pools.map(p, p.nodes).sum() >= self.replicationFactor \
    || (has(self.nodes) && self.nodes >= self.replicationFactor && self.pools.exists(p, p.nodes > 0))";

/// CEL: the one of them that changes is enough, for it counts from now on.
const ENOUGH_NODES_AFTERWARDS: &str = "(self.pools.map(p, p.nodes).sum() >= self.replicationFactor \
        || self.pools.map(p, p.nodes).sum() == oldSelf.pools.map(p, p.nodes).sum()) \
    && (!has(self.nodes) || self.nodes >= self.replicationFactor \
        || (has(oldSelf.nodes) && self.nodes == oldSelf.nodes))";

/// CEL: `nodes` is for one pool. Where another comes beside it, what `kubectl scale` has set since is not lost unnoticed.
const NODES_ARE_OF_ONE_POOL: &str = "!has(self.nodes) || size(self.pools.filter(p, p.nodes > 0)) == 1 \
    || (has(oldSelf.nodes) && self.nodes == oldSelf.nodes \
        && (size(oldSelf.pools.filter(o, o.nodes > 0)) > 1 || oldSelf.pools.exists(o, o.nodes == self.nodes) \
            || self.pools.map(p, p.nodes).sum() >= self.nodes))";

/// CEL: no pool has another storage class than before, unless none of its claims has a disk.
const CLASSES_STAY: &str = "self.spec.pools.all(p, oldSelf.spec.pools.all(o, o.name != p.name \
    || (has(o.storage) && has(o.storage.storageClassName) ? o.storage.storageClassName : '') \
        == (has(p.storage) && has(p.storage.storageClassName) ? p.storage.storageClassName : '')) \
    || !has(self.status) || !has(self.status.pools) || self.status.pools.all(d, d.name != p.name))";

/// A replicated key-value store: pools of nodes on one ring.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Deserialize, Serialize)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "KVCluster",
    plural = "kvclusters",
    shortname = "kvc",
    category = "annulus",
    namespaced,
    status = "KVClusterStatus",
    derive = "PartialEq",
    doc = "A replicated key-value store: pools of nodes on one ring.",
    scale(
        spec_replicas_path = ".spec.nodes",
        status_replicas_path = ".status.nodes",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready",
        description = "Nodes that serve, of all nodes"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary",
        description = "The cluster's state in a word"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.ringEpoch",
        description = "Version number of the placement"),
    printcolumn(name = "Operation", type_ = "string", json_path = ".status.operation.type",
        description = "The operation in progress"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 36")
        .message("the name must be at most 36 characters long: pods are named <cluster>-<pool>-<n>"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("the name must start with a letter and hold only a-z, 0-9 and '-': it is a Service's name"),
    validation = Rule::new("!self.metadata.name.endsWith('-peers')")
        .message("the name must not end in '-peers': <cluster>-peers is the Service between nodes"),
    validation = Rule::new(DISKS_DO_NOT_SHRINK)
        .message("pools[].storage.size cannot shrink below what the claims have: see status.pools"),
    validation = Rule::new(NOR_WHEN_UNSAID)
        .message("pools[].storage.size is 10Gi when absent, and cannot shrink below what the claims have: see status.pools"),
    validation = Rule::new(CLASSES_STAY)
        .message("storageClassName is immutable once the pool has disks: add a pool with the other class, then empty this one")
)]
#[x_kube(
    validation = Rule::new(ENOUGH_NODES)
        .message("replicationFactor must not exceed the number of nodes in all pools"),
    validation = Rule::new(ENOUGH_NODES_AFTERWARDS)
        .message("replicationFactor must not exceed the number of nodes in all pools"),
    validation = Rule::new(NODES_ARE_OF_ONE_POOL)
        .message("nodes, which kubectl scale sets, is for exactly one pool with nodes: write as many into pools[].nodes"),
    validation = Rule::new("!has(self.service) || !has(self.service.loadBalancerClass) || self.service.type == 'LoadBalancer'")
        .message("service.loadBalancerClass is for service.type LoadBalancer"),
    validation = Rule::new("!has(self.tls) || !has(self.tls.clients) || !has(self.tls.nodes) || self.tls.clients != 'Authenticated' || self.tls.nodes == 'Required'")
        .message("tls.clients Authenticated needs tls.nodes Required: who reaches the nodes' other ports would need no password"),
    validation = Rule::new("!has(self.sites) || !has(self.tls) || !has(self.tls.nodes) || self.tls.nodes != 'Disabled'")
        .message("sites needs tls.nodes Optional or Required: other sites know nodes by certificates"),
    validation = Rule::new("!has(self.redis) || self.redis.databases.all(d, !(d.keyspace in ['kv', 'data']))")
        .message("redis.databases[].keyspace must be one with conflict types or strong, which kv and data are not"),
    validation = Rule::new("!string(self.consistency.read).matches('^[0-9]+$') || int(self.consistency.read) <= self.replicationFactor")
        .message("consistency.read must not exceed replicationFactor"),
    validation = Rule::new("!string(self.consistency.write).matches('^[0-9]+$') || int(self.consistency.write) <= self.replicationFactor")
        .message("consistency.write must not exceed replicationFactor")
)]
#[serde(rename_all = "camelCase")]
pub struct KVClusterSpec {
    /// Image of the nodes. Default: the one that the operator was installed with, kept by each
    /// node until this field says otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// When nodes pull their image. Default: what the operator was installed with, which is
    /// `IfNotPresent` unless its installation says otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,

    /// Replicas of every key (N), each on another node. When it changes, replicas are added or removed.
    #[serde(default = "default_replication_factor")]
    #[schemars(range(min = 1, max = 9))]
    pub replication_factor: i32,

    /// Default consistency levels: how many replicas answer a request that names none.
    #[serde(default)]
    pub consistency: Consistency,

    /// Number of partitions of the ring: a power of two, well above the number of nodes. Immutable.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 16384))]
    #[x_kube(
        validation = Rule::new("self in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192, 16384]")
            .message("partitions must be a power of two from 1 to 16384"),
        validation = Rule::new("self == oldSelf").message("partitions is immutable")
    )]
    pub partitions: i32,

    /// Number of nodes of the only pool that has any: what `kubectl scale` reads and sets. The operator keeps it as `pools[].nodes`
    /// says. Where they differ, the one that changed later counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub nodes: Option<i32>,

    /// Groups of identical nodes.
    #[schemars(length(min = 1, max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub pools: Vec<Pool>,

    /// Limits of moving partitions between nodes.
    #[serde(default)]
    pub rebalance: Rebalance,

    /// How long a node may be missing before it is given up, such as `15m`: one whose disk is lost
    /// is replaced then.
    #[serde(default = "default_replace_after")]
    #[schemars(length(min = 2, max = 12), regex(pattern = r"^[0-9]+(s|m|h|d)$"))]
    pub replace_after: String,

    /// Whether data moves without approval. With `Manual` it moves after `status.operation.plan.id`
    /// was written to the annotation `annulus.dev/approve`.
    #[serde(default)]
    pub approval: Approval,

    /// How a change of the pods (image, resources, consistency) reaches nodes that run: one at a time.
    #[serde(default)]
    pub rollout: Rollout,

    /// Makes the operator change nothing until it is unset: it only reports, and tells nodes about their users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,

    /// Whether two nodes may run on one machine.
    #[serde(default)]
    pub machines: Machines,

    /// What all pods have beside what the operator gives them; `pools[].podTemplate` is laid over it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<PodTemplate>,

    /// Labels and annotations of all objects that the operator makes. Pods get them when they are made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<Marks>,

    /// The Service for clients, which has the cluster's name. By default it can't be reached from outside the
    /// Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ClientService>,

    /// Other clusters that hold the same keyspaces; none when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<Sites>,

    /// Which connections are encrypted. In a new cluster all are by default, and clients have to log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,

    /// Scheduled backups; none when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backups>,

    /// A backup to fill the cluster with when its ring is founded. A cluster that has a ring already ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,

    /// Where nodes send the spans of requests that clients trace; nowhere when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traces: Option<Traces>,

    /// What Redis clients find; only database 0, the keyspace `types`, when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis: Option<Redis>,
}

/// Whether two nodes may run on one machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Machines {
    /// Only where there are too few machines.
    #[default]
    Preferred,
    /// Never: a node waits for a machine of its own.
    Required,
}

/// How changes reach nodes that run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct Rollout {
    /// Pauses the rollout: no further pod is recreated. A node that stops by itself comes back as it was.
    pub paused: bool,
    /// Any text. Changing it restarts all nodes, one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub restart: Option<String>,
    /// Seconds for which a stopping node still takes new connections, until load balancers send none; 3 when absent.
    #[serde(rename = "stopDelaySeconds", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 600))]
    pub stop_delay_seconds: Option<i64>,
}

/// Whether data moves without approval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Approval {
    /// Data moves without approval.
    #[default]
    Automatic,
    /// A person approves each plan.
    Manual,
}

/// When a container's image is pulled.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema, ValueEnum,
)]
#[value(rename_all = "PascalCase")]
pub enum ImagePullPolicy {
    /// At every start.
    Always,
    /// When the machine does not have it.
    #[default]
    IfNotPresent,
    /// Never: it must be there.
    Never,
}

impl ImagePullPolicy {
    /// Returns the policy as Kubernetes spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Default consistency levels of reads and writes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct Consistency {
    /// Replicas that must answer a read: `one`, `quorum`, `all`, `local_quorum`, or a number.
    #[serde(deserialize_with = "level_or_quorum")]
    #[schemars(schema_with = "copies")]
    pub read: String,
    /// Replicas that must have stored a write before it is acknowledged; values as for `read`.
    #[serde(deserialize_with = "level_or_quorum")]
    #[schemars(schema_with = "copies")]
    pub write: String,
}

impl Default for Consistency {
    fn default() -> Self {
        Self {
            read: "quorum".to_owned(),
            write: "quorum".to_owned(),
        }
    }
}

/// A group of identical nodes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    /// Part of the nodes' names: `<cluster>-<pool>-<n>`.
    #[serde(default = "default_pool_name")]
    #[schemars(
        length(min = 1, max = 20),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Number of nodes. With 0 the pool is emptied: its data moves to the others. A pool that is taken out is emptied, too.
    #[schemars(range(min = 0, max = 1000))]
    pub nodes: i32,
    /// Weight on the ring: a node of capacity 2 holds twice as many partitions as one of 1, the default.
    #[serde(
        default = "default_capacity",
        skip_serializing_if = "is_default_capacity"
    )]
    #[schemars(range(min = 1, max = 1000))]
    pub capacity: i32,
    /// Values of `topology.kubernetes.io/zone` that the nodes may run in; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub zones: Vec<String>,
    /// CPU and memory of each node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resources: Resources,
    /// Disk of each node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub storage: Storage,
    /// What the pods have beside what the operator gives them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<PodTemplate>,
}

/// CPU and memory, as in a pod.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Resources {
    /// Resource requests.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "quantities")]
    pub requests: BTreeMap<String, Quantity>,
    /// Resource limits.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "quantities")]
    pub limits: BTreeMap<String, Quantity>,
}

/// Disk of a node.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of the claim; `10Gi` when absent. It can grow where the storage class allows it, and be set
    /// back to what the claims have (`status.pools`), never below.
    #[serde(default = "default_size", skip_serializing_if = "is_default_size")]
    #[schemars(length(min = 1, max = 24))]
    #[x_kube(
        validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))")
            .message("size must be a quantity above 0, such as 10Gi")
    )]
    pub size: String,
    /// Expands the pool's disks automatically when they fill up; never, when absent. `size` stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
    /// Storage class of the claim; the cluster's default class when absent. Immutable once the pool has disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What becomes of the claims when the KVCluster is deleted; `Retain` when absent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub when_deleted: RetentionPolicy,
    /// What becomes of a claim when its node is scaled away; `Retain` when absent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub when_scaled: RetentionPolicy,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: default_size(),
            auto_grow: None,
            storage_class_name: None,
            when_deleted: RetentionPolicy::Retain,
            when_scaled: RetentionPolicy::Retain,
        }
    }
}

/// What becomes of data that nothing uses any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum RetentionPolicy {
    /// The data is kept until somebody deletes it by hand.
    #[default]
    Retain,
    /// The data is deleted.
    Delete,
}

/// Limits of moving partitions between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Rebalance {
    /// Bytes that a node sends or receives per second at most, such as `50Mi`.
    #[schemars(
        length(min = 1, max = 24),
        regex(pattern = r"^[0-9]+(\.[0-9]+)?(k|M|G|T|Ki|Mi|Gi|Ti)?$")
    )]
    pub max_bytes_per_second: String,
    /// Partitions that a node sends or receives at the same time at most.
    #[schemars(range(min = 1, max = 64))]
    pub streams_per_node: i32,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self {
            max_bytes_per_second: "50Mi".to_owned(),
            streams_per_node: 2,
        }
    }
}

fn default_replication_factor() -> i32 {
    3
}

fn default_replace_after() -> String {
    "15m".to_owned()
}

fn default_partitions() -> i32 {
    256
}

fn default_pool_name() -> String {
    "default".to_owned()
}

fn default_size() -> String {
    "10Gi".to_owned()
}

fn is_default_size(size: &str) -> bool {
    size == default_size()
}

fn default_capacity() -> i32 {
    1
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_default_capacity(capacity: &i32) -> bool {
    *capacity == default_capacity()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A number of copies: YAML makes an integer of an unquoted one.
pub(super) fn copies(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "minimum": 1,
        "maximum": 9,
        "maxLength": 12,
        "pattern": "^(one|quorum|all|local_quorum|[1-9])$"
    })
}

/// Reads `2` as `"2"`. The API server stores a `null`, and one object that can't be read would end the watch of all.
pub(super) fn name_or_number<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let value = Option::<IntOrString>::deserialize(deserializer)?;
    Ok(value.map(|value| match value {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name,
    }))
}

fn level_or_quorum<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(name_or_number(deserializer)?.unwrap_or_else(|| "quorum".to_owned()))
}

/// A map of quantities; the type's own schema would bring a page of text each time.
fn quantities(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {
            "x-kubernetes-int-or-string": true,
            "pattern": r"^([0-9]+(\.[0-9]*)?|\.[0-9]+)(([KMGTPE]i)|[numkMGTPE]|[eE][+-]?[0-9]+)?$"
        }
    })
}

impl KVCluster {
    /// Returns the spec that was carried out last, if there was one.
    pub(crate) fn accepted_spec(&self) -> Option<KVClusterSpec> {
        let spec = self.status.as_ref()?.accepted_spec.clone()?;
        serde_json::from_value(spec).ok()
    }

    /// Whether the status says that a ring was founded for the cluster.
    pub(crate) fn was_founded(&self) -> bool {
        self.status.iter().any(|status| status.ring_epoch.is_some())
    }

    /// Returns the operation that the status says is in progress.
    pub(crate) fn operation(&self) -> Option<&Operation> {
        self.status.as_ref()?.operation.as_ref()
    }
}
