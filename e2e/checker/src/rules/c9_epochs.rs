//! C9, epochs: a node's ring epoch never falls, and each epoch has only one placement
//! (`docs/design/ring.md`, "Epochs").

use std::collections::{BTreeMap, HashMap};

use annulus_ring::{NodeId, RingEpoch};

use crate::history::History;
use crate::record::NodeEpoch;
use crate::violation::{Rule, Violation};

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    let mut found = falling(history.node_epochs());
    found.extend(ambiguous(history));
    found
}

fn falling(seen: &[NodeEpoch]) -> Vec<Violation> {
    let mut last: HashMap<NodeId, RingEpoch> = HashMap::new();
    let mut found = Vec::new();
    for &NodeEpoch {
        node, epoch, at_us, ..
    } in seen
    {
        if let Some(before) = last.insert(node, epoch).filter(|before| *before > epoch) {
            let what = format!("{node} went back from epoch {before} to {epoch} at {at_us} us");
            found.push(violation(what));
        }
    }
    found
}

/// Finds epochs with more than one placement.
fn ambiguous(history: &History) -> Vec<Violation> {
    let held = history.node_epochs().iter().filter_map(|seen| {
        Some((
            seen.epoch,
            seen.fingerprint?,
            format!("{} at {} us", seen.node, seen.at_us),
        ))
    });
    let recorded = history.placements().iter();
    let recorded = recorded.map(|p| {
        (
            p.epoch(),
            p.fingerprint(),
            "the recorded placement".to_owned(),
        )
    });
    let mut first: BTreeMap<RingEpoch, (u64, String)> = BTreeMap::new();
    let mut found = Vec::new();
    for (epoch, fingerprint, whose) in recorded.chain(held) {
        let (known, by) = first
            .entry(epoch)
            .or_insert_with(|| (fingerprint, whose.clone()));
        if *known != fingerprint {
            found.push(violation(format!(
                "epoch {epoch} has the fingerprints {known:016x} ({by}) and {fingerprint:016x} ({whose})"
            )));
        }
    }
    found
}

fn violation(what: String) -> Violation {
    Violation {
        rule: Rule::Epochs,
        key: None,
        what,
        operations: Vec::new(),
    }
}
