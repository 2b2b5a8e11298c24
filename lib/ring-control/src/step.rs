//! Decides the next step from the observed and the desired state of the ring.

use std::collections::BTreeMap;

use annulus_ring::{Node, NodeId, Placement, RingEpoch};
use thiserror::Error;

use crate::adopting::adopt;
use crate::moving::{Moving, losses, plan_change};
use crate::report::{HeldPlacement, NodeReport};
use crate::view::{Desired, Observed, ObservedNode};

/// The next step, and what was noticed while deciding on it.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The one step to take.
    pub step: Step,
    /// Problems that this step does not solve.
    pub findings: Vec<Finding>,
    /// The change of the ring that is under way, if any.
    pub moving: Option<Moving>,
}

impl Plan {
    /// Returns the plan of a step that has to be taken before any change of the ring is looked at.
    fn first(step: Step, findings: Vec<Finding>) -> Self {
        Self {
            step,
            findings,
            moving: None,
        }
    }
}

/// One step towards the desired ring. Each step may be repeated or interrupted safely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait until these nodes have reported their identity.
    AwaitNodes(Vec<String>),
    /// Remove nodes that the spec does not ask for and that are not members of the ring (any more).
    RemoveSurplus(Vec<String>),
    /// Found the ring from these nodes, and record it.
    Found(Vec<Node>),
    /// Record the placement that this node holds, because the recorded one is lost or older.
    RecordHeld(String),
    /// Hand the recorded placement to these nodes.
    HandOver(Vec<String>),
    /// Record the placement of the next epoch.
    Record(Box<Placement>),
    /// Record the same placement with the names and addresses that its nodes have in this cluster.
    Relocate(Box<Placement>),
    /// Do nothing: every member that answers holds the recorded placement.
    Hold,
    /// Do nothing until a person has decided.
    Blocked(Blocked),
}

/// Reason why no step can be taken.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Blocked {
    /// Nodes hold placements that contradict each other.
    #[error("{0}")]
    RingConflict(String),
    /// Some nodes hold a placement that no operator seems to have made.
    #[error("{0}")]
    Unconfirmed(String),
    /// A ring was founded once, but neither the record nor any node has its placement any more.
    #[error(
        "the cluster was founded, but no node holds its placement: each disk is empty, or has lost its placement.json"
    )]
    RingLost,
    /// Two nodes report the same identity: one disk is a copy of the other.
    #[error("{0} and {1} report the same identity")]
    DuplicateIdentity(String, String),
}

/// A problem that was noticed while deciding on the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Another node answers in a member's place: the member's disk was lost and replaced by an empty one.
    Replaced {
        /// Name of the node.
        node: String,
        /// Identity of the disk that was lost.
        lost: NodeId,
        /// Reason why its copies are not made anew yet, as text; `None` if nothing stands in the way.
        wait: Option<String>,
    },
    /// The machine that had the node's disk is gone.
    MachineGone {
        /// Name of the node.
        node: String,
        /// Reason why the node does not get another disk yet, as text; `None` if its claim is to be given up now.
        wait: Option<String>,
    },
    /// The node's disk belongs to another ring, or to another member of this one.
    ForeignDisk {
        /// Name of the node.
        node: String,
    },
    /// The spec asks for another number of partitions than the ring has.
    OtherShape {
        /// Number of partitions of the ring.
        ring: u32,
        /// Number of partitions that the spec asks for.
        spec: u32,
    },
}

/// Decides the next step.
pub fn next(observed: &Observed, desired: &Desired) -> Plan {
    match &observed.ring {
        Some(ring) => with_ring(ring, observed, desired),
        None => Plan::first(without_ring(observed, desired), Vec::new()),
    }
}

/// Decides the step when no placement is recorded: either the ring has still to be founded, or the record was lost.
fn without_ring(observed: &Observed, desired: &Desired) -> Step {
    let holders = holders(observed);
    if let Some(conflict) = conflict(&holders) {
        return Step::Blocked(Blocked::RingConflict(conflict));
    }
    let silent = silent(observed, desired);
    if let Some((newest, _)) = holders.iter().max_by_key(|(_, held)| held.epoch) {
        // While most nodes are silent, one of them may hold a newer epoch than those that answer, so nothing is
        // recorded yet.
        let most_speak = holders.len() * 2 > desired.nodes.len();
        return if silent.is_empty() || most_speak {
            Step::RecordHeld((*newest).to_owned())
        } else {
            Step::AwaitNodes(silent)
        };
    }
    if !silent.is_empty() {
        return Step::AwaitNodes(silent);
    }
    if observed.founded_before {
        return Step::Blocked(Blocked::RingLost);
    }
    founding(observed, desired)
}

/// Decides the step when all desired nodes answer and no node holds a placement.
fn founding(observed: &Observed, desired: &Desired) -> Step {
    let is_surplus = |name: &&String| !desired.nodes.contains_key(*name);
    let surplus: Vec<String> = observed.nodes.keys().filter(is_surplus).cloned().collect();
    if !surplus.is_empty() {
        return remove_surplus(observed, surplus);
    }
    let ends = |name: &&String| observed.is(name, |node| node.claim_ends);
    let ending: Vec<String> = desired.nodes.keys().filter(ends).cloned().collect();
    if !ending.is_empty() {
        return Step::AwaitNodes(ending); // they get other disks first, and other identities with them
    }
    let mut founders: Vec<Node> = Vec::with_capacity(desired.nodes.len());
    for (name, seat) in &desired.nodes {
        let Some((report, zone)) = observed.nodes.get(name).and_then(speaking) else {
            return Step::AwaitNodes(vec![name.clone()]);
        };
        if let Some(twin) = founders.iter().find(|founder| founder.id == report.id) {
            return Step::Blocked(Blocked::DuplicateIdentity(twin.name.clone(), name.clone()));
        }
        founders.push(seat.member(name, report.id, zone));
    }
    Step::Found(founders)
}

/// Removes the surplus nodes that are known to hold no placement, because they say so, said so last, or never ran.
/// Waits for the others: one of them may hold the placement of a ring whose record was lost.
fn remove_surplus(observed: &Observed, surplus: Vec<String>) -> Step {
    let is_known = |node: &ObservedNode| {
        let held_none = node.last_held == Some(RingEpoch(0));
        node.report.is_some() || node.recorded.is_none() || held_none
    };
    let is_empty = |name: &String| observed.is(name, is_known);
    let (empty, unknown): (Vec<_>, _) = surplus.into_iter().partition(is_empty);
    if empty.is_empty() {
        return Step::AwaitNodes(unknown);
    }
    Step::RemoveSurplus(empty)
}

/// Decides the step when a placement is recorded, which every member is to hold.
fn with_ring(ring: &Placement, observed: &Observed, desired: &Desired) -> Plan {
    let mut findings: Vec<Finding> = other_shape(ring, desired).into_iter().collect();
    let losses = losses(ring, observed, desired);
    let (mut behind, mut contradicting) = (Vec::new(), Vec::new());
    let mut is_old = false;
    for (name, report) in reports(observed) {
        match standing(ring, name, report) {
            PlacementMatch::Current | PlacementMatch::NoMember => {}
            PlacementMatch::Behind if observed.offered.contains(name) => {}
            PlacementMatch::Behind => behind.push(name.to_owned()),
            PlacementMatch::Ahead => is_old = true,
            PlacementMatch::Replaced(lost) => findings.push(Finding::Replaced {
                node: name.to_owned(),
                lost,
                wait: losses.waits.get(&lost).cloned(),
            }),
            PlacementMatch::Foreign => findings.push(Finding::ForeignDisk {
                node: name.to_owned(),
            }),
            PlacementMatch::Contradicts => contradicting.push(name),
        }
    }
    if let Some(text) = contradiction(ring, &contradicting) {
        return Plan::first(Step::Blocked(Blocked::RingConflict(text)), findings);
    }
    if is_old {
        // Some node holds a newer placement. Decisions based on the old record would be wrong.
        return Plan::first(adopt(ring, observed), findings);
    }
    if let Some(here) = &observed.relocated {
        // A disk that is attached later may hold a newer placement, with the same epoch as the relocated one.
        let silent = silent(observed, desired);
        let step = if silent.is_empty() {
            Step::Relocate(Box::new(here.clone()))
        } else {
            Step::AwaitNodes(silent)
        };
        return Plan::first(step, Vec::new());
    }
    let (moving, next) = plan_change(ring, observed, desired, &losses);
    let gone = losses.stranded.into_iter();
    findings.extend(gone.map(|(node, wait)| Finding::MachineGone { node, wait }));
    let surplus = surplus(ring, observed, desired);
    let step = match next {
        _ if !behind.is_empty() => Step::HandOver(behind),
        Some(next) => Step::Record(Box::new(next)),
        None if !surplus.is_empty() => Step::RemoveSurplus(surplus),
        None => Step::Hold,
    };
    Plan {
        step,
        findings,
        moving,
    }
}

/// Describes the nodes that hold another placement of the recorded epoch, if any. Their number tells people whether it
/// is rather the record that is wrong.
fn contradiction(ring: &Placement, nodes: &[&str]) -> Option<String> {
    let (first, count, members) = (nodes.first()?, nodes.len(), ring.nodes().len());
    Some(format!(
        "{first} holds another placement of epoch {} than the recorded one; {count} of {members} members do",
        ring.epoch()
    ))
}

/// Returns the nodes that are neither in the spec nor in the ring. It returns none unless most members confirm the
/// recorded placement, because an old record, restored from a backup, may lack nodes that own data.
fn surplus(ring: &Placement, observed: &Observed, desired: &Desired) -> Vec<String> {
    let confirms = |member: &&Node| {
        let held = observed.report_of(member).and_then(|report| report.holds);
        held.is_some_and(|held| held.epoch == ring.epoch())
    };
    if ring.nodes().iter().filter(confirms).count() * 2 <= ring.nodes().len() {
        return Vec::new();
    }
    let is_member = |name: &String| ring.nodes().iter().any(|node| node.name == *name);
    let names = observed.nodes.keys();
    names
        .filter(|name| !desired.nodes.contains_key(*name) && !is_member(name))
        .cloned()
        .collect()
}

/// How the placement and identity of a node that answers compare with the recorded placement.
enum PlacementMatch {
    Current,
    Behind,
    Ahead,
    /// Neither the node's name nor its disk is in the placement: it was added to the spec after the founding.
    NoMember,
    Replaced(NodeId),
    Foreign,
    Contradicts,
}

fn standing(ring: &Placement, name: &str, report: &NodeReport) -> PlacementMatch {
    if report
        .holds
        .is_some_and(|held| held.cluster_id != ring.cluster_id())
    {
        return PlacementMatch::Foreign;
    }
    match (ring.node_by_id(report.id), report.holds) {
        (_, Some(held)) if held.epoch > ring.epoch() => PlacementMatch::Ahead,
        (None, _) => {
            let member = ring.nodes().iter().find(|node| node.name == name);
            member.map_or(PlacementMatch::NoMember, |member| {
                PlacementMatch::Replaced(member.id)
            })
        }
        (Some(member), _) if member.name != name => PlacementMatch::Foreign,
        (Some(_), Some(held)) if held.epoch == ring.epoch() => {
            if held.fingerprint == ring.fingerprint() {
                PlacementMatch::Current
            } else {
                PlacementMatch::Contradicts
            }
        }
        (Some(_), _) => PlacementMatch::Behind,
    }
}

/// Returns a finding if the spec asks for another number of partitions, the one thing that a ring cannot change.
fn other_shape(ring: &Placement, desired: &Desired) -> Option<Finding> {
    let (ring, spec) = (ring.partitions().get(), desired.partitions);
    (ring != spec).then_some(Finding::OtherShape { ring, spec })
}

fn reports(observed: &Observed) -> impl Iterator<Item = (&str, &NodeReport)> {
    observed
        .nodes
        .iter()
        .filter_map(|(name, node)| node.report.as_ref().map(|report| (name.as_str(), report)))
}

fn holders(observed: &Observed) -> Vec<(&str, HeldPlacement)> {
    reports(observed)
        .filter_map(|(name, report)| report.holds.map(|held| (name, held)))
        .collect()
}

/// Returns a description of held placements that contradict each other: of two different rings, or two different ones
/// of the same epoch.
fn conflict(holders: &[(&str, HeldPlacement)]) -> Option<String> {
    let (reference, ring) = holders.first()?;
    let mut fingerprints: BTreeMap<RingEpoch, (&str, u64)> = BTreeMap::new();
    for (name, held) in holders {
        if held.cluster_id != ring.cluster_id {
            return Some(format!(
                "the disks of {reference} and {name} belong to different rings"
            ));
        }
        let (first, fingerprint) = *fingerprints
            .entry(held.epoch)
            .or_insert((name, held.fingerprint));
        if fingerprint != held.fingerprint {
            return Some(format!(
                "{first} and {name} hold different placements of epoch {}",
                held.epoch
            ));
        }
    }
    None
}

/// Returns the desired nodes that do not answer yet, or whose zone is not known yet.
fn silent(observed: &Observed, desired: &Desired) -> Vec<String> {
    desired
        .nodes
        .keys()
        .filter(|name| observed.nodes.get(*name).and_then(speaking).is_none())
        .cloned()
        .collect()
}

fn speaking(node: &ObservedNode) -> Option<(&NodeReport, &str)> {
    Some((node.report.as_ref()?, node.zone.as_deref()?))
}
