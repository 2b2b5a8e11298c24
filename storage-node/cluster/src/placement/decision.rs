//! Decides whether an offered placement is accepted: pure.

use annulus_ring::{PartitionId, Placement, RingEpoch};
use uuid::Uuid;

use super::hearsay::Hearsay;

/// Most epochs by which an offered placement may be ahead of the one held. The operator makes at most two epochs per
/// second, so a node would have to be away for six days of nothing but moves to exceed this.
const MOST_EPOCHS_AHEAD: u64 = 1 << 20;

/// Most epochs by which an offered placement may be ahead of what all other nodes hold. The node may be the first one
/// that new placements reach.
const EPOCHS_ON_THEIR_WAY: u64 = 8;

/// Most epochs by which a placement with owners that the very next epoch could have may be ahead of all other nodes.
/// Moves wait for nodes, but each change of the wishes makes an epoch, even while the operator reaches no node.
const EPOCHS_WITHOUT_MOVES: u64 = 256;

/// What to do with a placement that is not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The placement is newer: store it, then use it.
    Install,
    /// The placement is the one that is already held.
    Held,
}

/// Why an offered placement was refused. The one held stays in use, and nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementRefused {
    /// The offered placement is older than the one held. Whoever offers it should fetch the newer one.
    #[error("placement of epoch {offered} is older than epoch {held}, which this node holds")]
    Older {
        /// Epoch of the offered placement.
        offered: RingEpoch,
        /// Epoch of the placement that this node holds.
        held: RingEpoch,
    },
    /// Two different placements exist for one epoch, so there are two writers. A person should look into it.
    #[error(
        "two placements of epoch {epoch} exist, with fingerprints {held:016x} (held) and \
         {offered:016x} (offered); find who else writes placements, then install a later epoch"
    )]
    SameEpochOtherContent {
        /// Epoch of both placements.
        epoch: RingEpoch,
        /// Fingerprint of the placement that this node holds.
        held: u64,
        /// Fingerprint of the offered placement.
        offered: u64,
    },
    /// The node's data belongs to another cluster.
    #[error("placement is of cluster {offered}, this node's data belongs to cluster {held}")]
    OtherCluster {
        /// The cluster that the offered placement is for.
        offered: Uuid,
        /// The cluster that this node's data belongs to.
        held: Uuid,
    },
    /// The offered placement changes a property of the ring that must never change, since every key would be looked for
    /// in the wrong place.
    #[error("placement changes the ring's {field}, which is fixed when the ring is founded")]
    Immutable {
        /// Name of the property that differs.
        field: &'static str,
    },
    /// The offered placement's epoch is 0, but epochs count from 1.
    #[error("placement has epoch 0; epochs count from 1")]
    NoEpoch,
    /// The offered placement is further ahead than a node can fall behind while it is away.
    #[error(
        "placement of epoch {offered} is more than {MOST_EPOCHS_AHEAD} epochs ahead of epoch {held}, which this node \
         holds: find out who made it; if it is right, remove placement.json from the data directory and restart the node"
    )]
    TooFarAhead {
        /// Epoch of the offered placement.
        offered: RingEpoch,
        /// Epoch of the placement that this node holds.
        held: RingEpoch,
    },
    /// The offered placement's owners can't be the result of moves. If it was accepted, owners would lose their data.
    #[error(
        "placement of epoch {offered} gives partition {partition} to other owners than at epoch {held}, and no move has \
         led there: find out who made it; owners change by moves alone"
    )]
    Unexplained {
        /// Epoch of the offered placement.
        offered: RingEpoch,
        /// Epoch of the placement that this node holds.
        held: RingEpoch,
        /// One of the partitions whose owners can't be explained.
        partition: PartitionId,
    },
    /// No other node reports an epoch close to it, although this node hears from most of them.
    #[error(
        "placement of epoch {offered} is refused: the other nodes hold epoch {newest} at most, and tell this node so; \
         it is taken once two of them hold it"
    )]
    UnheardOf {
        /// Epoch of the offered placement.
        offered: RingEpoch,
        /// The newest epoch that other nodes report.
        newest: RingEpoch,
    },
}

/// Decides whether an offered placement is accepted. `cluster`: the cluster that the node's data belongs to, once
/// known. `hearsay`: the epochs that other nodes report.
pub fn decide(
    held: Option<&Placement>,
    cluster: Option<Uuid>,
    offered: &Placement,
    hearsay: &Hearsay,
) -> Result<Decision, PlacementRefused> {
    if offered.epoch() < RingEpoch::FIRST {
        return Err(PlacementRefused::NoEpoch);
    }
    let cluster = held.map(Placement::cluster_id).or(cluster);
    if let Some(held) = cluster.filter(|held| *held != offered.cluster_id()) {
        return Err(PlacementRefused::OtherCluster {
            offered: offered.cluster_id(),
            held,
        });
    }
    let Some(held) = held else {
        return Ok(Decision::Install);
    };
    if offered.epoch() < held.epoch() {
        return Err(PlacementRefused::Older {
            offered: offered.epoch(),
            held: held.epoch(),
        });
    }
    if offered.epoch() == held.epoch() {
        return same_epoch(held, offered);
    }
    if offered.hash_seed() != held.hash_seed() {
        return Err(PlacementRefused::Immutable { field: "hash seed" });
    }
    if offered.partitions() != held.partitions() {
        return Err(PlacementRefused::Immutable {
            field: "number of partitions",
        });
    }
    check_history(held, offered, hearsay)?;
    Ok(Decision::Install)
}

/// Checks whether the ring can have got from the held placement to the offered one.
fn check_history(
    held: &Placement,
    offered: &Placement,
    hearsay: &Hearsay,
) -> Result<(), PlacementRefused> {
    let (from, to) = (held.epoch(), offered.epoch());
    let ahead = to.0.saturating_sub(from.0);
    if ahead > MOST_EPOCHS_AHEAD {
        return Err(PlacementRefused::TooFarAhead {
            offered: to,
            held: from,
        });
    }
    if let Some(partition) = held.unexplained_in(offered) {
        return Err(PlacementRefused::Unexplained {
            offered: to,
            held: from,
            partition,
        });
    }
    let lead = match held.unexplained_by(1, offered) {
        Some(_) => EPOCHS_ON_THEIR_WAY,
        None => EPOCHS_WITHOUT_MOVES,
    };
    match hearsay.newest(held, offered) {
        Some(newest) if to.0 > newest.max(from).0.saturating_add(lead) => {
            Err(PlacementRefused::UnheardOf {
                offered: to,
                newest,
            })
        }
        _ => Ok(()),
    }
}

fn same_epoch(held: &Placement, offered: &Placement) -> Result<Decision, PlacementRefused> {
    let (held, offered, epoch) = (held.fingerprint(), offered.fingerprint(), held.epoch());
    if held == offered {
        Ok(Decision::Held)
    } else {
        Err(PlacementRefused::SameEpochOtherContent {
            epoch,
            held,
            offered,
        })
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring::{HashSeed, NodeId, NodeIndex, PartitionCount, PlacementDocument};

    use super::*;
    use crate::placement::examples::placement_of;

    fn changed(from: &Placement, change: impl FnOnce(&mut PlacementDocument)) -> Placement {
        let mut document = PlacementDocument::from(from);
        document.fingerprint = None;
        change(&mut document);
        Placement::try_from(document).unwrap()
    }

    #[test]
    fn only_the_next_epochs_of_the_same_ring_are_taken() {
        let held = placement_of(3, 5);
        let offer = |offered: &Placement| decide(Some(&held), None, offered, &Hearsay::default());
        assert_eq!(offer(&held), Ok(Decision::Held));
        assert_eq!(
            offer(&changed(&held, |d| d.epoch.0 = 6)),
            Ok(Decision::Install)
        );
        assert_eq!(
            offer(&changed(&held, |d| d.epoch.0 = 9)),
            Ok(Decision::Install)
        );
        let older = offer(&changed(&held, |d| d.epoch.0 = 4));
        assert!(matches!(older, Err(PlacementRefused::Older { .. })));
        let twin = offer(&changed(&held, |d| d.nodes[0].name = "other".into()));
        assert!(matches!(
            twin,
            Err(PlacementRefused::SameEpochOtherContent { .. })
        ));
        let foreign = offer(&changed(&held, |d| d.cluster_id = Uuid::from_u128(77)));
        assert!(matches!(
            foreign,
            Err(PlacementRefused::OtherCluster { .. })
        ));
        let seed = offer(&changed(&held, |d| {
            (d.epoch.0, d.hash_seed) = (6, HashSeed(99));
        }));
        assert_eq!(
            seed,
            Err(PlacementRefused::Immutable { field: "hash seed" })
        );
        let partitions = offer(&changed(&held, |d| {
            d.epoch.0 = 6;
            d.partitions = PartitionCount::new(2 * d.partitions.get()).unwrap();
            d.owners = [d.owners.clone(), d.owners.clone()].concat();
        }));
        assert_eq!(
            partitions,
            Err(PlacementRefused::Immutable {
                field: "number of partitions"
            })
        );
    }

    #[test]
    fn the_first_placement_must_fit_the_data() {
        let offered = placement_of(3, 1);
        let first = |cluster: Option<Uuid>, offered: &Placement| {
            decide(None, cluster, offered, &Hearsay::default())
        };
        assert_eq!(first(None, &offered), Ok(Decision::Install));
        assert_eq!(
            first(Some(offered.cluster_id()), &offered),
            Ok(Decision::Install)
        );
        let other = first(Some(Uuid::from_u128(77)), &offered);
        assert!(matches!(other, Err(PlacementRefused::OtherCluster { .. })));
        assert_eq!(
            first(None, &placement_of(3, 0)),
            Err(PlacementRefused::NoEpoch)
        );
    }

    /// Returns a placement in which all partitions belong to a node that nobody knows.
    fn forged(held: &Placement, epoch: u64) -> Placement {
        changed(held, |document| {
            let mut invented = document.nodes[0].clone();
            (invented.id, invented.name) = (NodeId(Uuid::from_u128(1 << 100)), "invented".into());
            document.nodes.push(invented);
            let last = NodeIndex(u16::try_from(document.nodes.len() - 1).unwrap());
            document.owners.fill(NodeIndex::VACANT);
            document
                .owners
                .iter_mut()
                .step_by(3)
                .for_each(|it| *it = last);
            document.epoch.0 = epoch;
        })
    }

    #[test]
    fn owners_that_change_without_a_move_are_refused() {
        let held = placement_of(3, 5);
        let refused = decide(Some(&held), None, &forged(&held, 6), &Hearsay::default());
        let unexplained = PlacementRefused::Unexplained {
            offered: RingEpoch(6),
            held: RingEpoch(5),
            partition: PartitionId(0),
        };
        assert_eq!(refused, Err(unexplained));
    }

    #[test]
    fn an_epoch_that_nobody_can_have_made_is_refused() {
        let held = placement_of(3, 5);
        let at = |epoch| {
            let offered = changed(&held, |document| document.epoch.0 = epoch);
            decide(Some(&held), None, &offered, &Hearsay::default())
        };
        assert_eq!(at(5 + (1 << 20)), Ok(Decision::Install), "away for days");
        let refused = at(6 + (1 << 20));
        assert!(matches!(refused, Err(PlacementRefused::TooFarAhead { .. })));
    }

    #[test]
    fn nodes_that_were_away_together_catch_up_with_epochs_that_moved_nothing() {
        let held = placement_of(3, 5);
        let id = |at: usize| held.nodes()[at].id;
        let at = |epoch| changed(&held, |document| document.epoch.0 = epoch);
        let moved = changed(&placement_of(4, 5), |document| document.epoch.0 = 105);
        // The operator has reached the third node, or none at all.
        for third in [105, 5] {
            let mut hearsay = Hearsay::default();
            hearsay.heard(id(1), held.epoch(), Some(&held));
            hearsay.heard(id(2), RingEpoch(third), Some(&held));
            let decide = |offered| decide(Some(&held), None, &offered, &hearsay);
            assert_eq!(decide(at(105)), Ok(Decision::Install));
            for offered in [at(500), moved.clone()] {
                let refused = decide(offered);
                assert!(matches!(refused, Err(PlacementRefused::UnheardOf { .. })));
            }
        }
    }

    #[test]
    fn nodes_that_were_away_together_believe_those_that_have_joined_meanwhile() {
        let held = placement_of(3, 5);
        let offered = changed(&held, |document| {
            document.nodes = placement_of(8, 5).nodes().to_vec();
            document.epoch.0 = 500;
        });
        let id = |at: usize| offered.nodes()[at].id;
        let mut hearsay = Hearsay::default();
        let decide = |hearsay: &Hearsay| decide(Some(&held), None, &offered, hearsay);
        hearsay.heard(id(1), held.epoch(), Some(&held));
        hearsay.heard(id(2), offered.epoch(), Some(&held));
        assert!(
            decide(&hearsay).is_err(),
            "a single one may have been misled"
        );
        hearsay.heard(
            NodeId(Uuid::from_u128(1 << 100)),
            offered.epoch(),
            Some(&held),
        );
        assert!(decide(&hearsay).is_err(), "it is in neither placement");
        hearsay.heard(id(3), offered.epoch(), Some(&held));
        assert_eq!(decide(&hearsay), Ok(Decision::Install));
    }

    #[test]
    fn a_jump_that_no_other_node_has_made_is_refused_until_one_has() {
        let held = placement_of(4, 5);
        let id = |at: usize| held.nodes()[at].id;
        let mut hearsay = Hearsay::default();
        let offered = forged(&held, 500);
        let decide = |hearsay: &Hearsay| decide(Some(&held), None, &offered, hearsay);
        assert_eq!(
            decide(&hearsay),
            Ok(Decision::Install),
            "who is alone, trusts"
        );
        hearsay.heard(id(1), RingEpoch(5), Some(&held));
        assert_eq!(decide(&hearsay), Ok(Decision::Install), "one is no ring");
        hearsay.heard(id(2), RingEpoch(5), Some(&held));
        let refused = decide(&hearsay);
        assert!(matches!(refused, Err(PlacementRefused::UnheardOf { .. })));
        hearsay.heard(id(2), RingEpoch(499), Some(&held));
        let refused = decide(&hearsay);
        assert!(refused.is_err(), "a single one may have been misled");
        hearsay.heard(id(1), RingEpoch(499), Some(&held));
        assert_eq!(decide(&hearsay), Ok(Decision::Install));
    }
}
