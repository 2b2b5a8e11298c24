//! Decides which members are given up and which are replaced, and when to hold back.
//!
//! A member whose disk is lost is replaced after `replaceAfter`, which gives people time to bring it back and a
//! disturbance time to pass. Only one member is replaced at a time, as long as that can end. What looks like the loss of
//! more than one failure domain, or of a whole zone, is taken for a temporary outage: nothing is given up then, nor during
//! the first minute after the operator has started to watch (again). A person who knows better names the disks that
//! never return.
//!
//! A disk that was lost with its machine still has its volume claim. The claim is deleted first, so that the node
//! starts on an empty disk elsewhere. As the machine may return after all, this has more conditions: the other nodes
//! have all acknowledged writes, it is this disk's turn, and people have not asked to decide themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::{Move, Node, NodeId, Placement, partitions_below};
use itertools::Itertools as _;
use jiff::Timestamp;

use crate::moving::presence::{Presence, is_displaced, is_owner, owns_all, presence};
use crate::view::{Desired, Observed};

/// Shortest time that the operator must have watched the cluster before it gives any member up.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(60);

/// The lost members, and what is done about each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Members that are being replaced, or that are to be replaced now. More than one only where one cannot wait for another.
    pub replaced: BTreeSet<NodeId>,
    /// Members that are no longer waited for.
    pub given_up: BTreeSet<NodeId>,
    /// Members that lost their disk while they owned no vnodes.
    pub empty: BTreeSet<NodeId>,
    /// Members whose disk was lost with its machine, by name. The value says what keeps the member from getting another
    /// disk; `None` if its claim is to be given up now. They are replaced once they have another disk.
    pub stranded: BTreeMap<String, Option<String>>,
    /// Reasons why lost members are not replaced yet, as texts that do not name the member.
    pub waits: BTreeMap<NodeId, String>,
}

impl Losses {
    /// Says of each lost member that waits which one it is, and why it waits.
    pub(super) fn named_waits(&self, ring: &Placement) -> Vec<String> {
        let named = |(id, wait): (&NodeId, &String)| {
            let name = &ring.node_by_id(*id)?.name;
            Some(format!("{name} lost its disk; {wait}"))
        };
        self.waits.iter().filter_map(named).collect()
    }

    /// Whether the member need not wait for another that is being replaced or getting another disk now.
    ///
    /// A member cannot wait for the one whose place it took, nor for a replacement that lacks nodes to end. Without
    /// vnodes it waits for no replacement, which may in turn wait for it to join.
    fn has_turn(
        &self,
        member: &Node,
        ring: &Placement,
        observed: &Observed,
        desired: &Desired,
    ) -> bool {
        let mut replaced = self.replaced.iter().filter_map(|id| ring.node_by_id(*id));
        let is_free = self.stranded.values().all(Option::is_some);
        let is_first = replaced.all(|it| it.addresses == member.addresses);
        let is_empty = !is_owner(member.id, ring);
        is_free && (is_first || is_empty || self.lacks_nodes(ring, observed, desired))
    }

    /// Whether the replacements under way cannot end, because fewer nodes than copies can take what is planned for them.
    ///
    /// A lost disk that waits for its turn takes nothing, which does no harm only if it has every partition already.
    fn lacks_nodes(&self, ring: &Placement, observed: &Observed, desired: &Desired) -> bool {
        let takes = |name: &&String| {
            let Some(node) = observed.nodes.get(*name) else {
                return true; // it is still to be made
            };
            let is_new = |made| elapsed(made, observed) < desired.replace_after;
            let member = ring.nodes().iter().find(|it| it.name == **name);
            !node.drain
                && match member.filter(|it| !self.replaced.contains(&it.id)) {
                    Some(it) => !has_lost_disk(it, observed) || owns_all(it.id, ring),
                    None => node.report.is_some() || node.claim_made.is_some_and(is_new),
                }
        };
        desired.nodes.keys().filter(takes).count() < usize::from(desired.replication_factor)
    }
}

/// Finds the lost members and decides what is done about each.
pub fn losses(ring: &Placement, observed: &Observed, desired: &Desired) -> Losses {
    let is_missing = |member: &&Node| presence(member, observed) != Presence::Present;
    let mut missing: Vec<&Node> = ring.nodes().iter().filter(is_missing).collect();
    // Members that still have a claim come last: a disk that is already lost is replaced before the next one is given
    // up.
    missing.sort_by_key(|member| is_stranded(member, observed));
    let mut losses = Losses {
        replaced: begun(ring, &missing, observed),
        ..Losses::default()
    };
    let brake = brake(ring, &missing, observed, desired);
    let any_is = missing.iter().any(|member| is_stranded(member, observed));
    let kept = any_is.then(|| why_kept(ring, &missing, observed, desired));
    let kept = kept.flatten();
    for member in &missing {
        let confirmed = observed.written_off(member.id).is_some();
        let is_over = waited(member, observed) >= desired.replace_after;
        let given_up = is_displaced(member) || confirmed || (is_over && brake.is_none());
        if given_up {
            losses.given_up.insert(member.id);
        }
        let has_lost_disk = has_lost_disk(member, observed);
        let is_due = is_due(member, observed, desired);
        let is_next = given_up && is_due && losses.has_turn(member, ring, observed, desired);
        if has_lost_disk && is_stranded(member, observed) {
            let wait = match kept.as_deref().filter(|_| !confirmed) {
                Some(why) => Some(not_replaced(why)),
                None if is_next => None,
                None => Some(why_not_yet(member, observed, desired, brake.as_deref())),
            };
            losses.stranded.insert(member.name.clone(), wait);
            continue;
        }
        if !has_lost_disk || losses.replaced.contains(&member.id) {
            continue;
        }
        if !is_owner(member.id, ring) {
            losses.empty.insert(member.id);
        } else if is_next && !confirmed && desired.rules.write_min == 1 {
            // No move could end without its name, and a member that has left its place can't take it back.
            let why = format!(
                "it may hold the only replica of some writes. Bring the disk back, or if {} will never return, name \
                 it as destroyed",
                member.id
            );
            losses.waits.insert(member.id, not_replaced(&why));
        } else if is_next {
            losses.replaced.insert(member.id);
        } else {
            let wait = why_not_yet(member, observed, desired, brake.as_deref());
            losses.waits.insert(member.id, wait);
        }
    }
    losses
}

/// Returns the members whose replacement has already begun, as the placement shows.
fn begun(ring: &Placement, missing: &[&Node], observed: &Observed) -> BTreeSet<NodeId> {
    let is_lost = |id: NodeId| {
        let leaver = |mv: &Move| mv.lost && mv.remove.is_some_and(|node| ring.node(node).id == id);
        ring.moves().iter().any(leaver)
    };
    missing
        .iter()
        .filter(|node| has_lost_disk(node, observed))
        .filter(|node| is_displaced(node) || is_lost(node.id))
        .map(|node| node.id)
        .collect()
}

/// Whether the member's disk is seen to be lost, or a person says so of a member that does not answer.
pub(super) fn has_lost_disk(member: &Node, observed: &Observed) -> bool {
    match presence(member, observed) {
        Presence::Present => false,
        Presence::Silent => observed.written_off(member.id).is_some(),
        Presence::DiskLost => true,
    }
}

/// Whether the member's disk has been lost for `replaceAfter`, or a person says that it never returns.
pub(super) fn is_due(member: &Node, observed: &Observed, desired: &Desired) -> bool {
    observed.written_off(member.id).is_some() || lost_for(member, observed) >= desired.replace_after
}

fn waited(member: &Node, observed: &Observed) -> Duration {
    let node = observed.nodes.get(&member.name);
    let since = node.and_then(|node| node.missing_since);
    elapsed(since.unwrap_or(observed.now), observed)
}

/// Returns how long the disk has been lost. If it was lost with its machine, that is at most as long as the machine has
/// been seen to be gone without a break: the claim is deleted then, and an earlier time may be from another clock.
fn lost_for(member: &Node, observed: &Observed) -> Duration {
    let waited = waited(member, observed);
    let gone = machine_gone_since(member, observed).map(|gone| gone.max(observed.watched_since));
    gone.map_or(waited, |gone| elapsed(gone, observed).min(waited))
}

fn machine_gone_since(member: &Node, observed: &Observed) -> Option<Timestamp> {
    observed.nodes.get(&member.name)?.machine_gone_since
}

/// Whether the member's disk was lost with its machine, while its claim still exists.
fn is_stranded(member: &Node, observed: &Observed) -> bool {
    machine_gone_since(member, observed).is_some()
}

/// Returns the time since `since`; zero if that is in the future.
pub(super) fn elapsed(since: Timestamp, observed: &Observed) -> Duration {
    Duration::try_from(observed.now.duration_since(since)).unwrap_or_default()
}

/// Returns the reason why no member may be given up now; `None` if members may be.
///
/// A member that owns nothing and is to leave does not count: its machine may have been taken away already, and it
/// stays a member until it is given up.
fn brake(
    ring: &Placement,
    missing: &[&Node],
    observed: &Observed,
    desired: &Desired,
) -> Option<String> {
    let counts = |node: &Node| {
        let has_only_to_leave = !desired.nodes.contains_key(&node.name) && !is_owner(node.id, ring);
        !is_displaced(node) && !has_only_to_leave
    };
    let members = ring.nodes().iter().filter(|node| counts(node));
    let zones = members.counts_by(|node| node.zone.0.as_str());
    let in_zones = zones.len() > 1;
    let mut domains: BTreeMap<&str, usize> = BTreeMap::new();
    for node in missing.iter().filter(|node| counts(node)) {
        let domain = if in_zones { &node.zone.0 } else { &node.name };
        *domains.entry(domain.as_str()).or_default() += 1;
    }
    if domains.len() > 1 {
        let names = domains.keys().join(", ");
        return Some(format!(
            "more than one failure domain looks unhealthy: {names}"
        ));
    }
    let whole = domains
        .iter()
        .find(|(domain, count)| **count > 1 && zones.get(*domain) == Some(*count));
    if let Some((zone, _)) = whole.filter(|_| in_zones) {
        return Some(format!("all nodes of zone {zone} are away"));
    }
    (elapsed(observed.watched_since, observed) < SETTLING_TIME)
        .then(|| "the operator has only just begun to look on".to_owned())
}

/// Returns the reason why a node whose machine is gone keeps its claim; `None` if the claim may be given up. The
/// machine may return, and the disk with it.
fn why_kept(
    ring: &Placement,
    missing: &[&Node],
    observed: &Observed,
    desired: &Desired,
) -> Option<String> {
    if !desired.begins_by_itself {
        return Some("spec.approval is Manual".to_owned());
    }
    let mends = |member: &Node| {
        let report = observed.report_of(member);
        report.is_some_and(|report| report.mending > 0)
    };
    let members = ring.nodes().iter();
    let mending = members.filter(|member| mends(member));
    let absent = missing.iter().copied().chain(mending);
    let absent: Vec<NodeId> = absent.map(|member| member.id).collect();
    // Acknowledged writes are on at least `write_min` owners: with fewer of them away, one that is left has the write.
    let written = usize::from(desired.rules.write_min);
    let needed = |owners: usize| (owners + 1).saturating_sub(written).max(1);
    let short = partitions_below(ring, &absent, needed).count();
    if short > 0 {
        return Some(format!(
            "of {short} partitions the others may lack something"
        ));
    }
    // After a long outage all waiting times are over, and machines return one by one.
    let is_just_back = |member: &&Node| {
        let node = observed.nodes.get(&member.name);
        let placed = node.and_then(|node| node.placed_since);
        let is_recent = |since| elapsed(since, observed) < desired.replace_after;
        placed.is_some_and(is_recent) && !absent.contains(&member.id)
    };
    let back = &ring.nodes().iter().find(is_just_back)?.name;
    Some(format!(
        "{back} got its machine less than replaceAfter ago, so more may be coming back"
    ))
}

fn not_replaced(why: &str) -> String {
    format!("it is not replaced: {why}")
}

fn why_not_yet(
    member: &Node,
    observed: &Observed,
    desired: &Desired,
    brake: Option<&str>,
) -> String {
    if !is_due(member, observed, desired) {
        let after = desired.replace_after.as_secs();
        return format!("it is replaced {after} s after that");
    }
    let is_confirmed = observed.written_off(member.id).is_some();
    match brake.filter(|_| !is_confirmed) {
        Some(why) => {
            let (held, id) = (not_replaced(why), member.id);
            format!("{held}. If the disk is lost for good, name {id} as destroyed")
        }
        None => "it is replaced after the one that is being replaced".to_owned(),
    }
}
