//! What users may say of encryption.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which connections are encrypted, and who is known by a certificate.
// `nodes` and `clients` have no defaults in the schema: the API server would apply them to clusters that run, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Tls {
    /// Between nodes, and from the operator to nodes. With `Optional`, plain connections are still accepted. When
    /// absent: `Required` in a new cluster; one that runs stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Encryption>,
    /// From clients. Some time with `Optional` before `Required` lets them change over. When absent: `Authenticated` in a new cluster,
    /// or `Disabled` if `nodes` is not `Required`; one that runs stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<ClientEncryption>,
    /// A Secret beside the cluster with `tls.crt` and `tls.key` for clients, made by cert-manager, say. By default
    /// nodes present the same certificate as to each other, which the CA in the ConfigMap `<cluster>-authority` has
    /// signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_secret: Option<String>,
    /// Any text. Changing it rotates the cluster's certificate authority, and all certificates with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub authority: Option<String>,
    /// While true, a rotation of the certificate authority pauses after its first step: users' Secrets have the new one
    /// and new passwords, and the former ones stay valid. Restart applications then, and remove this field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_former_authority: bool,
}

/// Whether clients' connections are encrypted, and whether clients must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum ClientEncryption {
    /// Clients' connections are not encrypted.
    Disabled,
    /// Clients' connections are encrypted, and plain ones are accepted as well.
    Optional,
    /// Clients' connections are encrypted, and plain ones are refused.
    Required,
    /// Only encrypted connections are accepted, and each request must authenticate as a KVUser. Needs `nodes:
    /// Required`: who reaches a node's other ports would need no password.
    Authenticated,
}

/// Whether connections are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
pub enum Encryption {
    /// Connections are not encrypted.
    Disabled,
    /// Connections are encrypted, and plain ones are accepted as well.
    Optional,
    /// Connections are encrypted, and plain ones are refused.
    Required,
}
