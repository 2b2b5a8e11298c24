//! Has owners agree by a new ballot on keys whose copies can't be repaired by merging.
//!
//! That happens if an owner has promised a later ballot than the one under which a late copy was accepted. Keys whose
//! values have expired are settled as well, because only a ballot deletes them.

use std::time::Duration;

use annulus_replica::replica::KeyAddress;
use futures::stream::{self, StreamExt as _};
use tokio::time::sleep;

use crate::coordinator::Coordinator;
use crate::peer::intent::{Intent, Wanted};

/// Pause before an unsettled key is dealt with: requests in progress usually settle it.
const LEFT_ALONE: Duration = Duration::from_secs(5);

/// Longest time spent on settling one key.
const TIME_PER_KEY: Duration = Duration::from_secs(2);

/// Number of keys that are settled at the same time. Keys of a partition that lacks a majority take all of their
/// time, and others should not wait for each of them.
const AT_ONCE: usize = 16;

impl Coordinator {
    /// Settles the keys that this node's replica has noted as unsettled. Runs until the future is dropped.
    pub async fn settle_forever(self) {
        loop {
            let noted = self.0.replica.next_unsettled().await;
            sleep(LEFT_ALONE).await;
            let settling = stream::iter(noted);
            let settling =
                settling.for_each_concurrent(AT_ONCE, |address| self.settle_key(address));
            settling.await;
        }
    }

    async fn settle_key(&self, address: KeyAddress) {
        if self.0.keyspaces.get(&address.keyspace().name).is_err() {
            return; // it was deleted
        }
        let now = self.0.clock.now();
        let wanted = Wanted {
            keyspace: address.keyspace().name.clone(),
            key: address.key().clone(),
            intent: Intent::Settle,
            tried: now,
            is_again: false,
        };
        let place = (address.keyspace(), address.key());
        let settled = self.ask_an_owner(&wanted, place, now + TIME_PER_KEY);
        if let Err(error) = settled.await {
            tracing::debug!(%error, "a key was not settled; the next comparison finds it again");
        }
    }
}
