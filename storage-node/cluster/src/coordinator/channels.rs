//! Publish/subscribe: sends a client's message to all who listen to its channel at that moment, at any node. Nothing
//! is stored: listeners that are not connected, or too slow, miss the message.

use std::fmt::Debug;
use std::sync::Arc;

use annulus_proto::model::KeyspaceName;
use annulus_proto::peer::v1::Publish;
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::Instant;

use super::Coordinator;

/// Message published on a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// Keyspace that the channel belongs to: clients that may read it may listen.
    pub keyspace: KeyspaceName,
    /// The channel's name.
    pub channel: Bytes,
    /// Content of the message.
    pub message: Bytes,
}

/// The clients that listen to channels at this node.
pub trait Audience: Debug + Send + Sync {
    /// Passes a message to all who listen to its channel, and returns how many have received it. What has to
    /// wait must be copied: the message shares its memory with all that came with it.
    fn hear(&self, said: &Said) -> u64;
}

impl Coordinator {
    /// Sets who receives messages at this node. Only the first call has an effect.
    pub fn be_heard_by(&self, audience: Arc<dyn Audience>) {
        let _ = self.0.audience.set(audience); // a node has one
    }

    /// Publishes a message at this node only, and returns how many listeners have received it.
    pub fn say_here(&self, said: &Said) -> u64 {
        let audience = self.0.audience.get();
        audience.map_or(0, |audience| audience.hear(said))
    }

    /// Publishes a message at all nodes. Returns how many listeners have received it, as far as the nodes report that
    /// before the deadline.
    pub async fn say(&self, said: &Said, deadline: Instant) -> u64 {
        let here = self.say_here(said);
        let Some(placement) = self.placement() else {
            return here;
        };
        let own = self.0.placement.node();
        let others = placement.nodes().iter().map(|node| node.id);
        let others = others.filter(|node| *node != own && !self.0.membership.is_down(*node));
        let told = others.map(|node| {
            let said = Publish {
                keyspace: said.keyspace.as_str().to_owned(),
                channel: said.channel.clone(),
                message: said.message.clone(),
            };
            self.0.peers.publish(node, said, deadline)
        });
        let told = join_all(told).await;
        told.into_iter().flatten().fold(here, u64::saturating_add)
    }
}
