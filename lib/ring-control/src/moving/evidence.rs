//! Translates the nodes' reports into the form that the state machine of moves takes.

use annulus_ring::{Evidence, Node, NodeEvidence, Placement, Standing};

use crate::moving::losses::Losses;
use crate::view::Observed;

/// Returns the reports of all members, with what is known about whether each is alive.
pub(super) fn evidence(ring: &Placement, observed: &Observed, losses: &Losses) -> Evidence {
    let entry = |member: &Node| (member.id, report(member, observed, losses));
    Evidence(ring.nodes().iter().map(entry).collect())
}

/// Returns a member's report, or what is known about it if it does not answer.
///
/// A pod that is no longer in the API may still run somewhere, cut off from it. So a node counts as fenced only if
/// `Observed` says so. That a disk never returns is for a person to say, too.
fn report(member: &Node, observed: &Observed, losses: &Losses) -> NodeEvidence {
    if observed.report_of(member).is_some() {
        let moves = observed.moves_of(member);
        let progress = moves.iter().flat_map(|moves| &moves.moves);
        return NodeEvidence {
            standing: Standing::Alive,
            acknowledged: moves.map_or_default(|moves| moves.acknowledged),
            moves: progress.map(|it| it.report.clone()).collect(),
        };
    }
    let is_given_up = losses.given_up.contains(&member.id) || losses.replaced.contains(&member.id);
    let standing = match observed.written_off(member.id) {
        Some(standing) => standing,
        None if is_given_up => Standing::GivenUp,
        None => Standing::Silent,
    };
    NodeEvidence {
        standing,
        ..NodeEvidence::default()
    }
}
