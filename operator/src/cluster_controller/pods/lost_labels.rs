//! Finds pods that have lost a label by which the operator, the Services or the budget find them. Pure.
//!
//! The operator may not change pods. Nor does it delete such a pod, because all pods may have lost the label at once.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::cluster_controller::writes::write_error::{WriteError, described};
use crate::names::{CLUSTER_LABEL, COMPONENT_LABEL, MANAGED_BY_LABEL, NODE_LABEL};

const NEEDED: [&str; 4] = [CLUSTER_LABEL, COMPONENT_LABEL, MANAGED_BY_LABEL, NODE_LABEL];

/// Returns an error if `live` is a pod of the same KVNode as `desired`, and lacks one of its needed labels.
pub(crate) fn check_labels(live: &Pod, desired: &Pod) -> Result<(), WriteError> {
    let owner = |pod: &Pod| pod.owner_references().first().map(|it| it.uid.clone());
    let lost: Vec<String> = desired
        .labels()
        .iter()
        .filter(|(key, _)| NEEDED.contains(&key.as_str()))
        .filter(|(key, value)| live.labels().get(*key) != Some(*value))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if lost.is_empty() || owner(live) != owner(desired) {
        return Ok(());
    }
    Err(WriteError::refused(
        described(live),
        format!(
            "it has lost labels by which it is found, and the operator may not change pods; run \
             `kubectl label pod {} --overwrite {}`",
            live.name_any(),
            lost.join(" ")
        ),
    ))
}
