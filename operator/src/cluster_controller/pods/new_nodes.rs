//! Decides whether a rollout waits for a new node that has been given the wanted revision. Pure.
//!
//! A node that is no member yet tests a revision at no cost. So members wait while it starts, and for as long as it
//! visibly fails to. Whatever else it may wait for says nothing about the revision, and the rollout may be what frees a
//! machine or a quota for it: that wait is short.
//!
//! But if it is the turn of a new node to get the revision, and Kubernetes refuses its pod, the rollout stays there. A
//! member that was restarted would free its share of a quota, and could lose it to the new node. Members also restart
//! for other reasons, so no new node gets a pod while a member is between two of them, unless that lasts.

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;

use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::pods::pod_state::{
    crashes, is_over, is_unscheduled, last_start, problem, revision,
};
use crate::cluster_controller::writes::write_error::WriteError;

/// Time in which a new node has to answer or to fail. After it, members no longer wait for the node.
const TRIED_WITHIN: SignedDuration = SignedDuration::from_secs(120);

/// Time around the deadline of a pod's deletion in which its successor is expected. On a machine that is down, a pod
/// may never end.
const ENDS_WITHIN: SignedDuration = SignedDuration::from_secs(120);

/// Time for which the share of a missing member is kept. New nodes may be meant to take its place, and ask for less.
const SHARE_KEPT_FOR: SignedDuration = SignedDuration::from_secs(600);

/// Whether a member is about to need its share of a quota again, so that new nodes get no pods now.
///
/// A quota stops counting a pod when it has ended, before the next one can be made. `told` are the errors of the
/// member's objects in this run.
pub(crate) fn needs_its_share(view: &NodeView, told: &[WriteError], now: Timestamp) -> bool {
    let is_long_ago = |since: Timestamp| now.duration_since(since) >= SHARE_KEPT_FOR;
    if view.missing_since().is_some_and(is_long_ago) {
        return false;
    }
    let Some(pod) = view.pod.as_deref() else {
        return told.iter().any(|it| it.refuses_pod() && it.exceeds_quota());
    };
    match &pod.metadata.deletion_timestamp {
        Some(deadline) => now.duration_since(deadline.0).abs() < ENDS_WITHIN,
        None => is_over(pod) && !view.loses_disk_with_pod(),
    }
}

/// Whether members wait for a new node that has not answered with the revision `id`.
///
/// `made` is the time when that revision was made; `None` for just now.
pub(crate) fn holds_up(view: &NodeView, id: &str, made: Option<Timestamp>, now: Timestamp) -> bool {
    // If the clock was set back, the time may be in the future, which must not prolong the wait.
    let is_recent = |since: Option<Timestamp>| {
        since.is_none_or(|since| now.duration_since(since).abs() < TRIED_WITHIN)
    };
    let pod = view.pod.as_deref();
    let pod = pod.filter(|pod| revision(pod) == Some(id));
    let Some(pod) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) else {
        return is_recent(made);
    };
    if is_unscheduled(pod) || is_over(pod) || (crashes(pod) && has_kept_disk(view)) {
        return false;
    }
    problem(pod).is_some() || is_recent(last_start(pod))
}

/// Adds to the refusal of a new node's pod that the rollout waits for the node, and what to do.
pub(crate) fn with_way_out(mut error: WriteError) -> WriteError {
    if let WriteError::Refused { message, .. } = &mut error {
        message.push_str(
            ". The rollout waits for this new node: let Kubernetes accept its pod, or take the node out of the \
             spec until the rollout is over",
        );
    }
    error
}

/// Whether the node's claim is older than the node, so that what is on its disk may be why its process ends.
fn has_kept_disk(view: &NodeView) -> bool {
    let claim = view.claim.as_ref().and_then(|it| it.creation_timestamp());
    let node = view.node.as_ref().and_then(|it| it.creation_timestamp());
    claim.zip(node).is_some_and(|(claim, node)| claim < node)
}
