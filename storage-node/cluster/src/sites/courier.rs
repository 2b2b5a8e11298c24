//! Sends one site the states that clients wait for (`each_quorum`). A node has several couriers for a site, each with
//! one call at a time. They have connections of their own, so that no client waits behind what a cut has piled up.

use std::sync::Arc;

use annulus_replica::clock::Clock;
use tokio::time::Instant;

use super::call_size::MOST_BYTES;
use super::link::MOST_KEYS;
use super::record::record_state;
use super::way::{Way, WayError};
use crate::site_notes::{Awaited, STATE_LIFETIME, SiteLacks};

/// Sends states as they appear, until it is dropped.
pub(super) async fn run(clock: Arc<dyn Clock>, site: Arc<SiteLacks>, mut way: Way) {
    loop {
        let taken = site.take_awaited((MOST_KEYS, MOST_BYTES)).await;
        let results = send(&mut way, &taken, clock.now()).await;
        for (awaited, result) in taken.into_iter().zip(results) {
            let _ = awaited.held.send(result); // nobody may be waiting any more
        }
    }
}

/// Sends the states in one call, and returns the result for each.
async fn send(way: &mut Way, taken: &[Awaited], now: Instant) -> Vec<Result<(), String>> {
    let state = |awaited: &Awaited| record_state(&awaited.address, awaited.state.clone());
    let states = taken.iter().map(state).collect();
    let deadlines = taken.iter().map(|awaited| awaited.deadline);
    let deadline = deadlines.fold(now, Ord::max);
    let ends = taken.iter().map(|awaited| awaited.read_at + STATE_LIFETIME);
    let deadline = ends.fold(deadline, Ord::min);
    match way.merge_awaited(states, deadline).await {
        Ok(refusals) => {
            way.succeeded();
            way.count(taken.iter().map(|it| it.state.len()).sum(), &refusals);
            let result = |refusal: String| match refusal.as_str() {
                "" => Ok(()),
                code => Err(format!("it answered {code:.32}")),
            };
            refusals.into_iter().map(result).collect()
        }
        Err(error) => {
            // A client may leave too little time for a site that is well.
            if !matches!(error, WayError::Late) {
                way.pause(&error); // none is needed: clients are refused while the site is away
            }
            vec![Err(error.to_string()); taken.len()]
        }
    }
}
