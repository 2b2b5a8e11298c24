//! Decides when pods that a backup of Kubernetes has brought back are made anew. Pure.
//!
//! Such a pod has no owner, so it would outlive its node. It is left alone until it runs, because an init container may
//! still be waiting for its files.

use kube::ResourceExt as _;

use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::pods::pod_state::phase;

/// Whether the pod is to go in its turn, like one of an earlier revision.
pub(crate) fn waits_for_its_turn(view: &NodeView) -> bool {
    runs_unowned(view) && view.report.is_some()
}

/// Whether the pod is to go at once. Its certificate is of the authority that the cluster had before, so it will never
/// answer the operator, nor any pod that was made since.
pub(crate) fn is_locked_out(view: &NodeView) -> bool {
    runs_unowned(view) && view.is_certified() && view.report.is_none()
}

fn runs_unowned(view: &NodeView) -> bool {
    view.pod.as_deref().is_some_and(|pod| {
        let stays = pod.metadata.deletion_timestamp.is_none();
        pod.owner_references().is_empty() && phase(pod) == Some("Running") && stays
    })
}
