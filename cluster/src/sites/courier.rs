//! Sends one site the states that clients wait for (`each_quorum`). A node has several couriers for a site, each with
//! one call at a time. They have connections of their own, so that no client waits behind what a cut has piled up.

use std::sync::Arc;

use annulus_proto::site::v1::RecordState;

use super::SitesParts;
use super::call_size::MOST_BYTES;
use super::link::MOST_KEYS;
use super::record::record;
use super::way::{Way, WayError};
use crate::site_notes::{Awaited, STATE_LIFETIME, SiteLacks};

/// One of several couriers for a site.
pub(super) struct Courier {
    parts: SitesParts,
    site: Arc<SiteLacks>,
    way: Way,
}

impl Courier {
    pub(super) fn new(parts: SitesParts, site: Arc<SiteLacks>, way: Way) -> Self {
        Self { parts, site, way }
    }

    /// Sends states as they appear, until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let taken = self.site.take_awaited((MOST_KEYS, MOST_BYTES)).await;
            let results = self.send(&taken).await;
            for (awaited, result) in taken.into_iter().zip(results) {
                let _ = awaited.held.send(result); // nobody may be waiting any more
            }
        }
    }

    /// Sends the states in one call, and returns the result for each.
    async fn send(&mut self, taken: &[Awaited]) -> Vec<Result<(), String>> {
        let states = taken.iter().map(|awaited| RecordState {
            record: Some(record(awaited.address.keyspace(), awaited.address.key())),
            state: awaited.state.clone(),
        });
        let deadlines = taken.iter().map(|awaited| awaited.deadline);
        let deadline = deadlines.fold(self.parts.node.clock.now(), Ord::max);
        let ends = taken.iter().map(|awaited| awaited.read_at + STATE_LIFETIME);
        let deadline = ends.fold(deadline, Ord::min);
        match self.way.merge_awaited(states.collect(), deadline).await {
            Ok(refusals) => {
                self.way.succeeded();
                let bytes = taken.iter().map(|awaited| awaited.state.len()).sum();
                self.parts.metrics.sent(self.site.name(), bytes);
                refusals.iter().map(|code| self.result(code)).collect()
            }
            Err(error) => {
                // A client may leave too little time for a site that is well.
                if !matches!(error, WayError::Late) {
                    self.way.pause(&error); // none is needed: clients are refused while the site is away
                }
                vec![Err(error.to_string()); taken.len()]
            }
        }
    }

    fn result(&self, refusal: &str) -> Result<(), String> {
        if refusal.is_empty() {
            return Ok(());
        }
        self.parts.metrics.refused(self.site.name(), refusal);
        Err(format!("it answered {refusal:.32}"))
    }
}
