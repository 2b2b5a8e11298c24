//! Progress of vnode moves, from the placement and from the nodes' reports.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_proto::admin::v1::GetMovesResponse;
use annulus_ring::{Node, NodeId, Placement, Stage, plan};
use itertools::Itertools as _;
use serde::Serialize;

use crate::admin;

/// Width of a progress bar, in characters.
const BAR_WIDTH: usize = 30;

/// Largest number of problems that are shown.
const SHOWN_PROBLEMS: usize = 5;

/// The moves in progress.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Moves {
    /// Number of moves by stage.
    stages: BTreeMap<String, usize>,
    /// Progress of each node that receives vnodes, by node name.
    arrivals: BTreeMap<String, Arrival>,
    /// Reasons that hold up moves, as the nodes report them.
    problems: Vec<String>,
}

/// Progress of the vnodes that move to one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Arrival {
    /// Number of vnodes that are moving to the node now.
    vnodes: usize,
    /// Number of moving vnodes whose data the node has completely.
    copied: usize,
    /// Bytes that the node has received.
    bytes: u64,
    /// Bytes that the node will receive in total, for the vnodes whose copying has begun.
    expected_bytes: u64,
    /// Number of moving vnodes that are copied, where a half copied vnode counts as 0.5. Nodes know the sizes only of
    /// vnodes whose copying has begun.
    progress: f64,
    /// Number of vnodes whose moves begin later: only a few move at a time.
    to_begin: usize,
    /// Number of vnodes that the node will have after all moves.
    in_the_end: usize,
}

/// Asks the nodes about their moves; `None` if nothing moves.
pub(crate) async fn under_way(placement: &Placement, within: Duration) -> Option<Moves> {
    if placement.moves().is_empty() {
        return None;
    }
    let answers = admin::ask_all(placement, |address| admin::moves(address, within)).await;
    let reports = answers
        .into_iter()
        .filter_map(|(node, report)| Some((node.id, report.ok()?)));
    Some(gather(placement, &reports.collect()))
}

/// Returns for each node the number of vnodes that it will have in the end, and how many of these no move has begun
/// with. Both follow from the plan by which moves are made; empty if that plan has no next step.
fn ahead(placement: &Placement) -> BTreeMap<NodeId, (usize, usize)> {
    let mut ahead: BTreeMap<NodeId, (usize, usize)> = BTreeMap::new();
    let (partitions, copies) = (placement.partitions(), placement.replication_factor());
    let Ok(planned) = plan(Some(placement), placement.nodes(), partitions, copies) else {
        return ahead;
    };
    for owner in partitions.ids().flat_map(|it| planned.owners(it)) {
        let node = &planned.nodes()[usize::from(owner.0)];
        ahead.entry(node.id).or_default().0 += 1;
    }
    for transfer in planned.transfers() {
        ahead.entry(transfer.to).or_default().1 += 1;
    }
    ahead
}

fn gather(placement: &Placement, reports: &BTreeMap<NodeId, GetMovesResponse>) -> Moves {
    let ahead = ahead(placement);
    let mut stages: BTreeMap<String, usize> = BTreeMap::new();
    let mut arrivals: BTreeMap<String, Arrival> = BTreeMap::new();
    for mv in placement.moves() {
        *stages.entry(mv.stage.to_string()).or_default() += 1;
        let Some(joins) = mv.add.map(|node| placement.node(node)) else {
            continue;
        };
        let arrival = arrivals.entry(joins.name.clone()).or_default();
        (arrival.in_the_end, arrival.to_begin) = ahead.get(&joins.id).copied().unwrap_or_default();
        arrival.vnodes += 1;
        let is_copied = mv.stage > Stage::Stream;
        arrival.copied += usize::from(is_copied);
        let reported = reports.get(&joins.id).map(|report| &report.moves);
        let id = mv.id.to_string();
        let report = reported.and_then(|all| all.iter().find(|report| report.id == id));
        let (bytes, expected) = report.map_or((0, 0), |report| {
            let bytes = report.streamed_bytes;
            (bytes, report.expected_bytes.max(bytes))
        });
        arrival.bytes += bytes;
        arrival.expected_bytes += expected;
        arrival.progress += if is_copied {
            1.0
        } else {
            bytes as f64 / expected.max(1) as f64
        };
    }
    let problems = placement.nodes().iter().flat_map(|node: &Node| {
        let moves = reports.get(&node.id).map(|report| report.moves.as_slice());
        let moves = moves.unwrap_or_default().iter();
        let stuck = moves.filter(|report| !report.problem.is_empty());
        stuck.map(|report| format!("{} at {}: {}", report.id, node.name, report.problem))
    });
    Moves {
        problems: problems.collect(),
        stages,
        arrivals,
    }
}

impl Moves {
    /// Returns one line with the number of moves at each stage.
    pub(crate) fn line(&self) -> String {
        let count: usize = self.stages.values().sum();
        let mut stages = Stage::ALL.iter().filter_map(|stage| {
            let count = self.stages.get(stage.name())?;
            Some(format!("{count} {stage}"))
        });
        format!("{count} moves: {}", stages.join(", "))
    }

    /// Keeps each node's progress from falling below `before`: a node that does not answer for a moment has lost
    /// nothing.
    pub(crate) fn go_on_from(&mut self, before: &Self) {
        for (node, arrival) in &mut self.arrivals {
            let Some(before) = before.arrivals.get(node) else {
                continue;
            };
            // A difference of more than 1 is not from rounding: the goal itself has changed.
            if before.all().abs_diff(arrival.all()) <= 1 {
                let held = before.share() * arrival.all() as f64 - arrival.settled() as f64;
                arrival.progress = arrival.progress.max(held);
            }
        }
    }

    /// Returns a progress bar for each node that receives vnodes, and the problems that hold up moves.
    pub(crate) fn bars(&self) -> String {
        let width = self.arrivals.keys().map(String::len).max().unwrap_or(0);
        let bars = self.arrivals.iter().map(|(node, arrival)| {
            format!(
                "{node:width$}  {}  has {} of {} vnodes",
                bar(arrival.share()),
                arrival.settled() + arrival.copied,
                arrival.all(),
            )
        });
        let problems = self.problems.iter().take(SHOWN_PROBLEMS).cloned();
        bars.chain(problems).join("\n")
    }
}

impl Arrival {
    /// Returns the number of vnodes that the node will have in the end.
    fn all(&self) -> usize {
        self.in_the_end.max(self.to_begin + self.vnodes)
    }

    /// Returns how many of the final vnodes the node had before the current moves.
    fn settled(&self) -> usize {
        self.all() - self.to_begin - self.vnodes
    }

    /// Returns the fraction of its final vnodes that the node already has.
    fn share(&self) -> f64 {
        (self.settled() as f64 + self.progress) / self.all().max(1) as f64
    }
}

fn bar(share: f64) -> String {
    let share = share.clamp(0.0, 1.0);
    let steps = 1..=BAR_WIDTH;
    let full = steps
        .filter(|step| *step as f64 <= share * BAR_WIDTH as f64)
        .count();
    format!(
        "[{}{}] {:>3.0}%",
        "#".repeat(full),
        ".".repeat(BAR_WIDTH - full),
        share * 100.0
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use annulus_proto::admin::v1::MoveReport;
    use annulus_ring::{
        Desired, Evidence, MoveLimits, NextStep, NodeEvidence, Rules, Standing, Streamed,
        next_batch, round,
    };

    use super::*;
    use crate::dev::fixtures::founded_in;

    /// Returns the placement of a ring that shrinks from four nodes to three: the fourth's vnodes move to the others.
    fn shrinking() -> Placement {
        let ring = founded_in(4, 1);
        let desired = Desired {
            nodes: &ring.nodes()[..3],
            replication_factor: ring.replication_factor(),
            gone: &BTreeSet::new(),
            away: &BTreeSet::new(),
        };
        let batch = next_batch(&ring, &desired, MoveLimits::default()).unwrap();
        ring.apply(&batch.changes).unwrap()
    }

    #[test]
    fn moves_are_counted_by_stage_and_by_who_receives() {
        let ring = shrinking();
        let first = ring.moves()[0];
        let joins = ring.node(first.add.unwrap());
        let report = MoveReport {
            id: first.id.to_string(),
            streamed_bytes: 50,
            expected_bytes: 100,
            problem: "no room".into(),
            ..MoveReport::default()
        };
        let answer = GetMovesResponse {
            acked_epoch: 2,
            moves: vec![report],
            ..GetMovesResponse::default()
        };
        let moves = gather(&ring, &BTreeMap::from([(joins.id, answer)]));
        let count = ring.moves().len();
        assert_eq!(moves.line(), format!("{count} moves: {count} PREPARE"));
        assert_eq!(
            moves.arrivals.values().map(|it| it.vnodes).sum::<usize>(),
            count
        );
        assert_eq!(moves.arrivals[&joins.name].bytes, 50);
        assert_eq!(
            moves.problems,
            [format!("{} at {}: no room", first.id, joins.name)]
        );
        // The node had three quarters of its vnodes, and half of another one has arrived.
        let share = |moves: &Moves| moves.arrivals[&joins.name].share();
        let expected = 192.5 / 256.0;
        assert!((share(&moves) - expected).abs() < 1e-9, "{moves:?}");
        // The node does not answer the second time.
        let mut later = gather(&ring, &BTreeMap::new());
        later.go_on_from(&moves);
        assert!((share(&later) - expected).abs() < 1e-9, "{later:?}");
    }

    /// Returns every placement on the way from four nodes to three, if all nodes complete their moves at once.
    fn epochs() -> Vec<Placement> {
        let mut ring = founded_in(4, 1);
        let nodes = ring.nodes()[..3].to_vec();
        let none = BTreeSet::new();
        let mut epochs = Vec::new();
        loop {
            let members: Vec<NodeId> = ring.nodes().iter().map(|node| node.id).collect();
            let done = |id| annulus_ring::MoveReport {
                id,
                ready: true,
                streamed: Streamed {
                    from: members.clone(),
                    ..Streamed::default()
                },
                verified: members.clone(),
                drained: members.clone(),
                cleaned: true,
            };
            let report = NodeEvidence {
                standing: Standing::Alive,
                acknowledged: ring.epoch(),
                moves: ring.moves().iter().map(|it| done(it.id)).collect(),
            };
            let evidence = members.iter().map(|node| (*node, report.clone()));
            let desired = Desired {
                nodes: &nodes,
                replication_factor: ring.replication_factor(),
                gone: &none,
                away: &none,
            };
            let bounds = (Rules::of_majorities(&ring), MoveLimits::default());
            let next = round(&ring, &desired, &Evidence(evidence.collect()), bounds);
            let Ok(NextStep::Next(next)) = next else {
                return epochs;
            };
            ring = *next;
            epochs.push(ring.clone());
        }
    }

    #[test]
    fn a_bar_is_of_the_whole_way_and_never_goes_back() {
        let mut shown: BTreeMap<String, f64> = BTreeMap::new();
        let epochs = epochs();
        for ring in &epochs {
            for (node, arrival) in gather(ring, &BTreeMap::new()).arrivals {
                let before = shown.insert(node, arrival.share());
                assert!(arrival.share() >= before.unwrap_or(0.75), "{arrival:?}");
            }
        }
        let full = |share: &f64| (share - 1.0).abs() < 1e-9;
        assert!(shown.len() == 3 && shown.values().all(full), "{shown:?}");
        let batches = epochs.iter().flat_map(Placement::moves);
        let batches: BTreeSet<_> = batches.map(|it| it.id.epoch).collect();
        assert!(batches.len() > 1, "moves begin a few at a time");
    }

    #[test]
    fn a_bar_is_never_longer_than_itself() {
        assert_eq!(bar(0.0), format!("[{}]   0%", ".".repeat(30)));
        assert_eq!(bar(7.0), format!("[{}] 100%", "#".repeat(30)));
    }
}
