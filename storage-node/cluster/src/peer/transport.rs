//! The trait that sends one request to one node.

use std::fmt;
use std::time::Duration;

use annulus_proto::peer::v1::{LogPositions, Reply, Request, reply, request};
use annulus_ring::{MoveId, NodeId, RingEpoch};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::wire;

/// A request that is being sent.
#[derive(Debug, Clone)]
pub struct Call {
    /// The placement epoch under which the caller acts.
    pub epoch: RingEpoch,
    /// The partition move that the request belongs to; `None`: it belongs to none.
    pub session: Option<MoveId>,
    /// The log positions of caller and callee.
    pub logs: Option<LogPositions>,
    /// The content of the request.
    pub body: request::Body,
}

impl Call {
    /// Returns the message, for a caller that waits for this much longer.
    pub fn into_request(self, id: u64, left: Duration) -> Request {
        Request {
            id,
            epoch: self.epoch.0,
            session: self.session.map_or_else(String::new, |id| id.to_string()),
            deadline_ms: u32::try_from(wire::milliseconds(left)).unwrap_or(u32::MAX),
            logs: self.logs,
            body: Some(self.body),
        }
    }
}

/// The reply to a call.
#[derive(Debug, Clone)]
pub struct Replied {
    /// The log positions of callee and caller.
    pub logs: Option<LogPositions>,
    /// The content of the reply.
    pub body: reply::Body,
}

impl TryFrom<Reply> for Replied {
    type Error = PeerCallError;

    fn try_from(Reply { logs, body, .. }: Reply) -> Result<Self, PeerCallError> {
        let unknown = PeerCallError::Lost("its answer is not known to this version");
        body.map(|body| Self { logs, body }).ok_or(unknown)
    }
}

/// Why a request got no reply, with the reason for error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerCallError {
    /// The request was not sent: nothing happened.
    NotSent(&'static str),
    /// The request was sent: it may have been carried out.
    Lost(&'static str),
}

impl PeerCallError {
    pub(super) fn why(self) -> &'static str {
        let (Self::NotSent(why) | Self::Lost(why)) = self;
        why
    }
}

/// Whether a node can be reached, as far as is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reachability {
    /// A stream to the node is established.
    Connected,
    /// A first attempt to connect is in progress, and calls wait for it.
    Connecting,
    /// The last attempt to connect failed. Calls fail at once until an attempt succeeds.
    Unreachable,
}

/// Carries requests to nodes. Implemented over gRPC, and in memory for tests and simulation.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// Sends a request to a node. It always ends by the deadline. If the call is dropped, it may still be carried out.
    fn call(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Replied, PeerCallError>>;

    /// Returns whether the node can be reached as far as is known, without asking it.
    fn reachability(&self, node: NodeId) -> Reachability;

    /// Waits while the node is [`Reachability::Connecting`], at most until the deadline. Returns whether it is
    /// connected then.
    fn reach(&self, node: NodeId, deadline: Instant) -> BoxFuture<'static, bool>;
}
