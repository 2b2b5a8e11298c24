//! Creates a cluster's context key when a node needs it and there is none.

use std::collections::BTreeMap;

use crate::cluster_controller::build::context_key;
use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::pods::pod_state::{misses_context_key, waits_for_volumes};
use crate::cluster_controller::spec::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::writes::apply::Created;
use crate::cluster_controller::writes::secrets::create;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;
use crate::node_client::NodeClient;

/// Creates the context key if a node needs it and there is none: the API server refuses a second one.
pub(crate) async fn provide_context_key<N: NodeClient>(
    cluster: &ValidCluster,
    seats: &BTreeMap<String, NodeSeat>,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Result<Created, WriteError> {
    if !seats.keys().any(|name| needs_context_key(world, name)) {
        return Ok(Created::Before);
    }
    let secret = context_key(cluster, (context.random)());
    create(&context.api(&cluster.namespace), &secret).await
}

/// Whether a node has still to read the context key, because its pod has to be made, waits for its volumes, or ends
/// for lack of the key. The operator may not read whether there is a key, and to try to create one at every run would
/// cost a refused request each time.
fn needs_context_key(world: &ObservedCluster, node: &str) -> bool {
    let pod = world.nodes.get(node).and_then(|view| view.pod.as_deref());
    pod.is_none_or(|pod| waits_for_volumes(pod) || misses_context_key(pod))
}
