//! The rules, one per file. Each judges a whole history.

use crate::coverage::Coverage;
use crate::history::History;
use crate::key_history::{KeyHistory, keys};
use crate::violation::Violation;

pub mod c1_no_lost_update;
pub mod c2_no_resurrection;
pub mod c3_no_phantom;
pub mod c4_causality;
pub mod c5_freshness;
pub mod c6_convergence;
pub mod c7_last_writer_wins;
pub mod c8_linearizability;
pub mod c9_epochs;

/// Function of a rule that judges keys one by one.
type KeyCheck = fn(&KeyHistory<'_>) -> Vec<Violation>;

/// Function of a rule that judges the history as a whole.
type Check = fn(&History) -> Vec<Violation>;

const OF_KEYS: [KeyCheck; 6] = [
    c1_no_lost_update::check_key,
    c2_no_resurrection::check_key,
    c4_causality::check_key,
    c5_freshness::check_key,
    c6_convergence::check_key,
    c7_last_writer_wins::check_key,
];

const OF_ALL: [Check; 3] = [
    c3_no_phantom::check,
    c8_linearizability::check,
    c9_epochs::check,
];

/// Returns the violations of all rules, by rule. Takes linear time as long as nothing is broken: rules look closer only
/// at what an index does not clear.
pub fn check_all(history: &History) -> Vec<Violation> {
    check_and_count(history).0
}

/// Returns the violations of all rules, with the part of the history that they could judge.
pub fn check_and_count(history: &History) -> (Vec<Violation>, Coverage) {
    let keys = keys(history);
    let of_keys = OF_KEYS.iter().flat_map(|check| keys.iter().flat_map(check));
    let of_all = OF_ALL.iter().flat_map(|check| check(history));
    let mut found: Vec<_> = of_keys.chain(of_all).collect();
    found.sort_by_key(|violation| violation.rule);
    (found, Coverage::of_keys(&keys))
}
