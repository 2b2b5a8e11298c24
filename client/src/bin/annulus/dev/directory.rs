//! Checks that a directory belongs to its ring, and that the placement has the ring's current ports. Pure.

use annulus_ring::{NodeId, Placement, PlacementDocument, PlanError};

use super::layout::{Layout, member, ordinal_of};
use super::local_ring::Reports;

/// Reason why the ring can't be started. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DirectoryError {
    #[error(
        "{name}'s directory holds the data of another node ({actual}, not {expected}). Delete that directory \
         alone and start again: the others keep their data, and {name} is rebuilt from them"
    )]
    WrongNode {
        name: String,
        expected: String,
        actual: NodeId,
    },
    #[error(
        "the directory holds a ring of {existing} nodes, not {asked}; start it without --nodes, and \
         change it with `annulus dev add` and `annulus dev remove`, or give another --data-dir"
    )]
    WrongSize { existing: usize, asked: u16 },
    #[error(
        "the directory's ring has a node {name}: it is not a local ring's; give another --data-dir"
    )]
    OtherNames { name: String },
    #[error("plan the ring: {0}")]
    Plan(#[from] PlanError),
    #[error("change the placement: {0}")]
    Placement(#[from] annulus_ring::PlacementError),
}

/// Fails if a node has the data of another node or cluster.
pub(crate) fn check_identities(ring: &Placement, reports: &Reports) -> Result<(), DirectoryError> {
    for (node, report) in reports {
        let Some(report) = report else { continue };
        if let Some(member) = member(ring, *node).filter(|it| it.id != report.node.id) {
            return Err(DirectoryError::WrongNode {
                expected: member.id.to_string(),
                actual: report.node.id,
                name: member.name.clone(),
            });
        }
    }
    Ok(())
}

/// Returns the placement with the current addresses of its nodes: unchanged, or with the next epoch if the ring was
/// started on other ports.
pub(crate) fn readdressed(ring: Placement, layout: &Layout) -> Result<Placement, DirectoryError> {
    let mut document = PlacementDocument::from(&ring);
    for node in &mut document.nodes {
        let name = node.name.clone();
        let ordinal = ordinal_of(&name).ok_or(DirectoryError::OtherNames { name })?;
        node.addresses = layout.addresses(ordinal);
    }
    if document.nodes == ring.nodes() {
        return Ok(ring);
    }
    document.epoch = ring
        .epoch()
        .next()
        .ok_or(PlanError::LastEpoch(ring.epoch()))?;
    document.fingerprint = None;
    Ok(document.try_into()?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::dev::fixtures::{founded, reports};

    #[test]
    fn a_node_whose_data_was_deleted_is_not_taken_for_the_old_one() {
        let ring = founded(3);
        let mut wrong = reports(None, 8);
        wrong.insert(0, wrong[&7].clone());
        let error = check_identities(&ring, &wrong).unwrap_err();
        assert!(matches!(error, DirectoryError::WrongNode { name, .. } if name == "node-1"));
    }

    #[test]
    fn other_ports_are_the_next_epoch_and_the_same_ports_are_none() {
        let ring = founded(3);
        let same = Layout::new(Path::new("/d"), 9600, 3).unwrap();
        assert_eq!(readdressed(ring.clone(), &same), Ok(ring.clone()));
        let moved = Layout::new(Path::new("/d"), 9700, 3).unwrap();
        let next = readdressed(ring.clone(), &moved).unwrap();
        assert_eq!(next.epoch().0, ring.epoch().0 + 1);
        assert_eq!(
            next.node(annulus_ring::NodeIndex(0)).addresses.grpc,
            "127.0.0.1:9800"
        );
    }

    #[test]
    fn a_ring_with_other_names_is_refused_and_not_readdressed_in_part() {
        let mut document = PlacementDocument::from(&founded(3));
        document.nodes[0].name = "orders-0".into();
        document.fingerprint = None;
        let layout = Layout::new(Path::new("/d"), 9700, 3).unwrap();
        let error = readdressed(document.try_into().unwrap(), &layout).unwrap_err();
        assert!(matches!(error, DirectoryError::OtherNames { name } if name == "orders-0"));
    }
}
