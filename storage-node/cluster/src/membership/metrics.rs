//! Metrics of gossip.

use annulus_replica::metrics;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::view::Liveness;

/// Labels of the metric that counts peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PeerLabels {
    state: &'static str,
}

metrics! {
    /// Metrics of gossip. Clones share the same values.
    pub struct MembershipMetrics {
        /// Other nodes of the placement by their liveness as this node sees it.
        peers: Family<PeerLabels, Gauge> as "gossip_peers",
        /// Other nodes that this one has not reached for 20 s though they run.
        pub(super) unreached: Gauge as "gossip_peers_unreached",
        /// Gossip messages and probes sent.
        pub(super) messages: Counter as "gossip_messages",
        /// Messages that timed out.
        pub(super) unanswered: Counter as "gossip_messages_unanswered",
        /// Bytes of gossip sent, requests and responses.
        pub(super) bytes: Counter as "gossip_sent_bytes",
        /// Suspicions that this node raised or joined.
        pub(super) accusations: Counter as "gossip_accusations",
        /// Suspicions that nobody refuted in time here.
        pub(super) declared_down: Counter as "gossip_declared_down",
        /// Suspicions of this node that it refuted.
        pub(super) refutations: Counter as "gossip_refutations",
        /// 0: this node trusts its observations; up to 8: it gives others nine times as long.
        pub(super) local_health: Gauge as "gossip_local_health",
        /// Nodes met that hold another placement of the same epoch.
        pub(super) placement_conflicts: Counter as "gossip_placement_conflicts",
        /// Requests to reach another node that came when too many were under way.
        pub(super) refused_reaches: Counter as "gossip_reaches_refused",
    }
}

impl MembershipMetrics {
    pub(super) fn count_peers(&self, beliefs: impl Iterator<Item = Liveness>) {
        let mut counts = [0_i64; 3];
        for liveness in beliefs {
            counts[liveness as usize] += 1;
        }
        for liveness in [Liveness::Alive, Liveness::Suspect, Liveness::Down] {
            let (state, count) = (liveness.as_str(), counts[liveness as usize]);
            self.peers.get_or_create(&PeerLabels { state }).set(count);
        }
    }
}
