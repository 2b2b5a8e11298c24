//! Requests that only carry log positions: see [`crate::peer::witness`].

use annulus_proto::peer::v1::{Reach, request};
use annulus_ring::NodeId;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::{PeerFailure, Peers};

impl Peers {
    /// Waits until another node knows a log position that covers all synced writes so far. Returns whether one does.
    ///
    /// Writes that were synced together share one request, to the first of the `candidates`. The others are asked if that
    /// one fails or is late. The round trip takes the place of the one that the other owners' replies have behind them.
    pub async fn find_witness(&self, candidates: &[NodeId], deadline: Instant) -> bool {
        let witness = self.witness();
        let (Some(needed), Some(first)) = (witness.own_position(), candidates.first()) else {
            return false;
        };
        let ask = async {
            let late = deadline.min(self.inner.clock.now() + self.late_after(*first));
            let is_asked = {
                let mut asked = witness.asked.lock();
                let is_asked = *asked >= needed;
                *asked = needed.max(*asked);
                is_asked
            };
            if is_asked {
                tokio::time::sleep_until(late).await;
            } else {
                let _ = timeout_at(late, self.name_position(*first, deadline)).await;
            }
            let all = candidates.iter();
            let all = all.filter(|_| witness.witnessed.get() < needed);
            join_all(all.map(|node| self.name_position(*node, deadline))).await;
        };
        tokio::select! {
            biased;
            _ = witness.witnessed.wait_for(|known| known >= needed) => true,
            () = ask => witness.witnessed.get() >= needed,
        }
    }

    /// Tells a node the position of this one's log. Its reply says what it knows then.
    async fn name_position(&self, to: NodeId, deadline: Instant) -> Result<(), PeerFailure> {
        self.introduce(to, deadline).await?;
        let witness = self.witness();
        let own = witness.own_position();
        let call = self.under_own_epoch(ping(to));
        let replied = self.send(to, call, witness.for_reply(to), deadline).await;
        if replied
            .map_err(|error| self.unanswered(to, error))?
            .logs
            .is_none()
        {
            // A node of an earlier version keeps no positions, and must not hold up writes.
            witness.witnessed.raise(own.unwrap_or_default());
        }
        Ok(())
    }

    /// Checks this node's disk against what another node knows of it, unless that is done. No data goes there before.
    pub(super) async fn introduce(&self, to: NodeId, deadline: Instant) -> Result<(), PeerFailure> {
        if self.witness().is_checked_by(to) {
            return Ok(());
        }
        let call = self.under_own_epoch(ping(to));
        let failure = Box::pin(self.call(to, call, deadline)).await.err();
        if self.witness().is_checked_by(to) {
            return Ok(());
        }
        let why = failure.map_or("this node's disk is an older copy", |it| it.why());
        let name = self.name_of(to);
        Err(PeerFailure::NotSent(format!("{name} was not asked: {why}")))
    }
}

/// Returns a request that a node answers at once, under any epoch.
fn ping(to: NodeId) -> request::Body {
    request::Body::Reach(Reach {
        target: bytes::Bytes::copy_from_slice(to.0.as_bytes()),
        within_ms: 0,
    })
}
