//! `KVUser`: somebody who may read or write in a cluster.
//!
//! People make them; the operator answers with a Secret of the same name, and has all nodes know them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of a cluster, with its permissions.
#[derive(CustomResource, Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[kube(
    group = "annulus.dev",
    version = "v1alpha1",
    kind = "KVUser",
    plural = "kvusers",
    shortname = "kvu",
    category = "annulus",
    namespaced,
    status = "KVUserStatus",
    derive = "PartialEq",
    doc = "A user of a KVCluster of the same namespace. A Secret of its name has all that applications need to connect.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Ready", type_ = "boolean", json_path = ".status.ready"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(name = "Problem", type_ = "string", json_path = ".status.problem"),
    validation = Rule::new("self.spec.rotation >= oldSelf.spec.rotation")
        .message("spec.rotation cannot go down, and is 0 when absent: an earlier number would make revoked passwords and certificates valid again")
)]
#[serde(rename_all = "camelCase")]
pub struct KVUserSpec {
    /// Name of the KVCluster.
    pub cluster: String,
    /// What the user may do: all of this together. Nothing by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access: Vec<UserAccess>,
    /// Whether the user has a password. It is in the Secret.
    #[serde(default = "yes")]
    pub password: bool,
    /// Whether the user has a certificate to log in with. It is in the Secret, is valid for a year, and is renewed
    /// there each month.
    #[serde(default)]
    pub certificate: bool,
    /// ServiceAccounts whose tokens log in as this user, if these are for the audience `annulus.dev/<namespace>/<cluster>`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub service_accounts: Vec<UserAccount>,
    /// A higher number makes another password and certificate. Those of the number before stay valid, so that
    /// applications can switch; after a leak, raise it by two. The number cannot go down.
    #[serde(default)]
    #[schemars(range(max = u32::MAX))]
    pub rotation: u32,
}

fn yes() -> bool {
    true
}

/// A ServiceAccount.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub struct UserAccount {
    /// Namespace of the ServiceAccount; by default that of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[a-z0-9][-a-z0-9]*$"))]
    pub namespace: Option<String>,
    /// Name of the ServiceAccount.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub name: String,
}

/// Some rights in some keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserAccess {
    /// Names of the keyspaces. One that ends with `*` stands for all that begin so.
    #[schemars(length(min = 1))]
    pub keyspaces: Vec<String>,
    /// What may be done there.
    #[schemars(length(min = 1))]
    pub rights: Vec<UserRight>,
}

/// What may be done in a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum UserRight {
    /// Reading and listing.
    Read,
    /// Writing and deleting.
    Write,
}

/// What became of a user.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVUserStatus {
    /// The `metadata.generation` that this status speaks of.
    pub observed_generation: i64,
    /// The Secret is there, and all nodes that serve know the user as the spec has it.
    pub ready: bool,
    /// `Ready`: the same, as tools read it.
    pub conditions: Vec<Condition>,
    /// What is missing, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// What the Secret was made from: if that changes, it is rewritten.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}
