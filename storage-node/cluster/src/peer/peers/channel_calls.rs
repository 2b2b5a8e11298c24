//! Forwards messages that clients publish on channels to another node. It is answered under any epoch.

use annulus_proto::peer::v1::{Publish, request};
use annulus_ring::NodeId;
use tokio::time::Instant;

use super::{PeerFailure, Peers, reply_of};

impl Peers {
    /// Publishes a message to a peer's clients, and returns how many received it.
    pub async fn publish(
        &self,
        to: NodeId,
        said: Publish,
        deadline: Instant,
    ) -> Result<u64, PeerFailure> {
        let body = request::Body::Publish(said);
        let reply = self
            .ask_under_any_epoch(to, body, reply_of!(Publish), deadline)
            .await?;
        Ok(reply.listeners)
    }
}
