//! Asks other nodes for the time, and logs what their answers say about this node's wall clock.
//!
//! A node asks at once when it starts, so its first timestamp waits for one round trip and not for a round of gossip.
//! When its own clock is set, it asks several times within the next second, because the others' clocks may have been
//! set too: by a leap second, a corrected time server, or a machine that they share.

use std::time::Duration;

use annulus_proto::peer::v1 as pb;
use annulus_replica::clock::{Clock as _, ClockDoubt};
use annulus_ring::NodeId;
use tokio::time::Instant;

use super::{Membership, MembershipParts, wire};
use crate::peer::PeerFailure;

impl Membership {
    /// Returns whether other nodes should be asked for the time, given the pause that would follow.
    ///
    /// A clock that disagrees asks only until its pauses are as long as a round: from then on gossip is as fast.
    pub(super) fn needs_time(&self, pause: Duration) -> bool {
        let MembershipParts { clock, options, .. } = &self.0.parts;
        !clock.has_heard_enough() || (pause < options.interval && clock.disagrees())
    }

    /// Asks other nodes for the time without waiting for the next round: this node can't stamp writes until enough
    /// answered.
    pub(super) fn ask_for_time(&self) {
        let parts = &self.0.parts;
        let deadline = parts.clock.now() + parts.options.probe_timeout;
        for node in parts.clock.next_to_ask() {
            let membership = self.clone();
            parts.tasks.spawn(async move {
                let question = pb::Gossip {
                    from: wire::node(membership.0.id),
                    rumors: Vec::new(),
                };
                // A node that does not answer is asked again, as long as its time is needed.
                let _ = membership.exchange(node, question, deadline).await;
            });
        }
    }

    /// Sends a gossip message to a node, and notes the time on the clock of the node that answers.
    pub(super) async fn exchange(
        &self,
        to: NodeId,
        message: pb::Gossip,
        deadline: Instant,
    ) -> Result<pb::GossipReply, PeerFailure> {
        let MembershipParts { peers, clock, .. } = &self.0.parts;
        let asked = clock.now();
        let reply = peers.gossip(to, message, deadline).await?;
        // First, because a node that served alone must stop before its clock lets it write.
        self.with(|gossip, now| ((), gossip.asked(now)));
        clock.hear(to, reply.wall_ms, asked);
        Ok(reply)
    }

    /// Logs when this node's clock becomes unreliable, and when it is reliable again.
    pub(super) fn report_clock(&self) {
        if self.0.parts.placement.current().is_none() {
            return; // there is nobody to compare it with, and nothing to write
        }
        let doubt = self.0.parts.clock.doubt();
        let before = std::mem::replace(&mut *self.0.doubt.lock(), doubt);
        let kind = |doubt: Option<ClockDoubt>| doubt.map(|doubt| std::mem::discriminant(&doubt));
        if kind(before) == kind(doubt) {
            return;
        }
        if let Some(doubt) = doubt {
            tracing::warn!("{doubt}");
        } else {
            tracing::info!("this node's wall clock agrees with the others'");
        }
    }
}
