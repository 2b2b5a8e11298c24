//! Progress of a change: how much is left to move.

use annulus_ring::{Move, Placement, Stage};

use crate::report::MoveProgress;
use crate::view::Observed;

/// Moves and bytes that are left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// Number of moves that are not over, including those that have not begun.
    pub moves: usize,
    /// Bytes to copy; estimated where no node reports a number.
    pub bytes: u64,
}

/// Sums up the moves under way and the `left` ones that are still to begin.
pub(super) fn remaining(ring: &Placement, observed: &Observed, left: usize) -> Remaining {
    let each = bytes_per_vnode(ring, observed);
    let under_way = ring.moves().iter();
    let under_way = under_way.map(|it| to_copy(ring, observed, it, each));
    let under_way = under_way.fold(0, u64::saturating_add);
    let left_bytes = each.saturating_mul(u64::try_from(left).unwrap_or(u64::MAX));
    Remaining {
        moves: ring.moves().len() + left,
        bytes: under_way.saturating_add(left_bytes),
    }
}

fn to_copy(ring: &Placement, observed: &Observed, mv: &Move, each: u64) -> u64 {
    let Some(joins) = mv.add.filter(|_| mv.stage <= Stage::Stream) else {
        return 0;
    };
    let moves = observed.moves_of(ring.node(joins));
    let told = moves.and_then(|moves| moves.moves.iter().find(|told| told.report.id == mv.id));
    told.map_or(each, |progress| still_to_copy(progress, each))
}

fn still_to_copy(progress: &MoveProgress, each: u64) -> u64 {
    let expected = match progress.expected_bytes {
        0 => each,
        bytes => bytes,
    };
    expected.saturating_sub(progress.report.streamed.bytes)
}

/// Returns the average size of a vnode in bytes, over the nodes that answer.
pub(super) fn bytes_per_vnode(ring: &Placement, observed: &Observed) -> u64 {
    let members = ring.nodes().iter();
    let reports = members.filter_map(|member| observed.report_of(member));
    let (bytes, vnodes) = reports.fold((0_u64, 0_u64), |(bytes, vnodes), report| {
        (
            bytes.saturating_add(report.data_bytes),
            vnodes.saturating_add(u64::from(report.vnodes)),
        )
    });
    bytes / vnodes.max(1)
}
