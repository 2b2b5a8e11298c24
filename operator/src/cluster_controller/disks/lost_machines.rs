//! Finds disks that were lost with their machine: data on a machine's own disk is lost when Kubernetes no longer has
//! the machine.
//!
//! This takes clear evidence: no machine takes the node's pod, its volume can be reached from one machine alone, and
//! no machine fits its node affinity. An error is no evidence, nor is a refused request. A network disk outlives its machine,
//! even where each machine is a zone of its own. How long this state has to last, and who is replaced when, is decided
//! by `annulus_ring_control`.
//!
//! The disk of a node that is no member is never given up. Only the node could say that it is empty, and its claim may
//! have been kept on purpose, or by an older cluster with all its data. Its machine is looked for only to tell people.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::Placement;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, PersistentVolume};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use crate::cluster_controller::observe::NodeView;
use crate::cluster_controller::pods::pod_state::is_unscheduled;
use crate::lookup::Lookup as _;

const HOST_LABEL: &str = "kubernetes.io/hostname";
/// The only field of a machine that a node affinity can ask for.
const NAME_FIELD: &str = "metadata.name";

/// What is known about the machine that has a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskPlace {
    /// Not known now: what was known before still counts.
    #[default]
    Unknown,
    /// The operator has no right to read volumes or machines.
    Hidden,
    /// The machine exists, or the disk depends on no single machine.
    There,
    /// The machine no longer exists.
    Gone,
}

/// Finds the nodes whose machine is down, and those whose disk was lost with its machine.
pub(crate) async fn find_lost_machines(nodes: &mut BTreeMap<String, NodeView>, client: &Client) {
    for view in nodes.values_mut() {
        if let Some(machine) = view.scheduled_on().filter(|_| view.report.is_none()) {
            view.is_machine_down = is_down(machine, client).await;
        }
        view.disk_place = if view.report.is_some() || view.scheduled_on().is_some() {
            DiskPlace::There
        } else if view.pod.as_deref().is_some_and(is_unscheduled) {
            disk_place(view, client).await
        } else {
            DiskPlace::Unknown
        };
    }
}

/// Whether Kubernetes says that a machine is not ready.
async fn is_down(machine: &str, client: &Client) -> bool {
    let machine = Api::<Node>::all(client.clone()).find(machine).await;
    let conditions = machine.ok().flatten().and_then(|it| it.status?.conditions);
    let mut conditions = conditions.iter().flatten();
    conditions.any(|it| it.type_ == "Ready" && it.status != "True")
}

/// Finds the nodes that can't join the ring, because their claim is bound to a machine that Kubernetes does not have.
pub(crate) async fn find_stranded_newcomers(
    nodes: &mut BTreeMap<String, NodeView>,
    ring: &Placement,
    client: &Client,
) {
    for (name, view) in nodes {
        let is_member = ring.nodes().iter().any(|member| member.name == *name);
        if is_member || !view.pod.as_deref().is_some_and(is_unscheduled) {
            continue;
        }
        match view.disk_place {
            DiskPlace::Gone => view.stranded_on = view.machine().map(str::to_owned),
            DiskPlace::Unknown => match missing_host(view, client).await {
                Ok(host) => view.stranded_on = host,
                Err(error) => view.disk_place = unanswered(&error),
            },
            DiskPlace::Hidden | DiskPlace::There => {}
        }
    }
}

/// Returns the one host that the node's volume asks for, if no machine fits it.
///
/// The record of a node's machine is deleted when the node leaves, so this is too little evidence to act on.
async fn missing_host(view: &NodeView, client: &Client) -> kube::Result<Option<String>> {
    let Some(volume) = volume_name(view) else {
        return Ok(None);
    };
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = volumes.find(volume).await?;
    let Some(host) = volume.as_ref().and_then(|it| only_host(it, None)) else {
        return Ok(None);
    };
    Ok((!exists(host, client).await?).then(|| host.value.to_owned()))
}

/// Looks for the machine that has the disk of a node whose pod no machine takes.
pub(crate) async fn disk_place(view: &NodeView, client: &Client) -> DiskPlace {
    let Some((volume, machine)) = disk(view) else {
        return DiskPlace::Unknown;
    };
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = match volumes.find(volume).await {
        Ok(Some(volume)) => volume,
        Ok(None) => return DiskPlace::Unknown,
        Err(error) => return unanswered(&error),
    };
    let Some(host) = only_host(&volume, Some(machine)) else {
        return DiskPlace::There;
    };
    // A machine that has just registered again may still lack the label of its storage driver.
    for host in [
        host,
        Host {
            key: NAME_FIELD,
            value: machine,
        },
    ] {
        match exists(host, client).await {
            Ok(true) => return DiskPlace::There,
            Ok(false) => {}
            Err(error) => return unanswered(&error),
        }
    }
    DiskPlace::Gone
}

/// The one machine that a volume asks for, by a label or by its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Host<'a> {
    key: &'a str,
    value: &'a str,
}

/// Whether any machine fits.
async fn exists(Host { key, value }: Host<'_>, client: &Client) -> kube::Result<bool> {
    let machines: Api<Node> = Api::all(client.clone());
    if key == NAME_FIELD {
        return Ok(machines.find_metadata(value).await?.is_some());
    }
    let labelled = ListParams::default().labels(&format!("{key}={value}"));
    Ok(!machines.list_metadata(&labelled).await?.items.is_empty())
}

/// Returns the volume with the node's identity, and the machine that the node ran on with it.
fn disk(view: &NodeView) -> Option<(&str, &str)> {
    let (node, claim) = (view.node.as_deref()?, view.claim.as_deref()?);
    let is_own = node.spec.claim.is_some() && node.spec.claim == claim.uid();
    is_own.then_some((volume_name(view)?, view.machine()?))
}

/// Returns the volume that the node's claim is bound to.
pub(crate) fn volume_name(view: &NodeView) -> Option<&str> {
    view.claim.as_deref()?.spec.as_ref()?.volume_name.as_deref()
}

fn unanswered(error: &kube::Error) -> DiskPlace {
    match error {
        kube::Error::Api(status) if status.code == 403 => DiskPlace::Hidden,
        _ => {
            tracing::warn!(%error, "cannot see whether a disk went with its machine");
            DiskPlace::Unknown
        }
    }
}

/// Returns the only machine that can use a volume, if it has one. `machine` is where it was used, if that is known.
fn only_host<'a>(volume: &'a PersistentVolume, machine: Option<&str>) -> Option<Host<'a>> {
    let spec = volume.spec.as_ref();
    let affinity = spec.and_then(|spec| spec.node_affinity.as_ref());
    let ways = affinity.and_then(|affinity| affinity.required.as_ref());
    let ways = ways.map_or(&[][..], |it| it.node_selector_terms.as_slice());
    let hosts: Option<BTreeSet<Host<'_>>> = ways.iter().map(|way| host(way, machine)).collect();
    hosts.filter(|hosts| hosts.len() == 1)?.pop_first()
}

/// Returns the one machine that a selector term asks for; `None` if it does not name one. Some storage drivers have
/// their own label for a machine's name.
fn host<'a>(term: &'a NodeSelectorTerm, machine: Option<&str>) -> Option<Host<'a>> {
    let labels = term.match_expressions.iter().flatten();
    let mut asked = labels.chain(term.match_fields.iter().flatten());
    let names_one = |key: &str, value: &str| {
        key == HOST_LABEL || (Some(value) == machine && !key.to_lowercase().ends_with("zone"))
    };
    asked.find_map(|it| match it.values.as_deref()? {
        [only] if it.operator == "In" && names_one(&it.key, only) => Some(Host {
            key: &it.key,
            value: only,
        }),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_volume_is_on_one_machine_where_its_affinity_names_that_alone() {
        let one = |key: &str, hosts: &[&str]| {
            let label = json!({"key": key, "operator": "In", "values": hosts});
            json!({"matchExpressions": [label]})
        };
        let is_local = |terms: Value| {
            let affinity = json!({"required": {"nodeSelectorTerms": terms}});
            let volume = json!({"spec": {"nodeAffinity": affinity}});
            only_host(&serde_json::from_value(volume).unwrap(), Some("m1")).is_some()
        };
        assert!(is_local(json!([one(HOST_LABEL, &["m1.example"])])));
        assert!(is_local(json!([one("topology.topolvm.io/node", &["m1"])])));
        let field = json!({"key": "metadata.name", "operator": "In", "values": ["m1"]});
        assert!(is_local(json!([{"matchFields": [field]}])));
        assert!(!is_local(json!([one(HOST_LABEL, &["m1", "m2"])])));
        let two = [one(HOST_LABEL, &["m1"]), one(HOST_LABEL, &["m2"])];
        assert!(!is_local(json!(two)));
        let zone = one("topology.kubernetes.io/zone", &["a"]);
        assert!(!is_local(json!([zone])));
        let zone = one("topology.ebs.csi.aws.com/zone", &["m1"]);
        assert!(!is_local(json!([zone])), "each machine may be a zone");
        assert!(!is_local(json!([])));
        assert!(only_host(&PersistentVolume::default(), Some("m1")).is_none());
    }
}
