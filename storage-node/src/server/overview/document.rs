//! Form and construction of the document that describes the cluster. No I/O. Fields are only ever added. It is
//! described in `docs/api/openapi.yaml`, and as a message in `annulus.cluster.v1`.

mod message;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_cluster::membership::{DiskState, Liveness, NodeFacts, Sighting};
use annulus_replica::clock::{ClockDoubt, milliseconds};
use annulus_ring::{Node, NodeId, NodeState, PartitionId, Placement};
use serde::Serialize;

use super::chronicle::{Chronicle, Entry};
use super::copies::{self, ByState, Left};
use super::problems::{self, Problem, Situation, Verdict};

/// Data from which the document is made.
pub(super) struct Seen<'a> {
    pub(super) asked: &'a str,
    pub(super) asked_id: NodeId,
    /// Name of the cluster; empty if it has none.
    pub(super) cluster_name: &'a str,
    pub(super) placement: Option<&'a Placement>,
    /// Planned number of partitions by node, while partitions are moving; empty otherwise.
    pub(super) planned: &'a BTreeMap<NodeId, u32>,
    /// State of the other nodes, in ascending order by id.
    pub(super) sightings: &'a [Sighting],
    pub(super) own_facts: NodeFacts,
    pub(super) own: Own,
    pub(super) down_after: Duration,
    pub(super) chronicle: &'a Chronicle,
}

/// The cluster as one node sees it.
#[derive(Debug, Serialize)]
pub(crate) struct Document {
    /// Name of the node that made the document.
    asked: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    cluster_name: String,
    verdict: Verdict,
    /// Current problems, the worst first.
    problems: Vec<Problem>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    ring: Option<Ring>,
    /// Members of the ring by name.
    nodes: BTreeMap<String, SeenNode>,
    /// How long a node suspected by several others has to refute this, in milliseconds.
    down_after_ms: u64,
    own: Own,
    /// Latest changes, the latest first.
    log: Vec<Entry>,
}

/// Information about the ring, available once there is a placement.
#[derive(Debug, Serialize)]
struct Ring {
    cluster_id: String,
    epoch: u64,
    partitions: u32,
    replication_factor: u8,
    by_state: ByState,
}

/// A member of the ring, as described by the placement and seen by this node.
#[derive(Debug, Serialize)]
pub(super) struct SeenNode {
    id: String,
    zone: String,
    capacity: u32,
    /// `active`, or `draining` while it gives its vnodes to other nodes.
    state: &'static str,
    /// Number of partitions that the node owns.
    vnodes: u32,
    /// Number of partitions that the node will own after all moves; absent while there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    vnodes_planned: Option<u32>,
    pub(super) liveness: &'static str,
    /// When the node came to be in this state, in milliseconds since 1970; absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) since_ms: Option<u64>,
    /// Whether it runs, but is not reached by this node.
    #[serde(skip)]
    pub(super) is_unreached: bool,
    /// Names of up to four nodes that suspect it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accusers: Vec<String>,
    /// State that the node last reported about itself.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    said: Option<Said>,
}

#[derive(Debug, Serialize)]
struct Said {
    disk: &'static str,
    epoch: u64,
    version: String,
    /// Number of times that its data was opened.
    generation: u64,
    /// Number of client requests that it was working on.
    requests_in_flight: u32,
    /// Bytes of hints that it keeps for other nodes.
    hint_bytes: u64,
}

/// What only the node that made the document knows, about itself.
#[derive(Debug, Default, Serialize)]
pub(super) struct Own {
    pub(super) phase: &'static str,
    pub(super) started_ms: u64,
    /// Number of keys with a value; absent until they are counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keys: Option<u64>,
    pub(super) data_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk_free_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disk_total_bytes: Option<u64>,
    /// Number of copies that are damaged or incomplete.
    pub(super) unsound_vnodes: usize,
    /// Partitions whose copy here answers nothing until it is filled. They only count in the verdict.
    #[serde(skip)]
    pub(super) incomplete: BTreeSet<PartitionId>,
    /// Time since which every copy has been compared with each of its other owners, in milliseconds since 1970, rounded
    /// to minutes. The copy with the oldest comparison counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) compared_ms: Option<u64>,
    /// Limit on the age of `compared_ms`, in milliseconds.
    pub(super) compared_within_ms: u64,
    /// Doubt about the node's clock, because of which it puts no timestamps on writes; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clock_problem: Option<ClockDoubt>,
    /// Which certificate has expired. It is only shown as a problem.
    #[serde(skip)]
    pub(super) certificate_expired: Option<&'static str>,
    /// What the node waits for while its site joins others. It is only shown as a problem.
    #[serde(skip)]
    pub(super) joining: Option<String>,
    /// Whether a backup is being restored into the ring. It is only shown as a problem.
    #[serde(skip)]
    pub(super) is_restoring: bool,
    /// Which other sites don't get this node's writes. It is only shown as a problem.
    #[serde(skip)]
    pub(super) sites_behind: Option<String>,
    /// Nodes that this one does not reach though they run. They are only shown as a problem.
    #[serde(skip)]
    pub(super) unreached: Vec<NodeId>,
    /// Hints that the node keeps for unreachable nodes, by name.
    pub(super) hints: BTreeMap<String, Kept>,
}

/// Hints that are kept for one node.
#[derive(Debug, Serialize)]
pub(super) struct Kept {
    pub(super) hints: u64,
    pub(super) bytes: u64,
    /// When the oldest hint was written, in milliseconds since 1970, with a resolution of 10 s.
    pub(super) oldest_ms: u64,
}

impl Document {
    pub(super) fn of(seen: Seen<'_>) -> Self {
        let nodes = seen.placement.map(|placement| seen.nodes(placement));
        let nodes = nodes.unwrap_or_default();
        let left = seen
            .placement
            .map(|placement| (placement, seen.left(placement, is_down, None)));
        let lost_without = |disk| {
            let left = seen
                .placement
                .map(|ring| seen.left(ring, is_down, Some(disk)));
            left.map(|left| left.by_state.lost)
        };
        let refusing = lost_without(DiskState::Full);
        let doubtful = lost_without(DiskState::Damaged);
        let problems = left.map_or_else(Vec::new, |(ring, left)| {
            let is_silent = |it: &Sighting| it.liveness != Liveness::Alive;
            problems::all(&Situation {
                asked: seen.asked,
                cluster_name: seen.cluster_name,
                nodes: &nodes,
                left,
                refusing: refusing.unwrap_or_default(),
                doubtful: doubtful.unwrap_or_default() - left.by_state.lost,
                at_risk: seen.left(ring, is_silent, None).by_state.lost,
                lost_since_ms: seen.lost_since_ms(ring),
                own: &seen.own,
            })
        });
        let all_in_doubt = seen.own.clock_problem.is_some_and(ClockDoubt::is_of_all);
        // While a node is down, others may trust their clocks by an answer of it that this node lacks.
        let none_stamps = all_in_doubt && !nodes.values().any(problems::is_down);
        Self {
            asked: seen.asked.to_owned(),
            cluster_name: seen.cluster_name.to_owned(),
            verdict: problems::verdict(refusing, none_stamps, &problems),
            problems,
            ring: left.map(|(placement, left)| Ring {
                cluster_id: placement.cluster_id().to_string(),
                epoch: placement.epoch().0,
                partitions: placement.partitions().get(),
                replication_factor: placement.replication_factor().get(),
                by_state: left.by_state,
            }),
            nodes,
            down_after_ms: milliseconds(seen.down_after),
            own: seen.own,
            log: seen.chronicle.entries(),
        }
    }
}

fn is_down(sighting: &Sighting) -> bool {
    sighting.liveness == Liveness::Down
}

impl Seen<'_> {
    /// Returns the time of the failure with which some partition lost its quorum; `None` if none has, or it is unknown.
    fn lost_since_ms(&self, placement: &Placement) -> Option<u64> {
        let since = |it: &Sighting| self.chronicle.since_ms(it.node);
        let down = self.sightings.iter().filter(|it| is_down(it));
        let mut times: Vec<_> = down.map(since).collect();
        times.sort_unstable();
        let harmless = times.partition_point(|time| {
            let was_down = |it: &Sighting| is_down(it) && since(it) <= *time;
            self.left(placement, was_down, None).by_state.lost == 0
        });
        *times.get(harmless)?
    }

    /// Returns the state of all partitions without the nodes that count as gone. With `left_out`, nodes whose disks are in
    /// that state do not count either, nor do this node's incomplete copies.
    fn left(
        &self,
        placement: &Placement,
        is_gone: impl Fn(&Sighting) -> bool,
        left_out: Option<DiskState>,
    ) -> Left {
        let is_left_out =
            |node| left_out.is_some() && self.facts(node).map(|facts| facts.disk) == left_out;
        let nodes = placement.nodes().iter().map(|node| node.id);
        let is_away: Vec<bool> = nodes
            .map(|node| self.sighting(node).is_some_and(&is_gone) || is_left_out(node))
            .collect();
        copies::left(placement, |owner, partition| {
            let owner = usize::from(owner.0);
            let is_own = left_out.is_some() && placement.nodes()[owner].id == self.asked_id;
            is_away[owner] || is_own && self.own.incomplete.contains(&partition)
        })
    }

    fn sighting(&self, node: NodeId) -> Option<&Sighting> {
        let at = self
            .sightings
            .binary_search_by_key(&node, |sighting| sighting.node);
        at.ok().map(|at| &self.sightings[at])
    }

    /// Returns what a node last reported about itself; `None` if it has reported nothing.
    fn facts(&self, node: NodeId) -> Option<NodeFacts> {
        if node == self.asked_id {
            return Some(self.own_facts);
        }
        self.sighting(node).and_then(|sighting| sighting.facts)
    }

    fn nodes(&self, placement: &Placement) -> BTreeMap<String, SeenNode> {
        let mut vnodes = vec![0; placement.nodes().len()];
        for partition in placement.partitions().ids() {
            for owner in placement.owners(partition) {
                vnodes[usize::from(owner.0)] += 1;
            }
        }
        let nodes = placement.nodes().iter().zip(vnodes);
        let nodes =
            nodes.map(|(node, vnodes)| (node.name.clone(), self.node(placement, node, vnodes)));
        nodes.collect()
    }

    fn node(&self, placement: &Placement, node: &Node, vnodes: u32) -> SeenNode {
        let sighting = self.sighting(node.id);
        let name = |id: &NodeId| placement.node_by_id(*id).map(|node| node.name.clone());
        let accusers = sighting.iter().flat_map(|sighting| &sighting.accusers);
        let liveness = sighting.map_or(Liveness::Alive, |sighting| sighting.liveness);
        SeenNode {
            id: node.id.to_string(),
            zone: node.zone.to_string(),
            capacity: node.capacity.get(),
            state: match node.state {
                NodeState::Active => "active",
                NodeState::Draining => "draining",
            },
            vnodes,
            vnodes_planned: self.planned.get(&node.id).copied(),
            liveness: liveness.as_str(),
            since_ms: self.chronicle.since_ms(node.id),
            is_unreached: self.own.unreached.contains(&node.id),
            accusers: accusers.filter_map(name).collect(),
            said: self.facts(node.id).map(Said::from),
        }
    }
}

impl From<NodeFacts> for Said {
    fn from(facts: NodeFacts) -> Self {
        Self {
            disk: facts.disk.as_str(),
            epoch: facts.epoch.0,
            version: facts.version.as_str().to_owned(),
            generation: facts.generation,
            requests_in_flight: facts.requests_in_flight,
            hint_bytes: facts.hint_backlog_bytes,
        }
    }
}

impl SeenNode {
    /// Returns the state of the node's disk; `None` if it has not reported it.
    pub(super) fn disk(&self) -> Option<&'static str> {
        self.said.as_ref().map(|said| said.disk)
    }
}
