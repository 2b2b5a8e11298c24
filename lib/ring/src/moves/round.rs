//! One round of changing a ring: the moves that begin, the stages that change, and the resulting placement. For callers
//! that let every plan begin at once; the operator waits for approvals in between.

use thiserror::Error;

use super::advance::advance;
use super::apply::ApplyError;
use super::barrier::Rules;
use super::evidence::Evidence;
use super::limits::MoveLimits;
use super::plan::{Desired, next_batch};
use super::wait::Wait;
use crate::placement::Placement;
use crate::transfer_plan::PlanError;

/// Result of a round.
#[derive(Clone, Debug, PartialEq)]
pub enum NextStep {
    /// The ring is in its desired state.
    Settled,
    /// No change is possible until nodes have done something; lists the reasons why moves wait. The list is empty if no
    /// move is under way and the nodes that the next ones need are away.
    Waits(Vec<Wait>),
    /// The placement of the next epoch, to be recorded and handed to the nodes.
    Next(Box<Placement>),
}

/// Reason why a round failed. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RoundError {
    /// No plan leads to the desired ring.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The planned changes do not result in a valid placement.
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// Decides the next change of the ring from the placement, the desired state and the nodes' reports. Nothing is
/// remembered between rounds. Moves under way go on even if no plan leads to the desired state; that error is returned
/// once there is nothing else to do.
pub fn round(
    placement: &Placement,
    desired: &Desired<'_>,
    evidence: &Evidence,
    (rules, limits): (Rules, MoveLimits),
) -> Result<NextStep, RoundError> {
    let planned = next_batch(placement, desired, limits);
    let batch = planned.as_ref().cloned().unwrap_or_default();
    let stages = advance(placement, evidence, rules, &batch.cancel);
    let changes = [stages.changes, batch.changes].concat();
    if !changes.is_empty() {
        return Ok(NextStep::Next(Box::new(placement.apply(&changes)?)));
    }
    planned?;
    Ok(if batch.left == 0 && placement.moves().is_empty() {
        NextStep::Settled
    } else {
        NextStep::Waits(stages.waits)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::moves::Change;
    use crate::node::Node;
    use crate::partition::ReplicationFactor;
    use crate::placement::tests::document;
    use crate::transfer_plan::found;

    fn go(ring: &Placement, nodes: &[Node]) -> Result<NextStep, RoundError> {
        let none = BTreeSet::new();
        let desired = Desired {
            nodes,
            replication_factor: ring.replication_factor(),
            gone: &none,
            away: &none,
        };
        let rules = Rules::of_majorities(ring);
        round(
            ring,
            &desired,
            &Evidence::default(),
            (rules, MoveLimits::default()),
        )
    }

    #[test]
    fn quorums_are_of_as_many_owners_as_there_are_while_their_number_grows() {
        let ring: Placement = document().try_into().unwrap();
        let before = ring.fewest_owners();
        assert_eq!(before, ring.replication_factor().get());
        let more = ReplicationFactor::new(before + 2).unwrap();
        let grows = ring.apply(&[Change::ReplicationFactor(more)]).unwrap();
        assert_eq!(grows.fewest_owners(), before);
        let rules = Rules::of_majorities(&grows);
        assert_eq!(rules, Rules::of_majorities(&ring));
    }

    #[test]
    fn a_ring_rests_begins_to_change_and_waits_for_its_nodes() {
        let of = document();
        let (all, few) = (&of.nodes, &of.nodes[..3]);
        let found = found(
            of.cluster_id,
            of.hash_seed,
            of.partitions,
            of.replication_factor,
            few,
        );
        let ring = found.unwrap();
        assert_eq!(go(&ring, few), Ok(NextStep::Settled));
        let Ok(NextStep::Next(next)) = go(&ring, all) else {
            panic!("a node is to join");
        };
        assert!(next.epoch() > ring.epoch() && !next.moves().is_empty());
        let Ok(NextStep::Waits(waits)) = go(&next, all) else {
            panic!("nobody has reported anything");
        };
        assert_eq!(waits.len(), next.moves().len());
        let refused = go(&ring, &few[..1]);
        let Err(RoundError::Plan(PlanError::TooFewNodes { .. })) = refused else {
            panic!("one node can't hold two copies: {refused:?}");
        };
    }
}
