//! The network between the nodes of a test, which fails as it is told.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::peer::v1::{Reply, Request, VoteKeyspaces, VoteKeyspacesReply, reply, request};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_ring::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::hints::until;
use crate::agreement::Agreement;
use crate::peer::{Call, PeerCallError, Reachability, Replied, Transport};
use crate::responder::Responder;
use annulus_test_support::any_message::AnyMessage;

/// Delay of a slow node: longer than a read waits for an answer before it asks another owner.
const SLOW: Duration = Duration::from_millis(130);

/// Fault of the network between a node and all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The node is known to be down.
    Down,
    /// The node can't be reached, and nobody has noticed yet.
    Refuses,
    /// Requests vanish on the way, and the callers wait.
    Hangs,
    /// Requests wait on the way until it is given another fault, or none. Then they go on.
    Holds,
    /// The node answers reads, and merges wait as with [`Self::Holds`].
    HoldsMerges,
    /// One more merge reaches it. Then it is like [`Self::HoldsMerges`].
    HoldsAfterOneMerge,
    /// The node promises ballots, but holds requests to accept a state, as with [`Self::Holds`].
    HoldsAccepts,
    /// Each request takes [`SLOW`] longer.
    Slow,
    /// The node answers reads, and merges never reach it.
    RefusesMerges,
    /// The node answers reads, and merges wait as with [`Self::Hangs`]: its disk writes nothing.
    HangsOnMerges,
    /// One more merge reaches it. Then it is like [`Self::Refuses`].
    RefusesAfterOneMerge,
    /// Every third request for the keys of leaves never reaches it.
    RefusesSomeListings,
    /// Requests arrive and are carried out, and the connection breaks before the reply.
    LosesReplies,
}

/// Carries requests between nodes, in their encoded form.
#[derive(Debug, Default)]
pub struct Network {
    pub(super) responders: Mutex<HashMap<NodeId, Responder>>,
    pub(super) faults: Mutex<HashMap<NodeId, Fault>>,
    /// Nodes that vote on keyspaces, and that no other request reaches.
    pub(super) voters: Mutex<HashMap<NodeId, Agreement>>,
    /// Generator that changes every reply on its way, if set.
    pub(super) liar: Mutex<Option<AnyMessage>>,
    /// Number of requests that arrived, and the bytes of those and of their replies.
    pub(super) traffic: Mutex<(usize, usize)>,
    /// Number of requests that were made to wait.
    pub(super) stuck: Mutex<usize>,
    /// Number of requests for the keys of leaves that met [`Fault::RefusesSomeListings`].
    listings: Mutex<usize>,
}

impl Network {
    async fn call(
        self: Arc<Self>,
        (from, to): (NodeId, NodeId),
        call: Call,
        deadline: Instant,
    ) -> Result<Replied, PeerCallError> {
        let voter = self.voters.lock().get(&to).cloned();
        if let Some(voter) = voter {
            let request::Body::VoteKeyspaces(asked) = call.body else {
                let why = "only votes pass";
                return Err(PeerCallError::NotSent(why));
            };
            if is_proposal(&asked) {
                self.hold(to, Fault::HoldsAccepts, deadline).await?;
            }
            let answer = voter.asked(asked).await.ok();
            let body = reply::Body::VoteKeyspaces(VoteKeyspacesReply { answer });
            return Ok(Replied { logs: None, body });
        }
        let fault = self.faults.lock().get(&to).copied();
        self.meet(to, fault, &call.body, deadline).await?;
        let responder = self.responders.lock().get(&to).cloned();
        let responder = responder.ok_or(PeerCallError::NotSent("there is no such node"))?;
        let left = deadline.saturating_duration_since(SystemClock.now());
        // How many requests it takes to find a witness depends on how soon the first is answered.
        let counts = !matches!(call.body, request::Body::Reach(_));
        let request = call.into_request(1, left);
        let request = request.encode_to_vec();
        if counts {
            self.count(1, request.len());
        }
        let request = Request::decode(Bytes::from(request)).unwrap();
        // In a task of its own: the callee does not stop because the caller went away.
        let replied = tokio::spawn(async move {
            let mut reply = responder.respond(from, request).await;
            responder.attach_newer_placement(&mut reply);
            reply
        });
        let reply = timeout_at(deadline, replied).await;
        let lost = PeerCallError::Lost;
        let reply = reply
            .map_err(|_| lost("the deadline passed"))?
            .map_err(|_| lost("panic"))?;
        if fault == Some(Fault::LosesReplies) {
            return Err(lost("the connection broke"));
        }
        let mut reply = reply.encode_to_vec();
        if counts {
            self.count(0, reply.len());
        }
        if let Some(liar) = &mut *self.liar.lock() {
            liar.change("annulus.peer.v1.Reply", &mut reply);
        }
        let reply = Reply::decode(Bytes::from(reply)).unwrap();
        reply.try_into()
    }

    /// Does to a request what the fault does on its way to the node. An error: it does not arrive.
    async fn meet(
        &self,
        to: NodeId,
        fault: Option<Fault>,
        body: &request::Body,
        deadline: Instant,
    ) -> Result<(), PeerCallError> {
        match fault {
            Some(Fault::RefusesSomeListings) if !self.is_third_listing(body) => {}
            Some(Fault::Down | Fault::Refuses | Fault::RefusesSomeListings) => {
                return Err(PeerCallError::NotSent("it is down"));
            }
            Some(Fault::HangsOnMerges | Fault::HoldsMerges)
                if !matches!(body, request::Body::Merge(_)) => {}
            Some(Fault::Hangs | Fault::HangsOnMerges) => {
                *self.stuck.lock() += 1;
                sleep_until(deadline).await;
                return Err(PeerCallError::Lost("the deadline passed"));
            }
            Some(Fault::RefusesMerges) if matches!(body, request::Body::Merge(_)) => {
                return Err(PeerCallError::NotSent("merges do not pass"));
            }
            Some(Fault::RefusesAfterOneMerge) => {
                if matches!(body, request::Body::Merge(_)) {
                    self.faults.lock().insert(to, Fault::Refuses);
                }
            }
            Some(fault @ (Fault::Holds | Fault::HoldsMerges)) => {
                self.hold(to, fault, deadline).await?;
            }
            Some(Fault::HoldsAfterOneMerge) => {
                if matches!(body, request::Body::Merge(_)) {
                    self.faults.lock().insert(to, Fault::HoldsMerges);
                }
            }
            Some(fault @ Fault::HoldsAccepts) => {
                if matches!(body, request::Body::Accept(_)) {
                    self.hold(to, fault, deadline).await?;
                }
            }
            Some(Fault::Slow) => sleep(SLOW).await,
            Some(Fault::LosesReplies | Fault::RefusesMerges) | None => {}
        }
        Ok(())
    }

    /// Counts a request for the keys of leaves, and returns whether it is a third one.
    fn is_third_listing(&self, body: &request::Body) -> bool {
        if !matches!(body, request::Body::ReadLeaves(_)) {
            return false;
        }
        let mut listings = self.listings.lock();
        *listings = (*listings + 1) % 3;
        *listings == 0
    }

    async fn hold(&self, to: NodeId, fault: Fault, deadline: Instant) -> Result<(), PeerCallError> {
        *self.stuck.lock() += 1;
        let is_held = || self.faults.lock().get(&to) == Some(&fault);
        while is_held() {
            if SystemClock.now() >= deadline {
                let why = "the deadline passed";
                return Err(PeerCallError::Lost(why));
            }
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Waits until this many requests have been made to wait.
    pub(super) async fn until_stuck(&self, requests: usize) {
        until("requests wait on their way", async || {
            *self.stuck.lock() >= requests
        })
        .await;
    }

    fn count(&self, requests: usize, bytes: usize) {
        let mut traffic = self.traffic.lock();
        *traffic = (traffic.0 + requests, traffic.1 + bytes);
    }
}

/// Returns whether a voter is asked to accept a document, and not just for a promise.
fn is_proposal(asked: &VoteKeyspaces) -> bool {
    let vote = &asked.vote.as_ref().unwrap().content;
    let vote: serde_json::Value = serde_json::from_slice(vote).unwrap();
    !vote["proposal"].is_null()
}

/// One node's connection to the others.
#[derive(Debug)]
pub(super) struct MemoryTransport(pub(super) Arc<Network>, pub(super) NodeId);

impl Transport for MemoryTransport {
    fn call(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Replied, PeerCallError>> {
        Box::pin(self.0.clone().call((self.1, to), call, deadline))
    }

    fn reachability(&self, node: NodeId) -> Reachability {
        match self.0.faults.lock().get(&node) {
            Some(Fault::Down) => Reachability::Unreachable,
            _ => Reachability::Connected,
        }
    }

    fn reach(&self, node: NodeId, _deadline: Instant) -> BoxFuture<'static, bool> {
        let connected = self.reachability(node) == Reachability::Connected;
        Box::pin(async move { connected })
    }
}
