//! Gets the leaves that a vnode could not get when it was filled.
//!
//! Invariant: a leaf is proven once the vnode has all that N-W+1 other owners hold in it, for whom it is not unproven.
//! A whole vnode is filled by the same rule.

use annulus_proto::peer::v1::ScanStates;
use annulus_replica::hash_tree::{Leaf, Leaves};
use annulus_replica::replica::ReplicaError;
use annulus_ring::NodeId;

use super::CopyFetcher;
use super::job::{Job, Repairs};
use crate::overload::Throttle;

/// Most leaves that a source may fail to give in one attempt. It is not asked for further ones, each of which it would
/// log as damaged; anti-entropy brings those that it can read.
const MOST_REFUSALS: usize = 8;

impl Repairs {
    /// Asks the other owners for a vnode's unproven leaves. Returns whether none is left.
    pub(super) async fn prove(&self, job: &Job) -> Result<bool, ReplicaError> {
        let (replica, copy) = (&self.parts.replica, &job.copy);
        let unproven = replica.unproven(copy.partition)?;
        if unproven.is_empty() {
            return Ok(true);
        }
        let (fetcher, mut given) = (self.fetcher(job), Vec::new());
        for other in &job.others {
            given.push(fetcher.fetch_leaves(*other, &unproven).await?);
        }
        let proven = in_at_least(job.needed, &given);
        let is_whole = proven == unproven;
        let trusted = replica.trust_leaves(copy.partition, copy.incarnation, proven);
        trusted.await.map(|()| is_whole)
    }
}

impl<T: Throttle> CopyFetcher<'_, T> {
    /// Merges what a source holds in some leaves. Returns those of which this node now has all that the source has.
    async fn fetch_leaves(&self, from: NodeId, wanted: &Leaves) -> Result<Leaves, ReplicaError> {
        let Ok(source) = self.ask_about(from).await else {
            return Ok(Leaves::new());
        };
        let mut given = wanted - source.unproven;
        let Some(differences) = self.differences(from, &given, usize::MAX).await else {
            return Ok(Leaves::new());
        };
        let mut refusals = 0;
        for leaf in differences.iter().map(|it| it.leaf) {
            if refusals >= MOST_REFUSALS || !self.fetch_leaf(from, leaf).await? {
                given.remove(leaf.number());
                refusals += 1;
            }
        }
        let after = self.ask_about(from).await;
        let is_same_vnode = after.is_ok_and(|after| after.vnode == source.vnode);
        Ok(if is_same_vnode { given } else { Leaves::new() })
    }

    /// Merges what a source holds in one leaf. Returns whether all of it could be read and merged.
    async fn fetch_leaf(&self, from: NodeId, leaf: Leaf) -> Result<bool, ReplicaError> {
        let partitions = self.copy.placement.partitions();
        let mut next = Some(self.start_of(leaf));
        while let Some(after) = next {
            let question = ScanStates {
                after,
                limit_bytes: self.page_bytes,
                ..ScanStates::default()
            };
            let page = self.before_damage(from, question).await.ok().flatten();
            let Some(page) = page.filter(|page| page.serving) else {
                return Ok(false);
            };
            let too_large = self.merge_states(&page.states).await?;
            self.throttle.spend(page.bytes()).await;
            if too_large.contains(leaf.number()) {
                return Ok(false);
            }
            next = page
                .last
                .filter(|last| Leaf::of_stored_key(partitions, last) == Some(leaf));
        }
        Ok(true)
    }
}

/// Returns the leaves that are in at least `count` of these sets.
fn in_at_least(count: usize, sets: &[Leaves]) -> Leaves {
    // The leaves that are in at least one of the sets so far, in at least two, and so on.
    let mut levels = vec![Leaves::new(); count];
    for set in sets {
        let mut rising = set.clone();
        for level in &mut levels {
            let again = &*level & &rising;
            *level |= rising;
            rising = again;
        }
    }
    levels.pop().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_leaf_may_be_proven_by_other_owners() {
        let sets = [[1, 2, 3], [1, 2, 4], [1, 4, 5]].map(Leaves::from);
        let found = [1, 2, 3, 4].map(|count| Vec::from_iter(in_at_least(count, &sets)));
        assert_eq!(found, [vec![1, 2, 3, 4, 5], vec![1, 2, 4], vec![1], vec![]]);
    }
}
