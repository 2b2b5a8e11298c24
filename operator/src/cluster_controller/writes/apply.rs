//! Creates and updates the objects of a cluster, and restarts the node whose turn it is in a rollout.
//!
//! The operator uses server-side apply with one field manager, and only if the object that the watch has seen differs.
//! Pods and the context key are created when missing, and never changed. An object of the same name that belongs to
//! somebody else is left alone. If an object is refused, the others are written nevertheless, and an existing one stays
//! as it is.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::{Client, Resource, ResourceExt};
use serde_json::Value;
use uuid::Uuid;

use crate::cluster_controller::backups::schedule::apply_backups;
use crate::cluster_controller::build::{
    self, NodeSource, Revision, authority_map, clients_service, fitted, for_ring, pdb,
    peers_service, pod, revision_id, service_account, with_families, without_growth,
};
use crate::cluster_controller::disks::blank_claims::asks_in_vain;
use crate::cluster_controller::disks::ending_claims::Ending;
use crate::cluster_controller::disks::foreign_disks::ring_for_pods;
use crate::cluster_controller::disks::growth::with_ways_back;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::evictions::Evictions;
use crate::cluster_controller::pods::lost_labels::check_labels;
use crate::cluster_controller::pods::make_room::{
    Planned, check_instead, make_room, would_be_taken,
};
use crate::cluster_controller::pods::new_nodes::needs_its_share;
use crate::cluster_controller::pods::node_record::record;
use crate::cluster_controller::pods::pod_state::{self, goes_at_once};
use crate::cluster_controller::pods::restored_pods::is_locked_out;
use crate::cluster_controller::pods::revisions::Revisions;
use crate::cluster_controller::security::certify::Issuing;
use crate::cluster_controller::security::context_keys::provide_context_key;
use crate::cluster_controller::spec::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::writes::admitted::Admitted;
use crate::cluster_controller::writes::adoption::check_adoption;
use crate::cluster_controller::writes::clashes::apply_over;
use crate::cluster_controller::writes::covers::covers;
use crate::cluster_controller::writes::given_up::gives_up;
use crate::cluster_controller::writes::ownership::is_foreign;
use crate::cluster_controller::writes::sites::apply_sites;
use crate::cluster_controller::writes::write_error::{WriteError, described};
use crate::context::Context;
use crate::crd::{DesiredNodeState, KVNode};
use crate::lookup::{Lookup as _, found};
use crate::names::{CLUSTER_LABEL, FIELD_MANAGER};
use crate::node_client::NodeClient;
use crate::objects::Namespaced;
use crate::status::Reason;
use crate::watches::Cache;

/// Result of an [`apply`].
pub(crate) struct Applied {
    /// Objects that could not be written.
    pub(crate) errors: Vec<WriteError>,
    /// Whether the context key was missing and had to be made.
    pub(crate) key_made: bool,
    /// Events to publish.
    pub(crate) events: Vec<(Reason, String)>,
}

/// Creates and updates all objects of the cluster.
pub(crate) async fn apply<N: NodeClient>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    evictions: &Evictions,
    context: &Context<N>,
) -> Applied {
    let seats = seats(cluster, world);
    let published = world.issuing.as_ref().map(Issuing::published);
    let mut errors = apply_cluster(cluster, evictions, published, context).await;
    let events = apply_backups(cluster, world, context, &mut errors).await;
    errors.extend(apply_sites(cluster, context).await);
    let revisions = Revisions::complete(cluster, world, context, &mut errors).await;
    let wanted = wanted_revisions(cluster, &seats);
    for (name, view) in &mut world.nodes {
        let is_other = |pod: &Pod| pod_state::revision(pod) != wanted.get(name).map(String::as_str);
        view.outdated = seats.contains_key(name) && view.pod.as_deref().is_some_and(is_other);
    }
    let planned = Planned {
        cluster,
        world,
        evictions,
        wanted: &wanted,
        revisions: &revisions,
    };
    let rollout = planned.decide(&seats, context, &mut errors).await;
    let key = provide_context_key(cluster, &seats, world, context).await;
    let key_made = matches!(key, Ok(Created::Now));
    errors.extend(key.err());
    let is_member = |name: &String| evictions.members.contains(name);
    let (members, others): (Vec<_>, Vec<_>) = seats.iter().partition(|(name, _)| is_member(name));
    let ring = ring_for_pods(world);
    let mut is_share_needed = false;
    for (name, seat) in members.into_iter().chain(others) {
        let view = world.nodes.entry(name.clone()).or_default();
        view.gives_way = is_share_needed && !is_member(name);
        let revision = rollout.revisions.get(name).and_then(|id| revisions.get(id));
        let to = (cluster, world.issuing.as_ref(), ring);
        let mut told = apply_node(to, name, seat, (view, revision), context).await;
        let other = wanted.get(name).and_then(|id| revisions.get(id));
        if view.pod.is_none() && told.iter().any(WriteError::refuses_pod) && other != revision {
            // The pod cannot be made from its old revision any more, so there is nothing to lose by trying the new one
            // at once. If that is refused as well, the node keeps its revision for when the refusals end.
            match check_instead(cluster, (name.as_str(), seat), view, other, context).await {
                Ok(()) => told = apply_node(to, name, seat, (view, other), context).await,
                Err(error) => {
                    told.retain(|it| !it.refuses_pod());
                    told.push(error);
                }
            }
        }
        is_share_needed |= is_member(name) && needs_its_share(view, &told, world.seen);
        errors.extend(told);
    }
    let made_room = make_room((cluster, &rollout), world, evictions, context);
    errors.extend(made_room.await.err());
    let unused = revisions
        .delete_unused(cluster, &rollout, world, context)
        .await;
    errors.extend(unused);
    Applied {
        errors,
        key_made,
        events,
    }
}

/// Returns the revision that the spec asks for, by node.
fn wanted_revisions(
    cluster: &ValidCluster,
    seats: &BTreeMap<String, NodeSeat>,
) -> BTreeMap<String, String> {
    let pools = cluster.pools.iter();
    let of_pools: BTreeMap<&String, String> = pools
        .map(|(name, pool)| (name, revision_id(cluster, pool)))
        .collect();
    let wanted = seats.iter();
    let wanted = wanted.filter_map(|(name, seat)| {
        let id = of_pools.get(&seat.pool)?;
        Some((name.clone(), id.clone()))
    });
    wanted.collect()
}

/// Returns the nodes that are to exist: those of the spec, and those that are still members of the ring.
pub(crate) fn seats(cluster: &ValidCluster, world: &ObservedCluster) -> BTreeMap<String, NodeSeat> {
    let mut seats = cluster.nodes.clone();
    for member in world.ring.members() {
        if !seats.contains_key(&member.name)
            && let Some(seat) = cluster.seat_of(&member.name)
        {
            let capacity = member.capacity.get();
            seats.insert(member.name.clone(), NodeSeat { capacity, ..seat });
        }
    }
    seats
}

async fn apply_cluster<N: NodeClient>(
    cluster: &ValidCluster,
    evictions: &Evictions,
    published: Option<String>,
    context: &Context<N>,
) -> Vec<WriteError> {
    let cache = &context.cache;
    let to = Applier::new(cluster, context);
    let (clients, peers) = (clients_service(cluster), peers_service(cluster));
    let (account, budget) = (service_account(cluster), pdb(cluster, evictions));
    let mut errors = Vec::new();
    let told = &mut errors;
    to.apply(&cache.service_accounts, &account, told).await;
    to.apply_service(cache, &clients, told).await;
    to.apply(&cache.services, &peers, told).await;
    // The watch may still show the budget closed, although an earlier run has opened it since.
    let unwatched = evictions.refused.is_some().then(|| store().0);
    let budgets = unwatched.as_ref().unwrap_or(&cache.budgets);
    to.apply(budgets, &budget, told).await;
    if let Some(authorities) = published {
        let map = authority_map(cluster, authorities);
        to.apply(&cache.config_maps, &map, told).await;
    }
    errors
}

/// Creates or updates a node's KVNode, claim and pod, in this order, because a pod needs the other two to exist, though
/// not in their latest form. Returns the errors.
async fn apply_node<N: NodeClient>(
    (cluster, issuing, ring): (&ValidCluster, Option<&Issuing>, Option<Uuid>),
    name: &str,
    seat: &NodeSeat,
    (view, revision): (&mut NodeView, Option<&Revision>),
    context: &Context<N>,
) -> Vec<WriteError> {
    let mut errors = Vec::new();
    let Some(source) = NodeSource::of(cluster, name, seat) else {
        return errors;
    };
    let node = build::node(cluster, &source, record(cluster, &source, view, revision));
    let claim = build::claim(cluster, &source);
    let to = Applier::new(cluster, context);
    let cache = &context.cache;
    let node = to.apply(&cache.nodes, &node, &mut errors).await;
    let claim = to.apply_claim(cache, claim, &mut errors).await;
    let Some(node) = node else {
        return errors;
    };
    // Without a claim or a revision the pod could not be written either; the error is reported already.
    let revision = revision.filter(|_| claim.is_some());
    let mut desired = revision.map(|it| for_ring(pod(cluster, &source, &node, it), ring));
    if let Some(issuing) = issuing {
        // Each new pod gets a new certificate first. One that is refused would get one at every run.
        let is_new = view.pod.is_none() && can_run(&node, view);
        let refusal = match desired.as_ref().filter(|_| is_new) {
            Some(next) => would_be_taken(&to.api(), None, next).await.err(),
            None => None,
        };
        desired = desired.filter(|_| refusal.is_none());
        errors.extend(refusal);
        let starts = is_new && desired.is_some();
        let given = issuing.give(cluster, (&source, &node), (&mut *view, starts), context);
        errors.extend(given.await.err());
    }
    if let Some(desired) = desired {
        let now = (context.now)();
        errors.extend(to.apply_pod(&desired, &node, view, now).await.err());
    }
    view.node = Some(node);
    view.claim = claim.or_else(|| view.claim.take());
    errors
}

/// Returns the pod that a node would get from a revision; `None` before the node has a KVNode.
pub(crate) fn next_pod(
    cluster: &ValidCluster,
    (name, seat): (&str, &NodeSeat),
    view: &NodeView,
    revision: &Revision,
) -> Option<Pod> {
    let source = NodeSource::of(cluster, name, seat)?;
    Some(pod(cluster, &source, view.node.as_deref()?, revision))
}

/// Whether a pod may be made for the node now. A node that is being deleted gets none, because garbage collection
/// would delete it again.
fn can_run(node: &KVNode, view: &NodeView) -> bool {
    let is_wanted = node.spec.desired_state != DesiredNodeState::Gone && !view.is_stopped();
    let ends = node.metadata.deletion_timestamp.is_some() || view.claim_ends();
    is_wanted && !ends && !view.gives_way
}

/// Deletes exactly this object, not another one of the same name. An object that is already gone counts as success.
pub(crate) async fn delete<K: Namespaced>(api: &Api<K>, object: &K) -> Result<(), WriteError> {
    let deleted = found(api.delete(&object.name_any(), &exactly(object)).await);
    deleted.map_err(|error| WriteError::of(object, &error))?;
    Ok(())
}

/// Deletes exactly this object if it has not changed since it was read. Returns whether it is gone.
pub(crate) async fn delete_unchanged<K: Namespaced>(
    api: &Api<K>,
    object: &K,
) -> Result<bool, WriteError> {
    match found(api.delete(&object.name_any(), &if_unchanged(object)).await) {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(WriteError::of(object, &error)),
    }
}

/// Merges a patch into an object.
pub(crate) async fn merge<K: Namespaced>(
    api: &Api<K>,
    object: &K,
    patch: Value,
) -> Result<(), WriteError> {
    let (name, patch) = (object.name_any(), Patch::Merge(patch));
    let written = api.patch(&name, &patch_params(), &patch).await;
    written.map_err(|error| WriteError::of(object, &error))?;
    Ok(())
}

/// Returns parameters that create or replace an object in the operator's name.
pub(crate) fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}

/// Returns the same parameters for a request that changes nothing.
pub(crate) fn dry_run() -> PostParams {
    PostParams {
        dry_run: true,
        ..post_params()
    }
}

/// Returns parameters that merge a patch into an object in the operator's name.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

/// Returns parameters that delete exactly this object, not another one of the same name.
fn exactly<K: Resource<DynamicType = ()>>(object: &K) -> DeleteParams {
    DeleteParams {
        preconditions: Some(Preconditions {
            uid: object.uid(),
            resource_version: None,
        }),
        ..DeleteParams::default()
    }
}

/// Returns parameters that delete exactly this object, unless it has changed since it was read.
pub(crate) fn if_unchanged<K: Resource<DynamicType = ()>>(object: &K) -> DeleteParams {
    let mut params = exactly(object);
    if let Some(conditions) = &mut params.preconditions {
        conditions.resource_version = object.resource_version();
    }
    params
}

/// Writes a cluster's objects, but never one that belongs to somebody else.
pub(crate) struct Applier<'a> {
    client: &'a Client,
    admitted: &'a Admitted,
    cluster: &'a ValidCluster,
}

impl<'a> Applier<'a> {
    /// Returns the writer of this cluster's objects.
    pub(crate) fn new<N>(cluster: &'a ValidCluster, context: &'a Context<N>) -> Self {
        Self {
            client: &context.client,
            admitted: &context.admitted,
            cluster,
        }
    }

    fn api<K: Namespaced>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.cluster.namespace)
    }

    /// Applies an object. Returns it as it is afterwards, even if it could not be changed. Returns `None` if it does
    /// not exist or belongs to somebody else.
    pub(crate) async fn apply<K: Namespaced>(
        &self,
        seen: &Store<K>,
        desired: &K,
        errors: &mut Vec<WriteError>,
    ) -> Option<Arc<K>> {
        let live = match self.find(seen, desired).await {
            Ok(live) => live,
            Err(error) => {
                errors.push(error);
                return None;
            }
        };
        self.write(live, desired, errors).await
    }

    /// Applies a claim, with at least the size that it has already. If the disk can't grow, everything else is applied.
    async fn apply_claim(
        &self,
        cache: &Cache,
        desired: PersistentVolumeClaim,
        errors: &mut Vec<WriteError>,
    ) -> Option<Arc<PersistentVolumeClaim>> {
        let live = match self.find(&cache.claims, &desired).await {
            Ok(live) => live,
            Err(error) => {
                errors.push(error);
                return None;
            }
        };
        let desired = fitted(desired, live.as_deref());
        if let Some(old) = live.as_deref().filter(|old| asks_in_vain(old, &desired)) {
            errors.extend(delete_unchanged(&self.api(), old).await.err());
            return live; // the next run makes it anew
        }
        let mut refused = Vec::new();
        let written = self.write(live.clone(), &desired, &mut refused).await;
        let is_refused = |error: &WriteError| matches!(error, WriteError::Refused { .. });
        let Some(old) = live.filter(|_| refused.iter().any(is_refused)) else {
            errors.append(&mut refused);
            return written;
        };
        errors.extend(refused.pop().map(|it| with_ways_back(it, &old, &desired)));
        let desired = without_growth(desired, &old);
        // If this fails too, the first error is enough to tell people, and the next run tries again.
        self.write(Some(old), &desired, &mut Vec::new()).await
    }

    /// Applies the Service for clients. Fields that are no longer asked for are removed, because they may let traffic
    /// in from outside.
    pub(crate) async fn apply_service(
        &self,
        cache: &Cache,
        desired: &Service,
        errors: &mut Vec<WriteError>,
    ) {
        match self.find(&cache.services, desired).await {
            Ok(live) => {
                let desired = with_families(desired.clone(), live.as_deref());
                let live = live.filter(|live| !gives_up(&**live, &desired));
                self.write(live, &desired, errors).await;
            }
            Err(error) => errors.push(error),
        }
    }

    /// Deletes the object of this name, if the watch shows one that belongs to this cluster.
    pub(crate) async fn remove<K: Namespaced>(
        &self,
        seen: &Store<K>,
        name: &str,
    ) -> Result<(), WriteError> {
        let live = seen.get(&ObjectRef::new(name).within(&self.cluster.namespace));
        match live.filter(|live| refuse_foreign(&**live, self.cluster).is_ok()) {
            Some(live) => delete(&self.api(), &*live).await,
            None => Ok(()),
        }
    }

    /// Returns the existing object of this name; `None` if there is none. An object that belongs to somebody else is an
    /// error.
    async fn find<K: Namespaced>(
        &self,
        seen: &Store<K>,
        desired: &K,
    ) -> Result<Option<Arc<K>>, WriteError> {
        if let Some(live) = seen.get(&ObjectRef::from_obj(desired)) {
            refuse_foreign(&*live, self.cluster)?;
            return Ok(Some(live));
        }
        // The watch shows the operator's own objects only, so there may be another one of this name.
        let live = self.api::<K>().find(&desired.name_any()).await;
        let live = live.map_err(|error| WriteError::of(desired, &error))?;
        live.iter()
            .try_for_each(|live| refuse_foreign(live, self.cluster))?;
        Ok(live.map(Arc::new))
    }

    /// Writes an object, unless `live` already has all that `desired` asks for, or is what admission makes of it.
    async fn write<K: Namespaced>(
        &self,
        live: Option<Arc<K>>,
        desired: &K,
        errors: &mut Vec<WriteError>,
    ) -> Option<Arc<K>> {
        let is_admitted = |live: &K| self.admitted.knows(self.cluster, live, desired);
        if live
            .as_deref()
            .is_some_and(|live| covers(live, desired) || is_admitted(live))
        {
            return live;
        }
        // Also if `live` has the owner: the watch may not show yet that it has lost it.
        let adopts = live.is_some() && !desired.owner_references().is_empty();
        if adopts && let Err(error) = check_adoption(self.cluster, self.client).await {
            errors.push(error);
            return live;
        }
        match apply_over(&self.api::<K>(), live.as_deref(), desired).await {
            Ok(applied) => {
                if !covers(&applied, desired) {
                    self.admitted.note(self.cluster, &applied, desired);
                }
                Some(Arc::new(applied))
            }
            Err(error) => {
                errors.push(WriteError::of(desired, &error));
                live
            }
        }
    }

    /// Creates the pod if there is none, and deletes one that can never run in its present form.
    async fn apply_pod(
        &self,
        desired: &Pod,
        node: &KVNode,
        view: &NodeView,
        now: Timestamp,
    ) -> Result<(), WriteError> {
        let Some(live) = view.pod.as_deref() else {
            return if can_run(node, view) {
                self.create_pod(desired).await
            } else {
                Ok(())
            };
        };
        if view.ending == Some(Ending::InUse) {
            return Ok(()); // the disk would go with it: the rollout decides
        }
        let is_useless = goes_at_once(live, pod_state::revision(desired), now);
        if is_useless || is_locked_out(view) || self.changes_disk(live, view) {
            // Deleted only if unchanged, as it may run by now.
            return delete_unchanged(&self.api(), live).await.map(drop);
        }
        check_labels(live, desired)
    }

    /// Whether the pod has to go for the node to get another disk, which it needs only if the spec asks for the node.
    fn changes_disk(&self, pod: &Pod, view: &NodeView) -> bool {
        let is_wanted = self.cluster.nodes.contains_key(&pod.name_any());
        let stays = pod.metadata.deletion_timestamp.is_none();
        is_wanted && stays && view.ending == Some(Ending::Empty)
    }

    async fn create_pod(&self, pod: &Pod) -> Result<(), WriteError> {
        let pods: Api<Pod> = self.api();
        if create(&pods, pod).await? == Created::Before {
            let live = pods.find(&pod.name_any()).await;
            let live = live.map_err(|error| WriteError::of(pod, &error))?;
            live.iter().try_for_each(|live| check_labels(live, pod))?;
            live.map_or(Ok(()), |live| refuse_foreign(&live, self.cluster))?;
        }
        Ok(())
    }
}

/// Returns an error if the object does not belong to this cluster. Such an object is left alone.
pub(crate) fn refuse_foreign(
    live: &impl Namespaced,
    cluster: &ValidCluster,
) -> Result<(), WriteError> {
    if !is_foreign(live, &cluster.name, &cluster.uid) {
        return Ok(());
    }
    Err(WriteError::refused(
        described(live),
        format!(
            "it is not this cluster's (no label {CLUSTER_LABEL}: {}) and is left alone",
            cluster.name
        ),
    ))
}

/// Result of an attempt to create an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Created {
    /// The object was created now.
    Now,
    /// An object of that name existed already.
    Before,
}

/// Creates an object, unless there is one of that name already.
pub(crate) async fn create<K: Namespaced>(api: &Api<K>, object: &K) -> Result<Created, WriteError> {
    match api.create(&post_params(), object).await {
        Ok(_) => Ok(Created::Now),
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(Created::Before),
        Err(error) => Err(WriteError::of(object, &error)),
    }
}
