//! Reads past the records that a source can't read.
//!
//! Damage often shows only when a copy is read in full, because another one was lost. The tree is stored apart from the
//! records. If a leaf has the same sum on both nodes, a third owner has given this node the very states that the source
//! holds there. Any other leaf that can't be read is unproven: the source may be the last owner of an acknowledged write.

use annulus_proto::model::ErrorCode;
use annulus_proto::peer::v1::ScanStates;
use annulus_replica::hash_tree::{Block, Child, Leaf, Leaves, leaves_from};
use annulus_replica::replica::{Horizons, StatesPage};
use annulus_ring::NodeId;
use bytes::Bytes;

use super::CopyFetcher;
use super::fetch::PAGE_TIMEOUT;
use crate::overload::Throttle;
use crate::peer::PeerFailure;

/// Factor by which a page that reaches into damage is made smaller.
const SMALLER_BY: u64 = 32;

/// A leaf in which a source differs from this node.
pub(super) struct Difference {
    pub(super) leaf: Leaf,
    /// Number of records that the source has there, beyond the number that this node has.
    pub(super) more_records: u32,
}

impl<T: Throttle> CopyFetcher<'_, T> {
    /// Returns what takes the place of a page that the source has refused: a page that ends before the damage, or one
    /// without states that skips what is equal or unproven. `None`: damage was not the reason, or a request failed.
    pub(super) async fn detour(&self, from: NodeId, refused: ScanStates) -> Option<StatesPage> {
        // Of the vnodes that say that they don't serve, only those that have met damage show their tree.
        let mut source = self.ask_about(from).await.ok().filter(|it| !it.serving)?;
        let here = Leaf::of_stored_key(self.copy.placement.partitions(), &refused.after);
        let rest = leaves_from(here.map_or(0, Leaf::number));
        let last = match self.differences(from, &rest, 1).await?.pop() {
            None => None,
            Some(next) if self.start_of(next.leaf) > refused.after => {
                Some(self.start_of(next.leaf))
            }
            Some(Difference { leaf, .. }) => {
                if let Some(page) = self.before_damage(from, refused).await.ok()? {
                    return Some(page);
                }
                source.unproven.insert(leaf.number());
                Leaf::new(leaf.number() + 1).map(|next| self.start_of(next))
            }
        };
        let is_same_vnode = self.ask_about(from).await.ok()?.vnode == source.vnode;
        is_same_vnode.then_some(StatesPage {
            serving: true,
            last,
            // The page does not show that the source lacks the keys that it skips.
            horizons: Horizons::new(),
            ..source
        })
    }

    /// Requests ever smaller pages, until one ends before the damage; `None`: the very next record can't be read.
    pub(super) async fn before_damage(
        &self,
        from: NodeId,
        mut question: ScanStates,
    ) -> Result<Option<StatesPage>, PeerFailure> {
        loop {
            question.limit_bytes = question.limit_bytes.div_ceil(SMALLER_BY);
            match self.ask(from, question.clone()).await {
                Err(failure) if may_be_damage(&failure) && question.limit_bytes > 1 => {}
                Err(failure) if may_be_damage(&failure) => return Ok(None),
                answer => return answer.map(Some),
            }
        }
    }

    /// Returns the place in the stored keys just before the records of a leaf.
    pub(super) fn start_of(&self, leaf: Leaf) -> Bytes {
        let range = leaf.range(self.copy.placement.partitions(), self.copy.partition);
        range.start.into()
    }

    /// Returns the first of these leaves in which the trees differ, `most` at most. `None`: a tree can't be read.
    pub(super) async fn differences(
        &self,
        from: NodeId,
        within: &Leaves,
        most: usize,
    ) -> Option<Vec<Difference>> {
        let (partition, epoch) = (self.copy.partition, self.copy.placement.epoch());
        let (mut blocks, mut found) = (vec![Block::ROOT], Vec::new());
        while found.len() < most
            && let Some(block) = blocks.pop()
        {
            let (asked, deadline) = ([block], self.parts.clock.now() + PAGE_TIMEOUT);
            let source = self.peers.to(from, epoch, deadline);
            let theirs = source.tree_blocks(partition, &asked, None).await.ok()?;
            let theirs = theirs.answer?.pop()?;
            let own = self.parts.replica.tree_block_so_far(partition, block);
            let (own, mut below) = (own.await.ok()?, Vec::new());
            for slot in own.differing(&theirs) {
                let more_records = theirs.at(slot).keys.saturating_sub(own.at(slot).keys);
                match block.child(slot) {
                    child if within.range_cardinality(child.leaves()) == 0 => {}
                    Child::Block(child) => below.push(child),
                    Child::Leaf(leaf) => found.push(Difference { leaf, more_records }),
                }
            }
            blocks.extend(below.into_iter().rev());
        }
        found.truncate(most);
        Some(found)
    }
}

/// Returns whether a source's damage may be the reason for a failed request.
pub(super) fn may_be_damage(failure: &PeerFailure) -> bool {
    matches!(failure, PeerFailure::Refused(error) if error.code == ErrorCode::Unavailable)
}
