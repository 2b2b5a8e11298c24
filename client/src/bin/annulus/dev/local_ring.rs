//! Presents a local ring to the operator's rules, which decide its next step: `annulus dev` plays the operator. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::{MoveLimits, Node, NodeId, Placement, Rules, Zone};
use annulus_ring_control::{
    Desired, Finding, FoundingError, MovesReport, NodeReport, Observed, ObservedNode, Plan, Seat,
    found, next,
};
use uuid::Uuid;

use super::layout::{Layout, NodeOrdinal, member, node_name, ordinal_of, zone};
use super::wanted::Wanted;

/// Number of partitions of a local ring, unless another is given; clusters have the same by default.
pub(crate) const PARTITIONS: u32 = 256;

/// Replication factor, if there are that many nodes.
const COPIES: usize = 3;

/// What people choose for a new ring.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// Number of zones over which new nodes are distributed.
    pub(crate) zones: u16,
    /// Number of partitions; a ring that exists keeps its own.
    pub(crate) partitions: u32,
}

/// Status report of a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) serving: bool,
    /// Latest format of placements that the node reads; 0 means the first.
    pub(crate) reads_placements: u32,
    /// Name of the access rules (users and their rights) that the node has; empty: none.
    pub(crate) access: String,
    /// Part of the report that the operator's rules use.
    pub(crate) node: NodeReport,
    /// Progress of the node's moves, if it was asked for.
    pub(crate) moves: Option<MovesReport>,
}

/// Reports of all nodes; `None` for a node that does not answer.
pub(crate) type Reports = BTreeMap<NodeOrdinal, Option<Report>>;

/// Returns whether each member that runs sees all others that do. Nodes serve before that, but refuse requests
/// that need all copies.
pub(crate) fn is_connected(ring: &Placement, reports: &Reports) -> bool {
    let running = reports.values().flatten().map(|report| &report.node);
    let members = running.filter(|node| ring.node_by_id(node.id).is_some());
    members.clone().all(|node| {
        let mut others = members.clone().filter(|other| other.id != node.id);
        others.all(|other| node.sees.contains(&other.id))
    })
}

/// State of the ring at one check, with the state that is wanted.
#[derive(Debug)]
pub(crate) struct LocalRing<'a> {
    /// Current placement. `None`: the ring has not been founded, or the directory has lost its placement.
    pub(crate) placement: Option<&'a Placement>,
    pub(crate) layout: &'a Layout,
    pub(crate) shape: Shape,
    pub(crate) wanted: &'a Wanted,
    pub(crate) reports: &'a Reports,
    /// Nodes without a process. If they are to leave, their data is restored from the other nodes.
    pub(crate) ended: &'a BTreeSet<NodeOrdinal>,
}

/// Result of a check that finds no step to take.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// The ring is as wanted.
    Reached,
    /// Some node has work to finish first.
    Waits,
    /// The wanted state is impossible, for this reason.
    Refused(String),
}

impl LocalRing<'_> {
    /// Returns the next step. `offered`: nodes that were sent the placement since they were last asked.
    pub(crate) fn plan(&self, offered: &BTreeSet<String>) -> Plan {
        next(&self.observed(offered), &self.desired())
    }

    /// Returns what a plan without a next step means.
    pub(crate) fn rest(&self, plan: &Plan) -> Rest {
        let moving = plan.moving.as_ref();
        let problem = moving.and_then(|moving| Some(moving.problem.as_ref()?.to_string()));
        let foreign = |finding: &Finding| match finding {
            Finding::ForeignDisk { node } => {
                Some(format!("{node} runs on a disk that is not its own"))
            }
            _ => None,
        };
        if let Some(why) = problem.or_else(|| plan.findings.iter().find_map(foreign)) {
            return Rest::Refused(why);
        }
        let is_wanted = |ring: &Placement| Wanted::of(ring) == *self.wanted;
        if moving.is_none() && self.placement.is_some_and(is_wanted) {
            Rest::Reached
        } else {
            Rest::Waits
        }
    }

    /// Returns the first placement, with the given nodes. `cluster_id` and `seed` are random.
    pub(crate) fn found(
        &self,
        nodes: &[Node],
        cluster_id: Uuid,
        seed: u64,
    ) -> Result<Placement, FoundingError> {
        found(nodes, &self.desired(), cluster_id, seed)
    }

    /// Returns a new placement in a format that all of its nodes can read.
    pub(crate) fn readable(&self, next: &Placement) -> Placement {
        let reads = |member: &Node| {
            let report = self.reports.get(&ordinal_of(&member.name)?)?.as_ref()?;
            (report.node.id == member.id).then_some(report.reads_placements)
        };
        next.readable_by(next.nodes().iter().map(reads))
    }

    fn observed(&self, offered: &BTreeSet<String>) -> Observed {
        let seen = |(node, report): (&NodeOrdinal, &Option<Report>)| {
            let report = report.as_ref();
            let seen = ObservedNode {
                zone: Some(self.zone_of(*node).0),
                report: report.map(|report| report.node.clone()),
                moves: report.and_then(|report| report.moves.clone()),
                drain: self.wanted.draining.contains(node),
                ..ObservedNode::default()
            };
            (node_name(*node), seen)
        };
        Observed {
            ring: self.placement.cloned(),
            nodes: self.reports.iter().map(seen).collect(),
            fenced: self.fenced(),
            offered: offered.clone(),
            ..Observed::default()
        }
    }

    /// Returns a node's zone; a member stays in its current zone.
    fn zone_of(&self, node: NodeOrdinal) -> Zone {
        let member = self.placement.and_then(|ring| member(ring, node));
        member.map_or_else(|| zone(node, self.shape.zones), |it| it.zone.clone())
    }

    /// Returns the nodes that are given up. A node that has ended is waited for, as people may start it again, unless
    /// it is to leave and the ring has other copies of its keys.
    fn fenced(&self) -> BTreeSet<NodeId> {
        let is_fenced = |member: &&Node| {
            let node = ordinal_of(&member.name);
            node.is_some_and(|it| self.ended.contains(&it) && !self.wanted.nodes.contains(&it))
        };
        let ring = self
            .placement
            .filter(|it| it.replication_factor().get() > 1);
        let members = ring.into_iter().flat_map(Placement::nodes);
        members.filter(is_fenced).map(|member| member.id).collect()
    }

    fn desired(&self) -> Desired {
        let ring = self.placement;
        let copies = self.wanted.nodes.len().clamp(1, COPIES);
        let copies = u8::try_from(copies).expect("3 at most");
        let seat = |node: &NodeOrdinal| {
            let seat = Seat {
                capacity: 1,
                addresses: self.layout.addresses(*node),
            };
            (node_name(*node), seat)
        };
        let nodes = self.wanted.nodes.iter();
        let nodes = nodes.filter(|node| self.layout.has_ports(**node));
        let any = Rules {
            read_min: 1,
            write_min: 1,
        };
        Desired {
            nodes: nodes.map(seat).collect(),
            partitions: ring.map_or(self.shape.partitions, |ring| ring.partitions().get()),
            replication_factor: ring.map_or(copies, |ring| ring.replication_factor().get()),
            rules: ring.map_or(any, Rules::of_majorities),
            limits: MoveLimits::default(),
            // No rate limit beyond the nodes' own configuration, and no automatic replacement: only people give up a
            // node.
            bytes_per_second: u64::MAX,
            replace_after: Duration::MAX,
            begins_by_itself: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use annulus_ring::RingEpoch;
    use annulus_ring_control::{HeldPlacement, Step};

    use super::*;
    use crate::dev::fixtures::{founded, founded_in, id, reports};

    const NONE: BTreeSet<NodeOrdinal> = BTreeSet::new();

    /// Returns the next step, and what the plan means if there is none.
    fn look(
        placement: Option<&Placement>,
        wanted: &Wanted,
        (reports, ended): (&Reports, &BTreeSet<NodeOrdinal>),
    ) -> (Step, Rest) {
        let local = LocalRing {
            placement,
            layout: &Layout::new(Path::new("/d"), 9600, 8).unwrap(),
            shape: Shape {
                zones: 1,
                partitions: PARTITIONS,
            },
            wanted,
            reports,
            ended,
        };
        let plan = local.plan(&BTreeSet::new());
        let rest = local.rest(&plan);
        (plan.step, rest)
    }

    fn settled(mut ring: Placement, wanted: &Wanted) -> Placement {
        for _ in 0..200 {
            match look(Some(&ring), wanted, (&reports(Some(&ring), 6), &NONE)) {
                (Step::Record(next), _) => ring = *next,
                (_, Rest::Reached) => return ring,
                (_, rest) => panic!("nobody has anything to do: {rest:?}"),
            }
        }
        panic!("never reached");
    }

    #[test]
    fn a_ring_is_connected_when_its_running_members_see_each_other() {
        let ring = founded(3);
        let mut all = reports(Some(&ring), 4);
        assert!(is_connected(&ring, &all), "the fourth is no member");
        let first = all.get_mut(&0).unwrap().as_mut().unwrap();
        first.node.sees.remove(&id(2));
        assert!(!is_connected(&ring, &all));
        all.insert(2, None);
        assert!(is_connected(&ring, &all));
    }

    #[test]
    fn a_ring_is_founded_when_all_nodes_are_there_and_not_before() {
        let three = Wanted::of(&founded(3));
        let mut some = reports(None, 3);
        some.insert(1, None);
        let (step, _) = look(None, &three, (&some, &NONE));
        assert_eq!(step, Step::AwaitNodes(vec!["node-2".into()]));
        let (step, _) = look(None, &three, (&reports(None, 3), &NONE));
        assert!(matches!(step, Step::Found(nodes) if nodes.len() == 3));
    }

    #[test]
    fn a_lost_placement_is_taken_from_the_node_that_holds_the_newest() {
        let ring = founded(3);
        let mut held = reports(Some(&ring), 3);
        held.get_mut(&1).unwrap().as_mut().unwrap().node.holds = Some(HeldPlacement {
            epoch: RingEpoch(4),
            ..HeldPlacement::from(&ring)
        });
        held.insert(2, None);
        let (step, _) = look(None, &Wanted::of(&ring), (&held, &NONE));
        assert_eq!(step, Step::RecordHeld("node-2".into()));
    }

    #[test]
    fn nodes_that_lack_the_placement_get_it_whenever_they_appear() {
        let ring = founded(3);
        let wanted = Wanted::of(&ring);
        let mut held = reports(Some(&ring), 3);
        held.insert(1, reports(None, 3)[&1].clone());
        held.insert(2, None);
        let (step, _) = look(Some(&ring), &wanted, (&held, &NONE));
        assert_eq!(step, Step::HandOver(vec!["node-2".into()]));
        let mut held = reports(Some(&ring), 3);
        held.insert(3, reports(None, 4)[&3].clone());
        let (_, rest) = look(Some(&ring), &wanted, (&held, &NONE));
        assert_eq!(rest, Rest::Reached);
    }

    #[test]
    fn a_ring_of_fewer_than_three_nodes_has_as_many_copies_as_nodes() {
        for (nodes, copies) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
            assert_eq!(founded(nodes).replication_factor().get(), copies);
        }
    }

    #[test]
    fn nodes_come_go_and_are_emptied() {
        let mut wanted = Wanted::of(&founded_in(3, 1));
        wanted.nodes.extend([3, 4]);
        let ring = settled(founded_in(3, 1), &wanted);
        assert_eq!(ring.nodes().len(), 5);
        wanted.nodes.remove(&1);
        wanted.draining.insert(4);
        let ring = settled(ring, &wanted);
        assert_eq!(Wanted::of(&ring), wanted);
        let drained = ring.index_of(id(4)).unwrap();
        assert!(ring.is_unused(drained));
    }

    #[test]
    fn a_node_is_replaced_by_one_that_has_not_started_yet() {
        let first = founded_in(3, 1);
        for emptied in [true, false] {
            let mut wanted = Wanted::of(&first);
            wanted.nodes.insert(3);
            if emptied {
                wanted.draining.insert(1);
            } else {
                wanted.nodes.remove(&1);
            }
            let seen = reports(Some(&first), 3);
            let next = look(Some(&first), &wanted, (&seen, &NONE));
            assert_eq!(next, (Step::Hold, Rest::Waits), "the new one is waited for");
            let ring = settled(first.clone(), &wanted);
            assert_eq!(Wanted::of(&ring), wanted);
        }
    }

    #[test]
    fn a_new_node_that_somebody_does_not_see_gets_nothing() {
        let first = founded_in(3, 1);
        let mut wanted = Wanted::of(&first);
        wanted.nodes.insert(3);
        let (next, _) = look(Some(&first), &wanted, (&reports(Some(&first), 4), &NONE));
        let Step::Record(ring) = next else {
            panic!("{next:?}")
        };
        let mut seen = reports(Some(&ring), 4);
        let one = seen.get_mut(&1).unwrap().as_mut().unwrap();
        one.node.sees.remove(&id(3));
        let next = look(Some(&ring), &wanted, (&seen, &NONE));
        assert_eq!(next, (Step::Hold, Rest::Waits));
        assert!(ring.is_unused(ring.index_of(id(3)).unwrap()));
    }

    #[test]
    fn what_can_t_be_is_said() {
        let ring = founded_in(3, 1);
        let mut wanted = Wanted::of(&ring);
        wanted.nodes.remove(&2);
        let (_, rest) = look(Some(&ring), &wanted, (&reports(Some(&ring), 3), &NONE));
        let Rest::Refused(error) = rest else {
            panic!("{rest:?}")
        };
        assert!(error.contains("active nodes for 3 replicas"), "{error}");
    }

    #[test]
    fn a_node_that_has_ended_with_the_only_copies_is_waited_for() {
        let mut wanted = Wanted::of(&founded_in(1, 1));
        wanted.nodes.insert(1);
        let mut ring = settled(founded_in(1, 1), &wanted);
        wanted.nodes.remove(&1);
        for _ in 0..200 {
            let mut seen = reports(Some(&ring), 2);
            seen.insert(1, None);
            match look(Some(&ring), &wanted, (&seen, &[1].into())) {
                (Step::Record(next), _) => ring = *next,
                _ => break,
            }
        }
        assert_eq!(ring.nodes().len(), 2);
        assert_eq!(settled(ring, &wanted).nodes().len(), 1, "once it is back");
    }

    #[test]
    fn a_node_whose_process_has_ended_is_replaced_once_it_is_to_leave() {
        let mut ring = founded_in(4, 1);
        let mut wanted = Wanted::of(&ring);
        let seen = |ring: &Placement| {
            let mut seen = reports(Some(ring), 4);
            seen.insert(2, None);
            seen
        };
        let ended = BTreeSet::from([2]);
        let (_, rest) = look(Some(&ring), &wanted, (&seen(&ring), &ended));
        assert_eq!(rest, Rest::Reached, "it may be started again");
        wanted.nodes.remove(&2);
        for _ in 0..200 {
            match look(Some(&ring), &wanted, (&seen(&ring), &ended)) {
                (Step::Record(next), _) => ring = *next,
                (_, Rest::Reached) => return assert_eq!(ring.nodes().len(), 3),
                (_, rest) => panic!("it is waited for: {rest:?}, {:?}", ring.moves()),
            }
        }
        panic!("never reached");
    }
}
