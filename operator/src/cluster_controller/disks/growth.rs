//! Progress of disks in growing to the size that the spec asks for, as their claims report it. Pure.
//!
//! Kubernetes and the storage driver do the work, mostly while the disk is in use. Some file systems grow only with a
//! restart of the pod: then the node is restarted in the same way as after a change of the spec (`rollout`).

use annulus_ring::Move;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};

use crate::cluster_controller::build::{asked_size, disk_size, is_pending};
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::pod_state::quoted;
use crate::cluster_controller::spec::units::bytes;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::node_client::Room;

/// Time after which a file system that has not grown while in use needs a restart of the pod. File systems that can
/// grow in use need a minute or two.
const GROWS_IN_USE_WITHIN: SignedDuration = SignedDuration::from_secs(300);
/// Conditions of a claim that hold the storage driver's error messages.
const ERRORS: [&str; 2] = ["ControllerResizeError", "NodeResizeError"];
/// Endings of those states of a claim in which its growth is no longer tried.
const FINAL: [&str; 2] = ["ResizeInfeasible", "ResizeFailed"];

/// Texts about disks that are smaller than the spec asks for, one for each node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    /// Disks that are growing.
    pub(crate) under_way: Vec<String>,
    /// Disks that can't grow, because the storage driver has given up.
    pub(crate) refused: Vec<String>,
}

/// Adds to the refusal of a change of a claim the ways out that only an existing claim has.
pub(crate) fn with_ways_back(
    mut error: WriteError,
    live: &PersistentVolumeClaim,
    desired: &PersistentVolumeClaim,
) -> WriteError {
    let size = |claim: &PersistentVolumeClaim| asked_size(claim).and_then(|size| bytes(&size.0));
    if let WriteError::Refused { message, .. } = &mut error {
        if size(desired) > size(live) {
            message.push_str(
                ", let the storage class grow (allowVolumeExpansion), or set storage.size back",
            );
        }
        if is_pending(live) {
            message.push_str("; a claim that is Pending has no data and can be deleted");
        }
    }
    error
}

/// Looks for disks that are too small. A claim that asks for no more than it has was refused by the API server, which
/// is reported elsewhere.
pub(crate) fn growth(cluster: &ValidCluster, world: &ObservedCluster) -> Growth {
    let mut growth = Growth::default();
    for (name, view) in &world.nodes {
        let (Some(pool), Some(claim)) = (cluster.pool_of(name), view.used_claim()) else {
            continue;
        };
        // A step of automatic growth is reported only if the disk can't grow.
        let is_alone = pool.storage.auto_grow.is_some() && is_stuck(claim);
        let step = asked_size(claim).filter(|_| is_alone);
        let wanted = step.map_or(pool.storage.size.as_str(), |step| step.0.as_str());
        let Some(text) = smaller(claim, wanted) else {
            continue;
        };
        let text = format!("{name} has {text}");
        if is_given_up(claim) {
            growth.refused.push(text);
        } else {
            growth.under_way.push(text);
        }
    }
    growth
}

/// Returns a text with the present and the wanted size of a disk, and the storage driver's message; `None` if the disk
/// is large enough.
fn smaller(claim: &PersistentVolumeClaim, wanted: &str) -> Option<String> {
    let (has, asks) = (disk_size(claim)?, asked_size(claim)?);
    let present = bytes(&has.0)?;
    if present >= bytes(wanted)? || present >= bytes(&asks.0)? {
        return None;
    }
    let said = ERRORS.iter().find_map(|kind| condition(claim, kind));
    let said = said.and_then(|said| said.message.as_deref());
    let why = said.map_or_else(String::new, |said| format!(": {}", quoted(said)));
    Some(format!("{} of {wanted}{why}", has.0))
}

/// Whether the disk does not grow as its claim asks, for now or for good.
pub(crate) fn is_stuck(claim: &PersistentVolumeClaim) -> bool {
    is_given_up(claim) || is_failing(claim)
}

/// Whether the storage driver has given up growing the disk.
fn is_given_up(claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status.as_ref();
    let states = status.and_then(|status| status.allocated_resource_statuses.as_ref());
    let state = states.and_then(|states| states.get("storage"));
    state.is_some_and(|state| FINAL.iter().any(|end| state.ends_with(*end)))
}

/// Whether the disk is smaller than its claim asks for, and the storage driver's last attempt to grow it has failed.
///
/// Some drivers try for ever, and each attempt renews the condition's time. So it does not matter since when.
fn is_failing(claim: &PersistentVolumeClaim) -> bool {
    let is_small = asked_size(claim).is_some_and(|asks| smaller(claim, &asks.0).is_some());
    is_small && ERRORS.iter().any(|kind| condition(claim, kind).is_some())
}

/// Whether the node's file system needs a restart of its pod to grow.
pub(crate) fn needs_restart(view: &NodeView, now: Timestamp) -> bool {
    let waits = || {
        let waiting = condition(view.claim.as_deref()?, "FileSystemResizePending")?;
        let since = waiting.last_transition_time.as_ref()?.0;
        let started = view.pod.as_deref()?.metadata.creation_timestamp.as_ref()?.0;
        Some(started < since && now.duration_since(since) >= GROWS_IN_USE_WITHIN)
    };
    waits().unwrap_or_default()
}

/// Whether moves may be waiting for room that the node gets only with a restart.
pub(crate) fn holds_up_moves(name: &str, world: &ObservedCluster) -> bool {
    let (Some(ring), Some(view)) = (world.ring.placement(), world.nodes.get(name)) else {
        return false;
    };
    // A disk that is low lets no new copy begin. One that is nearly full also stops those that have begun.
    let is_not_ready = |mv: &Move| {
        let mut reports = view.moves.iter().flat_map(|it| &it.moves);
        mv.add.is_some_and(|index| ring.node(index).name == name)
            && reports.any(|it| it.report.id == mv.id && !it.report.ready)
    };
    let report = view.report.as_ref();
    let is_nearly_full = report.is_some_and(|report| report.health.room != Room::Enough);
    needs_restart(view, world.seen) && (is_nearly_full || ring.moves().iter().any(is_not_ready))
}

fn condition<'a>(
    claim: &'a PersistentVolumeClaim,
    kind: &str,
) -> Option<&'a PersistentVolumeClaimCondition> {
    let mut conditions = claim.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == kind && it.status == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(asks: &str, status: &Value) -> PersistentVolumeClaim {
        let spec = json!({"resources": {"requests": {"storage": asks}}});
        serde_json::from_value(json!({"spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn a_disk_grows_until_it_has_what_is_wanted() {
        let has = json!({"capacity": {"storage": "10Gi"}});
        let told = |asks: &str, wanted: &str| smaller(&claim(asks, &has), wanted);
        assert_eq!(told("20Gi", "20Gi").as_deref(), Some("10Gi of 20Gi"));
        assert_eq!(told("10Gi", "20Gi"), None, "nobody was asked yet");
        assert_eq!(told("20Gi", "10Gi"), None, "the wish was taken back");
        assert_eq!(
            smaller(&claim("20Gi", &json!({})), "20Gi"),
            None,
            "no volume yet"
        );
    }

    #[test]
    fn the_driver_is_quoted_and_believed() {
        let error =
            json!({"type": "ControllerResizeError", "status": "True", "message": "no room"});
        let mut status = json!({"capacity": {"storage": "10Gi"}, "conditions": [error]});
        let quoted = smaller(&claim("20Gi", &status), "20Gi");
        assert_eq!(quoted.as_deref(), Some("10Gi of 20Gi: no room"));
        assert!(!is_given_up(&claim("20Gi", &status)));
        status["allocatedResourceStatuses"] = json!({"storage": "ControllerResizeInfeasible"});
        assert!(is_given_up(&claim("20Gi", &status)));
    }
}
