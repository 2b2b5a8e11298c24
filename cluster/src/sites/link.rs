//! Sends the keys that were written here to one site. A node has several links to a site, each with one call at a time.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::site::v1::RecordState;
use annulus_replica::replica::{KeyAddress, ReplicaError};
use annulus_replica::storage::key_encoding;
use tokio::time::sleep;

use super::call_size::MOST_BYTES;
use super::record::record;
use super::way::{Way, WayError};
use super::{MOST_RECORDS, SitesParts};
use crate::site_notes::{Sent, SiteLacks};

/// Most keys in one call.
pub(super) const MOST_KEYS: usize = 256;

/// Longest time for reading the states of one call. The rest of their lifetime is for the way and the merge.
pub(super) const LONGEST_READING: Duration = Duration::from_secs(3);

/// Pause after this node's own storage failed.
const OWN_PAUSE: Duration = Duration::from_secs(1);

const _: () = assert!(MOST_KEYS <= MOST_RECORDS);

/// One of several links to a site.
pub(super) struct Link {
    parts: SitesParts,
    site: Arc<SiteLacks>,
    way: Way,
}

impl Link {
    pub(super) fn new(parts: SitesParts, site: Arc<SiteLacks>, way: Way) -> Self {
        Self { parts, site, way }
    }

    /// Sends changed keys as they appear, until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let taken = self
                .site
                .take(MOST_KEYS, self.parts.node.clock.as_ref())
                .await;
            match self.send(taken).await {
                Ok(()) => self.way.succeeded(),
                Err(WayError::Own(error)) => {
                    tracing::debug!(%error, "keys for another site can't be read now");
                    sleep(OWN_PAUSE).await;
                }
                Err(error) => {
                    let pause = self.way.pause(&error);
                    sleep(pause).await;
                }
            }
        }
    }

    async fn send(&mut self, taken: Vec<Sent>) -> Result<(), WayError> {
        // A key is noted before its new state is in the log, so this waits for the log.
        if let Err(error) = self.parts.node.replica.settled().await {
            for key in &taken {
                self.site.put_back(key);
            }
            return Err(error.into());
        }
        let (mut sent, mut states, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (site, mut large) = (self.site.clone(), None);
        let read_at = self.parts.node.clock.now();
        for key in taken {
            if bytes >= self.way.call_bytes()
                || self.parts.node.clock.now() >= read_at + LONGEST_READING
            {
                self.site.put_back(&key);
                continue;
            }
            match read(&self.parts, &self.site, &key).await {
                Ok(Some(state)) => {
                    if state.state.len() > MOST_BYTES {
                        large = site.room_for_large(state.state.len());
                        if large.is_none() {
                            site.refuse(&key, self.parts.node.clock.now());
                            continue;
                        }
                    }
                    bytes += state.state.len();
                    states.push(state);
                    sent.push(key);
                }
                Ok(None) => self.site.settle(&key, self.parts.node.clock.now()),
                Err(error) => {
                    tracing::debug!(%error, "a key for another site can't be read now");
                    self.site.refuse(&key, self.parts.node.clock.now());
                }
            }
        }
        if sent.is_empty() {
            return Ok(());
        }
        let refusals = match self.way.merge(states, read_at).await {
            Ok(refusals) => refusals,
            Err(error) => {
                // The large state is the last. It may be why the call failed, so the others go first next time.
                if let Some(key) = sent.pop_if(|_| large.is_some()) {
                    site.refuse(&key, self.parts.node.clock.now());
                }
                for key in &sent {
                    self.site.put_back(key);
                }
                return Err(error);
            }
        };
        let metrics = &self.parts.metrics;
        metrics.sent(self.site.name(), bytes);
        let now = self.parts.node.clock.now();
        for (key, refusal) in sent.iter().zip(refusals) {
            if refusal.is_empty() {
                self.site.settle(key, now);
            } else {
                metrics.refused(self.site.name(), &refusal);
                self.site.refuse(key, now);
            }
        }
        Ok(())
    }
}

/// Reads a key's latest state; `None`: this node no longer has anything to send for it.
async fn read(
    parts: &SitesParts,
    site: &SiteLacks,
    key: &Sent,
) -> Result<Option<RecordState>, ReplicaError> {
    let named = key_encoding::decode(&key.key);
    let (Some(named), Some(placement)) = (named, parts.node.placement.current()) else {
        return Ok(None);
    };
    let Ok(keyspace) = parts.node.keyspaces.get(&named.keyspace) else {
        return Ok(None); // it was deleted
    };
    if !site.takes(&keyspace.name, named.partition) {
        return Ok(None); // it is found by comparing, once the site does
    }
    let address = KeyAddress::of(&placement, keyspace, named.key);
    let state = match parts.node.replica.read(&address).await {
        // The present owner compares its whole partition with the other sites.
        Err(ReplicaError::NotOwner { .. }) => None,
        read => read?,
    };
    Ok(state.map(|state| RecordState {
        record: Some(record(address.keyspace(), address.key())),
        state: state.encode(),
    }))
}
