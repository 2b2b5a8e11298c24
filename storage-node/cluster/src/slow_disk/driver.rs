//! Asks other nodes for the speed of their disks, and evaluates this node's own.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_replica::disk_meter::DiskReport;
use annulus_ring::{NodeId, Placement};
use futures::stream::{self, StreamExt as _};
use tokio::time::sleep;

use super::comparison::Comparison;
use super::standing::{DiskStanding, Known};
use super::{GIVEN_UP_AFTER, SlowDiskRules};
use crate::parts::NodeParts;

/// Most nodes that are asked in one round. In a larger ring a random sample is drawn each time.
const ASKED_AT_MOST: usize = 16;

/// Timeout for a node's report.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Compares the speed of this node's disk with that of the others.
#[derive(Debug)]
pub struct Comparer {
    parts: NodeParts,
    rules: SlowDiskRules,
    standing: DiskStanding,
    comparison: Comparison,
}

impl Comparer {
    /// Creates a comparer that puts its verdicts into `standing`.
    pub fn new(parts: &NodeParts, rules: SlowDiskRules, standing: DiskStanding) -> Self {
        Self {
            parts: parts.clone(),
            rules,
            standing,
            comparison: Comparison::new(rules),
        }
    }

    /// Compares disks regularly until it is dropped, which is safe at any moment.
    pub async fn run(mut self) {
        loop {
            sleep(self.rules.every).await; // paced: figures of the last minute
            if let Some(placement) = self.parts.placement.current() {
                self.ask(&placement).await;
            }
            self.judge();
            let waits = self.parts.replica.disk_waits();
            if waits >= GIVEN_UP_AFTER {
                let reason = format!(
                    "the disk has not written anything for {} s: see to the volume of the data directory, \
                     then start this node again",
                    waits.as_secs()
                );
                self.parts.replica.end(&reason);
            }
        }
    }

    async fn ask(&mut self, placement: &Placement) {
        let own = self.parts.placement.node();
        let nodes = placement.nodes().iter().map(|node| node.id);
        let others: Vec<NodeId> = nodes.filter(|node| *node != own).collect();
        self.comparison.keep(&others, self.parts.clock.now());
        let (peers, epoch) = (&self.parts.peers, placement.epoch());
        let deadline = self.parts.clock.now() + ANSWER_TIMEOUT;
        let asked = self.draw(others).into_iter().map(|node| async move {
            let said = peers.to(node, epoch, deadline).disk_report().await;
            (node, said)
        });
        let mut answers = stream::iter(asked).buffer_unordered(ASKED_AT_MOST);
        while let Some((node, said)) = answers.next().await {
            match said {
                Ok(report) => {
                    let now = self.parts.clock.now();
                    self.comparison.heard(node, report, now);
                }
                Err(failure) => tracing::debug!(%node, %failure, "nothing heard of its disk"),
            }
        }
    }

    /// Draws a random sample of the nodes that are not down.
    fn draw(&self, mut others: Vec<NodeId>) -> Vec<NodeId> {
        others.retain(|node| !self.parts.membership.is_down(*node));
        let mut drawn = Vec::new();
        while drawn.len() < ASKED_AT_MOST && !others.is_empty() {
            let lot = self.parts.randomness.u64() % others.len() as u64;
            drawn.push(others.swap_remove(usize::try_from(lot).expect("below a length")));
        }
        drawn
    }

    fn judge(&mut self) {
        let now = self.parts.clock.now();
        let pace = self.parts.replica.disk_pace(now);
        let was_slow = self.standing.own().is_slow;
        let is_slow = self.comparison.judge(pace, now);
        if is_slow && !was_slow {
            tracing::warn!(?pace, "this node's disk is slow beside the others'");
        } else if was_slow && !is_slow {
            tracing::info!(?pace, "this node's disk is as fast as the others' again");
        }
        let slow_others: BTreeSet<_> = self.comparison.slow_others().collect();
        let own = DiskReport { pace, is_slow };
        self.standing.set(Known { own, slow_others });
    }
}
