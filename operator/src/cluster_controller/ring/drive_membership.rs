//! Carries out the steps that `annulus_ring_control` decides on.
//!
//! After each successful step it asks for the next, so that a founding goes from the record to the last node in one
//! run. A node that cannot be reached is not an error: the next run asks it again. A run makes at most one new epoch,
//! because the next decision needs reports from after the epoch was handed over.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{MoveLimits, Node, Placement};
use annulus_ring_control::{
    Desired, Finding, HeldPlacement, Observed, ObservedNode, Plan, Seat, Step, found, next,
    strangers,
};
use futures::StreamExt;
use futures::stream;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::reflector::ObjectRef;
use serde_json::json;
use uuid::Builder;

use crate::cluster_controller::build;
use crate::cluster_controller::disks::destroyed_disks::destroyed_now;
use crate::cluster_controller::disks::earlier_claims::earlier_claims;
use crate::cluster_controller::disks::ending_claims::is_empty;
use crate::cluster_controller::disks::lost_machines::{DiskPlace, disk_place, volume_name};
use crate::cluster_controller::disks::retained_volumes::retain_volume;
use crate::cluster_controller::observe::{NodeView, ObservedCluster, RingView};
use crate::cluster_controller::ring::relocating::relocated;
use crate::cluster_controller::ring::rollout_first::after_rollout;
use crate::cluster_controller::ring::rules::rules;
use crate::cluster_controller::ring::unheard_owners::held_back;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::adoption::check_adoption;
use crate::cluster_controller::writes::apply::{delete, delete_unchanged, merge, post_params};
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError};
use crate::context::Context;
use crate::crd::{Approval, DesiredNodeState, KVCluster, KVNode, KVRing, RetentionPolicy};
use crate::names::{self, node_addresses};
use crate::node_client::{NodeAddress, NodeClient, NodeReport};
use crate::status::Reason;

/// Most steps in one run: record, hand over, look again.
const MAX_STEPS: usize = 5;
/// Number of nodes that a placement is handed to at the same time.
const CONCURRENT_HANDOVERS: usize = 16;
/// Number of nodes whose transfer rate is set at the same time.
const CONCURRENT_RATES: usize = 32;

/// Result of one round of steps.
#[derive(Default)]
pub(crate) struct MembershipRound {
    /// The last plan; `None` when the KVRing cannot be read.
    pub(crate) plan: Option<Plan>,
    /// Description of the kept claims because of which the ring was not founded.
    pub(crate) earlier_claims: Option<String>,
    /// Errors of objects that could not be written.
    pub(crate) errors: Vec<WriteError>,
    /// Events to publish.
    pub(crate) events: Vec<(Reason, String)>,
}

/// Carries out all steps that are possible now.
pub(crate) async fn drive_membership<N: NodeClient>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> MembershipRound {
    let mut round = MembershipRound::default();
    if matches!(world.ring, RingView::Unreadable(_)) {
        return round;
    }
    // A placement whose KVRing could not be given an owner can still be handed over.
    let owned = own_ring(cluster, world, context).await;
    round.errors.extend(owned.err());
    let desired = desired(cluster, world);
    limit_rates(cluster, world, context).await;
    let mut offered = BTreeSet::new();
    let mut recorded = false;
    for _ in 0..MAX_STEPS {
        let seen = observed(cluster, world, context, &offered);
        let plan = decide(&seen, &desired, cluster, world);
        let step = plan.step.clone();
        match &step {
            Step::Record(_) if recorded => break,
            Step::Record(_) => {
                recorded = true;
                offered.clear();
            }
            Step::HandOver(nodes) => offered.extend(nodes.iter().cloned()),
            _ => {}
        }
        round.plan = Some(plan);
        match take(&step, cluster, &desired, world, context, &mut round).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => {
                round.errors.push(error);
                break;
            }
        }
    }
    if let Some(name) = round.plan.as_ref().and_then(without_machine) {
        match give_up_disk(&name, cluster, world, context).await {
            Ok(event) => round.events.extend(event),
            Err(error) => round.errors.push(error),
        }
    }
    round
}

/// Returns the plan that follows once the recorded placement has been offered to all nodes. Nothing is carried out.
pub(crate) fn next_plan<N>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Plan {
    let offered: BTreeSet<String> = world.nodes.keys().cloned().collect();
    let seen = observed(cluster, world, context, &offered);
    decide(&seen, &desired(cluster, world), cluster, world)
}

/// Returns the ring's plan, without its next epoch if the operator holds that back.
fn decide(
    seen: &Observed,
    desired: &Desired,
    cluster: &ValidCluster,
    world: &ObservedCluster,
) -> Plan {
    let plan = held_back(next(seen, desired), cluster, world);
    after_rollout(plan, cluster, world)
}

/// Returns the node that is to get another disk now, because its own was lost with its machine.
fn without_machine(plan: &Plan) -> Option<String> {
    plan.findings.iter().find_map(|finding| match finding {
        Finding::MachineGone { node, wait: None } => Some(node.clone()),
        _ => None,
    })
}

/// Deletes the claim of a disk that was lost with its machine, and the pod that waits for it. The node then starts on
/// an empty disk elsewhere, and is replaced as after any lost disk.
///
/// Neither is deleted if the machine is back by now, or if a machine has taken the pod; so the pod is deleted first. An
/// operator that is stopped between the two waits for the machine again.
async fn give_up_disk<N>(
    name: &str,
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Result<Option<(Reason, String)>, WriteError> {
    let Some(view) = world.nodes.get(name) else {
        return Ok(None);
    };
    let (Some(claim), Some(pod)) = (view.claim.as_deref(), view.pod.as_deref()) else {
        return Ok(None);
    };
    let pods = context.api(&cluster.namespace);
    if claim.metadata.deletion_timestamp.is_some()
        || disk_place(view, &context.client).await != DiskPlace::Gone
        || !delete_unchanged(&pods, pod).await?
    {
        return Ok(None);
    }
    let volume = volume_name(view).unwrap_or_default();
    retain_volume(volume, &cluster.uid, &context.client).await?;
    delete(&context.api(&cluster.namespace), claim).await?;
    let machine = view.machine().unwrap_or_default();
    let text = format!(
        "{name} gets an empty disk: its own, the volume {volume}, went with the machine {machine}"
    );
    Ok(Some((Reason::DiskGivenUp, text)))
}

/// Carries out one step. Returns whether it changed something, so that the next one can be decided.
async fn take<N: NodeClient>(
    step: &Step,
    cluster: &ValidCluster,
    desired: &Desired,
    world: &mut ObservedCluster,
    context: &Context<N>,
    round: &mut MembershipRound,
) -> Result<bool, WriteError> {
    match step {
        Step::AwaitNodes(_) | Step::Hold | Step::Blocked(_) => Ok(false),
        Step::RemoveSurplus(nodes) => {
            for name in nodes {
                let removed = remove_surplus(name, cluster, world, context).await;
                round.errors.extend(removed.err());
            }
            Ok(false)
        }
        Step::Found(founders) => {
            round.earlier_claims = earlier_claims(cluster, world);
            if round.earlier_claims.is_some() {
                return Ok(false);
            }
            let placement = first_placement(cluster, founders, desired, context)?;
            let placement = readable(&placement, world);
            let text = format!(
                "{} partitions, {} replicas, {} nodes",
                desired.partitions,
                desired.replication_factor,
                founders.len()
            );
            world.awaits_restore = cluster.restore.is_some();
            record(placement, cluster, world, context).await?;
            round.events.push((Reason::RingFounded, text));
            Ok(true)
        }
        Step::RecordHeld(holder) => {
            let Some(placement) = read_placement(holder, world, context).await else {
                return Ok(false);
            };
            let is_known = |name: &str| world.nodes.get(name).is_some_and(|it| it.node.is_some());
            if world.ring.placement().is_some()
                && let Some(blocked) = strangers(&placement, is_known)
            {
                if let Some(plan) = &mut round.plan {
                    plan.step = Step::Blocked(blocked);
                }
                return Ok(false);
            }
            let text = format!("epoch {}, as {holder} holds it", placement.epoch());
            record(placement, cluster, world, context).await?;
            round.events.push((Reason::RingRebuilt, text));
            Ok(true)
        }
        Step::HandOver(nodes) => {
            hand_over(nodes, world, context).await;
            Ok(true)
        }
        Step::Relocate(placement) => {
            let address = |ring: &Placement| ring.nodes()[0].addresses.peer.clone();
            let there = world.ring.placement().map_or_default(address);
            let text = format!("{there} is now {}, and so on", address(placement));
            record(readable(placement, world), cluster, world, context).await?;
            round.events.push((Reason::RingRelocated, text));
            Ok(true)
        }
        Step::Record(placement) => {
            record(readable(placement, world), cluster, world, context).await?;
            Ok(true)
        }
    }
}

fn first_placement<N>(
    cluster: &ValidCluster,
    founders: &[Node],
    desired: &Desired,
    context: &Context<N>,
) -> Result<Placement, WriteError> {
    let random = (context.random)();
    let (id, seed) = random.split_at(16);
    let id = id.try_into().expect("split at sixteen bytes");
    let cluster_id = Builder::from_random_bytes(id).into_uuid();
    let seed = u64::from_le_bytes(seed[..8].try_into().expect("eight bytes of sixteen"));
    found(founders, desired, cluster_id, seed).map_err(|error| {
        WriteError::refused(ObjectName::new("KVRing", &cluster.name), error.to_string())
    })
}

/// Returns the placement of a new epoch in a format that all of its nodes can read.
fn readable(next: &Placement, world: &ObservedCluster) -> Placement {
    next.readable_by(formats_read(next, &world.nodes))
}

/// Returns the latest format of placements that each member can read; `None` for a member that does not answer.
pub(crate) fn formats_read(
    placement: &Placement,
    nodes: &BTreeMap<String, NodeView>,
) -> Vec<Option<u32>> {
    let reads = |member: &Node| {
        let report = nodes.get(&member.name)?.report.as_ref()?;
        Some(report.reads_placements)
    };
    placement.nodes().iter().map(reads).collect()
}

/// Makes the cluster the owner of a KVRing that has none, because it was restored from a backup, or left behind by
/// `kubectl delete --cascade=orphan`.
async fn own_ring<N>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    match &world.ring {
        RingView::Recorded {
            owned: false,
            placement,
            ..
        } => record(Placement::clone(placement), cluster, world, context).await,
        _ => Ok(()),
    }
}

/// Notes in the KVRing that it awaits no restore any more.
pub(crate) async fn note_restored<N>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let Some(placement) = world.ring.placement().cloned() else {
        return Ok(());
    };
    world.awaits_restore = false;
    let recorded = record(placement, cluster, world, context).await;
    world.awaits_restore = recorded.is_err();
    recorded
}

/// Records a placement. Without a record it uses `create`, so that of two operators only one founds a ring; otherwise
/// it replaces exactly the record that was read.
async fn record<N>(
    placement: Placement,
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    if matches!(world.ring, RingView::Recorded { owned: false, .. }) {
        check_adoption(cluster, &context.client).await?;
    }
    let rings: Api<KVRing> = context.api(&cluster.namespace);
    let mut ring = build::ring(cluster, &placement);
    if world.awaits_restore {
        let note = names::AWAITS_RESTORE_ANNOTATION.to_owned();
        ring.annotations_mut().insert(note, "true".to_owned());
    }
    let params = post_params();
    let written = match &world.ring {
        RingView::Recorded { version, .. } => {
            ring.metadata.resource_version.clone_from(version);
            rings.replace(&cluster.name, &params, &ring).await
        }
        RingView::Absent | RingView::Unreadable(_) => rings.create(&params, &ring).await,
    };
    let written = written.map_err(|error| WriteError::of(&ring, &error))?;
    world.ring = RingView::Recorded {
        version: written.resource_version(),
        owned: true,
        placement: Box::new(placement),
    };
    Ok(())
}

async fn read_placement<N: NodeClient>(
    holder: &str,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Option<Placement> {
    let address = world.nodes.get(holder)?.admin_address()?;
    match context.nodes.placement(&address).await {
        Ok(placement) => Some(placement),
        Err(error) => {
            tracing::warn!(node = holder, %error, "cannot read the placement");
            None
        }
    }
}

/// Hands the recorded placement to the nodes, and notes which of them hold it now.
async fn hand_over<N: NodeClient>(
    nodes: &[String],
    world: &mut ObservedCluster,
    context: &Context<N>,
) {
    let Some(placement) = world.ring.placement().cloned() else {
        return;
    };
    let targets = nodes.iter().filter_map(|name| {
        let address = world.nodes.get(name)?.admin_address()?;
        Some((name.clone(), address))
    });
    let targets: Vec<(String, NodeAddress)> = targets.collect();
    let placement_ref = &placement;
    let taken: Vec<String> = stream::iter(targets)
        .map(|(name, address)| async move {
            match context.nodes.install(&address, placement_ref).await {
                Ok(()) => Some(name),
                Err(error) => {
                    tracing::warn!(node = name, %error, "cannot hand the placement over");
                    None
                }
            }
        })
        .buffer_unordered(CONCURRENT_HANDOVERS)
        .filter_map(|name| async move { name })
        .collect()
        .await;
    let held = HeldPlacement::from(&placement);
    for name in &taken {
        if let Some(view) = world.nodes.get_mut(name)
            && let Some(report) = &mut view.report
        {
            report.holds = Some(held);
        }
    }
}

/// Sets the transfer rate of the members that take part in moves. It is set at each run, because a node that was
/// restarted has forgotten it.
async fn limit_rates<N: NodeClient>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) {
    if !world.ring.moves() {
        return;
    }
    let members = world.ring.members().iter().filter_map(|member| {
        let view = world.nodes.get(&member.name)?;
        let takes_part = view.moves.as_ref().is_some_and(|it| !it.moves.is_empty());
        view.admin_address().filter(|_| takes_part)
    });
    let addresses: Vec<NodeAddress> = members.collect();
    stream::iter(addresses)
        .for_each_concurrent(CONCURRENT_RATES, |address| async move {
            let told = context
                .nodes
                .set_stream_rate(&address, cluster.bytes_per_second)
                .await;
            if let Err(error) = told {
                tracing::debug!(%address, %error, "cannot limit the rate");
            }
        })
        .await;
}

/// Removes a node that is neither in the spec nor in the ring. Garbage collection deletes its pod. Its claim is deleted
/// first, because only the node itself can say that its disk is empty, and only if the user asked for that.
async fn remove_surplus<N>(
    name: &str,
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let kvnodes: Api<KVNode> = context.api(&cluster.namespace);
    let Some(view) = world.nodes.get(name) else {
        return Ok(());
    };
    let pool = cluster.pool_of(name);
    let wanted = pool.is_some_and(|pool| pool.storage.when_scaled == RetentionPolicy::Delete);
    let empty = is_empty(view, world.ring.placement());
    if let (true, true, Some(claim)) = (wanted, empty, view.claim.as_deref()) {
        delete(&context.api(&cluster.namespace), claim).await?;
    }
    let Some(node) = view.node.as_deref() else {
        return Ok(());
    };
    if node.spec.desired_state != DesiredNodeState::Gone {
        let gone = json!({"spec": {"desiredState": DesiredNodeState::Gone}});
        merge(&kvnodes, node, gone).await?;
    }
    delete(&kvnodes, node).await
}

fn desired(cluster: &ValidCluster, world: &ObservedCluster) -> Desired {
    Desired {
        rules: rules(cluster, world),
        limits: MoveLimits::default(),
        bytes_per_second: cluster.bytes_per_second,
        replace_after: cluster.replace_after,
        begins_by_itself: cluster.approval == Approval::Automatic,
        nodes: cluster
            .nodes
            .iter()
            .map(|(name, seat)| {
                let seat = Seat {
                    capacity: seat.capacity,
                    addresses: node_addresses(&cluster.name, &cluster.namespace, name),
                };
                (name.clone(), seat)
            })
            .collect(),
        partitions: cluster.partitions,
        replication_factor: cluster.replication_factor,
    }
}

/// Returns the observed state in the form that the state machine takes. A claim without a KVNode is not a node.
fn observed<N>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
    offered: &BTreeSet<String>,
) -> Observed {
    let nodes = world.nodes.iter().filter(|(_, view)| view.node.is_some());
    let now = (context.now)();
    let reference = ObjectRef::<KVCluster>::new(&cluster.name).within(&cluster.namespace);
    let ring = world.ring.placement();
    Observed {
        now,
        watched_since: context.watching.since(&reference, now, (context.passed)()),
        destroyed: destroyed_now(&cluster.destroyed, world),
        fenced: BTreeSet::new(),
        approved: cluster.approved.clone(),
        called_off: BTreeSet::new(),
        offered: offered.clone(),
        ring: ring.cloned(),
        relocated: ring.and_then(|ring| relocated(ring, &cluster.name, &cluster.namespace)),
        founded_before: cluster.founded_before,
        nodes: nodes
            .map(|(name, view)| {
                let node = ObservedNode {
                    zone: view.zone.clone(),
                    placed_since: view.placed_since(),
                    recorded: view.recorded(),
                    last_held: view.last_held(),
                    claim_changed: view.claim_changed(),
                    claim_made: view.claim_made(),
                    claim_ends: view.claim_ends(),
                    machine_gone_since: view.machine_gone_since(now),
                    report: view.report.as_ref().map(NodeReport::of_ring),
                    is_unready: !view.serves(),
                    moves: view.moves.clone(),
                    missing_since: view.missing_since(),
                    drain: view.drains(),
                };
                (name.clone(), node)
            })
            .collect(),
    }
}
