//! The driver of one exchange: carries out its steps, here and at the other owner.
//!
//! Invariants: a state is merged within [`PATIENCE`] of being read, so that the removal of tombstones knows when no old
//! state can arrive any more. A tombstone that is due for removal is not copied back to a replica that has already
//! removed it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_replica::hash_tree::{Block, Leaf, LeafKeys, Leaves, MOST_OF_PART, PartRange, Way};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError};
use annulus_ring::{NodeId, PartitionId, Placement};
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::exchange::{Exchange, KeyMove, Name, Outcome, Pair, RoundLimit, Step, way_of};
use super::metrics::{AntiEntropyMetrics, WayLabels};
use super::parts::{Ahead, Parts};
use crate::overload::Throttle;
use crate::parts::NodeParts;
use crate::peer::{PeerFailure, Peers};

/// Timeout for one request to the other owner, or for one repair.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// Number of keys that are repaired concurrently.
const MOVES_AT_ONCE: usize = 8;

/// Approximate bytes of a message in addition to the state that it carries.
const MOVE_BYTES: usize = 64;

/// Why a comparison ended early. Repairs made until then remain.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonError {
    #[error("this node's replica: {0}")]
    Here(#[from] ReplicaError),
    #[error("the other owner's replica: {0}")]
    There(#[from] PeerFailure),
    #[error("this node's replica: {0}")]
    Refused(#[from] RequestError),
    #[error("a read of this node's replica took too long")]
    Slow,
    #[error("the other owner's disk has no free space for values")]
    FullThere,
}

impl ComparisonError {
    /// Returns whether the two states of a key are too large to be merged.
    fn is_too_large(&self) -> bool {
        match self {
            Self::Here(error) => error.code() == ErrorCode::TooLarge,
            Self::There(PeerFailure::Refused(error)) => error.code == ErrorCode::TooLarge,
            _ => false,
        }
    }
}

/// Purpose of a comparison, which decides what is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To keep the replicas of owners equal.
    Upkeep {
        /// Whether the owners can remove tombstones now. Then those that are due for it are not copied.
        is_reaping: bool,
    },
    /// To make a joining replica equal to its source, including tombstones that are due for removal.
    Join,
    /// To make sure that the other replica lacks nothing before this one is given up. Nothing is copied in the other
    /// direction.
    Leave,
}

/// Which side has refused a value during a comparison, because its disk is too full. No further values are sent in vain
/// then: that could take hours, in which this node compares nothing else.
#[derive(Default)]
struct Full {
    here: AtomicBool,
    there: AtomicBool,
}

/// How far a comparison has got in leaves with very many keys.
struct Crowded {
    /// See [`RoundLimit::keys_of_leaf`].
    most_keys: usize,
    /// The parts that differed in the latest first look.
    suspect: Ahead,
    /// The parts that no look has covered yet, of leaves that were begun.
    rests: Ahead,
}

/// A comparison of two replicas of a partition.
pub struct Comparison<'a, T> {
    pub parts: &'a NodeParts,
    pub partition: PartitionId,
    pub peer: NodeId,
    pub purpose: Purpose,
    pub placement: Arc<Placement>,
    /// The other nodes. Requests for a move carry its id.
    pub peers: &'a Peers,
    /// Limits the rate of all messages.
    pub throttle: &'a T,
    pub metrics: &'a AntiEntropyMetrics,
    /// Gathers the leaves that can't be made equal, which then count as equal; `None`: they stay differences.
    pub left_out: Option<&'a Mutex<Leaves>>,
}

impl<T: Throttle> Comparison<'_, T> {
    /// Compares the replicas from the leaf with the number `first` on, and repairs the differences.
    ///
    /// After each step, `note` gets the number of the first leaf that no finished round has covered, and what was found
    /// so far.
    pub async fn run(
        &self,
        first: u32,
        mut note: impl FnMut(u32, Outcome),
        (limit, confirm_after): (RoundLimit, Duration),
    ) -> Result<Outcome, ComparisonError> {
        let (exchange, mut step) = Exchange::begin(limit, confirm_after);
        let exchange = exchange.starting_at(first);
        let mut exchange = exchange.by_ballot_in(self.parts.keyspaces.strong());
        // No writes are being sent to a replica that is given up, so whatever only it has must be copied to the others.
        if self.purpose == Purpose::Leave {
            exchange = exchange.at_once();
        }
        let full = Full::default();
        let mut crowded = Crowded {
            most_keys: limit.keys_of_leaf,
            suspect: Ahead::new(),
            rests: Ahead::new(),
        };
        loop {
            step = match step {
                Step::Compare(blocks) => self.compare(&mut exchange, blocks).await?,
                Step::List(leaves) => self.list(&mut exchange, leaves, &mut crowded).await?,
                Step::Wait(pause) => {
                    sleep(pause).await;
                    exchange.waited()
                }
                Step::Move(moves) => exchange.moved(self.move_keys(moves, &full).await),
                Step::End(outcome) => return Ok(outcome),
            };
            let (next_leaf, found) = exchange.so_far();
            note(next_leaf, found);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.parts.clock.now() + PATIENCE
    }

    async fn compare(
        &self,
        exchange: &mut Exchange,
        blocks: Vec<Block>,
    ) -> Result<Step, ComparisonError> {
        let (peers, replica, partition) = (self.peers, &self.parts.replica, self.partition);
        let unless = if blocks == [Block::ROOT] {
            Some(here(self.deadline(), replica.tree_root(partition)).await?)
        } else {
            None
        };
        let (epoch, deadline) = (self.placement.epoch(), self.deadline());
        let peer = peers.to(self.peer, epoch, deadline);
        let asked = peer.tree_blocks(partition, &blocks, unless);
        let theirs = asked.await?;
        self.pay(theirs.bytes).await;
        self.metrics.blocks.inc_by(blocks.len() as u64);
        let Some(theirs) = theirs.answer else {
            return Ok(exchange.same_roots());
        };
        let mine = here(self.deadline(), replica.tree_blocks(partition, blocks)).await?;
        Ok(exchange.compared(&mine, &theirs))
    }

    /// Lists the keys of these leaves on both sides.
    async fn list(
        &self,
        exchange: &mut Exchange,
        leaves: Vec<Leaf>,
        crowded: &mut Crowded,
    ) -> Result<Step, ComparisonError> {
        let (peers, replica, partition) = (self.peers, &self.parts.replica, self.partition);
        let (epoch, deadline) = (self.placement.epoch(), self.deadline());
        let peer = peers.to(self.peer, epoch, deadline);
        let asked = peer.leaf_keys(partition, &leaves);
        let theirs = asked.await?;
        self.pay(theirs.bytes).await;
        let mine = replica.leaf_keys(self.placement.partitions(), partition, leaves);
        let mut mine = here(self.deadline(), mine).await?;
        let mut theirs = theirs.answer;
        let is_again = exchange.looks_again();
        let mut begun = std::mem::take(&mut crowded.suspect);
        if !is_again {
            begun = std::mem::take(&mut crowded.rests);
        }
        for (mine, theirs) in mine.iter_mut().zip(&mut theirs) {
            let is_intact = mine.keys.is_some() && theirs.keys.is_some();
            if is_intact && (mine.is_crowded || theirs.is_crowded) {
                let leaf = mine.leaf;
                let mut parts = Parts::begin(leaf, begun.remove(&leaf), crowded.most_keys);
                self.list_by_parts(&mut parts).await?;
                crowded.suspect.insert(leaf, parts.differing());
                if !is_again && let Some(rest) = parts.take_rest() {
                    crowded.rests.insert(leaf, rest);
                    exchange.continue_later(leaf);
                }
                (*mine, *theirs) = parts.into_lists();
            }
            self.leave_out_if_unfit(mine, theirs);
        }
        Ok(exchange.listed(self.wanted(mine), self.wanted(theirs)))
    }

    /// Empties the lists of a leaf that is left out, or has to be. A joining replica with damage of its own begins again.
    fn leave_out_if_unfit(&self, mine: &mut LeafKeys, theirs: &mut LeafKeys) {
        let Some(mut left_out) = self.left_out.map(Mutex::lock) else {
            return;
        };
        if theirs.keys.is_none() || (mine.keys.is_none() && self.purpose == Purpose::Leave) {
            left_out.insert(mine.leaf.number());
        }
        if left_out.contains(mine.leaf.number()) {
            for side in [mine, theirs] {
                (side.keys, side.is_crowded) = (Some(Vec::new()), false);
            }
        }
    }

    /// Lists what differs in a leaf with very many keys, such as the members of one set.
    async fn list_by_parts(&self, parts: &mut Parts) -> Result<(), ComparisonError> {
        let (peers, replica, partition) = (self.peers, &self.parts.replica, self.partition);
        let (epoch, partitions) = (self.placement.epoch(), self.placement.partitions());
        let strong = self.parts.keyspaces.strong();
        let matters = |name: &Name, pair: &Pair| {
            let is_left_behind =
                self.purpose == Purpose::Leave && way_of(name, pair, &strong) == Way::Pull;
            !is_left_behind && !self.parts.keyspaces.is_deleted(&name.0)
        };
        while let Some(range) = parts.next() {
            let mine = replica.leaf_part(partitions, partition, &range, MOST_OF_PART);
            let mine = here(self.deadline(), mine).await?;
            let through = mine.last.clone().or_else(|| range.through.clone());
            let range = PartRange { through, ..range };
            let peer = peers.to(self.peer, epoch, self.deadline());
            let theirs = peer.leaf_part(partition, &range, mine.sum);
            let theirs = theirs.await?;
            self.pay(theirs.bytes).await;
            parts.compared(mine, theirs.answer, matters);
        }
        Ok(())
    }

    /// Leaves out the keys of deleted keyspaces. Each owner removes those by itself, so until all have, they are no
    /// difference.
    fn wanted(&self, mut leaves: Vec<LeafKeys>) -> Vec<LeafKeys> {
        for keys in leaves.iter_mut().filter_map(|leaf| leaf.keys.as_mut()) {
            keys.retain(|key| !self.parts.keyspaces.is_deleted(&key.keyspace));
        }
        leaves
    }

    /// Repairs keys, and returns how many could not be repaired.
    async fn move_keys(&self, moves: Vec<KeyMove>, full: &Full) -> usize {
        let results = stream::iter(moves)
            .map(|each| async move {
                let moved = self.move_key(&each, full).await;
                moved.inspect_err(|error| {
                    let KeyMove { keyspace, key, .. } = each;
                    tracing::debug!(%keyspace, ?key, %error, "a key could not be repaired");
                })
            })
            .buffer_unordered(MOVES_AT_ONCE);
        let failed = results.filter(|moved| futures::future::ready(moved.is_err()));
        failed.count().await
    }

    async fn move_key(&self, each: &KeyMove, full: &Full) -> Result<(), ComparisonError> {
        let keyspace = self.parts.keyspaces.get(&each.keyspace)?;
        let address = KeyAddress::of(&self.placement, keyspace, each.key.clone())
            .with_member(each.member.clone());
        let changed = self.copy(&address, each, full).await.inspect_err(|error| {
            if let Some(left_out) = self.left_out.filter(|_| error.is_too_large()) {
                left_out.lock().insert(address.leaf().number());
            }
        })?;
        let way = match each.way {
            Way::Pull => "pull",
            Way::Push => "push",
            Way::Both => "both",
        };
        self.metrics.keys.get_or_create(&WayLabels { way }).inc();
        if !changed {
            self.metrics.needless.inc();
        }
        Ok(())
    }

    /// Copies a key's state in the directions that it needs. Returns whether that changed anything.
    async fn copy(
        &self,
        address: &KeyAddress,
        each: &KeyMove,
        full: &Full,
    ) -> Result<bool, ComparisonError> {
        let mut changed = false;
        if each.way != Way::Push && self.purpose != Purpose::Leave {
            changed |= self.pull(address, each.is_absent, &full.here).await?;
        }
        if each.way != Way::Pull {
            changed |= self.push(address, each.is_absent, &full.there).await?;
        }
        Ok(changed)
    }

    /// Merges the other owner's state of a key into this node's. Returns whether that changed anything.
    async fn pull(
        &self,
        address: &KeyAddress,
        is_absent: bool,
        is_full: &AtomicBool,
    ) -> Result<bool, ComparisonError> {
        // The state of a key that this node has may be a tombstone, which makes room.
        if is_absent && is_full.load(Ordering::Relaxed) {
            return Err(ReplicaError::DiskFull.into());
        }
        let (epoch, deadline) = (self.placement.epoch(), self.deadline());
        let peer = self.peers.to(self.peer, epoch, deadline);
        let Some(state) = peer.read(address).await? else {
            return Ok(false); // gone since it was listed
        };
        if is_absent && self.is_being_reaped(address, &state) {
            return Ok(false);
        }
        let bytes = MOVE_BYTES + state.value_bytes();
        if state.value_bytes() > 0 && !self.parts.replica.has_room_for_background() {
            is_full.store(true, Ordering::Relaxed);
            self.pay(bytes).await;
            return Err(ReplicaError::DiskFull.into());
        }
        if mistake::is_made(Mistake::ExchangeMints) {
            self.mint_pulled(address, &state).await;
        }
        let merge = Merge {
            address: address.clone(),
            state,
            deadline,
            fence: epoch,
        };
        let merged = self.parts.replica.merge(merge).await;
        self.pay(bytes).await;
        Ok(merged?.changed)
    }

    /// Merges this node's state of a key into the other owner's. Returns whether that changed anything.
    async fn push(
        &self,
        address: &KeyAddress,
        is_absent: bool,
        is_full: &AtomicBool,
    ) -> Result<bool, ComparisonError> {
        let (epoch, deadline) = (self.placement.epoch(), self.deadline());
        let Some(state) = here(deadline, self.parts.replica.read(address)).await? else {
            return Ok(false); // gone since it was listed
        };
        if is_absent && self.is_being_reaped(address, &state) {
            return Ok(false);
        }
        if state.value_bytes() > 0 && is_full.load(Ordering::Relaxed) {
            return Err(ComparisonError::FullThere);
        }
        let state = state.encode();
        let bytes = MOVE_BYTES + state.len();
        let repaired = self
            .peers
            .to(self.peer, epoch, deadline)
            .repair(address, state)
            .await;
        if matches!(&repaired, Err(PeerFailure::Refused(why)) if why.code == ErrorCode::DiskFull) {
            is_full.store(true, Ordering::Relaxed);
        }
        self.pay(bytes).await;
        Ok(repaired?)
    }

    /// Returns whether the state is a tombstone that is just being removed. If it was copied back, it would have to be
    /// removed again. The owner that still has it notices, and finishes the removal. Tombstones that are kept for
    /// other sites may stay for long, so all owners need them. So may that of a collection, which stays as long as any
    /// record of a member: an owner without it would keep the deleted members, and that would keep the tombstone.
    fn is_being_reaped(&self, address: &KeyAddress, state: &KeyState) -> bool {
        let now_ms = self.parts.clock.wall_ms();
        let leaves = self.purpose == Purpose::Upkeep { is_reaping: true }
            && !address.may_have_members()
            && self.parts.site_notes.obstacle(address.keyspace()).is_none()
            && self.parts.replica.tombstone_rule().is_due(state, now_ms);
        if leaves {
            self.metrics.left_to_reaping.inc();
        }
        leaves
    }

    async fn pay(&self, bytes: usize) {
        self.metrics.bytes.inc_by(bytes as u64);
        self.throttle.spend(bytes).await;
    }
}

async fn here<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, ReplicaError>>,
) -> Result<T, ComparisonError> {
    let done = timeout_at(deadline, work).await;
    Ok(done.map_err(|_| ComparisonError::Slow)??)
}
