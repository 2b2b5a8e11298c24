//! What users may say of other clusters that hold the same keyspaces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::crd::client_service::ClientService;

/// This cluster's part among several in different places. Needs `tls.nodes`, for they know each other by certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Sites {
    /// What the others call this one.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[-a-zA-Z0-9]+$"))]
    pub name: String,
    /// The keyspaces that all of them hold; `kv` when absent.
    #[serde(
        default = "default_keyspaces",
        skip_serializing_if = "is_default_keyspaces"
    )]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 63)))]
    pub keyspaces: Vec<String>,
    /// The others.
    #[schemars(length(min = 1, max = 16))]
    pub others: Vec<OtherSite>,
    /// This cluster is new: it refuses requests in shared keyspaces until another site has sent it all data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub join: bool,
    /// Keyspaces that one site serves for all, such as those for locks. The others refuse their requests, and say where
    /// to go.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub homes: Vec<KeyspaceHome>,
    /// The Service `<cluster>-sites`, by which the others reach the nodes. It has the same fields as that for clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ClientService>,
}

/// Another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OtherSite {
    /// What it calls itself.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[-a-zA-Z0-9]+$"))]
    pub name: String,
    /// Where its nodes answer, such as `orders.ams.example:9606`.
    #[schemars(
        length(min = 1, max = 64),
        inner(length(max = 259), regex(pattern = r"^.+:[0-9]+$"))
    )]
    pub addresses: Vec<String>,
    /// The CA that signs its certificates, as PEM: `ca.crt` of the ConfigMap `<cluster>-authority` there.
    #[schemars(length(min = 1, max = 65536))]
    pub authority: String,
}

/// The one site that serves a keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyspaceHome {
    /// The keyspace, which must not be a shared one.
    #[schemars(length(min = 1, max = 63))]
    pub keyspace: String,
    /// The name of this site, or of one of the others.
    #[schemars(length(min = 1, max = 63))]
    pub site: String,
    /// Where clients reach that site, such as `orders.fra.example:9600`.
    #[schemars(length(max = 259), regex(pattern = r"^.+:[0-9]+$"))]
    pub address: String,
}

fn default_keyspaces() -> Vec<String> {
    vec!["kv".to_owned()]
}

fn is_default_keyspaces(keyspaces: &[String]) -> bool {
    keyspaces == ["kv"]
}
