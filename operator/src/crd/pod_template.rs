//! What users may say of the nodes' pods, and of all objects.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, LocalObjectReference, PodSecurityContext, Toleration};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::crd::any_object;

/// Labels and annotations beside the operator's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(default)]
pub struct Marks {
    /// Labels. Those that the operator sets itself are as it sets them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// What pods have beside what the operator gives them. Each field is as in a Pod.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PodTemplate {
    /// Labels and annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Marks>,
    /// Secrets with which the image is pulled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    /// Labels of the machines that the pods may run on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Taints of machines that the pods tolerate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerations: Option<Vec<Toleration>>,
    /// Where pods run, more exactly: `kubectl explain pod.spec.affinity`. Its `podAntiAffinity` takes the place of the
    /// operator's, by which nodes keep apart: see `machines`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub affinity: Option<Value>,
    /// Priority class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Scheduler; the cluster's default when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduler_name: Option<String>,
    /// Security context of the pod: `kubectl explain pod.spec.securityContext`. It takes the place of user and group 65532:
    /// `{}` has Kubernetes choose them, as OpenShift wants it. Pods never run as root all the same.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub security_context: Option<Value>,
}

impl PodTemplate {
    /// Lays another template over this one: what that one says counts. Labels and annotations come together.
    pub(crate) fn under(&self, over: &Self) -> Self {
        let (under, over) = (self.clone(), over.clone());
        Self {
            metadata: match (under.metadata, over.metadata) {
                (Some(under), Some(over)) => Some(under.under(over)),
                (under, over) => over.or(under),
            },
            image_pull_secrets: over.image_pull_secrets.or(under.image_pull_secrets),
            node_selector: over.node_selector.or(under.node_selector),
            tolerations: over.tolerations.or(under.tolerations),
            affinity: over.affinity.or(under.affinity),
            priority_class_name: over.priority_class_name.or(under.priority_class_name),
            scheduler_name: over.scheduler_name.or(under.scheduler_name),
            security_context: over.security_context.or(under.security_context),
        }
    }

    /// Reads `affinity`. `Err` gives back what no Pod can have.
    pub(crate) fn affinity(&self) -> Result<Option<Affinity>, &Value> {
        self.affinity.as_ref().map(as_in_a_pod).transpose()
    }

    /// Reads `securityContext` in the same way.
    pub(crate) fn security_context(&self) -> Result<Option<PodSecurityContext>, &Value> {
        self.security_context.as_ref().map(as_in_a_pod).transpose()
    }
}

impl Marks {
    /// Lays others over these.
    pub(crate) fn under(&self, over: Self) -> Self {
        let mut both = self.clone();
        both.labels.extend(over.labels);
        both.annotations.extend(over.annotations);
        both
    }
}

/// Reads a part of a pod. Kubernetes' own types pass over fields that they do not know, such as misspelled ones: these are refused.
fn as_in_a_pod<T: DeserializeOwned + Serialize>(given: &Value) -> Result<T, &Value> {
    let read: T = serde_json::from_value(given.clone()).map_err(|_| given)?;
    match serde_json::to_value(&read) {
        Ok(same) if same == *given => Ok(read),
        _ => Err(given),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_a_pool_says_counts_and_marks_come_together() {
        let marked = |key: &str| Marks {
            labels: BTreeMap::from([(key.to_owned(), "x".to_owned())]),
            ..Marks::default()
        };
        let cluster = PodTemplate {
            metadata: Some(marked("team")),
            priority_class_name: Some("low".into()),
            scheduler_name: Some("own".into()),
            ..PodTemplate::default()
        };
        let pool = PodTemplate {
            metadata: Some(marked("tier")),
            priority_class_name: Some("high".into()),
            ..PodTemplate::default()
        };
        let both = cluster.under(&pool);
        assert_eq!(both.metadata.unwrap().labels.len(), 2);
        assert_eq!(both.priority_class_name.as_deref(), Some("high"));
        assert_eq!(both.scheduler_name.as_deref(), Some("own"));
    }

    #[test]
    fn parts_that_no_pod_can_have_are_refused() {
        let template = |affinity: Value| PodTemplate {
            affinity: Some(affinity),
            ..PodTemplate::default()
        };
        let term = json!({"topologyKey": "kubernetes.io/hostname"});
        let apart = |field: &str| json!({"podAntiAffinity": {field: [term]}});
        let right = template(apart("requiredDuringSchedulingIgnoredDuringExecution"));
        assert!(right.affinity().unwrap().is_some());
        assert!(template(apart("required")).affinity().is_err());
        assert!(template(json!({"nodeAffinity": 3})).affinity().is_err());
        assert_eq!(PodTemplate::default().affinity(), Ok(None));
    }
}
