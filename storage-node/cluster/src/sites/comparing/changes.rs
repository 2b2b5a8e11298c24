//! Compares the keys that have changed here since their partition was compared, whoever wrote them.
//!
//! This comparison finds what a note of another node has not delivered, and carries writes between sites that don't
//! reach each other.
//!
//! Invariant: a changed leaf is put back unless the site has all its keys.

use std::time::Duration;

use annulus_replica::replica::TakenLeaves;
use annulus_ring::{PartitionCount, PartitionId};
use tokio::time::sleep;

use super::Comparer;
use crate::sites::due::turn;
use crate::sites::way::{Check, WayError};
use crate::sites::{MOST_RECORDS, ROUTINE_PAUSE, ROUTINE_STEP};

/// Time after which changes give way to partitions that have to be compared as a whole.
const LONGEST_SWEEP: Duration = Duration::from_secs(5);

impl Comparer {
    /// Compares the changed keys of the partitions whose turn has come, for some seconds at most.
    pub(super) async fn compare_changes(&mut self) -> Result<(), WayError> {
        let Some(placement) = self.parts.node.placement.current() else {
            return Ok(());
        };
        let own = self.parts.node.placement.node();
        let (interval, began) = (self.parts.settings.compare_interval, self.now());
        let order = |partition| turn(&placement, own, partition);
        let mut partitions = self.due.in_turn(order, interval, began);
        partitions.retain(|partition| self.site.mark_of(*partition).is_none());
        self.sweep.add(partitions);
        while self.now() < began + LONGEST_SWEEP {
            let mut taken = self.changed.take(&mut self.sweep, MOST_RECORDS);
            if taken.is_empty() {
                break;
            }
            match self.compare_leaves(placement.partitions(), &taken).await {
                Ok(failed) => taken.retain(|(partition, _)| failed.contains(partition)),
                Err(WayError::Own(error)) => {
                    tracing::debug!(%error, "changes are compared with another site later");
                }
                Err(error) => {
                    let partitions = taken.iter().map(|(partition, _)| *partition);
                    self.sweep.repeat_last(partitions.collect());
                    self.changed.put_back(taken);
                    return Err(error);
                }
            }
            if !taken.is_empty() {
                // They wait for their next turn, and the others for a moment, since a site may have too much to do.
                self.changed.put_back(taken);
                break;
            }
        }
        Ok(())
    }

    /// Compares the keys of some leaves. Returns the partitions that can't be read, or of which the site refused a key.
    async fn compare_leaves(
        &mut self,
        partitions: PartitionCount,
        taken: &TakenLeaves,
    ) -> Result<Vec<PartitionId>, WayError> {
        self.parts.node.replica.settled().await?;
        let (mut page, mut refusals, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        let steps = taken.iter().flat_map(|(partition, leaves)| {
            let steps = leaves.chunks(ROUTINE_STEP);
            steps.map(move |step| (partition, step))
        });
        for (partition, leaves) in steps.collect::<Vec<_>>() {
            sleep(ROUTINE_PAUSE).await;
            let ranges = leaves.iter().map(|leaf| leaf.range(partitions, *partition));
            let mut left: Vec<_> = ranges.collect();
            while !left.is_empty() {
                let Ok((found, rest)) = self.parts.node.replica.digests_in(*partition, left).await
                else {
                    failed.push(*partition);
                    break;
                };
                left = rest;
                let found = found.into_iter();
                page.extend(found.filter_map(|it| self.named(*partition, it)));
                if page.len() >= MOST_RECORDS {
                    refusals.append(&mut self.level(&page, Check::Routine).await?);
                    page.clear();
                }
            }
        }
        refusals.append(&mut self.level(&page, Check::Routine).await?);
        failed.extend(refusals.into_iter().map(|(partition, _)| partition));
        Ok(failed)
    }
}
