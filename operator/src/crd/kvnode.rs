//! `KVNode`: one node of a cluster, kept by the operator.
//!
//! The spec is what the operator decided or learned once (zone, identity, image); the status
//! is what it saw last. A `KVNode` owns its Pod. Its claim carries the same name but is owned
//! by no `KVNode`: garbage collection must never delete data.
#![expect(clippy::duplicated_attributes, reason = "columns are alike")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One node of a cluster.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "KVNode",
    plural = "kvnodes",
    shortname = "kvn",
    category = "annulus",
    namespaced,
    status = "KVNodeStatus",
    derive = "PartialEq",
    doc = "One node of a KVCluster. Written by the operator.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.ringEpoch"),
    printcolumn(name = "Zone", type_ = "string", json_path = ".spec.zone"),
    printcolumn(name = "Vnodes", type_ = "integer", json_path = ".status.vnodes"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(
        name = "Machine",
        type_ = "string",
        json_path = ".spec.machine",
        priority = "1"
    ),
    printcolumn(
        name = "Id",
        type_ = "string",
        json_path = ".spec.nodeId",
        priority = "1"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(name = "Problem", type_ = "string", json_path = ".status.problem")
)]
#[serde(rename_all = "camelCase")]
pub struct KVNodeSpec {
    /// Name of the KVCluster.
    pub cluster: String,
    /// Name of the pool.
    pub pool: String,
    /// Number within the pool, from 0.
    pub ordinal: i32,
    /// Weight on the ring.
    pub capacity: i32,
    /// Image that the node's next pod will run.
    pub image: String,
    /// What the node's pods are made from: the label `annulus.dev/revision` of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// What the operator wants of the node.
    pub desired_state: DesiredNodeState,
    /// Machine that its pod runs on, or ran on last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    /// Zone of the machine that it runs on; known once its pod is scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Identity of the node's disk, a UUID; known once it reports for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
    /// Uid of the claim that it was reported from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
}

/// What the operator wants of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum DesiredNodeState {
    /// The node holds its share of the data.
    #[default]
    Active,
    /// The node's data is being moved to other nodes.
    Draining,
    /// The node is to go.
    Gone,
}

/// What the operator saw of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVNodeStatus {
    /// Stable DNS name of the node.
    pub address: String,
    /// What the node is doing.
    pub phase: NodePhase,
    /// Epoch of the placement that the node holds; 0 for none.
    pub ring_epoch: i64,
    /// Partitions that it holds a replica of.
    pub vnodes: i64,
    /// Bytes of data on its disk, rounded to whole 64 MiB.
    pub data_bytes: i64,
    /// Free bytes of its disk, rounded to whole GiB.
    pub disk_free_bytes: i64,
    /// Size of its disk in bytes. It stays when the disk is lost, so that `autoGrow` makes the next one as large.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<i64>,
    /// Restart count: it rises whenever the node opens its data directory, and by much after a lost or restored disk.
    pub generation: i64,
    /// Version of the program that it runs.
    pub version: String,
    /// The revision with which it served last; empty once it has tried another. A rollout is not over while `spec.revision` differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub served_revision: Option<String>,
    /// Since when Kubernetes has not had the machine that the node's disk is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine_gone_since: Option<Time>,
    /// Since when the ring's node of this name has not answered, or another disk has in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_since: Option<Time>,
    /// Number of the node's replicas that are being rebuilt or repaired, and do not answer for all of their keys.
    pub vnodes_unsound: i64,
    /// Anti-entropy comparisons with other owners that it needs, because it lacks writes for which there are no hints.
    pub repairs_needed: i64,
    /// Since when it has needed such comparisons, or since when their number has not fallen to a new low.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repairs_since: Option<Time>,
    /// The lowest that their number has fallen to; absent until it falls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repairs_fewest: Option<i64>,
    /// What is wrong with it, in words. Absent where nothing is known to be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Since when it has not answered the operator, though its pod is ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Time>,
    /// The certificate and the TLS settings that it was given last: how it connects, which CAs it trusts, and since
    /// when, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<String>,
    /// The certificate and the TLS settings that it last reported to use, in the same form as `certificates`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_used: Option<String>,
}

/// What a node is doing, as far as the operator knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum NodePhase {
    /// The node's pod does not run or does not answer.
    #[default]
    Unreachable,
    /// The node opens its data.
    Starting,
    /// The node has not been told its placement yet.
    WaitingForPlacement,
    /// The node serves requests.
    Serving,
    /// The node finishes what it has before it stops.
    Draining,
}
