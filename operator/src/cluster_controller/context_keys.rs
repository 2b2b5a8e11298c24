//! Creates a cluster's context key when a node needs it and there is none.
//!
//! The operator may not read Secrets. It learns whether there is a key from how the API server answers a write.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, PostParams};

use crate::cluster_controller::apply::{Created, create, post_params};
use crate::cluster_controller::build::context_key;
use crate::cluster_controller::dereference::ObservedCluster;
use crate::cluster_controller::pod_state::{misses_context_key, waits_for_volumes};
use crate::cluster_controller::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::write_error::WriteError;
use crate::context::Context;
use crate::node_client::NodeClient;

/// A resourceVersion that is older than any Secret.
const OUTDATED_VERSION: &str = "1";

/// Creates the context key if a node needs it and there is none: the API server refuses a second one.
pub(super) async fn provide_context_key<N: NodeClient>(
    cluster: &ValidCluster,
    seats: &BTreeMap<String, NodeSeat>,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Result<Created, WriteError> {
    if !seats.keys().any(|name| needs_context_key(world, name)) {
        return Ok(Created::Before);
    }
    let secret = context_key(cluster, (context.random)());
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace);
    let created = create(&secrets, &secret).await;
    // A quota refuses a new object before it is looked up whether the name is taken.
    let is_refused = matches!(created, Err(WriteError::Refused { .. }));
    if is_refused && exists(&secrets, secret).await {
        return Ok(Created::Before);
    }
    created
}

/// Whether a node has still to read the context key, because its pod has to be made, waits for its volumes, or ends
/// for lack of the key. The operator may not read whether there is a key, and to try to create one at every run would
/// cost a refused request each time.
fn needs_context_key(world: &ObservedCluster, node: &str) -> bool {
    let pod = world.nodes.get(node).and_then(|view| view.pod.as_deref());
    pod.is_none_or(|pod| waits_for_volumes(pod) || misses_context_key(pod))
}

/// Whether the API server shows that it has a Secret of this name.
///
/// The dry run of an outdated update changes nothing and counts for no quota. The server answers it with a conflict
/// only if the Secret exists.
async fn exists(secrets: &Api<Secret>, mut secret: Secret) -> bool {
    secret.metadata.resource_version = Some(OUTDATED_VERSION.to_owned());
    let params = PostParams {
        dry_run: true,
        ..post_params()
    };
    let answer = secrets.replace(&secret.name_any(), &params, &secret).await;
    matches!(answer, Err(kube::Error::Api(status)) if status.code == 409)
}
