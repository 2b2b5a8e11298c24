//! Requests of the gossip protocol. They are answered under any epoch, so that nodes with different placements can
//! talk.

use std::time::Duration;

use annulus_proto::peer::v1::{Gossip, GossipReply, Reach, reply, request};
use annulus_ring::{NodeId, RingEpoch};
use bytes::Bytes;
use tokio::time::Instant;

use super::{PeerFailure, Peers, reply_of};
use crate::peer::transport::Call;
use crate::peer::wire;

impl Peers {
    /// Sends a peer what this node knows about all nodes, and returns what the peer knows.
    pub async fn gossip(
        &self,
        to: NodeId,
        gossip: Gossip,
        deadline: Instant,
    ) -> Result<GossipReply, PeerFailure> {
        let body = request::Body::Gossip(gossip);
        self.ask_under_any_epoch(to, body, reply_of!(Gossip), deadline)
            .await
    }

    /// Asks a peer to reach a target, which may be that peer itself. Returns whether it succeeded.
    pub async fn reach_through(
        &self,
        helper: NodeId,
        target: NodeId,
        within: Duration,
        deadline: Instant,
    ) -> Result<bool, PeerFailure> {
        let body = request::Body::Reach(Reach {
            target: Bytes::copy_from_slice(target.0.as_bytes()),
            within_ms: u32::try_from(wire::milliseconds(within)).unwrap_or(u32::MAX),
        });
        let call = self.under_own_epoch(body);
        // Does not use `ask_once`, which would measure the latency: how long a helper takes says nothing about the
        // helper.
        let reply = self.call(helper, call, deadline).await;
        let reply = reply.map_err(|error| self.unanswered(helper, error))?;
        let reply = self.of_kind(helper, reply, reply_of!(Reach))?;
        Ok(reply.reached)
    }

    /// Sends our placement to a peer that is known to hold an older one. Returns whether the peer has it now.
    pub async fn bring_up_to_date(&self, to: NodeId, deadline: Instant) -> bool {
        let asked_at = self.inner.clock.now();
        self.hand_over_placement(to, asked_at, deadline).await
    }

    /// Sends a request that is answered under any epoch. `kind`: as in [`Self::of_kind`].
    pub(super) async fn ask_under_any_epoch<R>(
        &self,
        to: NodeId,
        body: request::Body,
        kind: impl FnOnce(reply::Body) -> Option<R>,
        deadline: Instant,
    ) -> Result<R, PeerFailure> {
        let call = self.under_own_epoch(body);
        self.of_kind(to, self.ask_once(to, call, deadline).await?, kind)
    }

    pub(super) fn under_own_epoch(&self, body: request::Body) -> Call {
        let held = self.inner.placement.current();
        let epoch = held.map_or(RingEpoch(0), |placement| placement.epoch());
        Call {
            epoch,
            session: None,
            logs: None,
            body,
        }
    }
}
