//! Gathers the facts that a status is made from, out of what a run found and did. Pure.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::{Blocked, Finding, Moving, Plan as RingPlan, Step};
use itertools::Itertools as _;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::cluster_controller::backups::schedule::{backup_due_since, state_of_backups};
use crate::cluster_controller::build::{granted, is_pending};
use crate::cluster_controller::disks::ending_claims::Ending;
use crate::cluster_controller::disks::foreign_disks::foreign_disks;
use crate::cluster_controller::disks::growth::{Growth, growth};
use crate::cluster_controller::disks::lost_machines::DiskPlace;
use crate::cluster_controller::observe::{NodeView, ObservedCluster, RingView};
use crate::cluster_controller::plan::Plan;
use crate::cluster_controller::pods::evictions::Evictions;
use crate::cluster_controller::pods::pod_state::{
    OUT_OF_MEMORY, is_late, is_over, is_refused, not_ended, not_started, problem, ran_out_of_memory,
};
use crate::cluster_controller::report::ailments::ailments;
use crate::cluster_controller::report::ring_facts::ring_facts;
use crate::cluster_controller::report::silence::{is_down, silent};
use crate::cluster_controller::report::site_joining::site_joining;
use crate::cluster_controller::ring::drive_membership::MembershipRound;
use crate::cluster_controller::security::certify::Certified;
use crate::cluster_controller::spec::missing_pools::{missing_pools, without_pool};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::seats;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::crd::KVCluster;
use crate::names::{APPROVE_ANNOTATION, DESTROYED_ANNOTATION, POOL_LABEL};
use crate::status::{Ailments, Facts, Reason, explained, in_words, lasting_kind, listed};

/// Time after which a pod that does not run is reported as `Stalled`, because it no longer waits for a machine or a
/// registry only. Many tools take `Stalled` for final.
const HALTED_AFTER: SignedDuration = SignedDuration::from_secs(60);

/// Time after which a node that a rollout restarts counts as missing.
const RESTARTS_WITHIN: SignedDuration = SignedDuration::from_mins(5);

/// Results of a run of the reconcile loop.
#[derive(Default)]
pub(crate) struct PassResults {
    /// Errors of objects that could not be written.
    pub(crate) errors: Vec<WriteError>,
    /// Events for disks that began to grow automatically, and for Jobs that were deleted.
    pub(crate) applied: Vec<(Reason, String)>,
    /// Event for disks that were named as destroyed, and answer.
    pub(crate) unnamed: Option<(Reason, String)>,
    /// Whether the context key of a founded cluster was missing.
    pub(crate) key_lost: bool,
    /// Result of issuing certificates.
    pub(crate) certified: Certified,
    /// Reason and message that the status gives for the Job of a restore.
    pub(crate) restore: Option<(Reason, String)>,
    /// Which nodes may be evicted.
    pub(crate) evictions: Option<Evictions>,
    /// Result of the steps on the ring's membership.
    pub(crate) membership: Option<MembershipRound>,
}

impl PassResults {
    fn plan(&self) -> Option<&RingPlan> {
        self.membership.as_ref()?.plan.as_ref()
    }

    fn moving(&self) -> Option<&Moving> {
        self.plan()?.moving.as_ref()
    }

    fn errors(&self) -> impl Iterator<Item = &WriteError> {
        let membership = self.membership.iter().flat_map(|round| &round.errors);
        self.errors.iter().chain(membership)
    }

    /// Returns the events of the run.
    pub(crate) fn events(&self) -> Vec<(Reason, String)> {
        let key_lost = self.key_lost.then(|| {
            let text = "nodes that run have the old key and refuse contexts under the new one: \
                        restart all nodes, one at a time";
            (Reason::ContextKeyReplaced, text.to_owned())
        });
        let membership = self.membership.iter().flat_map(|round| &round.events);
        let others = self.applied.iter().chain(&self.certified.events);
        let others = others.chain(&self.unnamed).cloned();
        membership.cloned().chain(key_lost).chain(others).collect()
    }
}

/// Gathers the facts that the cluster's status is made from.
pub(crate) fn gather_facts(
    cluster: &KVCluster,
    plan: &Plan,
    world: &ObservedCluster,
    round: &PassResults,
) -> Facts {
    let valid = plan.cluster.as_ref();
    let nodes = node_names(valid, world);
    let ring = world.ring.placement();
    let serves = |name: &String| {
        world.nodes.get(name).is_some_and(|view| {
            view.serves() && is_member(ring, name, view) && !is_down(name, world)
        })
    };
    let ready: Vec<String> = nodes.iter().filter(|name| serves(name)).cloned().collect();
    let outdated = world.nodes.iter().filter(|(_, view)| view.outdated);
    let rollout_paused = valid.is_some_and(|valid| valid.rollout.paused);
    let ailments = ailments(world);
    let problems = problems(world, &ailments);
    let growth = valid.map_or_default(|valid| growth(valid, world));
    let foreign = foreign_disks(world);
    let due_since = backup_due_since(cluster, world);
    Facts {
        generation: cluster.metadata.generation.unwrap_or_default(),
        stalled: stalled(plan, world, round, &growth, foreign.clone()),
        retrying: round.errors().find_map(|error| match error {
            WriteError::Unknown { .. } => Some(error.to_string()),
            WriteError::Refused { .. } => None,
        }),
        waiting_for: waiting_for(world, round, &problems),
        ring: ring.map(|ring| ring_facts(ring, valid, world, &ready, &ailments)),
        is_ring_unknown: is_ring_unknown(cluster, world),
        disks: foreign
            .into_iter()
            .chain(lost_disks(world, round))
            .collect(),
        unknown_disks: valid.and_then(|valid| unknown_disks(&valid.destroyed, world)),
        eviction_refused: eviction_refused(round),
        outdated: outdated.map(|(name, _)| name.clone()).collect(),
        any_on_trial: world.nodes.values().any(NodeView::is_on_trial),
        rollout_paused,
        growing: growth.under_way,
        encryption: round.certified.progress.clone(),
        refuses_plain: round.certified.refuses_plain,
        backups: state_of_backups(cluster, world, due_since),
        backup_due_since: due_since,
        restoring: restoring(world, round),
        events: round.events(),
        accepted: plan.accepted.clone(),
        site_joining: valid.and_then(|valid| site_joining(cluster, valid, world)),
        disk_sizes: disk_sizes(world),
        joining: joining(world, &nodes),
        restarting: restarting(world, &ailments),
        moving: explained_moving(cluster, round, &problems),
        silent: silent(world),
        ailments,
        problems,
        nodes,
        ready,
    }
}

/// Describes the restore that the ring awaits; `None` if it awaits none.
fn restoring(world: &ObservedCluster, round: &PassResults) -> Option<String> {
    let said = round.restore.as_ref().map(|(_, text)| text.as_str());
    let said = said.unwrap_or("its Job begins once all nodes serve");
    world
        .awaits_restore
        .then(|| format!("spec.restore has not ended; {said}"))
}

/// Whether there was a ring, and the KVRing does not tell what it is.
fn is_ring_unknown(cluster: &KVCluster, world: &ObservedCluster) -> bool {
    match &world.ring {
        RingView::Recorded { .. } => false,
        RingView::Unreadable(_) => true,
        RingView::Absent => cluster.was_founded(),
    }
}

/// Returns the nodes that are to exist but own nothing yet: they are no members of the ring, or have just become ones.
/// The cluster is not degraded if they do not serve.
fn joining(world: &ObservedCluster, nodes: &[String]) -> Vec<String> {
    let Some(ring) = world.ring.placement() else {
        return Vec::new();
    };
    let is_new = |name: &&String| {
        world.ring.member(name).is_none_or(|member| {
            let is_starting = world.nodes.get(*name).is_some_and(|view| {
                !view.serves()
                    && !view.drains()
                    && view.report.iter().any(|report| report.id == member.id)
            });
            let mut partitions = ring.partitions().ids();
            is_starting && partitions.all(|it| ring.owner_ids(it).all(|owner| owner != member.id))
        })
    };
    nodes.iter().filter(is_new).cloned().collect()
}

/// Returns the change of the ring that is under way. Where it waits for nodes that do not answer, the reason is added.
fn explained_moving(
    cluster: &KVCluster,
    round: &PassResults,
    problems: &BTreeMap<String, String>,
) -> Option<Moving> {
    let mut moving = round.moving()?.clone();
    moving.kind = lasting_kind(&moving, cluster.operation());
    for wait in &mut moving.waits {
        let node = wait.strip_suffix(" does not answer yet");
        if let Some(problem) = node.and_then(|node| problems.get(node)) {
            *wait = format!("{wait} ({problem})");
        }
    }
    Some(moving)
}

fn node_names(valid: Option<&ValidCluster>, world: &ObservedCluster) -> Vec<String> {
    if let Some(valid) = valid {
        let others = without_pool(valid, world).into_iter();
        let mut names: BTreeSet<String> = others.map(|member| member.name.clone()).collect();
        names.extend(seats(valid, world).into_keys());
        return names.into_iter().collect();
    }
    match world.ring.placement() {
        Some(ring) => ring.nodes().iter().map(|node| node.name.clone()).collect(),
        None => world
            .nodes
            .iter()
            .filter(|(_, view)| view.node.is_some())
            .map(|(name, _)| name.clone())
            .collect(),
    }
}

/// Whether the node that answers under this name is the ring's member of that name. A node that does not answer counts
/// as the member.
fn is_member(ring: Option<&Placement>, name: &str, view: &NodeView) -> bool {
    let (Some(ring), Some(report)) = (ring, &view.report) else {
        return true;
    };
    ring.node_by_id(report.id)
        .is_some_and(|member| member.name == name)
}

/// Returns the problem of each node that has one: whose disk it has, why Kubernetes does not run its pod, what the node
/// reports, or why it does not answer. A recent kill for memory is added to any of these.
fn problems(world: &ObservedCluster, ailments: &Ailments) -> BTreeMap<String, String> {
    let nodes = world.nodes.iter();
    let hidden = "; the operator may not see whether its disk went with a machine";
    let problem = |name: &String, view: &NodeView| {
        let is_hidden = view.disk_place == DiskPlace::Hidden;
        let of_pod = view.pod.as_deref().and_then(problem);
        let of_pod = of_pod.map(|problem| {
            let disk = missing_disk(view).or_else(|| stranded_disk(name, view));
            problem + &disk.unwrap_or_default() + if is_hidden { hidden } else { "" }
        });
        let own = || ailments.get(name).map(|ailments| in_words(ailments));
        let silence = || {
            let why = view.silence.clone()?;
            not_ended(view.pod.as_deref()?, world.seen).or(Some(why))
        };
        let foreign = view.foreign.map(|it| it.in_words(world));
        let stuck = || not_started(view.pod.as_deref()?, world.seen);
        let known = foreign
            .or_else(|| machine_down(view))
            .or(of_pod)
            .or_else(own);
        let found = known.or_else(silence).or_else(stuck);
        let pod = view.pod.as_deref();
        if !pod.is_some_and(|pod| ran_out_of_memory(pod, world.seen)) {
            return found;
        }
        let before = found.map_or_default(|found| found + "; ");
        Some(before + OUT_OF_MEMORY)
    };
    nodes
        .filter_map(|(name, view)| Some((name.clone(), problem(name, view)?)))
        .collect()
}

/// Returns what to do about a node whose machine is down.
fn machine_down(view: &NodeView) -> Option<String> {
    let machine = view.scheduled_on().filter(|_| view.is_machine_down)?;
    Some(format!(
        "its machine {machine} is NotReady: wait for it or bring it back, and delete no pod or claim; if it is gone for \
         good, run `kubectl delete node {machine}`"
    ))
}

/// Returns the nodes that a rollout restarts, as long as nothing speaks against their return.
fn restarting(world: &ObservedCluster, ailments: &Ailments) -> Vec<String> {
    let is_planned = |(name, view): &(&String, &NodeView)| {
        let has_fault = view.is_machine_down
            || ailments.contains_key(*name)
            || view.pod.as_deref().and_then(problem).is_some();
        let mut since = view.missing_since().into_iter();
        view.is_on_trial() && !has_fault && !since.any(|it| world.has_passed(RESTARTS_WITHIN, it))
    };
    let planned = world.nodes.iter().filter(is_planned);
    planned.map(|(name, _)| name.clone()).collect()
}

/// Returns what a claim without a disk asks for. Kubernetes does not refuse a storage class that does not exist, but
/// waits for it.
fn missing_disk(view: &NodeView) -> Option<String> {
    let claim = view.claim.as_deref()?;
    let class = claim.spec.as_ref()?.storage_class_name.as_deref();
    let asks = match class.filter(|class| !class.is_empty()) {
        Some(class) => format!("asks for the storage class {class}"),
        None => "names no storage class".to_owned(),
    };
    is_pending(claim).then(|| format!("; its claim has no disk yet, and {asks}"))
}

/// Returns what a person can do for a node that can't join the ring, because the machine with its disk is missing.
fn stranded_disk(name: &str, view: &NodeView) -> Option<String> {
    let machine = view.stranded_on.as_deref()?;
    Some(format!(
        "; its claim is bound to a disk on the machine {machine}, and Kubernetes has no machine of that name. The \
         node is not a member of the ring, so the operator does not replace that disk: bring the machine back, or, \
         if you need nothing on the disk, run `kubectl delete pvc/{name} pod/{name}`"
    ))
}

/// Returns a node that has the new revision and does not run, while other nodes still have the old revision or it has
/// never served with the new one.
fn halted(world: &ObservedCluster) -> Option<(Reason, String)> {
    let others_wait = world.nodes.values().any(|view| view.outdated);
    let counts = |view: &NodeView| !view.outdated && (others_wait || view.is_on_trial());
    let mut made_anew = world.nodes.iter().filter(|(_, view)| counts(view));
    made_anew.find_map(|(name, view)| {
        // A pod that has ended may have run well: the next one shows whether its revision does.
        let may_tell = |pod: &&Pod| !is_over(pod) || is_refused(pod);
        let pod = view.pod.as_deref().filter(may_tell)?;
        let made = pod.metadata.creation_timestamp.as_ref().map(|made| made.0);
        // A pod that its machine refuses is soon made anew, and the next one is refused, too.
        let missing = view.missing_since().filter(|_| is_refused(pod));
        let is_lasting = missing
            .or(made)
            .is_none_or(|since| world.seen.duration_since(since) >= HALTED_AFTER);
        let problem = problem(pod).filter(|_| is_lasting);
        // A node on an empty disk is not ready until `replaceAfter` is over, whatever its revision.
        let is_empty = view.report.as_ref().is_some_and(|it| it.holds.is_none());
        let is_overdue = is_late(pod, world.seen) && !is_empty;
        let late = || is_overdue.then(|| "it has not been ready for 10 minutes".to_owned());
        let problem = problem.or_else(late)?;
        Some((Reason::RolloutHalted, explained(name, Some(&problem))))
    })
}

/// Returns the reason why no node may be evicted. If the spec can't be carried out, the last budget stays in force.
fn eviction_refused(round: &PassResults) -> Option<String> {
    match &round.evictions {
        Some(evictions) => evictions.refused.clone(),
        None => Some("the spec is not carried out: what was allowed before still is".to_owned()),
    }
}

/// Returns the common size of each pool's claims, by the pool's name.
fn disk_sizes(world: &ObservedCluster) -> BTreeMap<String, String> {
    let claims = world.nodes.values().filter_map(|it| it.claim.as_deref());
    let sizes = claims.filter_map(|claim| claim.labels().get(POOL_LABEL).zip(granted(claim)));
    let least = sizes.into_grouping_map().min_by_key(|_, (bytes, _)| *bytes);
    let all = least.into_iter();
    all.map(|(pool, (_, size))| (pool.clone(), size)).collect()
}

/// Returns the problems that only a person can solve: the most serious reason, and a text with all of them.
fn stalled(
    wanted: &Plan,
    world: &ObservedCluster,
    round: &PassResults,
    growth: &Growth,
    foreign: Option<(Reason, String)>,
) -> Option<(Reason, String)> {
    let valid = wanted.cluster.as_ref();
    let paused = "spec.paused is set: lost pods and disks are not replaced, and changes wait";
    let is_paused = valid.is_some_and(|valid| valid.rollout.paused);
    let plan = round.plan();
    let blocked = plan.and_then(|plan| match &plan.step {
        Step::Blocked(blocked) => Some(why_blocked(blocked)),
        _ => None,
    });
    let unreadable = match &world.ring {
        RingView::Unreadable(message) => Some((Reason::RingUnreadable, message.clone())),
        _ => None,
    };
    let mut findings = plan.iter().flat_map(|plan| &plan.findings);
    // Nodes on foreign disks are missing from every plan, and more nodes are not the way out.
    let waits = round.moving().and_then(waits_for_a_person);
    let waits = waits.filter(|(reason, _)| foreign.is_none() || *reason != Reason::PlanImpossible);
    let reasons = [
        wanted
            .is_paused
            .then(|| (Reason::Paused, paused.to_owned())),
        unreadable,
        foreign,
        blocked,
        valid.and_then(|valid| missing_pools(valid, world)),
        earlier_claims(round),
        findings.find_map(wish_beyond_the_ring),
        invalid(wanted),
        waits,
        round
            .restore
            .clone()
            .filter(|it| it.0 == Reason::RestoreFailed),
        halted(world).filter(|_| !is_paused),
        refused(round),
        (!growth.refused.is_empty()).then(|| (Reason::DiskCannotGrow, listed(&growth.refused))),
    ];
    let mut reasons: Vec<(Reason, String)> = reasons.into_iter().flatten().collect();
    // This reason wakes nobody, so it must hide no other.
    reasons.sort_by_key(|(reason, _)| *reason == Reason::AwaitingApproval); // stable
    let mut reasons = reasons.into_iter();
    let (gravest, text) = reasons.next()?;
    let mut others = reasons.map(|(reason, text)| format!(". {}: {text}", reason.as_str()));
    Some((gravest, text + &others.join("")))
}

/// Returns the kept claims because of which the ring is not founded.
fn earlier_claims(round: &PassResults) -> Option<(Reason, String)> {
    let text = round.membership.as_ref()?.earlier_claims.clone()?;
    Some((Reason::ClaimsKept, text))
}

/// Returns the errors of the parts of the spec that cannot be carried out.
fn invalid(plan: &Plan) -> Option<(Reason, String)> {
    let instead = if plan.accepted.is_some() {
        "; status.acceptedSpec is carried out until then"
    } else {
        ""
    };
    let text = format!("{}{instead}", plan.invalid.iter().join("; "));
    (!plan.invalid.is_empty()).then_some((Reason::InvalidSpec, text))
}

/// Returns the objects that the API server refuses. Only the first gets its full message, because the others are mostly
/// refused for the same reason.
fn refused(round: &PassResults) -> Option<(Reason, String)> {
    let mut refused = round.errors().filter_map(|error| match error {
        WriteError::Refused { object, .. } => Some((object, error.to_string())),
        WriteError::Unknown { .. } => None,
    });
    let (_, mut text) = refused.next()?;
    let others: Vec<String> = refused.map(|(object, _)| object.to_string()).collect();
    if !others.is_empty() {
        text = format!("{text}. Refused, too: {}", listed(&others));
    }
    Some((Reason::ObjectRefused, text))
}

fn why_blocked(blocked: &Blocked) -> (Reason, String) {
    let reason = match blocked {
        Blocked::RingConflict(_) => Reason::RingConflict,
        Blocked::Unconfirmed(_) => Reason::PlacementUnconfirmed,
        Blocked::RingLost => Reason::RingLost,
        Blocked::DuplicateIdentity(..) => Reason::DuplicateIdentity,
    };
    (reason, blocked.to_string())
}

fn waits_for_a_person(moving: &Moving) -> Option<(Reason, String)> {
    if let Some(problem) = &moving.problem {
        return Some((Reason::PlanImpossible, problem.to_string()));
    }
    moving.awaits_approval.then(|| {
        let id = &moving.plan_id;
        let text = format!("annotate the KVCluster with {APPROVE_ANNOTATION}={id}");
        (Reason::AwaitingApproval, text)
    })
}

fn wish_beyond_the_ring(finding: &Finding) -> Option<(Reason, String)> {
    match finding {
        Finding::OtherShape { ring, spec } => Some((
            Reason::RingMismatch,
            format!("the ring has {ring} partitions, the spec asks for {spec}"),
        )),
        Finding::Replaced { .. } | Finding::MachineGone { .. } | Finding::ForeignDisk { .. } => {
            None
        }
    }
}

/// Returns the problems of disks that are lost, or will be lost with their pods.
fn lost_disks(world: &ObservedCluster, round: &PassResults) -> Vec<(Reason, String)> {
    let findings = round.plan().map_or_default(|plan| plan.findings.as_slice());
    let replaced = if round.moving().is_some_and(|moving| moving.awaits_approval) {
        "it is replaced once the plan is approved"
    } else {
        "it is being replaced"
    };
    let disk = |finding: &Finding| match finding {
        Finding::Replaced { node, lost, wait } => Some((
            Reason::NodeReplaced,
            format!(
                "{node} lost its disk and runs on an empty one; {} (the lost identity is {lost})",
                wait.as_deref().unwrap_or(replaced)
            ),
        )),
        Finding::MachineGone { node, wait } => Some((
            Reason::MachineGone,
            with_its_machine(node, wait.as_deref(), world),
        )),
        // `foreign_disks` tells of every foreign disk, also of those whose nodes are stopped.
        Finding::ForeignDisk { .. } | Finding::OtherShape { .. } => None,
    };
    let lost = findings.iter().filter_map(disk);
    lost.chain(ending_disks(world)).collect()
}

/// Describes the disks that are declared destroyed and are no members. That stalls nothing, because every disk that was
/// rightly named ends up like this.
fn unknown_disks(destroyed: &BTreeSet<NodeId>, world: &ObservedCluster) -> Option<String> {
    let ring = world.ring.placement()?;
    let described = |id: &NodeId| {
        let node = world.nodes.iter().find(|(_, view)| view.id() == Some(*id));
        let whose = node.map(|(name, _)| format!("the present disk of {name}"));
        explained(&id.to_string(), whose.as_ref())
    };
    let is_unknown = |id: &&NodeId| ring.node_by_id(**id).is_none();
    let unknown: Vec<String> = destroyed.iter().filter(is_unknown).map(described).collect();
    (!unknown.is_empty()).then(|| {
        format!(
            "{DESTROYED_ANNOTATION} names disks that the ring does not have: {}. Correct them, or remove them if \
             they have been replaced",
            listed(&unknown)
        )
    })
}

/// Returns the problem of each running node whose disk is lost with its pod, because its claim is being deleted.
fn ending_disks(world: &ObservedCluster) -> impl Iterator<Item = (Reason, String)> {
    let nodes = world.nodes.iter();
    let ending = nodes.filter(|(_, view)| view.pod.is_some() && view.ending == Some(Ending::InUse));
    ending.map(|(name, _)| {
        let text = format!("the claim of {name} is being deleted: its disk goes with its pod");
        (Reason::ClaimDeleted, text)
    })
}

fn with_its_machine(node: &str, wait: Option<&str>, world: &ObservedCluster) -> String {
    let machine = world.nodes.get(node).and_then(NodeView::machine);
    let wait = wait.unwrap_or("it gets an empty one");
    let machine = machine.unwrap_or_default();
    format!("the disk of {node} went with the machine {machine}, which is gone; {wait}")
}

fn waiting_for(
    world: &ObservedCluster,
    round: &PassResults,
    problems: &BTreeMap<String, String>,
) -> Option<String> {
    if !world.left_over.is_empty() {
        return Some(format!(
            "waiting until what a deleted cluster of this name has left is gone: {}",
            listed(&world.left_over)
        ));
    }
    match &round.plan()?.step {
        Step::AwaitNodes(nodes) => {
            let nodes = nodes.iter();
            let nodes = nodes.map(|name| explained(name, problems.get(name)));
            Some(format!("waiting for {}", listed(nodes)))
        }
        Step::RemoveSurplus(nodes) => Some(format!("removing {}", listed(nodes))),
        Step::RecordHeld(node) => Some(format!("reading the placement of {node}")),
        _ => None,
    }
}
