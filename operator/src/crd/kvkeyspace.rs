//! `KVKeyspace`: a keyspace of a cluster, as users want it.
//!
//! The nodes keep it and its keys; the operator has them make, change and delete it.
#![expect(clippy::duplicated_attributes, reason = "columns are alike")]
#![expect(
    unreachable_pub,
    reason = "KubeSchema copies each struct into a function"
)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::Display;

use crate::crd::kvcluster::{RetentionPolicy, copies, name_or_number};

/// CEL: what is named stays.
const NAME_STAYS: &str = "self.cluster == oldSelf.cluster && has(self.name) == has(oldSelf.name) \
    && (!has(self.name) || self.name == oldSelf.name)";

/// CEL: what was written under one policy can't be read under another.
const CONFLICT_STAYS: &str =
    "!has(oldSelf.conflict) || (has(self.conflict) && self.conflict == oldSelf.conflict)";

/// CEL: caches keep their keys elsewhere.
const CACHE_STAYS: &str = "has(self.evict) == has(oldSelf.evict)";

/// A group of keys of a KVCluster, under one set of rules.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Deserialize, Serialize)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "KVKeyspace",
    plural = "kvkeyspaces",
    shortname = "kvk",
    category = "annulus",
    namespaced,
    status = "KVKeyspaceStatus",
    derive = "PartialEq",
    doc = "A group of keys of a KVCluster, under one set of rules.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.cluster",
        description = "The KVCluster that has it"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].status",
        description = "Whether the nodes have it as it is wanted"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type=='Ready')].reason",
        description = "Why"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[x_kube(
    validation = Rule::new(NAME_STAYS)
        .message("cluster and name are immutable: make another KVKeyspace"),
    validation = Rule::new(CONFLICT_STAYS)
        .message("conflict is immutable: make another KVKeyspace, and copy what is to stay"),
    validation = Rule::new(CACHE_STAYS)
        .message("evict is given when it is made, or never: make another KVKeyspace")
)]
#[serde(rename_all = "camelCase")]
pub struct KVKeyspaceSpec {
    /// Name of the KVCluster, in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 63))]
    pub cluster: String,

    /// Name that clients use; the object's own when absent. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: Option<String>,

    /// How concurrent writes are resolved; `siblings` when absent. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<ConflictPolicy>,

    /// Replicas that must answer a read by default; as the KVCluster says when absent.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "name_or_number"
    )]
    #[schemars(schema_with = "copies")]
    pub read: Option<String>,

    /// Replicas that must have stored a write by default; as the KVCluster says when absent.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "name_or_number"
    )]
    #[schemars(schema_with = "copies")]
    pub write: Option<String>,

    /// Default time to live of a write, in seconds; no expiry when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 315_360_000))]
    pub default_ttl_seconds: Option<i64>,

    /// Durability of an acknowledged write; `sync` when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,

    /// The largest value in bytes; 1 MiB when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16_777_216))]
    pub max_value_bytes: Option<i64>,

    /// Whether writes may use a sloppy quorum, in which other nodes stand in for owners that are down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_sloppy: bool,

    /// Makes it a cache, with this eviction policy. The policy can be changed, but not added or removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evict: Option<Eviction>,

    /// Size limit of a cache: the most bytes at each node; as many as its disk has to spare when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_048_576))]
    pub max_bytes: Option<i64>,

    /// What becomes of the keys when this object is deleted; `Retain` when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_deleted: Option<RetentionPolicy>,
}

/// How concurrent writes are resolved. Immutable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema, Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")] // as nodes spell it
pub enum ConflictPolicy {
    /// All are kept until a client merges them.
    Siblings,
    /// The last writer wins.
    Lww,
    /// Values are CRDTs, such as counters and sets: concurrent writes merge automatically.
    Types,
    /// A majority of a key's owners reaches consensus on each write, which may be conditional.
    Strong,
}

/// Durability of an acknowledged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema, Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")] // as nodes spell it
pub enum Durability {
    /// The write is synced to disk.
    Sync,
    /// The write is in memory, and not yet synced to disk.
    Async,
}

/// Eviction policy of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema, Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")] // as nodes spell it
pub enum Eviction {
    /// Evicts the least recently used keys.
    Lru,
    /// Evicts the least frequently used keys.
    Lfu,
}

/// What the operator says of a keyspace.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KVKeyspaceStatus {
    /// The `metadata.generation` that this status speaks of.
    #[serde(default)]
    pub observed_generation: i64,
    /// `Ready`: whether the nodes have the keyspace as it is wanted.
    #[serde(default)]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
