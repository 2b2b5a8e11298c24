//! The PodDisruptionBudget: how many nodes voluntary evictions (node drains, autoscalers) may take away. See
//! `evictions`.
//!
//! It gives a number of nodes that must stay. `maxUnavailable` would make Kubernetes ask the pods' owners for their
//! `scale`; a KVNode has none, and then nothing may be evicted, ever.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::cluster_controller::build::cluster_meta;
use crate::cluster_controller::pods::evictions::Evictions;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::int32;
use crate::names;

/// Returns the budget, which limits how many nodes voluntary evictions may take away.
pub(crate) fn pdb(cluster: &ValidCluster, evictions: &Evictions) -> PodDisruptionBudget {
    let stay = int32(evictions.must_stay());
    let members = LabelSelectorRequirement {
        key: names::NODE_LABEL.to_owned(),
        operator: "In".to_owned(),
        values: Some(evictions.protected()),
    };
    // A pod that is not ready serves nothing, so evicting it costs nothing, unless its disk goes with it.
    let not_ready = if evictions.risks_disk {
        "IfHealthyBudget"
    } else {
        "AlwaysAllow"
    };
    PodDisruptionBudget {
        metadata: cluster_meta(cluster, cluster.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(stay)),
            selector: Some(LabelSelector {
                match_labels: Some(names::pod_selector(&cluster.name)),
                match_expressions: (!evictions.members.is_empty()).then(|| vec![members]),
            }),
            unhealthy_pod_eviction_policy: Some(not_ready.to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
