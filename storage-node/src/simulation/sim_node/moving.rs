//! Progress of moves on a simulated node.

use annulus_cluster::moves::MoveReport as Reported;
use annulus_ring::{MoveReport, NodeEvidence, RingEpoch, Standing, Streamed};

use super::SimNode;

impl SimNode {
    /// Returns the node's report on moves, as the operator gets it (`GetMoves`); `None` while it is down.
    pub fn moves_report(&self) -> Option<NodeEvidence> {
        let running = self.running.lock().clone()?;
        // Read first, because the acknowledged epoch can only grow.
        let acknowledged = running.parts.placement.acknowledged();
        Some(NodeEvidence {
            standing: Standing::Alive,
            acknowledged,
            moves: running
                .components
                .moves
                .report()
                .into_iter()
                .map(told)
                .collect(),
        })
    }

    /// Describes what prevents the node from doing its part in moves.
    pub fn obstacles(&self) -> Vec<String> {
        let running = self.running.lock().clone();
        let reports = running.map(|running| running.components.moves.report());
        let reports = reports.into_iter().flatten();
        reports
            .filter_map(|report| {
                let obstacle = report.obstacle?;
                Some(format!(
                    "{} {} at {}: {obstacle}",
                    report.id, report.stage, self.name
                ))
            })
            .collect()
    }

    /// Returns the first and last epoch under which the node may currently be applying something; `None` while it is
    /// down.
    pub fn epochs_in_use(&self) -> Option<(RingEpoch, RingEpoch)> {
        let running = self.running.lock().clone()?;
        Some((
            running.parts.placement.acknowledged(),
            running.parts.placement.epoch(),
        ))
    }

    /// Returns the number of partitions of which the node has a copy that its placement does not assign to it; 0 while
    /// it is down.
    pub fn released(&self) -> usize {
        let running = self.running.lock().clone();
        running.map_or(0, |running| running.parts.replica.released().len())
    }
}

fn told(report: Reported) -> MoveReport {
    MoveReport {
        ready: report.ready,
        streamed: Streamed {
            bytes: report.streamed.bytes,
            keys: report.streamed.keys,
            from: report.streamed.from,
        },
        verified: report.verified,
        drained: report.drained,
        cleaned: report.cleaned,
        ..MoveReport::new(report.id)
    }
}
