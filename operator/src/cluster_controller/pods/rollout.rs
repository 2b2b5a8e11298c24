//! Rollout: how a changed spec reaches running nodes, one after the other. Pure.
//!
//! Each node has a revision of its own, recorded in its KVNode, so a pod that is lost during the rollout comes back as
//! it was. The next node gets the wanted revision, and its pod is deleted, when all others serve, no data moves, and
//! the ring can spare the node. So the first node tests the change: if it does not come back, no serving node follows,
//! and correcting the spec solves the problem. If nodes are being added, they test it first (see `new_nodes`). While
//! data moves, a node is restarted only if the moves may be waiting for that.
//!
//! A node that does not serve at all, though it has had time to, does not wait for the others: one of them may be away
//! for as long as this one is. A node that would lose its disk with its pod is never restarted. If its pod has ended,
//! nothing can use that disk any more, so the pod is replaced, but only while all others serve and have the data.
//!
//! Before the founding there is nothing to lose, so all nodes follow at once. Later a pod that can't run in its present
//! form follows at once, too, unless the wanted revision was tried on another node and does not run there either. A
//! node that does not get to start has tried nothing. But if no machine takes it, the revision may be the cause, so a
//! new pod of another node first gets its time to start in the form in which that node has served.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use crate::cluster_controller::disks::growth::holds_up_moves;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::cut_off::is_cut_off;
use crate::cluster_controller::pods::new_nodes::holds_up;
use crate::cluster_controller::pods::pod_state::{
    dead_machine, is_idle, is_late, is_unscheduled, makes_room, may_yet_start, problem, revision,
};
use crate::crd::NodePhase;

/// Result of the decision: the revisions of all nodes, and the node that is restarted now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rollout {
    /// Revision of each node, by the node's name.
    pub(crate) revisions: BTreeMap<String, String>,
    /// Node that is restarted now: its pod is to be deleted if it was made from another revision.
    pub(crate) next: Option<String>,
    /// Node whose pod has ended and is deleted now, though its disk goes with it.
    pub(crate) dead: Option<String>,
}

/// Everything that the decision depends on, apart from the nodes' state.
pub(crate) struct Rules<'a> {
    /// Revision that the spec asks for, by node.
    pub(crate) wanted: &'a BTreeMap<String, String>,
    /// Names of the ring's members. All others must serve before one of them is restarted. None before the founding.
    pub(crate) members: &'a BTreeSet<String>,
    /// Whether the rollout is paused, so that no further node is restarted.
    pub(crate) paused: bool,
    /// Whether a revision with this identifier exists.
    pub(crate) is_kept: &'a dyn Fn(&str) -> bool,
    /// Time when the revision with this identifier was made; `None` for just now.
    pub(crate) made: &'a dyn Fn(&str) -> Option<Timestamp>,
    /// Whether the revisions with these identifiers have the same image.
    pub(crate) have_same_image: &'a dyn Fn(&str, &str) -> bool,
    /// Whether the ring can spare this node now.
    pub(crate) can_spare: &'a dyn Fn(&str) -> bool,
    /// Whether the ring can do without the disk of this node for good.
    pub(crate) can_lose: &'a dyn Fn(&str) -> bool,
    /// Whether this node has to be restarted even without a new revision.
    pub(crate) needs_restart: &'a dyn Fn(&str) -> bool,
}

/// Decides which revision each node has, and which node is restarted now.
pub(crate) fn rollout(world: &ObservedCluster, rules: &Rules<'_>) -> Rollout {
    let nodes = Nodes { world, rules };
    let names = rules.wanted.keys();
    let mut revisions: BTreeMap<String, String> =
        names.map(|name| (name.clone(), nodes.has(name))).collect();
    let mut behind: Vec<&String> = rules.wanted.keys().collect();
    behind.retain(|name| {
        let wanted = &rules.wanted[*name];
        revisions[*name] != *wanted && (rules.is_kept)(wanted)
    });
    behind.sort_by_key(|name| (nodes.zone(name), *name));
    let founded = !rules.members.is_empty(); // also if the KVRing is lost
    for name in &behind {
        let is_due = nodes.is_stuck(name) && !nodes.is_held(name);
        if !founded || (is_due && nodes.may_try(name, &revisions)) {
            revisions.insert((*name).clone(), rules.wanted[*name].clone());
        }
    }
    let next = nodes.next(&revisions, &behind);
    if let Some(name) = &next {
        revisions.insert(name.clone(), rules.wanted[name].clone());
    }
    Rollout {
        revisions,
        next,
        dead: nodes.dead(),
    }
}

struct Nodes<'a> {
    world: &'a ObservedCluster,
    rules: &'a Rules<'a>,
}

impl<'a> Nodes<'a> {
    fn view(&self, name: &str) -> Option<&'a NodeView> {
        self.world.nodes.get(name)
    }

    fn zone(&self, name: &str) -> Option<&'a str> {
        self.view(name)?.zone.as_deref()
    }

    fn serves(&self, name: &str) -> bool {
        self.view(name).is_some_and(NodeView::serves)
    }

    /// Returns the node's pod; `None` if it is being deleted.
    fn pod(&self, name: &str) -> Option<&'a Pod> {
        let pod = self.view(name)?.pod.as_deref();
        pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    fn runs(&self, name: &str) -> Option<&'a str> {
        self.pod(name).and_then(revision)
    }

    /// Returns the present revision of a node: that of its KVNode; if that was lost, that of its pod, or the one that
    /// similar nodes serve with. While the rollout is paused the pod's comes first, whatever was about to happen.
    fn has(&self, name: &str) -> String {
        let wanted = &self.rules.wanted[name];
        let recorded = || {
            let node = self.view(name)?.node.as_deref()?;
            node.spec.revision.as_deref()
        };
        let runs = || self.runs(name);
        let like_others = || {
            let mut others = self.rules.wanted.iter();
            let other = others.find(|(other, it)| *it == wanted && self.serves(other));
            self.runs(other?.0)
        };
        let kept = |id: &&str| (self.rules.is_kept)(id);
        let own = if self.rules.paused {
            runs().filter(kept).or_else(|| recorded().filter(kept))
        } else {
            recorded().filter(kept).or_else(|| runs().filter(kept))
        };
        let has = own.or_else(|| like_others().filter(kept));
        has.map_or_else(|| wanted.clone(), str::to_owned)
    }

    /// Whether the node's pod can't run in its present form, so that nothing is lost by deleting it.
    fn is_stuck(&self, name: &str) -> bool {
        let pod = self.pod(name);
        pod.is_some_and(|pod| is_idle(pod) && problem(pod).is_some())
    }

    /// Whether the node has last served with its pod's revision.
    fn has_served_as_it_is(&self, name: &str) -> bool {
        self.view(name).and_then(NodeView::served_revision) == self.runs(name)
    }

    /// Whether a pause keeps the node on its pod's revision, because it has served with that.
    fn is_held(&self, name: &str) -> bool {
        self.rules.paused && self.has_served_as_it_is(name)
    }

    /// Whether the node may soon serve again as it is, while no machine takes a node that has the change.
    ///
    /// Each pool has revisions of its own. A node of another pool counts only if a rollout has changed it.
    fn is_safer_as_it_is(&self, name: &str, revisions: &BTreeMap<String, String>) -> bool {
        let may_start = |pod| may_yet_start(pod, self.world.seen);
        let does_not_fit = |(other, has): (&String, &String)| {
            let is_on_trial = self.view(other).is_some_and(NodeView::is_on_trial);
            let is_changed = is_on_trial && *has == self.rules.wanted[other];
            (*has == self.rules.wanted[name] || is_changed)
                && self.pod(other).is_some_and(is_unscheduled)
        };
        self.pod(name).is_some_and(may_start)
            && self.has_served_as_it_is(name)
            && revisions.iter().any(does_not_fit)
    }

    /// Whether no machine takes the node's pod, or its machine does not end the old pod.
    fn lacks_machine(&self, name: &str) -> bool {
        let last = self.view(name).and_then(|view| view.pod.as_deref());
        self.pod(name).is_some_and(is_unscheduled)
            || last.is_some_and(|pod| dead_machine(pod, self.world.seen).is_some())
    }

    /// Whether the node gets no new pod for now: its disk forbids that, or it still runs in the old pod. A restart that
    /// was interrupted may have to wait for the other nodes.
    fn gets_no_pod(&self, name: &str) -> bool {
        let disk_forbids = |view: &NodeView| view.is_stopped() || view.loses_disk_with_pod();
        self.view(name).is_some_and(disk_forbids) || self.pod(name).is_some_and(|pod| !is_idle(pod))
    }

    /// Whether the node has or gets a pod of this revision, and a machine for it.
    fn gets_to_start(&self, name: &str, id: &str) -> bool {
        !self.lacks_machine(name) && (self.runs(name) == Some(id) || !self.gets_no_pod(name))
    }

    /// Returns the other nodes that try this node's wanted revision: they have it, and get to start with it.
    fn others_trying<'r>(
        &self,
        name: &str,
        revisions: &'r BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'r String> {
        let wanted = &self.rules.wanted[name];
        revisions.iter().filter_map(move |(other, has)| {
            (other != name && has == wanted && self.gets_to_start(other, wanted)).then_some(other)
        })
    }

    /// Whether the wanted revision runs on another node, or has not been tried yet and is worth the risk.
    ///
    /// A process that neither serves nor answers may hang, or be about to end.
    fn may_try(&self, name: &str, revisions: &BTreeMap<String, String>) -> bool {
        let wanted = &self.rules.wanted[name];
        let runs = |other: &String| other != name && self.has_started_with(other, wanted);
        let is_untried = || self.others_trying(name, revisions).next().is_none();
        revisions.keys().any(runs) || (is_untried() && !self.is_safer_as_it_is(name, revisions))
    }

    /// Whether the node answers or serves with this revision.
    fn has_started_with(&self, name: &str, id: &str) -> bool {
        let answers = self.world.report(name).is_some();
        self.runs(name) == Some(id) && (answers || self.serves(name))
    }

    /// Whether the node answers with this revision from an empty disk. Its copies may have to wait for the other nodes.
    fn awaits_copies_with(&self, name: &str, id: &str) -> bool {
        let report = self.world.report(name);
        self.runs(name) == Some(id) && report.is_some_and(|report| report.holds.is_none())
    }

    /// Returns the wanted revisions that a new node tries, or whose image it tries. Each pool has revisions of its own,
    /// so a new node of another pool tests only the image.
    fn on_trial(&self, revisions: &BTreeMap<String, String>) -> BTreeSet<&'a str> {
        let mut ids: BTreeSet<&str> = self.rules.wanted.values().map(String::as_str).collect();
        ids.retain(|&wanted| {
            let has_its_image = |id: &str| (self.rules.have_same_image)(id, wanted);
            self.new_node_tries(revisions, |id| id == wanted)
                || self.new_node_tries(revisions, has_its_image)
        });
        ids
    }

    /// Whether a new node tries one of the revisions that `counts` accepts, before any node has started with one.
    fn new_node_tries(
        &self,
        revisions: &BTreeMap<String, String>,
        counts: impl Fn(&str) -> bool,
    ) -> bool {
        let has_started = |name: &String| {
            let runs = self.runs(name);
            runs.is_some_and(|id| counts(id) && self.has_started_with(name, id))
        };
        // Nothing is observed of a node in the run that makes its first objects.
        let unseen = NodeView::default();
        let is_awaited = |(other, has): (&String, &String)| {
            let is_new = counts(has) && !self.rules.members.contains(other);
            let view = self.view(other).unwrap_or(&unseen);
            is_new && holds_up(view, has, (self.rules.made)(has), self.world.seen)
        };
        !revisions.keys().any(has_started) && revisions.iter().any(is_awaited)
    }

    /// Returns the next node to restart: one whose restart has begun, then one that does not serve, then the others;
    /// last of all those that need a restart only.
    fn next(&self, revisions: &BTreeMap<String, String>, behind: &[&String]) -> Option<String> {
        if self.rules.paused {
            return None;
        }
        let is_begun = |(name, has): &(&String, &String)| {
            self.pod(name).is_some() && self.runs(name) != Some(has.as_str())
        };
        let begun = revisions.iter().filter(is_begun).map(|(name, _)| name);
        let mut behind = behind.to_vec();
        behind.retain(|name| revisions[*name] != self.rules.wanted[*name]);
        behind.sort_by_key(|name| self.serves(name)); // stable
        let waiting = revisions
            .keys()
            .filter(|name| (self.rules.needs_restart)(name));
        let mut next = begun.chain(behind).chain(waiting);
        let on_trial = self.on_trial(revisions);
        let awaits_new_node =
            |name: &str| self.serves(name) && on_trial.contains(self.rules.wanted[name].as_str());
        let next = next.find(|name| !awaits_new_node(name) && self.may_go(name, revisions));
        next.cloned()
    }

    fn may_go(&self, name: &str, revisions: &BTreeMap<String, String>) -> bool {
        (self.rules.is_kept)(&self.rules.wanted[name])
            && !self.view(name).is_some_and(NodeView::loses_disk_with_pod)
            && (self.is_dispensable(name) || self.is_useless(name, revisions))
    }

    /// Returns a node whose pod has ended and keeps a disk that no other pod can use, if the others have its data.
    /// This is no restart, so it does not matter whether the rollout is paused.
    fn dead(&self) -> Option<String> {
        let is_dead = |name: &str| {
            let pod = self.pod(name);
            let has_ended = pod.is_some_and(|pod| makes_room(pod, self.world.seen));
            has_ended && self.view(name).is_some_and(NodeView::loses_disk_with_pod)
        };
        let mut names = self.rules.wanted.keys();
        let dead = names
            .find(|name| is_dead(name) && self.others_serve(name) && (self.rules.can_lose)(name));
        dead.cloned()
    }

    fn others_serve(&self, name: &str) -> bool {
        let mut others = self.rules.members.iter().filter(|other| *other != name);
        others.all(|other| self.serves(other))
    }

    /// Whether the others serve all requests without the node.
    fn is_dispensable(&self, name: &str) -> bool {
        // No node is restarted while data moves, unless it may be what the moves wait for.
        let may_be_awaited = !self.serves(name) || holds_up_moves(name, self.world);
        self.others_serve(name)
            && (may_be_awaited || !self.world.ring.moves())
            && ((self.rules.can_spare)(name) || self.may_have_cut_all_off(name))
    }

    /// Whether all members are cut off, and this node alone runs a change that was taken back.
    ///
    /// In a ring of two, a change that cuts one node off does so to both. The node's revision must be younger than the
    /// wanted one: otherwise the node is the last without the change, and would get it, too.
    fn may_have_cut_all_off(&self, name: &str) -> bool {
        let is_alone = |member: &str| self.world.report(member).is_some_and(is_cut_off);
        let is_as_wanted =
            |member: &str| self.runs(member) == self.rules.wanted.get(member).map(String::as_str);
        let present = self.runs(name).and_then(self.rules.made);
        let made = present.zip((self.rules.made)(&self.rules.wanted[name]));
        let mut members = self.rules.members.iter();
        made.is_some_and(|(present, wanted)| present > wanted)
            && members.all(|it| is_alone(it) && (it == name || is_as_wanted(it)))
    }

    /// Whether the node has served nobody for a while, so that nothing is lost by restarting it. Only one such node at
    /// a time tries the wanted revision, unless another node serves with it. A node that is not ready may serve the
    /// other nodes nevertheless, for example if its clock is wrong.
    fn is_useless(&self, name: &str, revisions: &BTreeMap<String, String>) -> bool {
        let is_late = self
            .pod(name)
            .is_some_and(|pod| is_late(pod, self.world.seen));
        let report = self.world.report(name);
        let wanted = &self.rules.wanted[name];
        let is_proven = |other: &String| {
            other != name && self.serves(other) && self.runs(other) == Some(wanted.as_str())
        };
        let is_done = |other: &String| self.serves(other) || self.awaits_copies_with(other, wanted);
        is_late
            && report.is_none_or(|report| report.phase != NodePhase::Serving)
            && (revisions.keys().any(is_proven) || self.others_trying(name, revisions).all(is_done))
    }
}
