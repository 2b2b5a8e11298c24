//! Reads past the records that a source can't read, where its hash tree shows that this node has them already.
//!
//! Damage often shows only when a copy is read in full, because another one was lost. The tree is stored apart from the
//! records. If a leaf has the same sum on both nodes, a third owner has given this node the very states that the source
//! holds there. Any other leaf has to be read: the source may be the last owner of an acknowledged write.

use annulus_proto::peer::v1::ScanStates;
use annulus_replica::hash_tree::{Block, Child, Leaf};
use annulus_replica::replica::{Rebuilding, ReplicaError, StatesPage};
use annulus_ring::NodeId;
use bytes::Bytes;

use super::CopyFetcher;
use super::fetch::PAGE_TIMEOUT;
use crate::overload::Throttle;

/// Factor by which a page that reaches into damage is made smaller.
const SMALLER_BY: u64 = 32;

/// What takes the place of a page that a source has refused because of damage.
pub(super) enum Detour {
    /// A page that ends before the damage; or one without states, which skips what is equal.
    Page(StatesPage),
    /// Nothing: the next record can't be read, and its leaf differs.
    Blocked,
}

/// The rest of a source's data, compared with this node's.
enum Rest {
    Same,
    /// The first leaf that differs begins at this place of the stored keys.
    DiffersFrom(Bytes),
}

impl<T: Throttle> CopyFetcher<'_, T> {
    /// Looks for a way past a page that the source has refused. `None`: damage was not the reason, or a request failed.
    pub(super) async fn detour(&self, from: NodeId, mut refused: ScanStates) -> Option<Detour> {
        // Of the vnodes that say that they don't serve, only those that have met damage show their tree.
        let source = self.ask_about(from).await.ok().filter(|it| !it.serving)?;
        let last = match self.compare_rest(from, &refused.after).await? {
            Rest::Same => None,
            Rest::DiffersFrom(start) if start > refused.after => Some(start),
            Rest::DiffersFrom(_) => {
                while refused.limit_bytes > 1 {
                    refused.limit_bytes = refused.limit_bytes.div_ceil(SMALLER_BY);
                    if let Ok(page) = self.ask(from, refused.clone()).await {
                        return Some(Detour::Page(page));
                    }
                }
                return Some(Detour::Blocked);
            }
        };
        let is_same_vnode = self.ask_about(from).await.ok()?.vnode == source.vnode;
        is_same_vnode.then_some(Detour::Page(StatesPage {
            serving: true,
            last,
            ..source
        }))
    }

    /// Reads the place where a source is blocked once more from those that were read to their end. Hints may have brought
    /// them the missing states since.
    pub(super) async fn read_others_again(
        &self,
        rebuilding: &Rebuilding,
        mut place: ScanStates,
    ) -> Result<(), ReplicaError> {
        place.limit_bytes = self.page_bytes.div_ceil(SMALLER_BY);
        for other in rebuilding.sources.keys() {
            if rebuilding.is_proven(*other)
                && let Ok(page) = self.ask(*other, place.clone()).await
                && page.serving
            {
                self.merge_page(&page).await?;
                self.throttle.spend(page.bytes()).await;
            }
        }
        Ok(())
    }

    /// Compares the leaves that may hold keys after this one, in their order. `None`: a tree can't be read.
    async fn compare_rest(&self, from: NodeId, after: &[u8]) -> Option<Rest> {
        let (peers, replica, placement) = (self.peers, &self.parts.replica, &self.copy.placement);
        let (partition, epoch) = (self.copy.partition, placement.epoch());
        let range = |leaf: Leaf| leaf.range(placement.partitions(), partition);
        let is_ahead = |child: &Child| {
            range(child.last_leaf())
                .end
                .is_none_or(|end| after < &end[..])
        };
        let mut differing = vec![Child::Block(Block::ROOT)];
        while let Some(child) = differing.pop() {
            let block = match child {
                Child::Leaf(leaf) => return Some(Rest::DiffersFrom(range(leaf).start.into())),
                Child::Block(block) => block,
            };
            let (blocks, deadline) = ([block], self.parts.clock.now() + PAGE_TIMEOUT);
            let source = peers.to(from, epoch, deadline);
            let theirs = source.tree_blocks(partition, &blocks, None);
            let theirs = theirs.await.ok()?.answer?.pop()?;
            let own = replica.tree_block_so_far(partition, block).await.ok()?;
            let children = own.differing(&theirs).map(|slot| block.child(slot));
            let children: Vec<_> = children.filter(is_ahead).collect();
            differing.extend(children.into_iter().rev());
        }
        Some(Rest::Same)
    }
}
