//! The reconcile loop of a KVKeyspace: asks the nodes of its cluster to create, change or delete the keyspace.
//!
//! The nodes decide on keyspaces and store them, and any node can be asked. One object manages a keyspace: see
//! [`wish::owner`]. The loop is level-triggered: each run starts from what the API and a node report.
//!
//! A keyspace outlives its object, unless that says `whenDeleted: Delete`. Then the object gets a finalizer once the nodes
//! have accepted it as the manager. If the cluster is deleted together with the object, its disks may be kept, and the
//! keys with them. So the keys are deleted only after a while in which the cluster stays.

mod wish;

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::runtime::controller::Action;
use kube::runtime::events::Recorder;
use kube::{Client, ResourceExt};
use thiserror::Error;

use crate::cluster_controller::{Safe, is_left_over, node_address};
use crate::context::Watching;
use crate::crd::{KVCluster, KVKeyspace, KVKeyspaceStatus, KVRing, RingNodeState};
use crate::events::publish_readiness;
use crate::keyspace_controller::wish::{
    has_successor, manager, name, named_object, needs_finalizer, owner, step, wanted,
};
use crate::lookup::Lookup as _;
use crate::names::{KEYSPACE_FINALIZER, admin_address};
use crate::node_client::{KeyspaceClient, KeyspaceFailure, NodeAddress};
use crate::objects::{self, Namespaced, apply_status, has_finalizer};
use crate::status::Readiness;

/// Time until a keyspace that is as wanted is reconciled again.
const STEADY_INTERVAL: Duration = Duration::from_secs(300);
/// Time until a keyspace that is not as wanted is reconciled again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a cluster must outlast a deleted KVKeyspace before the keys are deleted. Whatever deletes both at
/// once, such as the deletion of their namespace, reaches them seconds apart, in any order.
const KEPT_FOR: SignedDuration = SignedDuration::from_secs(30);
/// Most nodes that are asked, one after the other, until one answers.
const MOST_ASKED: usize = 8;

/// Everything that a run of the loop uses.
pub(crate) struct KeyspaceContext<N> {
    /// Client of the API server.
    pub(crate) client: Client,
    /// Client of the nodes.
    pub(crate) nodes: N,
    /// Publishes events.
    pub(crate) recorder: Recorder,
    /// Store of the certificates that are presented to the nodes.
    pub(crate) safe: Safe,
    /// Returns the current time.
    pub(crate) now: fn() -> Timestamp,
    /// Returns how much time has passed since some moment, on a clock that nobody can set.
    pub(crate) passed: fn() -> Duration,
    /// Notices when the clock is set forward.
    pub(crate) watching: Watching,
}

/// Error of a request to the API server.
#[derive(Debug, Error)]
#[error("{what}: {error}")]
pub(crate) struct KeyspaceError {
    what: &'static str,
    #[source]
    error: kube::Error,
}

fn failed(what: &'static str) -> impl FnOnce(kube::Error) -> KeyspaceError {
    move |error| KeyspaceError { what, error }
}

/// Returns whether the object has a say in this cluster. A deleted one has none if it was released or retains its
/// keys, and none in a cluster that was created after its deletion, perhaps from the old disks.
fn concerns(keyspace: &KVKeyspace, cluster: &KVCluster) -> bool {
    let Some(deleted) = &keyspace.metadata.deletion_timestamp else {
        return true;
    };
    let created = cluster.metadata.creation_timestamp.as_ref();
    let is_held = has_finalizer(keyspace, KEYSPACE_FINALIZER) && needs_finalizer(keyspace);
    is_held && created.is_none_or(|created| created.0 < deleted.0)
}

/// Returns the cluster in which the object has a say, if that has a ring. Either its status or its KVRing may be lost.
async fn founded_cluster<N>(
    keyspace: &KVKeyspace,
    context: &KeyspaceContext<N>,
) -> Result<Option<KVCluster>, KeyspaceError> {
    let clusters: Api<KVCluster> = api(keyspace, context);
    let cluster = clusters.find(&keyspace.spec.cluster).await;
    let cluster = cluster.map_err(failed("read the KVCluster"))?;
    let cluster = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let Some(cluster) = cluster.filter(|cluster| concerns(keyspace, cluster)) else {
        return Ok(None);
    };
    let is_own = |ring: KVRing| !is_left_over(&ring, &cluster.uid().unwrap_or_default());
    let is_founded = cluster.was_founded() || ring(keyspace, context).await?.is_some_and(is_own);
    Ok(is_founded.then_some(cluster))
}

/// Reads the KVRing of the object's cluster.
async fn ring<N>(
    keyspace: &KVKeyspace,
    context: &KeyspaceContext<N>,
) -> Result<Option<KVRing>, KeyspaceError> {
    let ring = api(keyspace, context).find(&keyspace.spec.cluster).await;
    ring.map_err(failed("read the KVRing"))
}

/// Runs the reconcile loop of one keyspace once.
pub(crate) async fn reconcile_keyspace<N: KeyspaceClient>(
    keyspace: Arc<KVKeyspace>,
    context: Arc<KeyspaceContext<N>>,
) -> Result<Action, KeyspaceError> {
    let (keyspace, context) = (&*keyspace, &*context);
    let founded = founded_cluster(keyspace, context).await?;
    let is_to_go = keyspace.metadata.deletion_timestamp.is_some();
    // A successor takes over at once: if its creation is taken back, this object must be gone to be created again.
    if is_to_go && (founded.is_none() || has_successor(keyspace, &list(keyspace, context).await?)) {
        set_finalizer(keyspace, false, context).await?;
        return Ok(Action::await_change());
    }
    let (reason, message) = match &founded {
        None => {
            let text = format!(
                "there is no KVCluster {} that serves",
                keyspace.spec.cluster
            );
            (Readiness::ClusterNotReady, text)
        }
        Some(_) if is_kept(keyspace, context) => (Readiness::Deleting, why_kept()),
        Some(cluster) => {
            let Some(addresses) = addresses(keyspace, cluster, context).await? else {
                return Ok(Action::requeue(RETRY_INTERVAL));
            };
            match carry_out(keyspace, cluster, &addresses, context).await {
                Ok(()) if is_to_go => {
                    set_finalizer(keyspace, false, context).await?;
                    return Ok(Action::await_change());
                }
                Ok(()) => (Readiness::AsWanted, String::new()),
                Err(failure) if is_to_go => (Readiness::Deleting, failure.message),
                Err(failure) if failure.is_final => (Readiness::Refused, failure.message),
                Err(failure) => (Readiness::Retrying, failure.message),
            }
        }
    };
    let is_ready = reason == Readiness::AsWanted;
    let has_managed = is_ready || has_finalizer(keyspace, KEYSPACE_FINALIZER);
    set_finalizer(keyspace, has_managed && needs_finalizer(keyspace), context).await?;
    write_status(keyspace, (reason, message), context).await?;
    Ok(Action::requeue(if is_ready {
        STEADY_INTERVAL
    } else {
        RETRY_INTERVAL
    }))
}

/// Whether the object was deleted so recently that its cluster may be about to be deleted as well.
///
/// The time counts since the operator noted the deletion: it may have been away while both were deleted.
fn is_kept<N>(keyspace: &KVKeyspace, context: &KeyspaceContext<N>) -> bool {
    let now = (context.now)();
    let earliest = context.watching.waits_count_from(now, (context.passed)());
    let is_deleted = keyspace.metadata.deletion_timestamp.is_some();
    let status = keyspace.status.as_ref();
    let noted = status.and_then(|status| status.conditions.first());
    let noted = noted.filter(|noted| Readiness::Deleting.is_in(noted));
    let since = noted.map(|noted| noted.last_transition_time.0.max(earliest));
    is_deleted && since.is_none_or(|since| now.duration_since(since) < KEPT_FOR)
}

/// Whether the status says that the object's present spec was carried out.
fn is_confirmed(keyspace: &KVKeyspace) -> bool {
    let mut conditions = keyspace.status.iter().flat_map(|it| &it.conditions);
    conditions
        .any(|it| it.status == "True" && it.observed_generation == keyspace.metadata.generation)
}

fn why_kept() -> String {
    format!(
        "the keys are deleted after {} s, unless whenDeleted is set to Retain, another KVKeyspace asks for them, or the KVCluster is deleted as well",
        KEPT_FOR.as_secs()
    )
}

/// Returns when a failed run is tried again.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature that kube's Controller asks for"
)]
pub(crate) fn on_keyspace_error<N: KeyspaceClient>(
    keyspace: Arc<KVKeyspace>,
    error: &KeyspaceError,
    _: Arc<KeyspaceContext<N>>,
) -> Action {
    tracing::warn!(
        keyspace = keyspace.name_any(),
        namespace = keyspace.namespace(),
        %error,
        "reconcile failed"
    );
    Action::requeue(RETRY_INTERVAL)
}

/// Asks the nodes one after the other, until one gives a definite answer.
async fn carry_out<N: KeyspaceClient>(
    keyspace: &KVKeyspace,
    cluster: &KVCluster,
    addresses: &[NodeAddress],
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceFailure> {
    let mut last = KeyspaceFailure {
        message: "too few nodes of the cluster run".to_owned(),
        is_final: false,
    };
    for address in addresses {
        match carry_out_at(keyspace, cluster, address, context).await {
            Err(failure) if !failure.is_final => last = failure,
            definite => return definite,
        }
    }
    Err(last)
}

async fn carry_out_at<N: KeyspaceClient>(
    keyspace: &KVKeyspace,
    cluster: &KVCluster,
    address: &NodeAddress,
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceFailure> {
    let (name, nodes) = (name(keyspace), &context.nodes);
    let is_to_go = keyspace.metadata.deletion_timestamp.is_some();
    // A node that has missed the creation would otherwise say that there is nothing to delete.
    let up_to_date = is_to_go;
    let all = nodes.keyspaces(address, up_to_date).await?;
    let held = all.into_iter().find(|held| held.name == name);
    let manager = manager(keyspace, held.as_ref());
    let fails = |message| KeyspaceFailure {
        message,
        is_final: true,
    };
    let objects = async || {
        list(keyspace, context)
            .await
            .map_err(|it| fails(it.to_string()))
    };
    if is_to_go {
        // A keyspace that somebody else manages does not belong to this object, and is left alone.
        if held.is_none_or(|held| held.managed_by != manager) {
            return Ok(());
        }
        // The watch may not show yet that a person has decided to keep the keys.
        let objects = objects().await?;
        let mut now = objects.iter().filter(|now| now.uid() == keyspace.uid());
        if now.any(|now| concerns(now, cluster)) && !has_successor(keyspace, &objects) {
            nodes.delete(address, &name, &manager).await?;
        }
        return Ok(());
    }
    let own = keyspace.name_any();
    if let Some(named) = named_object(&manager).filter(|named| *named != own) {
        let objects = objects().await?;
        let other = owner(keyspace, named, &objects).filter(|it| it.name_any() != own);
        if let Some(other) = other.map(ResourceExt::name_any) {
            return Err(fails(format!(
                "the KVKeyspace {other} manages the keyspace {name}: delete one of the two objects"
            )));
        }
    }
    let wanted = wanted(keyspace, cluster, manager);
    match step(held.as_ref(), &wanted) {
        wish::Step::None if is_confirmed(keyspace) => {}
        wish::Step::Create => nodes.create(address, wanted).await?,
        // This node may have missed a change. Unlike its list, its answer to a change rests on a quorum.
        wish::Step::None | wish::Step::Change => nodes.change(address, wanted).await?,
    }
    Ok(())
}

/// Asks the API server for all objects in the namespace of this one.
async fn list<N>(
    keyspace: &KVKeyspace,
    context: &KeyspaceContext<N>,
) -> Result<Vec<KVKeyspace>, KeyspaceError> {
    let all = api(keyspace, context).list(&ListParams::default()).await;
    Ok(all.map_err(failed("list the KVKeyspaces"))?.items)
}

/// Returns the addresses of the running nodes that are to be asked. Each run begins with another node.
///
/// `None` if nodes run but none can be asked yet, because the operator has just started and has no certificate for
/// them. That says nothing about the keyspace.
async fn addresses<N>(
    keyspace: &KVKeyspace,
    cluster: &KVCluster,
    context: &KeyspaceContext<N>,
) -> Result<Option<Vec<NodeAddress>>, KeyspaceError> {
    let ring = ring(keyspace, context).await?;
    let nodes = ring.map_or_default(|ring| ring.spec.nodes);
    let staying = nodes
        .iter()
        .filter(|node| node.state == RingNodeState::Active);
    let staying: Vec<&str> = staying.map(|node| node.name.as_str()).collect();
    let turn = usize::try_from((context.now)().as_second()).unwrap_or_default();
    let first = turn.checked_rem(staying.len()).unwrap_or_default();
    let (before, from) = staying.split_at(first);
    let pods: Api<Pod> = api(keyspace, context);
    let (mut addresses, mut lacks_certificate) = (Vec::new(), false);
    for name in from.iter().chain(before).take(MOST_ASKED) {
        let pod = pods.find(name).await.map_err(failed("read a pod"))?;
        let pod = pod.filter(|pod| admin_address(pod).is_some());
        let address = pod.map(|pod| node_address(cluster, &pod, &context.safe));
        lacks_certificate |= matches!(address, Some(None));
        addresses.extend(address.flatten());
    }
    Ok(Some(addresses).filter(|all| !all.is_empty() || !lacks_certificate))
}

/// Adds the finalizer, or removes it.
async fn set_finalizer<N>(
    keyspace: &KVKeyspace,
    is_wanted: bool,
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceError> {
    let api = api(keyspace, context);
    let written = objects::set_finalizer(&api, keyspace, KEYSPACE_FINALIZER, is_wanted).await;
    written.map_err(failed("write the finalizer"))
}

async fn write_status<N>(
    keyspace: &KVKeyspace,
    (reason, message): (Readiness, String),
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceError> {
    let old = keyspace.status.clone().unwrap_or_default();
    let generation = keyspace.metadata.generation;
    let ready = reason.condition(message, (&old.conditions, generation), (context.now)());
    let new = KVKeyspaceStatus {
        observed_generation: generation.unwrap_or_default(),
        conditions: vec![ready.clone()],
    };
    if old == new {
        return Ok(());
    }
    let keyspaces: Api<KVKeyspace> = api(keyspace, context);
    let written = apply_status(&keyspaces, &keyspace.name_any(), &new).await;
    written.map_err(failed("write the status"))?;
    publish_readiness(&context.recorder, keyspace, &old.conditions, &ready).await;
    Ok(())
}

/// Returns the API for one kind of objects in the namespace of this one.
fn api<K: Namespaced, N>(keyspace: &KVKeyspace, context: &KeyspaceContext<N>) -> Api<K> {
    let namespace = keyspace.namespace().unwrap_or_default();
    Api::namespaced(context.client.clone(), &namespace)
}

#[cfg(test)]
mod tests;
