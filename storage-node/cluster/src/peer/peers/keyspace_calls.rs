//! Requests between nodes about the document of keyspaces. They are answered under any epoch.

use annulus_proto::peer::v1::{Sealed, ShareKeyspaces, VoteKeyspaces, request};
use annulus_ring::NodeId;
use tokio::time::Instant;

use super::{PeerFailure, Peers, reply_of};

impl Peers {
    /// Sends a peer this node's document, if it has one, and returns the peer's document if that is newer.
    pub async fn share_keyspaces(
        &self,
        to: NodeId,
        document: Option<Sealed>,
        deadline: Instant,
    ) -> Result<Option<Sealed>, PeerFailure> {
        let body = request::Body::ShareKeyspaces(ShareKeyspaces { document });
        let reply = self.ask_under_any_epoch(to, body, reply_of!(ShareKeyspaces), deadline);
        Ok(reply.await?.document)
    }

    /// Asks a peer to vote on the next document of keyspaces.
    pub async fn vote_keyspaces(
        &self,
        to: NodeId,
        vote: Sealed,
        deadline: Instant,
    ) -> Result<Option<Sealed>, PeerFailure> {
        let vote = Some(vote);
        let body = request::Body::VoteKeyspaces(VoteKeyspaces { vote });
        let reply = self.ask_under_any_epoch(to, body, reply_of!(VoteKeyspaces), deadline);
        Ok(reply.await?.answer)
    }
}
