//! Judges the consistency levels of a keyspace by the number of copies of the cluster that it is restored into. Pure.
//!
//! Names such as `quorum` follow the number of copies. Numbers don't, and were chosen for the cluster of the backup.

use annulus_client::{Consistency, KeyspaceRules};

/// Returns the rules with `all` for each level that asks for more copies than there are, as a running ring treats it.
pub(super) fn fitted(rules: &KeyspaceRules, copies: usize) -> KeyspaceRules {
    let mut fitted = rules.clone();
    for text in [&mut fitted.read, &mut fitted.write] {
        if level_of(text.as_deref()).is_some_and(|level| level.resolve(copies).is_none()) {
            *text = Some(Consistency::All.to_string());
        }
    }
    fitted
}

/// Returns how many copies reads and writes ask for, if a level is a number and the two do not overlap.
pub(super) fn apart(rules: &KeyspaceRules, copies: usize) -> Option<(usize, usize)> {
    let read = level_of(rules.read.as_deref())?;
    let write = level_of(rules.write.as_deref())?;
    let is_number = |level: Consistency| matches!(level.canonical(), Consistency::Count(_));
    let (reads, writes) = (read.resolve(copies)?, write.resolve(copies)?);
    ((is_number(read) || is_number(write)) && reads + writes <= copies).then_some((reads, writes))
}

/// Returns whether the keyspace's reads ask for less than a quorum, so that they may miss a write at a quorum.
pub(super) fn reads_too_few(rules: &KeyspaceRules, copies: usize) -> bool {
    let reads = level_of(rules.read.as_deref()).and_then(|level| level.resolve(copies));
    reads.is_some_and(|reads| reads == 1 || reads <= copies / 2)
}

fn level_of(text: Option<&str>) -> Option<Consistency> {
    text?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(read: &str, write: &str) -> KeyspaceRules {
        KeyspaceRules {
            read: Some(read.to_owned()),
            write: Some(write.to_owned()),
            ..KeyspaceRules::default()
        }
    }

    #[test]
    fn only_levels_beyond_the_copies_become_all() {
        assert_eq!(fitted(&rules("4", "2"), 2), rules("all", "2"));
        assert_eq!(fitted(&rules("quorum", "2"), 1), rules("quorum", "all"));
        let unknown = KeyspaceRules::default();
        assert_eq!(fitted(&unknown, 1), unknown);
    }

    #[test]
    fn numbers_that_do_not_overlap_are_found() {
        assert_eq!(apart(&rules("2", "2"), 3), None);
        assert_eq!(apart(&rules("2", "2"), 4), Some((2, 2)));
        assert_eq!(apart(&rules("quorum", "2"), 5), Some((3, 2)));
        assert_eq!(apart(&rules("one", "1"), 5), None, "never meant to");
    }

    #[test]
    fn reads_below_a_quorum_are_too_few() {
        let is_few = |read, copies| reads_too_few(&rules(read, "quorum"), copies);
        assert!(is_few("one", 3) && is_few("2", 4) && is_few("2", 5));
        assert!(!is_few("2", 3) && !is_few("quorum", 4) && !is_few("all", 2));
    }
}
