//! The state that this node reports to others by gossip, and the handling of what they know of it.

use std::sync::Arc;

use annulus_cluster::hints::Hints;
use annulus_cluster::membership::{DiskState, OwnState};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::Replica;

use super::vouching::Verdicts;

/// Returns the state that this node reports; its functions are called in every gossip round. `requests_in_flight`
/// counts client requests only.
pub(crate) fn own_state(
    replica: &Replica,
    hints: &Hints,
    keyspaces: &Arc<Keyspaces>,
    requests_in_flight: impl Fn() -> u32 + Send + Sync + 'static,
    verdicts: Verdicts,
) -> OwnState {
    OwnState {
        generation: replica.generation(),
        requests_in_flight: Box::new(requests_in_flight),
        disk: Box::new({
            let replica = replica.clone();
            move || {
                if replica.disk_hangs() {
                    return DiskState::Hung;
                }
                DiskState::of(replica.room(), replica.has_unsound())
            }
        }),
        hint_backlog_bytes: Box::new({
            let hints = hints.clone();
            move || hints.backlog_bytes()
        }),
        keyspaces: keyspaces.clone(),
        recognised: Box::new(move |verdict| verdicts.take(verdict)),
    }
}
