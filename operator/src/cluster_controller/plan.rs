//! Decides what a run works towards, from the KVCluster and what was observed. Pure.

use serde_json::Value;

use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::spec::accept::accept;
use crate::cluster_controller::spec::connections::keep_plain;
use crate::cluster_controller::spec::former_pools::with_former_pools;
use crate::cluster_controller::spec::scale::scaled;
use crate::cluster_controller::spec::validate::{InvalidSpec, NodeDefaults, ValidCluster};
use crate::crd::KVCluster;

/// What a run works towards.
#[derive(Default)]
pub(crate) struct Plan {
    /// The cluster that is wanted; `None` if no part of its spec can be carried out.
    pub(crate) cluster: Option<ValidCluster>,
    /// The wanted cluster as a spec, for the status.
    pub(crate) accepted: Option<Value>,
    /// Parts of the spec that cannot be carried out.
    pub(crate) invalid: Vec<InvalidSpec>,
    /// Whether a person has told the operator to change nothing.
    pub(crate) is_paused: bool,
}

/// Completes the spec with what was observed, and validates it.
pub(super) fn plan(cluster: &KVCluster, world: &ObservedCluster, defaults: &NodeDefaults) -> Plan {
    let mut asked = with_former_pools(&scaled(cluster), world);
    keep_plain(&mut asked, world);
    let is_paused = cluster.spec.paused;
    match accept(&asked, &node_defaults(defaults, world)) {
        Ok(accepted) => Plan {
            cluster: Some(accepted.cluster),
            accepted: serde_json::to_value(accepted.spec)
                .ok()
                .filter(|_| !is_paused),
            invalid: accepted.refused,
            is_paused,
        },
        Err(invalid) => Plan {
            invalid: vec![invalid],
            is_paused,
            ..Plan::default()
        },
    }
}

/// Returns the defaults for nodes whose cluster does not specify them. An operator that was installed without an image
/// uses that of nodes that exist.
fn node_defaults(installed: &NodeDefaults, world: &ObservedCluster) -> NodeDefaults {
    let mut nodes = world.nodes.values();
    let known = || nodes.find_map(|view| Some(view.node.as_deref()?.spec.image.clone()));
    NodeDefaults {
        image: installed.image.clone().or_else(known),
        ..installed.clone()
    }
}
