//! Makes sure that a write quorum has the records that an update relies on and does not change.
//!
//! The request that wrote such a record may have failed halfway, or may still be under way, so that only one owner has it:
//! - a collection's own record, without which its members belong to nothing;
//! - the tombstone that a removal finds in place of what it was to remove;
//! - a record that already has the expiry that it was to get;
//! - a record that a condition finds, and that the read before it did not show: who is told that a key is taken must find it.
//!
//! So these are sent to all owners, unless this node remembers that a write quorum has them. Most updates send nothing.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_causality::KeyState;
use annulus_replica::replica::KeyAddress;
use futures::stream::{self, StreamExt as _};

use super::update::Placed;
use super::update_reads::AT_ONCE;
use super::{Coordinator, RoundError};
use crate::peer::Quorum;

/// Number of records that are remembered at most. Each takes 8 bytes.
const SLOTS: usize = 1 << 16;

/// Remembers which records a write quorum has. A new one may replace any other.
#[derive(Debug)]
pub(super) struct Replicated(Box<[AtomicU64]>);

/// A record in one state, with the number of owners that have it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holding {
    slot: usize,
    mark: u64,
}

impl Holding {
    pub(super) fn new(address: &KeyAddress, state: &KeyState, write_quorum: Quorum) -> Self {
        let mut hasher = DefaultHasher::new();
        address.stored_bytes().hash(&mut hasher);
        let slot = usize::try_from(hasher.finish() % SLOTS as u64).unwrap_or_default();
        (state.digest(), write_quorum).hash(&mut hasher);
        let mark = hasher.finish();
        Self { slot, mark }
    }
}

impl Default for Replicated {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Replicated {
    pub(super) fn note(&self, holding: Holding) {
        self.0[holding.slot].store(holding.mark, Ordering::Relaxed);
    }

    fn knows(&self, holding: Holding) -> bool {
        self.0[holding.slot].load(Ordering::Relaxed) == holding.mark
    }
}

impl Coordinator {
    /// Sends records to all owners, except for those that a write quorum is known to have. The outcome of any
    /// error is `unknown`.
    pub(super) async fn replicate_unchanged(
        &self,
        placed: &Placed,
        mut records: Vec<(KeyAddress, Arc<KeyState>)>,
    ) -> Result<(), RoundError> {
        let write_quorum = placed.write_quorum;
        // Owners may be removing old tombstones just now.
        let rule = self.0.replica.tombstone_rule();
        records.retain(|(_, state)| !rule.is_due(state, self.0.clock.wall_ms()));
        let sent = records.into_iter().filter_map(|(address, state)| {
            let holding = Holding::new(&address, &state, write_quorum);
            let replicated = &self.0.replicated;
            (!replicated.knows(holding)).then_some(async move {
                let given = self.give_to_all(placed.replication(address), state);
                given.await.map(|()| replicated.note(holding))
            })
        });
        let sent: Vec<_> = sent.collect();
        let verdicts: Vec<_> = stream::iter(sent).buffered(AT_ONCE).collect().await;
        verdicts.into_iter().collect()
    }
}
