//! Copies another node's states of a partition into this node's replica, page by page.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::ErrorCode;
use annulus_proto::peer::v1::ScanStates;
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
use super::around_damage::Detour;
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
    /// Everything was copied.
    All,
    /// The copy was interrupted, for this reason.
    Part(String),
    /// Damage in the source stops the copy, for this reason. A person may have to act.
    Blocked(String),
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
            let page = self.page_of(from, question(after), answer, rebuilding);
            let mut page = match page.await? {
                Ok(page) => page,
                Err(end) => return Ok(end),
            };
            if !rebuilding.accepts(page.serving) {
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

    /// Returns the page in a node's answer, or else the one that leads around its damage. The inner error ends the copy.
    async fn page_of(
        &self,
        from: NodeId,
        question: ScanStates,
        answer: Result<StatesPage, PeerFailure>,
        rebuilding: &Rebuilding,
    ) -> Result<Result<StatesPage, Fetched>, ReplicaError> {
        if matches!(&answer, Err(PeerFailure::Refused(error)) if error.code == ErrorCode::Unavailable)
        {
            match self.detour(from, question.clone()).await {
                Some(Detour::Page(page)) => return Ok(Ok(page)),
                Some(Detour::Blocked) => {
                    self.read_others_again(rebuilding, question).await?;
                    let why = format!(
                        "node {from} has damaged records, and no other owner has given the same ones"
                    );
                    return Ok(Err(Fetched::Blocked(why)));
                }
                None => {}
            }
        }
        Ok(answer.map_err(|failure| Fetched::Part(failure.to_string())))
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

    /// Merges a page's states. When this succeeds, all of them are in the log. They are on disk once the copy's progress
    /// is recorded, which has to come before anything relies on them.
    pub(super) async fn merge_page(&self, page: &StatesPage) -> Result<Page, ReplicaError> {
        let merges: Vec<_> = page.states.iter().map(|it| self.merge(it)).collect();
        let merged = stream::iter(merges).buffer_unordered(MERGES_AT_ONCE);
        let () = merged.try_collect().await?;
        Ok(Page {
            vnode: page.vnode,
            serving: page.serving,
            began_empty: page.began_empty,
            last: page.last.clone(),
            keys: page.states.len() as u64,
            bytes: page.bytes() as u64,
        })
    }

    async fn merge(&self, stored: &StoredState) -> Result<(), ReplicaError> {
        if self.parts.keyspaces.is_deleted(&stored.keyspace) {
            return Ok(()); // the other node has yet to remove it
        }
        let partition = self.copy.partition;
        let not_taken = |detail: String| ReplicaError::NotTaken { partition, detail };
        let keyspace = self.parts.keyspaces.get(&stored.keyspace);
        let keyspace = unsynced(keyspace.map_err(|error| not_taken(error.to_string()))?);
        let state =
            KeyState::decode(&stored.state).map_err(|error| not_taken(error.to_string()))?;
        let address = KeyAddress::of(&self.copy.placement, keyspace, stored.key.clone())
            .with_member(stored.member.clone());
        if address.partition() != partition {
            return Err(not_taken(format!("{} belongs to another", stored.key)));
        }
        let merge = Merge {
            address,
            state,
            deadline: self.parts.clock.now() + PAGE_TIMEOUT,
            fence: self.copy.placement.epoch(),
        };
        match self.parts.replica.merge(merge).await {
            // The key can't be left out: the source may be the only other owner that has an acknowledged value.
            Err(error @ ReplicaError::TooLarge { .. }) => {
                let StoredState { keyspace, key, .. } = stored;
                Err(not_taken(format!(
                    "key {key} of keyspace {keyspace}: {error}"
                )))
            }
            merged => merged.map(drop),
        }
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
