//! Checks whether a node can do without its whole damaged database: only if the other owners serve all of its
//! partitions.
//!
//! A process checks this when it is about to end because of damage. Its vnodes have stopped serving by
//! then. So if two nodes check at the same time, each sees that the other has stopped, and neither gives up what the
//! other needs. Checks that come before that end, or after the database was set aside, stop no vnode.

use std::time::Duration;

use annulus_proto::peer::v1::ScanStates;
use annulus_ring::{NodeIndex, PartitionId, Placement};
use futures::stream::{self, StreamExt as _};
use tokio::time::{Instant, sleep};

use super::job::sources_needed;
use crate::parts::NodeParts;

/// Time after which a node that has not answered counts as not serving.
const ASKED_FOR_AT_MOST: Duration = Duration::from_secs(5);

/// Average pause between two checks whether a database with lasting damage can be spared.
const LOOKED_AT_EVERY: Duration = Duration::from_secs(5);

/// Number of partitions that are checked concurrently.
const AT_ONCE: usize = 32;

/// Checks whether the other owners serve this node's partitions.
#[derive(Debug, Clone)]
pub struct OtherCopies(pub NodeParts);

impl OtherCopies {
    /// Ends the node once its database has damage that no rebuild removes, and the others can do without it. Until
    /// then the node serves and delivers all that it can read.
    pub async fn end_when_spared(self) {
        let (replica, hints, randomness) = (&self.0.replica, &self.0.hints, &self.0.randomness);
        let keeps_for_others = || {
            hints.backlog().iter().any(|(_, kept)| kept.sloppy > 0)
                || !replica.released().is_empty()
        };
        while !replica.has_lasting_damage() || keeps_for_others() || !self.are_serving().await {
            sleep(LOOKED_AT_EVERY.mul_f64(0.5 + randomness.fraction())).await;
        }
        replica.end_for_lasting_damage();
    }

    /// Stops serving, and returns whether each partition that this node holds is served by N-W+1 other owners.
    pub async fn serve_all(&self) -> bool {
        for vnode in self.0.replica.vnodes() {
            self.0.replica.set_suspended(vnode.partition, true);
        }
        self.are_serving().await
    }

    /// Returns the same as [`Self::serve_all`], while this node goes on serving.
    pub async fn are_serving(&self) -> bool {
        let Some(placement) = self.0.placement.current() else {
            return false;
        };
        let Some(own) = self.0.placement.own_index(&placement) else {
            return false;
        };
        let deadline = self.0.clock.now() + ASKED_FOR_AT_MOST;
        let held = placement.partitions_held_by(own);
        let asked: Vec<_> = held
            .map(|partition| self.serve(&placement, (partition, own), deadline))
            .collect();
        let answers = stream::iter(asked).buffer_unordered(AT_ONCE);
        answers.all(std::future::ready).await
    }

    async fn serve(
        &self,
        placement: &Placement,
        (partition, own): (PartitionId, NodeIndex),
        deadline: Instant,
    ) -> bool {
        let owners = placement.owners(partition).iter();
        let others: Vec<_> = owners.filter(|owner| **owner != own).collect();
        let mut serving = 0;
        for other in &others {
            let question = ScanStates {
                partition: partition.0.into(),
                ..ScanStates::default()
            };
            let (to, epoch) = (placement.node(**other).id, placement.epoch());
            let answer = self.0.peers.to(to, epoch, deadline).states(question).await;
            serving += usize::from(answer.is_ok_and(|page| page.is_whole()));
        }
        serving >= sources_needed(&self.0.keyspaces, others.len())
    }
}
