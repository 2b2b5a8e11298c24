//! Keys on whose value the owners must agree again, because a late copy could not be accepted: a later ballot was
//! promised, or may have been. The number is limited; a key for which there is no room is found again by the next
//! comparison of replicas.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::address::KeyAddress;

/// Most keys that wait.
const MOST_KEYS: usize = 4096;

/// The keys that wait for a new agreement.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    keys: Mutex<BTreeMap<Bytes, KeyAddress>>,
    noted: Notify,
}

impl Unsettled {
    /// Adds a key.
    pub(super) fn note(&self, address: &KeyAddress) {
        let mut keys = self.keys.lock();
        if keys.len() < MOST_KEYS {
            keys.insert(address.stored().clone(), address.detached());
            self.noted.notify_one();
        }
    }

    /// Waits until there are any keys, and takes them all out.
    pub(super) async fn next(&self) -> Vec<KeyAddress> {
        loop {
            let noted = mem::take(&mut *self.keys.lock());
            if !noted.is_empty() {
                return noted.into_values().collect();
            }
            self.noted.notified().await;
        }
    }
}
