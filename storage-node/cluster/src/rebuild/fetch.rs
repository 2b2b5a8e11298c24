//! Copies another node's states of a partition into this node's replica, page by page.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::peer::v1::ScanStates;
use annulus_replica::hash_tree::Leaves;
use annulus_replica::keyspace::{Durability, Keyspace};
use annulus_replica::replica::{
    KeyAddress, Merge, Origin, Page, Rebuilding, ReplicaError, StatesPage, StoredState,
};
use annulus_ring::NodeId;
use bytes::Bytes;
use futures::future::{OptionFuture, join3};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use prometheus_client::metrics::counter::Counter;

use super::CopyId;
use super::around_damage::may_be_damage;
use crate::membership::wire;
use crate::overload::Throttle;
use crate::parts::NodeParts;
use crate::peer::{PeerFailure, Peers};

/// Timeout for one page, and for merging its states.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of states that are merged concurrently. One group commit writes them together.
const MERGES_AT_ONCE: usize = 64;

/// Fills one replica of this node with the states of other nodes.
#[derive(Debug)]
pub struct CopyFetcher<'a, T> {
    pub parts: &'a NodeParts,
    pub copy: &'a CopyId,
    /// The other nodes. Requests for a move carry its id.
    pub peers: &'a Peers,
    /// Limits the rate of pages, and their size.
    pub throttle: &'a T,
    /// Most bytes of states in one page.
    pub page_bytes: u64,
    /// Counters of the keys and bytes that were copied.
    pub counters: (&'a Counter, &'a Counter),
}

/// How far a copy from one node came. Its progress is kept, and the next attempt continues from there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fetched {
    /// Everything was copied, or is noted as unproven.
    All,
    /// The copy was interrupted, for this reason.
    Part(String),
}

impl<T: Throttle> CopyFetcher<'_, T> {
    /// Copies a node's states from where the last attempt stopped, until there are no more or that node fails. An error
    /// means that this node itself failed.
    pub async fn fetch(
        &self,
        from: NodeId,
        rebuilding: &mut Rebuilding,
    ) -> Result<Fetched, ReplicaError> {
        let (replica, copy, own) = (&self.parts.replica, self.copy, self.parts.placement.node());
        let older_owner = (rebuilding.origin == Origin::Older).then_some(own);
        let question = |after: Bytes| ScanStates {
            after,
            limit_bytes: self.throttle.page_bytes(self.page_bytes),
            older_owner: older_owner.map_or_default(wire::node),
            ..ScanStates::default()
        };
        let page_after = |after| self.ask(from, question(after));
        let mut ahead = None;
        while !rebuilding.is_read(from) {
            if !replica.has_room_for_background() {
                // It continues once there is free space again.
                return Ok(Fetched::Part(
                    "this node's disk has no free space for it".into(),
                ));
            }
            let after = rebuilding.position(from).unwrap_or_default();
            let answer = match ahead.take() {
                Some(answer) => answer,
                None => page_after(after.clone()).await,
            };
            let mut page = match self.page_of(from, question(after.clone()), answer).await {
                Ok(page) => page,
                Err(failure) => return Ok(Fetched::Part(failure.to_string())),
            };
            if rebuilding.accepts(page.serving) {
                self.apply_horizons((from, after), &mut page, rebuilding)
                    .await?;
            } else {
                page.states.clear();
            }
            // The merge, the rate limit and the next request run concurrently. One after the other, both nodes would be
            // slower than the rate allows.
            let (taken, (), next) = join3(
                self.merge_page(&page),
                self.throttle.spend(page.bytes()),
                OptionFuture::from(page.last.clone().map(page_after)),
            )
            .await;
            let mut taken = taken?;
            if taken.serving && rebuilding.may_begin_empty() {
                // A source that began empty has nothing of the earlier owners either: it counts like a new one.
                match self.ask_about(from).await {
                    Ok(source) => taken.serving = !source.began_empty,
                    Err(failure) => return Ok(Fetched::Part(failure.to_string())),
                }
            }
            ahead = next;
            let counted = rebuilding.take(from, &taken);
            let kept = rebuilding.clone();
            replica.fill(copy.partition, copy.incarnation, kept).await?;
            if !counted {
                let why = format!("node {from} does not hold what it once held");
                return Ok(Fetched::Part(why));
            }
            let (keys, bytes) = self.counters;
            keys.inc_by(taken.keys);
            bytes.inc_by(taken.bytes);
        }
        Ok(Fetched::All)
    }

    /// Returns the page in a node's answer, or else the one that leads around its damage.
    async fn page_of(
        &self,
        from: NodeId,
        question: ScanStates,
        answer: Result<StatesPage, PeerFailure>,
    ) -> Result<StatesPage, PeerFailure> {
        match answer {
            Err(failure) if may_be_damage(&failure) => {
                self.detour(from, question).await.ok_or(failure)
            }
            answer => answer,
        }
    }

    /// Requests only what a node says about its vnode, without states.
    pub async fn ask_about(&self, from: NodeId) -> Result<StatesPage, PeerFailure> {
        self.ask(from, ScanStates::default()).await
    }

    pub(super) async fn ask(
        &self,
        from: NodeId,
        mut question: ScanStates,
    ) -> Result<StatesPage, PeerFailure> {
        question.partition = self.copy.partition.0.into();
        let deadline = self.parts.clock.now() + PAGE_TIMEOUT;
        let epoch = self.copy.placement.epoch();
        self.peers.to(from, epoch, deadline).states(question).await
    }

    /// Merges a page's states, and notes the leaves that it does not prove. The states are on disk once the copy's progress
    /// is recorded, which has to come before anything relies on them.
    async fn merge_page(&self, page: &StatesPage) -> Result<Page, ReplicaError> {
        let (replica, copy) = (&self.parts.replica, self.copy);
        let unproven = self.merge_states(&page.states).await? | &page.unproven;
        replica
            .doubt_leaves(copy.partition, copy.incarnation, unproven)
            .await?;
        Ok(Page {
            vnode: page.vnode,
            serving: page.serving,
            began_empty: page.began_empty,
            last: page.last.clone(),
            keys: page.states.len() as u64,
            bytes: page.bytes() as u64,
        })
    }

    /// Merges states into the log. Returns the leaves of those keys that would grow too large, and are left as they are.
    pub(super) async fn merge_states(
        &self,
        states: &[StoredState],
    ) -> Result<Leaves, ReplicaError> {
        let merges: Vec<_> = states.iter().map(|it| self.merge(it)).collect();
        let merged = stream::iter(merges).buffer_unordered(MERGES_AT_ONCE);
        let too_large: Vec<Option<u32>> = merged.try_collect().await?;
        Ok(too_large.into_iter().flatten().collect())
    }

    async fn merge(&self, stored: &StoredState) -> Result<Option<u32>, ReplicaError> {
        if self.parts.keyspaces.is_deleted(&stored.keyspace) {
            return Ok(None); // the other node has yet to remove it
        }
        let address = self.address(stored)?;
        let leaf = address.leaf().number();
        let merge = Merge {
            address,
            state: KeyState::decode(&stored.state).map_err(|error| self.not_taken(error))?,
            deadline: self.parts.clock.now() + PAGE_TIMEOUT,
            fence: self.copy.placement.epoch(),
        };
        match self.parts.replica.merge(merge).await {
            Err(ReplicaError::TooLarge { .. }) => Ok(Some(leaf)),
            merged => merged.map(|_| None),
        }
    }

    pub(super) fn address(&self, stored: &StoredState) -> Result<KeyAddress, ReplicaError> {
        let keyspace = self.parts.keyspaces.get(&stored.keyspace);
        let keyspace = unsynced(keyspace.map_err(|error| self.not_taken(error))?);
        let address = KeyAddress::of(&self.copy.placement, keyspace, stored.key.clone());
        if address.partition() != self.copy.partition {
            return Err(self.not_taken(format!("{} belongs to another", stored.key)));
        }
        Ok(address.with_member(stored.member.clone()))
    }

    fn not_taken(&self, why: impl Display) -> ReplicaError {
        let (partition, detail) = (self.copy.partition, why.to_string());
        ReplicaError::NotTaken { partition, detail }
    }
}

/// Returns the rules under which copied states need no fsync of their own. Clients' writes would wait for each of these.
///
/// A client's write that finds such a state still gets its fsync, but a vote would not. So `strong` keys keep theirs.
fn unsynced(keyspace: Arc<Keyspace>) -> Arc<Keyspace> {
    if keyspace.is_strong() {
        return keyspace;
    }
    Arc::new(Keyspace {
        durability: Durability::Async,
        ..Arc::unwrap_or_clone(keyspace)
    })
}
