//! Finds the smallest read and write quorums for which consistency is promised. Moves depend on them, and so does
//! giving up a disk. Pure.
//!
//! The spec alone does not say: nodes keep the settings that they were started with until they are restarted, a
//! keyspace may have its own quorums, and writes from before a change are not on more disks after it.

use annulus_ring::Rules;

use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::spec::validate::{ValidCluster, copies_among};

/// Returns the smallest quorums, considering both the replication factor of the spec and the smallest number of copies
/// that any partition has now.
pub(crate) fn rules(cluster: &ValidCluster, world: &ObservedCluster) -> Rules {
    let wanted = cluster.replication_factor;
    // While the replication factor is being raised, most partitions have fewer copies than the ring is to have.
    let ring = world.ring.placement();
    let fewest = ring.map_or(wanted, |ring| {
        ring.fewest_owners().min(ring.replication_factor().get())
    });
    let asked = &cluster.consistency;
    let mut levels = vec![[asked.read.as_str(), asked.write.as_str()]];
    let reports = world.reports();
    levels.extend(reports.map(|report| report.levels.each_ref().map(String::as_str)));
    // A keyspace's own level counts only for writes, which may be lost. If its reads at `one` counted, no lost disk of
    // the whole cluster would be replaced without a person.
    let read_min = smallest(&levels, [fewest, wanted]).read_min;
    let of_keyspaces = world.reports().flat_map(|report| &report.keyspace_levels);
    levels.extend(of_keyspaces.map(|levels| levels.each_ref().map(String::as_str)));
    Rules {
        read_min,
        ..smallest(&levels, [fewest, wanted])
    }
}

/// Returns the smallest quorums of all pairs of levels (for reads and for writes) that overlap; other pairs promise
/// nothing. Majorities always count, because any request may ask for them.
fn smallest(levels: &[[&str; 2]], factors: [u8; 2]) -> Rules {
    let mut rules = Rules {
        read_min: u8::MAX,
        write_min: u8::MAX,
    };
    for factor in factors {
        let quorum = |level| u8::try_from(copies_among(level, factor.into())).unwrap_or(factor);
        let majority = factor / 2 + 1;
        let asked = levels.iter().map(|level| level.map(quorum));
        let overlapping =
            asked.filter(|[read, write]| u16::from(*read) + u16::from(*write) > factor.into());
        for [read, write] in overlapping.chain([[majority; 2]]) {
            rules.read_min = rules.read_min.min(read);
            rules.write_min = rules.write_min.min(write);
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(levels: &[[&str; 2]], factors: [u8; 2]) -> (u8, u8) {
        let rules = smallest(levels, factors);
        (rules.read_min, rules.write_min)
    }

    #[test]
    fn promises_rest_on_the_smaller_quorum_of_both_numbers_of_copies() {
        let majorities = [["quorum", "quorum"]];
        assert_eq!(of(&majorities, [3, 3]), (2, 2));
        assert_eq!(
            of(&majorities, [255, 3]),
            (2, 2),
            "as many as a ring may say"
        );
        assert_eq!(of(&majorities, [5, 3]), (2, 2), "three copies to be");
        assert_eq!(of(&[["one", "one"]], [3, 3]), (2, 2), "promises nothing");
    }

    #[test]
    fn writes_may_be_on_no_more_than_a_majority_though_the_spec_asks_for_all() {
        assert_eq!(of(&[["one", "all"]], [3, 3]), (1, 2));
        assert_eq!(of(&[["all", "all"]], [5, 5]), (3, 3));
    }

    #[test]
    fn what_any_node_goes_by_counts() {
        let levels = [["quorum", "quorum"], ["all", "1"], ["one", "all"]];
        assert_eq!(of(&levels, [3, 3]), (1, 1));
    }
}
