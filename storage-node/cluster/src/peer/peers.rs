//! The requests that a peer answers, in the node's own types, and what the caller does about differing epochs.
//!
//! - If the peer's placement is newer, it is installed here and the caller gets [`PeerFailure::Stale`]. The caller then
//!   starts over under the new placement, with the state that it has.
//! - If the peer's placement is older, the peer is sent ours and asked once more.
//!
//! A peer of an earlier version refuses requests that it does not know with the code `unsupported`. Callers of new
//! requests take that for an answer, and do what was done before the request existed.

mod channel_calls;
mod keyspace_calls;
mod membership_calls;
mod tree;
mod witness_calls;

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Ancestry, KeyState, RequestId};
use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError, TimeToLive};
use annulus_proto::peer::v1::{
    AskDisk, FindFirstTry, InstallPlacement, LogPositions, Merge, MergeReason, PeerError, Read,
    ReadDigest, ReadDigests, ScanStates, Write, reply, request,
};
use annulus_replica::clock::Clock;
use annulus_replica::disk_meter::DiskReport;
use annulus_replica::replica::{FirstTry, HeadsWanted, KeyAddress, Replica, StatesPage};
use annulus_ring::{MoveId, NodeId, PartitionId, Placement, RingEpoch};
use bytes::Bytes;
use futures::TryFutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use super::latency::PeerLatencies;
use super::quorum_write::{QuorumWrite, Written};
use super::transport::{Call, PeerCallError, Reachability, Replied, Transport};
use super::wire;
use super::witness::Witness;
use crate::placement::PlacementStore;

/// Makes the function that takes the message out of a reply, if the reply is of this kind.
macro_rules! reply_of {
    ($kind:ident) => {
        |reply| match reply {
            annulus_proto::peer::v1::reply::Body::$kind(message) => Some(message),
            _ => None,
        }
    };
}
pub(super) use reply_of;

/// Why a request to a peer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerFailure {
    /// The request was not sent: nothing happened.
    #[error("{0}")]
    NotSent(String),
    /// No usable answer came: the peer may have done what it was asked.
    #[error("{0}")]
    Lost(String),
    /// The peer refused or failed, and reported this error.
    #[error("{0}")]
    Refused(RequestError),
    /// The peer has a newer placement, of this epoch. If the request was a merge, it may have been applied; any other
    /// was not.
    #[error("the placement is older than epoch {0}, which the peer holds")]
    Stale(RingEpoch),
    /// The peer has an older placement and could not be brought up to date: nothing happened.
    #[error("it holds the older placement epoch {0}")]
    Behind(RingEpoch),
}

/// Sends requests to the other nodes. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Peers {
    inner: Arc<Inner>,
    /// The partition move that the requests belong to; `None`: they belong to none.
    session: Option<MoveId>,
}

/// One other node, with the epoch under which it is asked, and the time by which it has to answer.
#[derive(Debug, Clone, Copy)]
pub struct Peer<'a> {
    peers: &'a Peers,
    node: NodeId,
    epoch: RingEpoch,
    pub(crate) deadline: Instant,
}

/// Takes a sample of a peer's latency when it is dropped. Waiting in vain counts too: a call is dropped once another
/// owner has answered, and the slow one would otherwise go on looking fast.
struct Timing<'a> {
    peers: &'a Inner,
    to: NodeId,
    /// Start of the call; `None`: it is not measured.
    asked_at: Option<Instant>,
    /// Whether the call ran to its end. If not, the time is only a lower bound.
    has_ended: bool,
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        let Some(asked_at) = self.asked_at else {
            return;
        };
        let waited = self.peers.clock.now().saturating_duration_since(asked_at);
        let mut latencies = self.peers.latencies.lock();
        if self.has_ended || waited > latencies.mean(self.to) {
            latencies.add(self.to, waited);
        }
    }
}

#[derive(Debug)]
struct Inner {
    transport: Arc<dyn Transport>,
    placement: PlacementStore,
    clock: Arc<dyn Clock>,
    witness: Witness,
    latencies: Mutex<PeerLatencies>,
    /// For each peer, when it was last sent a placement.
    handed_over: Mutex<HashMap<NodeId, Arc<AsyncMutex<Option<Instant>>>>>,
}

impl Peers {
    /// Creates the sender of requests to other nodes, over the given transport.
    pub fn new(
        transport: Arc<dyn Transport>,
        placement: PlacementStore,
        replica: Replica,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let inner = Arc::new(Inner {
            witness: Witness::new(replica, placement.clone()),
            transport,
            placement,
            clock,
            latencies: Mutex::default(),
            handed_over: Mutex::default(),
        });
        let session = None;
        Self { inner, session }
    }

    /// Returns the same peers, with requests that belong to a partition move. Peers refuse them once the move is over.
    #[must_use]
    pub fn in_session(&self, session: MoveId) -> Self {
        Self {
            inner: self.inner.clone(),
            session: Some(session),
        }
    }

    /// Returns one peer, to be asked under this epoch and until this deadline.
    pub fn to(&self, node: NodeId, epoch: RingEpoch, deadline: Instant) -> Peer<'_> {
        Peer {
            peers: self,
            node,
            epoch,
            deadline,
        }
    }

    /// Returns whether there is a connection to the peer, as far as is known.
    pub fn reachability(&self, peer: NodeId) -> Reachability {
        self.inner.transport.reachability(peer)
    }

    /// Waits until the first attempt to connect ends, and returns whether it succeeded.
    pub async fn reach(&self, peer: NodeId, deadline: Instant) -> bool {
        self.inner.transport.reach(peer, deadline).await
    }

    /// Returns the peer's mean latency.
    pub fn usual_latency(&self, peer: NodeId) -> Duration {
        self.inner.latencies.lock().mean(peer)
    }

    /// Returns the time after which a peer's answer counts as late: the 95th percentile of its latency.
    pub fn late_after(&self, peer: NodeId) -> Duration {
        self.inner.latencies.lock().p95(peer)
    }

    /// Returns what this node and the others know of each other's logs.
    pub fn witness(&self) -> &Witness {
        &self.inner.witness
    }

    fn call(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> impl Future<Output = Result<reply::Body, PeerCallError>> {
        let logs = self.witness().for_request(to);
        self.send(to, call, logs, deadline).map_ok(|it| it.body)
    }

    /// Sends a call with these log positions, and takes those of its reply.
    fn send(
        &self,
        to: NodeId,
        mut call: Call,
        logs: LogPositions,
        deadline: Instant,
    ) -> impl Future<Output = Result<Replied, PeerCallError>> {
        call.logs = Some(logs);
        let replied = self.inner.transport.call(to, call, deadline);
        replied.inspect_ok(move |replied| self.witness().hear(to, replied.logs))
    }

    async fn ask_once(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> Result<reply::Body, PeerFailure> {
        let measured = matches!(
            call.body,
            request::Body::Read(_)
                | request::Body::Digest(_)
                | request::Body::Digests(_)
                | request::Body::Merge(_)
                | request::Body::Accept(_)
        );
        // Other requests are not measured: the time of a forwarded write depends on other nodes, that of a page of
        // states on its size, hints come in batches, and trees are read at low priority.
        let mut timing = Timing {
            peers: &self.inner,
            to,
            asked_at: measured.then(|| self.inner.clock.now()),
            has_ended: false,
        };
        let answer = self.call(to, call, deadline).await;
        timing.has_ended = true;
        if matches!(answer, Err(PeerCallError::NotSent(_))) {
            timing.asked_at = None;
        }
        drop(timing);
        match answer {
            Ok(reply::Body::Error(error)) => Err(Box::pin(self.refused(error)).await),
            Ok(body) => Ok(body),
            Err(error) => Err(self.unanswered(to, error)),
        }
    }

    /// Returns a node's name for people, or its id if the placement has no name for it.
    fn name_of(&self, node: NodeId) -> String {
        let placement = self.inner.placement.current();
        let member = placement.as_ref().and_then(|held| held.node_by_id(node));
        member.map_or_else(|| format!("node {node}"), |member| member.name.clone())
    }

    /// Converts the error of a request that got no reply.
    fn unanswered(&self, node: NodeId, error: PeerCallError) -> PeerFailure {
        let name = self.name_of(node);
        match error {
            PeerCallError::NotSent(why) => {
                PeerFailure::NotSent(format!("{name} was not asked: {why}"))
            }
            PeerCallError::Lost(why) => PeerFailure::Lost(format!("{name} did not answer: {why}")),
        }
    }

    /// Returns what `kind` finds in a reply. If it finds nothing, the peer has answered another question.
    fn of_kind<R>(
        &self,
        from: NodeId,
        reply: reply::Body,
        kind: impl FnOnce(reply::Body) -> Option<R>,
    ) -> Result<R, PeerFailure> {
        let found: &str = (&reply).into();
        kind(reply).ok_or_else(|| {
            let name = self.name_of(from);
            PeerFailure::Lost(format!("{name} answered another question ({found})"))
        })
    }

    async fn refused(&self, error: PeerError) -> PeerFailure {
        let held = RingEpoch(error.callee_epoch);
        match error.code.as_str() {
            "stale_epoch" => {
                self.learn_placement(error).await;
                PeerFailure::Stale(held)
            }
            "behind" => PeerFailure::Behind(held),
            _ => PeerFailure::Refused(wire::read_peer_error(error)),
        }
    }

    /// Installs the newer placement that came with a refusal.
    async fn learn_placement(&self, error: PeerError) {
        let Some(newer) = error.newer else {
            return; // an earlier refusal carries it; the caller waits for that, and asks again
        };
        match Placement::try_from(newer) {
            Ok(newer) => {
                // It is no fault if it is older than ours: another task was quicker.
                if let Err(error) = self.inner.placement.install_from_peer(newer).await {
                    tracing::debug!(%error, "placement from a peer not installed");
                }
            }
            Err(error) => tracing::warn!(%error, "peer sent an invalid placement"),
        }
    }

    /// Sends our placement to a peer that lacks it, and returns whether the peer has it now. Concurrent calls that
    /// notice this share one attempt.
    async fn hand_over_placement(&self, to: NodeId, asked_at: Instant, deadline: Instant) -> bool {
        let last = self.inner.handed_over.lock().entry(to).or_default().clone();
        let mut last = last.lock().await;
        if last.is_some_and(|last| last >= asked_at) {
            return true;
        }
        let Some(placement) = self.inner.placement.current() else {
            return false;
        };
        let message = InstallPlacement {
            placement: Some((&*placement).into()),
        };
        let call = Call {
            epoch: placement.epoch(),
            session: None,
            logs: None,
            body: request::Body::InstallPlacement(message),
        };
        match self.call(to, call, deadline).await {
            Ok(reply::Body::InstallPlacement(_)) => {
                *last = Some(self.inner.clock.now());
                true
            }
            Ok(reply::Body::Error(error)) => {
                tracing::warn!(peer = %to, error = error.message, "peer refused the placement");
                false
            }
            Ok(_) | Err(_) => false,
        }
    }
}

impl Peer<'_> {
    /// Reads a key's state from a peer; `None`: the peer has no record of the key.
    pub async fn read(self, address: &KeyAddress) -> Result<Option<KeyState>, PeerFailure> {
        let body = request::Body::Read(Read {
            key: Some(wire::record_ref(address)),
            ancestries: false,
        });
        let reply = self.ask(body, reply_of!(Read)).await?;
        let state = wire::read_state(reply.state.as_ref());
        state.map_err(|error| self.sent_bad("state", &error))
    }

    /// Reads from a peer what the last writes of a key began with, as far as the peer remembers them.
    pub async fn ancestries(self, address: &KeyAddress) -> Result<Vec<Ancestry>, PeerFailure> {
        let body = request::Body::Read(Read {
            key: Some(wire::record_ref(address)),
            ancestries: true,
        });
        let reply = self.ask(body, reply_of!(Read)).await?;
        let all = reply.ancestries.iter();
        let all: Result<_, _> = all.filter_map(wire::read_ancestry).collect();
        all.map_err(|error| self.sent_bad("state", &error))
    }

    /// Reads the digest of a key's state from a peer; `None`: the peer has no record of the key.
    pub async fn digest(self, address: &KeyAddress) -> Result<Option<u64>, PeerFailure> {
        let body = request::Body::Digest(ReadDigest {
            key: Some(wire::record_ref(address)),
        });
        let reply = self.ask(body, reply_of!(Digest)).await?;
        Ok(reply.digest)
    }

    /// Reads the digests of several keys of one keyspace from a peer, in their order. `None`: the peer has no record of
    /// that key.
    pub async fn digests(
        self,
        keyspace: &KeyspaceName,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<u64>>, PeerFailure> {
        let (keyspace, asked) = (keyspace.as_str().to_owned(), keys.len());
        let body = request::Body::Digests(ReadDigests { keyspace, keys });
        let of_all_keys = |reply| match reply {
            reply::Body::Digests(reply) if reply.digests.len() == asked => Some(reply),
            _ => None,
        };
        let reply = self.ask(body, of_all_keys).await?;
        Ok(reply.digests.iter().map(|reply| reply.digest).collect())
    }

    /// Merges a state, in causality's encoding, into the peer's. If this succeeds, it is as durable there as the
    /// keyspace requires.
    pub async fn merge(
        self,
        address: &KeyAddress,
        state: Bytes,
        reason: MergeReason,
        stamped: Option<Instant>,
    ) -> Result<(), PeerFailure> {
        let key = Some(wire::record_ref(address));
        let lifetime = stamped.map(|stamped| self.deadline.saturating_duration_since(stamped));
        let lifetime_ms = lifetime.map_or(0, wire::milliseconds);
        let body = request::Body::Merge(Merge {
            key,
            state,
            reason: reason.into(),
            lifetime_ms: u32::try_from(lifetime_ms).unwrap_or(u32::MAX),
        });
        self.ask(body, reply_of!(Merge)).await?;
        Ok(())
    }

    /// Asks a peer that owns the key to coordinate a write.
    pub async fn write(self, write: &QuorumWrite) -> Result<Written, PeerFailure> {
        let quorum = |count: usize| u32::try_from(count).expect("at most 255 owners");
        let body = request::Body::Write(Write {
            key: Some(wire::key_ref(&write.keyspace, &write.key, None)),
            value: write.value.clone(),
            clock: wire::clock(&write.context),
            ttl: write.ttl.map_or(0, TimeToLive::seconds),
            write_quorum: quorum(write.write_quorum.count),
            read_quorum: quorum(write.read_quorum.count),
            write_majority: write.write_quorum.is_majority,
            read_majority: write.read_quorum.is_majority,
            write_all: write.write_quorum.is_all,
            read_all: write.read_quorum.is_all,
            request_client: write.request_id.client,
            request_sequence: write.request_id.sequence,
            sloppy: write.sloppy,
            retry_since_ms: write.retry_since_ms(),
        });
        let reply = self.ask(body, reply_of!(Write)).await?;
        Ok(Written {
            clock: wire::read_clock(&reply.clock),
            version: reply.version,
            existed: reply.existed,
            sloppy: reply.sloppy,
        })
    }

    /// Asks an owner what it knows of a write's first try. One of an earlier version knows nothing.
    pub async fn first_try(
        self,
        address: &KeyAddress,
        id: RequestId,
    ) -> Result<FirstTry, PeerFailure> {
        let body = request::Body::FindFirstTry(FindFirstTry {
            key: Some(wire::record_ref(address)),
            request_client: id.client,
            request_sequence: id.sequence,
        });
        match self.ask(body, reply_of!(FirstTry)).await {
            Err(PeerFailure::Refused(error)) if error.code == ErrorCode::Unsupported => {
                Ok(FirstTry::Unseen)
            }
            reply => reply.map(wire::read_first_try),
        }
    }

    /// Reads a page of the states that another owner holds of a partition. With `limit_bytes` = 0 it contains no states
    /// and only tells who the peer is.
    pub async fn states(self, question: ScanStates) -> Result<StatesPage, PeerFailure> {
        let body = request::Body::ScanStates(question);
        self.read_page(body).await
    }

    /// Reads a page of the heads that an owner holds of a partition: the part of each key's state that a listing needs.
    pub async fn heads(
        self,
        partition: PartitionId,
        wanted: &HeadsWanted,
    ) -> Result<StatesPage, PeerFailure> {
        let body = request::Body::ScanHeads(wire::scan_heads(partition, wanted));
        self.read_page(body).await
    }

    /// Asks the peer for a report on its disk.
    pub async fn disk_report(self) -> Result<DiskReport, PeerFailure> {
        let body = request::Body::AskDisk(AskDisk {});
        let reply = self.ask(body, reply_of!(Disk)).await?;
        Ok(wire::read_disk_report(reply))
    }

    async fn read_page(&self, body: request::Body) -> Result<StatesPage, PeerFailure> {
        let reply = self.ask(body, reply_of!(ScanStates)).await?;
        wire::read_states(reply).map_err(|error| self.sent_bad("page", &error))
    }

    /// Sends a request, once more if the peer first needs our placement. `kind`: as in [`Peers::of_kind`].
    pub(super) async fn ask<R>(
        &self,
        body: request::Body,
        kind: impl FnOnce(reply::Body) -> Option<R>,
    ) -> Result<R, PeerFailure> {
        let peers = self.peers;
        peers.introduce(self.node, self.deadline).await?;
        let asked_at = peers.inner.clock.now();
        let call = Call {
            epoch: self.epoch,
            session: peers.session,
            logs: None,
            body,
        };
        let held = match peers.ask_once(self.node, call.clone(), self.deadline).await {
            Err(PeerFailure::Behind(held)) => held,
            first => return peers.of_kind(self.node, first?, kind),
        };
        // On the heap, like everything rare: otherwise each request would be as large as all of this.
        if !Box::pin(peers.hand_over_placement(self.node, asked_at, self.deadline)).await {
            return Err(PeerFailure::Behind(held));
        }
        let second = Box::pin(peers.ask_once(self.node, call, self.deadline)).await;
        peers.of_kind(self.node, second?, kind)
    }

    pub(super) fn name(&self) -> String {
        self.peers.name_of(self.node)
    }

    /// Returns the failure of a call whose answer can't be used; `what` says what the peer has sent.
    pub(super) fn bad_answer(&self, what: &str) -> PeerFailure {
        PeerFailure::Lost(format!("{} sent {what}", self.name()))
    }

    pub(super) fn sent_bad(&self, what: &str, error: &impl Display) -> PeerFailure {
        self.bad_answer(&format!("a bad {what}: {error}"))
    }
}
