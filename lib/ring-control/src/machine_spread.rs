//! Finds copies of one partition that would be lost together, because they are on the same machine. Pure.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::Placement;

/// Spread of copies over machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MachineSpread {
    /// Number of partitions with several copies on one machine.
    pub shared: usize,
    /// Number of partitions with all of their copies on one machine.
    pub whole: usize,
    /// Machines that have several copies of a partition, with the names of the members on each.
    pub machines: BTreeMap<String, Vec<String>>,
}

/// Counts the partitions that lose more than one copy if a machine is lost. `machine_of` returns the machine that a
/// member runs on, by the member's name; `None` if it is not known.
pub fn machine_spread<'a>(
    ring: &Placement,
    machine_of: impl Fn(&str) -> Option<&'a str>,
) -> MachineSpread {
    let members = ring.nodes().iter();
    let places: Vec<Option<&str>> = members.map(|node| machine_of(&node.name)).collect();
    let mut spread = MachineSpread::default();
    let mut shared: BTreeSet<&str> = BTreeSet::new();
    for partition in ring.partitions().ids() {
        let owners = ring.owners(partition);
        let mut copies: BTreeMap<&str, usize> = BTreeMap::new();
        for machine in owners.iter().filter_map(|it| places[usize::from(it.0)]) {
            *copies.entry(machine).or_default() += 1;
        }
        copies.retain(|_, copies| *copies > 1);
        spread.shared += usize::from(!copies.is_empty());
        spread.whole += copies.values().filter(|it| **it == owners.len()).count();
        shared.extend(copies.into_keys());
    }
    let on = |machine: &str| -> Vec<String> {
        let members = ring.nodes().iter().zip(&places);
        let members = members.filter(|(_, place)| **place == Some(machine));
        members.map(|(node, _)| node.name.clone()).collect()
    };
    let machines = shared.into_iter();
    spread.machines = machines.map(|it| (it.to_owned(), on(it))).collect();
    spread
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::fixtures::{desired, members};
    use crate::found;

    /// Returns the spread of a ring of three nodes on these machines. Each node has a copy of all 16 partitions.
    fn spread(machines: [Option<&str>; 3]) -> MachineSpread {
        let mut nodes = members(3, 1);
        for (at, node) in nodes.iter_mut().enumerate() {
            node.name = at.to_string();
        }
        let ring = found(&nodes, &desired(3), Uuid::from_u128(9), 5).unwrap();
        machine_spread(&ring, |name| machines[name.parse::<usize>().unwrap()])
    }

    #[test]
    fn copies_that_one_machine_has_are_counted() {
        let apart = spread([Some("x"), Some("y"), None]);
        assert_eq!(apart, MachineSpread::default());
        let two = spread([Some("x"), Some("y"), Some("x")]);
        assert_eq!((two.shared, two.whole), (16, 0));
        assert_eq!(two.machines["x"], ["0", "2"]);
        let all = spread([Some("x"); 3]);
        assert_eq!((all.shared, all.whole), (16, 16));
    }
}
