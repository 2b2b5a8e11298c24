//! Metrics of moves.

use annulus_replica::metrics;
use annulus_replica::metrics::gauged;
use annulus_ring::{NodeIndex, Placement, Stage};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StageLabels {
    stage: String,
}

metrics! {
    /// Metrics of moves. Clones share the same values.
    pub struct MoveMetrics {
        /// Moves that make this node an owner or end that, by their stage.
        by_stage: Family<StageLabels, Gauge> as "moves",
        /// Bytes that this node took for moves, comparisons included.
        pub(super) bytes_in: Counter as "move_in" in Bytes,
        /// Bytes that this node gave for moves, comparisons included.
        pub(super) bytes_out: Counter as "move_out" in Bytes,
        /// Bytes a second that moves may take in each direction.
        pub(super) bytes_per_second: Gauge as "move_rate_limit_bytes_per_second",
        /// Keys that were taken into replicas of joining owners.
        pub(super) filled_keys: Counter as "move_filled_keys",
        /// Bytes of states that were taken into replicas of joining owners.
        pub(super) filled_bytes: Counter as "move_filled" in Bytes,
        /// Leaves that comparisons for moves have covered for the first time, plus those that they are done with.
        pub(super) comparison_progress: Counter as "move_comparison_progress",
        /// Attempts at a move's work that failed.
        pub(super) obstacles: Counter as "move_obstacles",
        /// Replicas that were deleted because this node does not hold them any more.
        pub(super) erased: Counter as "move_copies_erased",
        /// Replicas that this node does not hold any more and keeps until most of the partition's owners show theirs.
        pub(super) aside: Gauge as "move_copies_aside",
    }
}

impl MoveMetrics {
    /// Counts the moves that name this node, by stage.
    pub(super) fn show(&self, placement: &Placement, own: Option<NodeIndex>) {
        let moves = placement.moves().iter();
        let named = moves.filter(|mv| own.is_some_and(|own| mv.names(own)));
        for stage in Stage::ALL {
            let count = gauged(named.clone().filter(|mv| mv.stage == stage).count());
            let stage = stage.name().to_ascii_lowercase();
            self.by_stage
                .get_or_create(&StageLabels { stage })
                .set(count);
        }
    }
}
