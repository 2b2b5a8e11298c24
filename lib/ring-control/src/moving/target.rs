//! Computes the members that the ring is to have: in the next epoch, and in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::{
    Desired as RingDesired, Node, NodeId, NodeState, Placement, ReplicationFactor, Zone,
};
use itertools::Itertools as _;

use crate::availability::NO_ZONE;
use crate::moving::Kind;
use crate::moving::join_barrier::{awaits_disk, passes};
use crate::moving::losses::{Losses, elapsed, is_due};
use crate::moving::presence::{
    Presence, displaced, is_displaced, is_owner, missed_its_release, owns_all, presence,
};
use crate::view::{Desired, Observed, ObservedNode, Seat};

/// Time that a pod must have been in a new zone before its node counts as being there. Network disks let pods change
/// zones while machines are upgraded. Moving data after each change would be useless, and might fill the disks of the
/// zone that was left.
const SETTLED_AFTER: Duration = Duration::from_mins(15);

/// The members that the ring is to have.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// Kind of the change, as far as the members show it.
    pub(super) kind: Kind,
    /// Names of new nodes that do not answer yet.
    pub(super) awaited: Vec<String>,
    /// Names of new members that are to be given vnodes.
    pub(super) joining: Vec<String>,
    /// Names of members that are to leave.
    pub(super) leaving: Vec<String>,
    /// Reasons why nodes have not joined or left yet, as texts.
    pub(super) waits: Vec<String>,
    now: Members,
    end: Members,
    replication_factor: ReplicationFactor,
    /// Replication factor for the next epoch. It stays at the ring's present one until enough nodes have joined for
    /// more copies.
    replication_factor_now: ReplicationFactor,
    displaces: bool,
}

#[derive(Clone, Debug, Default)]
struct Members {
    nodes: Vec<Node>,
    gone: BTreeSet<NodeId>,
    /// Members that do not answer now. Always empty for the final state.
    away: BTreeSet<NodeId>,
}

impl Members {
    fn desired(&self, replication_factor: ReplicationFactor) -> RingDesired<'_> {
        RingDesired {
            nodes: &self.nodes,
            replication_factor,
            gone: &self.gone,
            away: &self.away,
        }
    }

    fn active(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.state == NodeState::Active)
    }

    fn are_enough_for(&self, copies: ReplicationFactor) -> bool {
        self.active().count() >= usize::from(copies.get())
    }

    /// Sorts further members so that each is of the zone that has the fewest active nodes, counting those before it.
    fn sort_by_need(&self, further: &mut [&Node]) {
        let mut sizes = self.active().counts_by(|node| node.zone.0.as_str());
        let mut ranks: BTreeMap<NodeId, usize> = BTreeMap::new();
        for member in further.iter().copied() {
            let size = sizes.entry(member.zone.0.as_str()).or_default();
            *size += 1;
            ranks.insert(member.id, *size);
        }
        further.sort_by_key(|member| ranks[&member.id]);
    }
}

impl Target {
    /// Returns the state that the next epoch is to lead to.
    pub(super) fn on_the_way(&self) -> RingDesired<'_> {
        self.now.desired(self.replication_factor_now)
    }

    /// Returns the final state of the ring, as far as its nodes are known.
    pub(super) fn goal(&self) -> RingDesired<'_> {
        self.end.desired(self.replication_factor)
    }

    /// Whether there are too few nodes for a plan until the joining ones have passed the join barrier.
    ///
    /// A ring gets there when a change to fewer copies and nodes is taken back halfway.
    pub(super) fn depends_on_joining(&self) -> bool {
        let copies = self.replication_factor_now;
        !self.joining.is_empty()
            && !self.now.are_enough_for(copies)
            && self.end.are_enough_for(copies)
    }

    /// Whether any node is joining, leaving or starting, even if no vnode moves.
    pub(super) fn is_under_way(&self) -> bool {
        self.changes_members() || !self.awaited.is_empty()
    }

    /// Whether any member is joining, leaving or being replaced.
    pub(super) fn changes_members(&self) -> bool {
        !self.joining.is_empty() || !self.leaving.is_empty() || self.displaces
    }
}

/// Computes the members that the ring is to have.
pub(super) fn target(
    ring: &Placement,
    observed: &Observed,
    desired: &Desired,
    losses: &Losses,
) -> Target {
    let replication_factor =
        ReplicationFactor::new(desired.replication_factor).unwrap_or(ring.replication_factor());
    let mut builder = TargetBuilder {
        ring,
        observed,
        desired,
        losses,
        target: Target {
            kind: Kind::Rebalance,
            awaited: Vec::new(),
            joining: Vec::new(),
            leaving: Vec::new(),
            waits: Vec::new(),
            now: Members::default(),
            end: Members::default(),
            replication_factor,
            replication_factor_now: replication_factor,
            displaces: false,
        },
    };
    for (name, seat) in &desired.nodes {
        builder.seat(name, seat);
    }
    builder.members_without_seat();
    builder.hold_until_joined();
    builder.pass_over_lost_disks();
    let is_away = |member: &&Node| presence(member, observed) != Presence::Present;
    let away = ring.nodes().iter().filter(is_away);
    builder.target.now.away = away.map(|member| member.id).collect();
    builder.target.kind = builder.kind();
    builder.target
}

struct TargetBuilder<'a> {
    ring: &'a Placement,
    observed: &'a Observed,
    desired: &'a Desired,
    losses: &'a Losses,
    target: Target,
}

impl TargetBuilder<'_> {
    /// Decides about a node that the spec asks for.
    fn seat(&mut self, name: &str, seat: &Seat) {
        let seen = self.observed.nodes.get(name);
        let member = self.ring.nodes().iter().find(|node| node.name == name);
        match member {
            Some(member) if self.losses.empty.contains(&member.id) => {
                self.target.displaces = true;
                self.newcomer(name, seat, seen);
            }
            Some(member) if self.losses.replaced.contains(&member.id) => {
                self.target.displaces = true;
                self.replace(member, seat, seen);
            }
            Some(member) => self.keep(member, seat, seen),
            None => {
                self.newcomer(name, seat, seen);
            }
        }
    }

    /// Keeps a member that the spec asks for. If it was leaving and still owns vnodes, it stays; if it owns none, it
    /// has to pass the join barrier first.
    fn keep(&mut self, member: &Node, seat: &Seat, seen: Option<&ObservedNode>) {
        // Another disk may have come up in the member's place, in another zone: that zone is not the member's.
        let is_own = self.observed.report_of(member).is_some();
        let is_settled = |node: &&ObservedNode| {
            let placed = node.placed_since;
            // A node without a zone has left none, and so won't return to one.
            member.zone.0 == NO_ZONE
                || placed.is_none_or(|since| elapsed(since, self.observed) >= SETTLED_AFTER)
        };
        let zone = seen.filter(|node| is_own && is_settled(node));
        let zone = zone.and_then(|node| node.zone.clone());
        let mut node = Node {
            capacity: seat.weight(),
            zone: zone.map_or_else(|| member.zone.clone(), Zone),
            ..member.clone()
        };
        if seen.is_some_and(|node| node.drain) {
            node.state = NodeState::Draining;
            self.target.end.nodes.push(node.clone());
            self.target.now.nodes.push(node);
            return;
        }
        node.state = NodeState::Active;
        self.target.end.nodes.push(node.clone());
        if member.state == NodeState::Draining && !is_owner(member.id, self.ring) {
            if let Err(wait) = passes(self.ring, self.observed, member) {
                node.state = NodeState::Draining;
                self.target.waits.push(wait);
            }
            self.target.joining.push(member.name.clone());
        }
        self.target.now.nodes.push(node);
    }

    /// Makes a node a member without vnodes, once its identity and its zone are known. Returns whether it did.
    fn newcomer(&mut self, name: &str, seat: &Seat, seen: Option<&ObservedNode>) -> bool {
        if let Some(wait) = seen.and_then(|node| awaits_disk(name, node)) {
            self.target.awaited.push(name.to_owned());
            self.target.waits.push(wait);
            return false;
        }
        let known = seen.and_then(|node| Some((node.report.as_ref()?, node.zone.as_ref()?)));
        let Some((report, zone)) = known else {
            self.target.awaited.push(name.to_owned());
            let wait = format!("{name} does not answer yet");
            self.target.waits.push(wait);
            return false;
        };
        let of_another_ring = report
            .holds
            .is_some_and(|held| held.cluster_id != self.ring.cluster_id());
        if of_another_ring || self.ring.node_by_id(report.id).is_some() {
            // The disk belongs to another ring or member, which is reported as a separate finding.
            return false;
        }
        let node = seat.member(name, report.id, zone);
        self.target.end.nodes.push(node.clone());
        self.target.now.nodes.push(Node {
            state: NodeState::Draining,
            ..node
        });
        self.target.joining.push(name.to_owned());
        true
    }

    /// Replaces a member that is given up. The node in its place first becomes a member beside it. If there is no such
    /// node, the vnodes go to the other members, if there are enough of them.
    fn replace(&mut self, member: &Node, seat: &Seat, seen: Option<&ObservedNode>) {
        self.target.end.gone.insert(member.id);
        if self.newcomer(&member.name, seat, seen) {
            self.target.now.nodes.push(displaced(member));
        } else if self.desired.nodes.len() > usize::from(self.target.replication_factor.get())
            && seen.is_none_or(|node| self.had_time_to_start(node))
        {
            self.target.now.gone.insert(member.id);
        } else {
            self.target.now.nodes.push(member.clone());
        }
    }

    /// Whether a node on the existing claim has had enough time to start. A node whose machine is gone has not: it gets
    /// another claim first.
    fn had_time_to_start(&self, node: &ObservedNode) -> bool {
        let is_old = |made| elapsed(made, self.observed) >= self.desired.replace_after;
        node.machine_gone_since.is_none() && node.claim_made.is_none_or(is_old)
    }

    /// Decides about members that the spec does not ask for: they leave. A member that was replaced stays until the
    /// node in its place has passed the join barrier. A member without vnodes stays until it knows that, and has
    /// delivered its hints.
    fn members_without_seat(&mut self) {
        for member in self.ring.nodes() {
            if self.desired.nodes.contains_key(&member.name) {
                continue;
            }
            if is_displaced(member) {
                self.displaced_member(member);
                continue;
            }
            self.target.leaving.push(member.name.clone());
            if self.losses.replaced.contains(&member.id) {
                self.target.now.gone.insert(member.id);
                self.target.end.gone.insert(member.id);
            }
            if !is_owner(member.id, self.ring)
                && let Some(wait) = self.unfinished(member)
            {
                self.target.waits.push(wait);
                self.target.now.nodes.push(Node {
                    state: NodeState::Draining,
                    ..member.clone()
                });
            }
        }
    }

    /// Keeps copies and members back while new nodes are joining.
    ///
    /// The number of copies is not raised while there are too few nodes for it. For each node that is still to come,
    /// one of the leaving members stays, because the first few new nodes would get all data otherwise. Those stay
    /// whose zones have the fewest other nodes, so that no zone loses its copies meanwhile. Where too few other members
    /// would be left, all stay, even the lost ones: otherwise there would be no plan, and without a plan no node
    /// becomes a member.
    fn hold_until_joined(&mut self) {
        let coming = self.still_to_come();
        let target = &mut self.target;
        if target.joining.is_empty() && target.awaited.is_empty() {
            return;
        }
        let wanted = target.replication_factor;
        let copies = if target.now.are_enough_for(wanted) {
            wanted
        } else {
            wanted.min(self.ring.replication_factor())
        };
        target.replication_factor_now = copies;
        if copies < wanted {
            let wait = "more replicas are made once the new nodes have joined";
            target.waits.push(wait.to_owned());
        }
        let are_enough = target.now.are_enough_for(copies);
        let at_most = if are_enough { coming } else { usize::MAX };
        let leaves = |member: &Node| {
            is_owner(member.id, self.ring) && !self.desired.nodes.contains_key(&member.name)
        };
        let stays = |member: &&Node| {
            let is_active = member.state == NodeState::Active;
            let takes = is_active && !target.now.gone.contains(&member.id) && !is_displaced(member);
            takes && (!are_enough || leaves(member))
        };
        let mut takers: Vec<&Node> = self.ring.nodes().iter().filter(stays).collect();
        target.now.sort_by_need(&mut takers);
        for member in takers.into_iter().take(at_most) {
            let known = target.now.nodes.iter_mut().find(|it| it.id == member.id);
            match known {
                Some(node) if node.state == NodeState::Active => continue,
                Some(node) => node.state = NodeState::Active,
                // It lost its disk before it got vnodes, and the node in its place has its name.
                None if target.joining.contains(&member.name) => {
                    target.now.nodes.push(displaced(member));
                }
                None => target.now.nodes.push(member.clone()),
            }
            let wait = format!("{} stays until the new nodes have joined", member.name);
            target.waits.push(wait);
        }
        self.hold_lost_members(copies);
    }

    /// Counts lost members as active where too few others are left for a plan.
    fn hold_lost_members(&mut self, copies: ReplicationFactor) {
        let target = &mut self.target;
        if !target.now.are_enough_for(copies) {
            // They are recorded as draining if their copies were planned for others before.
            for node in target.now.nodes.iter_mut().filter(|it| is_displaced(it)) {
                node.state = NodeState::Active;
            }
        }
        if target.now.are_enough_for(copies) {
            return;
        }
        let is_lost = |member: &&Node| {
            let is_active = member.state == NodeState::Active;
            is_active && !is_displaced(member) && target.now.gone.contains(&member.id)
        };
        let lost: Vec<&Node> = self.ring.nodes().iter().filter(is_lost).collect();
        for member in lost {
            target.now.gone.remove(&member.id);
            target.now.nodes.push(member.clone());
            let wait = format!("{} is replaced once the new nodes have joined", member.name);
            target.waits.push(wait);
        }
    }

    /// Plans no copies for members whose lost disk waits for its turn, if enough others are left.
    ///
    /// They can take none, and their turn comes only when the member that is being replaced has given all its copies away.
    /// One that owns every partition is asked to take none, and so still counts as one of the nodes that a plan needs.
    /// A machine that is gone has `replaceAfter` to return: what others took meanwhile would have to move again.
    fn pass_over_lost_disks(&mut self) {
        if self.target.now.gone.is_empty() {
            return;
        }
        let Losses {
            waits, stranded, ..
        } = self.losses;
        let mut members = self.target.now.clone();
        for node in &mut members.nodes {
            let is_lost = waits.contains_key(&node.id)
                || (stranded.contains_key(&node.name) && is_due(node, self.observed, self.desired));
            if is_lost && !owns_all(node.id, self.ring) {
                node.state = NodeState::Draining;
            }
        }
        if members.are_enough_for(self.target.replication_factor_now) {
            self.target.now = members;
        }
    }

    /// Returns how many new nodes have no vnodes yet. A node that does not answer though it had time to start is not
    /// counted. For one that could not be made yet, that time has not begun.
    fn still_to_come(&self) -> usize {
        let target = &self.target;
        let starts = |name: &&String| {
            let seen = self.observed.nodes.get(*name);
            seen.is_none_or(|node| !self.had_time_to_start(node))
        };
        let joins =
            |node: &&Node| node.state == NodeState::Draining && target.joining.contains(&node.name);
        let joining = target.now.nodes.iter().filter(joins).count();
        target.awaited.iter().filter(starts).count() + joining
    }

    fn displaced_member(&mut self, member: &Node) {
        self.target.displaces = true;
        self.target.end.gone.insert(member.id);
        let now = &self.target.now;
        let active = |name: &String| now.active().any(|node| node.name == *name);
        // Other new nodes may never pass their barrier, and copies are missing meanwhile.
        let succeeds = |node: &Node| node.addresses == member.addresses && !is_displaced(node);
        let is_succeeded =
            now.active().any(succeeds) && now.are_enough_for(self.ring.replication_factor());
        if is_succeeded || self.target.joining.iter().all(active) {
            self.target.now.gone.insert(member.id);
        } else {
            self.target.now.nodes.push(member.clone());
        }
    }

    /// Returns what a leaving member without vnodes has still to do; `None` if nothing.
    fn unfinished(&self, member: &Node) -> Option<String> {
        let name = &member.name;
        match self.observed.report_of(member) {
            Some(report) if report.hints > 0 => {
                Some(format!("{name} has {} hints to deliver", report.hints))
            }
            // Only members get placements. Without this one, it would keep the copies of moves that were called off.
            Some(report) if missed_its_release(report, self.ring) => Some(format!(
                "{name} has not taken the placement that frees it of its replicas"
            )),
            Some(_) => None,
            None if self.losses.given_up.contains(&member.id) => None,
            None => Some(format!(
                "{name} does not answer: it may have hints to deliver"
            )),
        }
    }

    fn kind(&self) -> Kind {
        let target = &self.target;
        let drains = |name: &String| self.observed.is(name, |node| node.drain);
        if target.displaces || !target.end.gone.is_empty() {
            Kind::Replace
        } else if target.replication_factor != self.ring.replication_factor() {
            Kind::ChangeReplicationFactor
        } else if !target.leaving.is_empty() {
            Kind::ScaleIn
        } else if !target.joining.is_empty() || !target.awaited.is_empty() {
            Kind::ScaleOut
        } else if self.desired.nodes.keys().any(drains) {
            Kind::Drain
        } else {
            Kind::Rebalance
        }
    }
}
