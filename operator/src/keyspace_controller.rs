//! The reconcile loop of a KVKeyspace: asks the nodes of its cluster to create, change or delete the keyspace.
//!
//! The nodes decide on keyspaces and store them, and any node can be asked. They accept changes of a keyspace only from
//! the KVKeyspace that created it. If that is deleted while another one asks for the keyspace, as in a renaming, the
//! other one takes over, under the same identifier.
//!
//! The loop is level-triggered: each run starts from what the API and a node report. A finalizer keeps the object until
//! the keyspace is deleted, for as long as its cluster exists. If the cluster is deleted together with the object, its
//! disks may be kept, and the keys with them. So the keys are deleted only after a while in which the cluster stays.

mod wish;

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use thiserror::Error;

use crate::cluster_controller::{Safe, is_left_over, node_address};
use crate::context::Watching;
use crate::crd::{KVCluster, KVKeyspace, KVKeyspaceStatus, KVRing, RingNodeState};
use crate::keyspace_controller::wish::{manager, name, step, successor, wanted};
use crate::lookup::{Lookup as _, found};
use crate::names::{SUCCEEDS_ANNOTATION, admin_address};
use crate::node_client::{KeyspaceClient, KeyspaceFailure, NodeAddress};
use crate::objects::{Namespaced, apply_status};

/// Finalizer that keeps the KVKeyspace until its keyspace is deleted.
const FINALIZER: &str = "annulus.dev/keyspace";
/// Time until a keyspace that is as wanted is reconciled again.
const STEADY_INTERVAL: Duration = Duration::from_secs(300);
/// Time until a keyspace that is not as wanted is reconciled again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a cluster must outlast a deleted KVKeyspace before the keys are deleted. Whatever deletes both at
/// once, such as the deletion of their namespace, reaches them seconds apart, in any order.
const KEPT_FOR: SignedDuration = SignedDuration::from_secs(30);
/// Reason in the condition of a deleted KVKeyspace, from the first run that sees the deletion.
const DELETING: &str = "Deleting";
/// Most nodes that are asked, one after the other, until one answers.
const MOST_ASKED: usize = 8;

/// Everything that a run of the loop uses.
pub(crate) struct KeyspaceContext<N> {
    /// Client of the API server.
    pub(crate) client: Client,
    /// Client of the nodes.
    pub(crate) nodes: N,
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

/// The condition `Ready`, before its time of change is added.
struct Verdict {
    status: &'static str,
    reason: &'static str,
    message: String,
}

impl Verdict {
    fn unready(reason: &'static str, message: String) -> Self {
        Self {
            status: "False",
            reason,
            message,
        }
    }
}

/// Returns whether the object has a say in this cluster. A deleted one has none once it was released, and none in a cluster
/// that was created after its deletion, perhaps from the old disks.
fn concerns(keyspace: &KVKeyspace, cluster: &KVCluster) -> bool {
    let Some(deleted) = &keyspace.metadata.deletion_timestamp else {
        return true;
    };
    let created = cluster.metadata.creation_timestamp.as_ref();
    let is_held = keyspace.finalizers().iter().any(|it| it == FINALIZER);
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
    let founded = founded_cluster(&keyspace, &context).await?;
    let is_to_go = keyspace.metadata.deletion_timestamp.is_some();
    // A successor takes over at once: if its creation is taken back, this object must be gone to be created again.
    let waits = founded.is_some()
        && is_kept(&keyspace, &context)
        && successor(&keyspace, &list(&keyspace, &context).await?).is_none();
    let verdict = match &founded {
        // The cluster does not exist, so there is no keyspace to delete.
        None if is_to_go => {
            set_finalizer(&keyspace, false, &context).await?;
            return Ok(Action::await_change());
        }
        None => {
            let cluster = &keyspace.spec.cluster;
            let text = format!("there is no KVCluster {cluster} that serves");
            Verdict::unready("ClusterNotReady", text)
        }
        Some(_) if waits => Verdict::unready(DELETING, why_kept()),
        Some(cluster) => {
            set_finalizer(&keyspace, true, &context).await?;
            let Some(addresses) = addresses(&keyspace, cluster, &context).await? else {
                return Ok(Action::requeue(RETRY_INTERVAL));
            };
            match carry_out(&keyspace, cluster, &addresses, &context).await {
                Ok(()) if is_to_go => {
                    set_finalizer(&keyspace, false, &context).await?;
                    return Ok(Action::await_change());
                }
                Ok(()) => Verdict {
                    status: "True",
                    reason: "AsWanted",
                    message: String::new(),
                },
                Err(failure) if is_to_go => Verdict::unready(DELETING, failure.message),
                Err(failure) if failure.is_final => Verdict::unready("Refused", failure.message),
                Err(failure) => Verdict::unready("Retrying", failure.message),
            }
        }
    };
    let is_ready = verdict.status == "True";
    write_status(&keyspace, verdict, &context).await?;
    Ok(Action::requeue(if is_ready {
        STEADY_INTERVAL
    } else {
        RETRY_INTERVAL
    }))
}

/// Whether the object was deleted so recently that its cluster may be about to be deleted as well.
///
/// The time counts since the operator noted the deletion, because the API server's clock may differ from its own.
fn is_kept<N>(keyspace: &KVKeyspace, context: &KeyspaceContext<N>) -> bool {
    let now = (context.now)();
    let earliest = context.watching.waits_count_from(now, (context.passed)());
    let is_deleted = keyspace.metadata.deletion_timestamp.is_some();
    let status = keyspace.status.as_ref();
    let noted = status.and_then(|status| status.conditions.first());
    let noted = noted.filter(|noted| noted.reason == DELETING);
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
        "the keys are deleted after {} s, unless another KVKeyspace asks for them or the KVCluster is deleted as well",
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
    if is_to_go {
        // A keyspace that somebody else manages does not belong to this object, and is left alone.
        if held.is_none_or(|held| held.managed_by != manager) {
            return Ok(());
        }
        let fails = |message| KeyspaceFailure {
            message,
            is_final: true,
        };
        let objects = list(keyspace, context).await;
        let objects = objects.map_err(|error| fails(error.to_string()))?;
        if let Some(next) = successor(keyspace, &objects) {
            let handed_over = hand_over(next, &manager, context).await;
            return handed_over.map_err(|error| fails(error.to_string()));
        }
        if is_kept(keyspace, context) {
            return Err(fails(why_kept())); // the successor has just been deleted
        }
        // The watch may not show yet that a person has removed the finalizer, to keep the keys.
        let mut now = objects.iter().filter(|now| now.uid() == keyspace.uid());
        if now.any(|now| concerns(now, cluster)) {
            nodes.delete(address, &name, &manager).await?;
        }
        return Ok(());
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

/// Lets the object that asks for the keyspace of a deleted one act as its manager.
async fn hand_over<N>(
    next: &KVKeyspace,
    manager: &str,
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceError> {
    let metadata = json!({"annotations": {SUCCEEDS_ANNOTATION: manager}});
    let written = merge_metadata(next, metadata, context).await;
    written.map(drop).map_err(failed("hand the keyspace over"))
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
    let mut finalizers = keyspace.finalizers().to_vec();
    if finalizers.iter().any(|it| it == FINALIZER) == is_wanted {
        return Ok(());
    }
    // Kubernetes does not accept new finalizers on an object that is being deleted.
    if is_wanted && keyspace.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    finalizers.retain(|it| it != FINALIZER);
    if is_wanted {
        finalizers.push(FINALIZER.to_owned());
    }
    // The resourceVersion prevents overwriting finalizers that others have changed in the meantime.
    let metadata = json!({
        "finalizers": finalizers,
        "resourceVersion": keyspace.resource_version(),
    });
    let written = found(merge_metadata(keyspace, metadata, context).await);
    written.map(drop).map_err(failed("write the finalizer"))
}

async fn merge_metadata<N>(
    keyspace: &KVKeyspace,
    metadata: Value,
    context: &KeyspaceContext<N>,
) -> kube::Result<KVKeyspace> {
    let (name, params) = (keyspace.name_any(), PatchParams::default());
    let patch = Patch::Merge(json!({"metadata": metadata}));
    api(keyspace, context).patch(&name, &params, &patch).await
}

async fn write_status<N>(
    keyspace: &KVKeyspace,
    verdict: Verdict,
    context: &KeyspaceContext<N>,
) -> Result<(), KeyspaceError> {
    let old = keyspace.status.as_ref();
    let before = old.and_then(|old| old.conditions.first());
    // The time of a deletion is its own, though the status may have been the same before.
    let is_noted =
        |before: &&Condition| (before.reason == DELETING) == (verdict.reason == DELETING);
    let before = before.filter(|before| before.status == verdict.status);
    let before = before.filter(is_noted);
    // A time from a clock that was ahead would put off a deletion until it has come.
    let before = before.filter(|before| before.last_transition_time.0 <= (context.now)());
    let since = before.map(|before| before.last_transition_time.clone());
    let generation = keyspace.metadata.generation;
    let new = KVKeyspaceStatus {
        observed_generation: generation.unwrap_or_default(),
        conditions: vec![Condition {
            type_: "Ready".to_owned(),
            status: verdict.status.to_owned(),
            reason: verdict.reason.to_owned(),
            message: verdict.message,
            last_transition_time: since.unwrap_or_else(|| Time((context.now)())),
            observed_generation: generation,
        }],
    };
    if old == Some(&new) {
        return Ok(());
    }
    let keyspaces: Api<KVKeyspace> = api(keyspace, context);
    let written = apply_status(&keyspaces, &keyspace.name_any(), &new).await;
    written.map(drop).map_err(failed("write the status"))
}

/// Returns the API for one kind of objects in the namespace of this one.
fn api<K: Namespaced, N>(keyspace: &KVKeyspace, context: &KeyspaceContext<N>) -> Api<K> {
    let namespace = keyspace.namespace().unwrap_or_default();
    Api::namespaced(context.client.clone(), &namespace)
}

#[cfg(test)]
mod tests;
