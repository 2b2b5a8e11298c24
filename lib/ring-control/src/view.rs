//! The observed and the desired state of a ring: the input of all decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

use annulus_ring::{
    Capacity, MoveId, MoveLimits, Node, NodeAddresses, NodeId, NodeState, Placement, RingEpoch,
    Rules, Standing, Zone,
};
use jiff::Timestamp;

use crate::report::{MovesReport, NodeReport};

/// Observed state of the ring and its nodes.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The recorded placement; `None` if there is none.
    pub ring: Option<Placement>,
    /// The recorded placement with the names and addresses that its nodes have in this cluster. `None` unless the disks
    /// came from another cluster, where they had others.
    pub relocated: Option<Placement>,
    /// Whether a ring is known to have been founded before.
    pub founded_before: bool,
    /// All existing nodes, by name.
    pub nodes: BTreeMap<String, ObservedNode>,
    /// Current time.
    pub now: Timestamp,
    /// Time since when the cluster has been watched without a break.
    pub watched_since: Timestamp,
    /// Members whose disks a person has declared lost for ever.
    pub destroyed: BTreeSet<NodeId>,
    /// Members that provably do not run and that nobody wants back, though their disks are there. The operator cannot
    /// know this of a pod, and leaves the set empty.
    pub fenced: BTreeSet<NodeId>,
    /// Identifier of the plan that a person has approved.
    pub approved: Option<String>,
    /// Moves that a person cancels, wherever they lead. The operator has no such request, and leaves the set empty.
    pub called_off: BTreeSet<MoveId>,
    /// Names of nodes that have already been offered the recorded placement in this run.
    pub offered: BTreeSet<String>,
}

/// Observed state of one node.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct ObservedNode {
    /// Zone of the node, once known.
    pub zone: Option<String>,
    /// Time since when its pod has been on its machine, if known.
    pub placed_since: Option<Timestamp>,
    /// Identity that the node reported last; `None` if it never did.
    pub recorded: Option<NodeId>,
    /// Epoch of the placement that it held when it last answered, 0 for none; `None` if that is not known.
    pub last_held: Option<RingEpoch>,
    /// Whether the node has another volume claim now than when it reported the recorded identity.
    pub claim_changed: bool,
    /// Time when the node got its volume claim: when the later of the two was made. While it has no claim, the
    /// time when the node was made.
    pub claim_made: Option<Timestamp>,
    /// Whether the node's volume claim is being deleted, so that its disk is lost with the next restart.
    pub claim_ends: bool,
    /// Time since when the machine that has its disk has been gone; `None` if it is not.
    pub machine_gone_since: Option<Timestamp>,
    /// Report of the node about itself; `None` if it does not answer.
    pub report: Option<NodeReport>,
    /// Whether the node gets no requests of clients, because its pod is not ready.
    pub is_unready: bool,
    /// Report of the node about its moves; `None` if it does not answer.
    pub moves: Option<MovesReport>,
    /// Time since when the ring's member of this name has been missing; `None` if it was there at the last look.
    pub missing_since: Option<Timestamp>,
    /// Whether a person wants its vnodes moved away.
    pub drain: bool,
}

impl Observed {
    /// Returns a member's report; `None` if it does not answer, or if another disk answers in its place.
    pub(crate) fn report_of(&self, member: &Node) -> Option<&NodeReport> {
        let report = self.nodes.get(&member.name)?.report.as_ref()?;
        (report.id == member.id).then_some(report)
    }

    /// Whether there is a node of this name, and the fact holds for it.
    pub(crate) fn is(&self, name: &str, fact: impl Fn(&ObservedNode) -> bool) -> bool {
        self.nodes.get(name).is_some_and(fact)
    }

    /// Returns what the node of a member's name reports about its moves; `None` if it does not answer.
    pub(crate) fn moves_of(&self, member: &Node) -> Option<&MovesReport> {
        self.nodes.get(&member.name)?.moves.as_ref()
    }

    /// Returns what a person has declared about a member that is given up; `None` if nobody has.
    pub(crate) fn written_off(&self, member: NodeId) -> Option<Standing> {
        if self.destroyed.contains(&member) {
            return Some(Standing::Destroyed);
        }
        self.fenced.contains(&member).then_some(Standing::Fenced)
    }
}

/// Desired state of the ring.
#[derive(Clone, Debug)]
pub struct Desired {
    /// The desired nodes, by name.
    pub nodes: BTreeMap<String, Seat>,
    /// Number of partitions (Q).
    pub partitions: u32,
    /// Replication factor (N).
    pub replication_factor: u8,
    /// The smallest read and write quorums for which consistency is promised.
    pub rules: Rules,
    /// Limits on the number of moves at the same time.
    pub limits: MoveLimits,
    /// Most bytes per second that a node sends, and most that it receives, for moves.
    pub bytes_per_second: u64,
    /// Time that a member may be missing before it is given up.
    pub replace_after: Duration,
    /// Whether plans begin without a person's approval.
    pub begins_by_itself: bool,
}

/// Capacity and addresses of a desired node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// Weight by which the node gets its share of the vnodes.
    pub capacity: u32,
    /// Addresses of the node's services.
    pub addresses: NodeAddresses,
}

impl Seat {
    /// Returns the member that the node of this name becomes.
    pub(crate) fn member(&self, name: &str, id: NodeId, zone: &str) -> Node {
        Node {
            id,
            name: name.to_owned(),
            addresses: self.addresses.clone(),
            zone: Zone::from(zone),
            capacity: self.weight(),
            state: NodeState::Active,
        }
    }

    /// Returns the weight as a capacity, at least 1.
    pub(crate) fn weight(&self) -> Capacity {
        Capacity(NonZeroU32::new(self.capacity).unwrap_or(NonZeroU32::MIN))
    }
}
