//! Deletes a pod so that it can be made anew from another revision.
//!
//! Before anything is recorded, Kubernetes is asked whether it would accept the next pod: so a quota, an admission
//! policy or a mistake in the spec costs no node. Then the pod is evicted, which the budget may refuse.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::api::policy::v1::{Eviction, PodDisruptionBudget};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions};
use kube::api::{Api, ListParams, PostParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt};
use serde_json::Value;
use tokio::time::timeout;

use crate::cluster_controller::build::Revision;
use crate::cluster_controller::disks::growth;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::evictions::{Evictions, can_lose, can_spare};
use crate::cluster_controller::pods::new_nodes::with_way_out;
use crate::cluster_controller::pods::pod_state::{revision, serves};
use crate::cluster_controller::pods::restored_pods;
use crate::cluster_controller::pods::revisions::Revisions;
use crate::cluster_controller::pods::ring_first::waits_for_ring;
use crate::cluster_controller::pods::rollout::{Rollout, Rules, rollout};
use crate::cluster_controller::ring::drive_membership::next_plan;
use crate::cluster_controller::spec::units::amount;
use crate::cluster_controller::spec::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::writes::apply::{delete_unchanged, dry_run, next_pod};
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;
use crate::lookup::is_absent;
use crate::names::{CLUSTER_LABEL, CONTAINER};

/// Timeout of an eviction. It is short because the client library retries a refused eviction for a long time.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Everything that a rollout is decided from.
pub(crate) struct Planned<'a> {
    pub(crate) cluster: &'a ValidCluster,
    pub(crate) world: &'a ObservedCluster,
    pub(crate) evictions: &'a Evictions,
    /// Revision that the spec asks for, by node.
    pub(crate) wanted: &'a BTreeMap<String, String>,
    pub(crate) revisions: &'a Revisions,
}

impl Planned<'_> {
    /// Decides which revision each node gets, and which node is restarted now, if Kubernetes permits it.
    pub(crate) async fn decide<N>(
        &self,
        seats: &BTreeMap<String, NodeSeat>,
        context: &Context<N>,
        errors: &mut Vec<WriteError>,
    ) -> Rollout {
        let planned = self.rollout(self.cluster.rollout.paused, context);
        let Some(name) = &planned.next else {
            return planned;
        };
        let (Some(seat), Some(view)) = (seats.get(name), self.world.nodes.get(name)) else {
            return planned;
        };
        let revision = planned.revisions.get(name);
        let Some(revision) = revision.and_then(|id| self.revisions.get(id)) else {
            return planned;
        };
        match self.lets((name, seat), view, revision, context).await {
            Ok(true) => planned,
            Ok(false) => self.rollout(true, context),
            Err(error) => {
                let is_new = view.pod.is_none() && !self.evictions.members.contains(name);
                errors.push(if is_new { with_way_out(error) } else { error });
                self.rollout(true, context)
            }
        }
    }

    fn rollout<N>(&self, paused: bool, context: &Context<N>) -> Rollout {
        let is_kept = |id: &str| self.revisions.get(id).is_some();
        let made = |id: &str| self.revisions.made(id);
        let have_same_image = |one: &str, other: &str| self.revisions.have_same_image(one, other);
        let plan = LazyCell::new(|| next_plan(self.cluster, self.world, context));
        let can_spare = |name: &str| {
            can_spare(self.cluster, self.world, self.evictions, name)
                && !waits_for_ring(self.cluster, self.world, self.evictions, &plan, name)
        };
        let can_lose = |name: &str| can_lose(self.cluster, self.world, self.evictions, name);
        let needs_restart = |name: &str| {
            let view = self.world.nodes.get(name);
            view.is_some_and(|view| needs_restart(view, self.world))
        };
        let rules = Rules {
            wanted: self.wanted,
            members: &self.evictions.members,
            paused,
            is_kept: &is_kept,
            made: &made,
            have_same_image: &have_same_image,
            can_spare: &can_spare,
            can_lose: &can_lose,
            needs_restart: &needs_restart,
        };
        rollout(self.world, &rules)
    }

    /// Whether the budget permits the eviction now, and Kubernetes would accept the next pod.
    async fn lets<N>(
        &self,
        node: (&str, &NodeSeat),
        view: &NodeView,
        revision: &Revision,
        context: &Context<N>,
    ) -> Result<bool, WriteError> {
        if is_for_the_budget(view, self.evictions) && !budget_allows(self.cluster, context) {
            return Ok(false); // Kubernetes has not caught up: the next run asks
        }
        let pod = view.pod.as_deref();
        let next = next_pod(self.cluster, node, view, revision);
        let Some(next) = next.filter(|next| pod.is_none_or(|pod| is_other(pod, next))) else {
            return Ok(true);
        };
        let pods: Api<Pod> = context.api(&self.cluster.namespace);
        would_be_taken(&pods, pod, &next).await.map(|()| true)
    }
}

/// Evicts or deletes the pod that the rollout names, if any.
pub(crate) async fn make_room<N>(
    (cluster, rollout): (&ValidCluster, &Rollout),
    world: &ObservedCluster,
    evictions: &Evictions,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let Some((pod, view)) = goes(rollout, world) else {
        return Ok(());
    };
    let pods: Api<Pod> = context.api(&cluster.namespace);
    if !is_for_the_budget(view, evictions) {
        if view.serves() {
            let is_current = all_still_serve(&pods, cluster, world).await;
            if !is_current.map_err(|error| WriteError::of(pod, &error))? {
                return Ok(()); // the watch brings the change, and with it the next run
            }
        }
        return delete_unchanged(&pods, pod).await.map(drop); // it may serve by now
    }
    let name = pod.name_any();
    let (params, eviction) = (PostParams::default(), eviction(pod));
    let evicted = pods.create_subresource::<_, Value>("eviction", &name, &params, &eviction);
    match timeout(EVICTION_TIMEOUT, evicted).await {
        Err(_) | Ok(Ok(_)) => Ok(()),
        Ok(Err(kube::Error::Api(status)))
            if is_absent(&status) || matches!(status.code, 409 | 429) =>
        {
            Ok(())
        }
        Ok(Err(error)) => Err(WriteError::of(pod, &error)),
    }
}

/// Asks Kubernetes whether all pods that serve by the cache still do. Without the budget, nothing else would notice that
/// another one was just evicted.
async fn all_still_serve(
    pods: &Api<Pod>,
    cluster: &ValidCluster,
    world: &ObservedCluster,
) -> Result<bool, kube::Error> {
    let labelled = ListParams::default().labels(&format!("{CLUSTER_LABEL}={}", cluster.name));
    let live = pods.list(&labelled).await?;
    let live: BTreeSet<_> = live
        .iter()
        .filter(|pod| serves(pod))
        .map(ResourceExt::uid)
        .collect();
    let cached = world.nodes.values().filter_map(|view| view.pod.as_deref());
    Ok(cached
        .filter(|pod| serves(pod))
        .all(|pod| live.contains(&pod.uid())))
}

/// Returns the pod that is to be deleted: one that has ended comes first. Another one stays if its next revision could
/// not be recorded, because it would come back unchanged, and be deleted again.
pub(crate) fn goes<'a>(
    rollout: &Rollout,
    world: &'a ObservedCluster,
) -> Option<(&'a Pod, &'a NodeView)> {
    if let Some(name) = &rollout.dead {
        let view = world.nodes.get(name)?;
        return Some((view.pod.as_deref()?, view));
    }
    let name = rollout.next.as_ref()?;
    let view = world.nodes.get(name)?;
    let recorded = view.node.as_deref()?.spec.revision.as_deref();
    let next = rollout.revisions.get(name).map(String::as_str);
    let goes = |pod: &&Pod| revision(pod) != next || needs_restart(view, world);
    let pod = view.pod.as_deref().filter(goes);
    pod.filter(|_| recorded == next).map(|pod| (pod, view))
}

/// Whether a pod is to be made anew even without another revision.
fn needs_restart(view: &NodeView, world: &ObservedCluster) -> bool {
    growth::needs_restart(view, world.seen) || restored_pods::waits_for_its_turn(view)
}

fn is_other(pod: &Pod, next: &Pod) -> bool {
    revision(pod) != revision(next)
}

/// Whether the pod has to be evicted within the budget. While any node lacks data, the budget permits no eviction, not
/// even of that node.
fn is_for_the_budget(view: &NodeView, evictions: &Evictions) -> bool {
    evictions.refused.is_none() && view.serves()
}

fn budget_allows<N>(cluster: &ValidCluster, context: &Context<N>) -> bool {
    let budget = ObjectRef::<PodDisruptionBudget>::new(&cluster.name).within(&cluster.namespace);
    let budget = context.cache.budgets.get(&budget);
    let status = budget.as_deref().and_then(|budget| budget.status.as_ref());
    status.is_none_or(|status| status.disruptions_allowed > 0)
}

/// Returns an eviction of exactly this pod, not of another one of its name.
fn eviction(pod: &Pod) -> Eviction {
    Eviction {
        metadata: ObjectMeta {
            name: pod.meta().name.clone(),
            namespace: pod.namespace(),
            ..ObjectMeta::default()
        },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions {
                uid: pod.uid(),
                resource_version: None,
            }),
            ..DeleteOptions::default()
        }),
    }
}

/// Asks Kubernetes whether it would accept a pod of this revision, if any, for a node that has no pod.
pub(crate) async fn check_instead<N>(
    cluster: &ValidCluster,
    node: (&str, &NodeSeat),
    view: &NodeView,
    revision: Option<&Revision>,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let Some(next) = revision.and_then(|it| next_pod(cluster, node, view, it)) else {
        return Ok(());
    };
    would_be_taken(&context.api(&cluster.namespace), None, &next).await
}

/// Asks Kubernetes whether it would accept `next` if `pod`, which has the same name, did not exist.
pub(crate) async fn would_be_taken(
    pods: &Api<Pod>,
    pod: Option<&Pod>,
    next: &Pod,
) -> Result<(), WriteError> {
    match pods.create(&dry_run(), next).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        // The quota still counts the pod that will be deleted.
        Err(kube::Error::Api(status))
            if status.message.contains("exceeded quota")
                && pod.is_some_and(|pod| asks_no_more(next, pod)) =>
        {
            Ok(())
        }
        Err(error) => Err(WriteError::of(next, &error)),
    }
}

/// Whether a pod asks for no more of any resource than another one.
fn asks_no_more(next: &Pod, pod: &Pod) -> bool {
    let asked = |pod: &Pod| {
        let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let container = containers.find(|it| it.name == CONTAINER);
        let resources = container.and_then(|it| it.resources.clone());
        let ResourceRequirements {
            requests, limits, ..
        } = resources.unwrap_or_default();
        [requests, limits].map(Option::unwrap_or_default)
    };
    let (next, before) = (asked(next), asked(pod));
    let mut pairs = next.iter().zip(&before);
    pairs.all(|(next, before)| {
        let mut asked = next.iter();
        asked.all(|(kind, amounts)| {
            let before = before.get(kind).and_then(|before| amount(&before.0));
            amount(&amounts.0) <= before
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_sidecar_is_not_taken_for_the_node() {
        let asks = |name, cpu| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        let pod = |all: &[Value]| serde_json::from_value(json!({"spec": {"containers": all}}));
        let live: Pod = pod(&[asks("proxy", "100m"), asks("node", "2")]).unwrap();
        assert!(asks_no_more(&pod(&[asks("node", "2")]).unwrap(), &live));
        assert!(!asks_no_more(&pod(&[asks("node", "3")]).unwrap(), &live));
    }
}
