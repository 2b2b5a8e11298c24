//! What users may say of the Service for clients.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::Display;

/// The Service for clients. Each field is as in a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientService {
    /// From where clients reach the nodes.
    pub r#type: ServiceType,
    /// Annotations, such as those that configure a load balancer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Who provides the load balancer; the Kubernetes cluster's default when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// `SingleStack`, `PreferDualStack` or `RequireDualStack`; the Kubernetes cluster's default when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(SingleStack|PreferDualStack|RequireDualStack)$"))]
    pub ip_family_policy: Option<String>,
    /// `IPv4` and `IPv6`, the preferred one first; as the Kubernetes cluster has them when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = r"^IPv[46]$")))]
    pub ip_families: Vec<String>,
}

/// From where clients reach the nodes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema, Display,
)] // displayed as Kubernetes spells it
pub enum ServiceType {
    /// From within the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Through a port of each machine.
    NodePort,
    /// Through a load balancer.
    LoadBalancer,
}
