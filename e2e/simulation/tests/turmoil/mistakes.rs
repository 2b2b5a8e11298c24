//! Deliberate mistakes in the code, to prove that this simulation can fail. `tests/simulation` finds all of them, with
//! less computing time.

use annulus_node::simulation::Mistake;

use crate::turmoil::plan::Plan;
use crate::turmoil::run::run;

/// Mistakes, each with the largest number of seeds that finding it may take.
const MISTAKES: [(Mistake, u64); 4] = [
    (Mistake::AcknowledgeBeforeSync, 10),
    (Mistake::OneAckTooFew, 10),
    (Mistake::RejectedThoughApplied, 10),
    (Mistake::MintOnNonOwner, 20),
];

#[test]
fn every_mistake_is_found() {
    let mut missed = Vec::new();
    for (mistake, seeds) in MISTAKES {
        let found = (1..=seeds).find_map(|seed| {
            let broken = run(&Plan::of(seed).with(mistake)).broken?;
            Some((seed, broken.rule))
        });
        match found {
            Some((seed, rule)) => println!("{mistake:?}: seed {seed}, {rule}"),
            None => missed.push((mistake, seeds)),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
