//! Sends the keys that were written here to one site. A node has several links to a site, each with one call at a time.
//!
//! The oldest key waits 50 ms for others, which saves most calls and keeps the sending away from the moment in which
//! the client waits for its answer. A state that the site refuses is sent again after growing pauses, and holds up no
//! other key.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::site::v1::RecordState;
use annulus_replica::replica::{KeyAddress, ReplicaError};
use annulus_replica::storage::key_encoding;
use tokio::time::sleep;

use super::MOST_RECORDS;
use super::call_size::MOST_BYTES;
use super::record::record_state;
use super::way::{Way, WayError};
use crate::parts::NodeParts;
use crate::site_notes::{Sent, SiteLacks};

/// Most keys in one call.
pub(super) const MOST_KEYS: usize = 256;

/// Longest time for reading the states of one call. The rest of their lifetime is for the way and the merge.
pub(super) const LONGEST_READING: Duration = Duration::from_secs(3);

/// Pause after this node's own storage failed.
const OWN_PAUSE: Duration = Duration::from_secs(1);

const _: () = assert!(MOST_KEYS <= MOST_RECORDS);

/// Sends changed keys as they appear, until it is dropped.
pub(super) async fn run(node: NodeParts, site: Arc<SiteLacks>, mut way: Way) {
    loop {
        let taken = site.take(MOST_KEYS, node.clock.as_ref()).await;
        match send(&node, &site, &mut way, taken).await {
            Ok(()) => way.succeeded(),
            Err(WayError::Own(error)) => {
                tracing::debug!(%error, "keys for another site can't be read now");
                sleep(OWN_PAUSE).await;
            }
            Err(error) => sleep(way.pause(&error)).await,
        }
    }
}

async fn send(
    node: &NodeParts,
    site: &SiteLacks,
    way: &mut Way,
    taken: Vec<Sent>,
) -> Result<(), WayError> {
    // A key is noted before its new state is in the log, so this waits for the log.
    if let Err(error) = node.replica.settled().await {
        for key in &taken {
            site.put_back(key);
        }
        return Err(error.into());
    }
    let (mut sent, mut states, mut bytes) = (Vec::new(), Vec::new(), 0);
    let (read_at, mut large) = (node.clock.now(), None);
    for key in taken {
        if bytes >= way.call_bytes() || node.clock.now() >= read_at + LONGEST_READING {
            site.put_back(&key);
            continue;
        }
        match read(node, site, &key).await {
            Ok(Some(state)) => {
                if state.state.len() > MOST_BYTES {
                    large = site.room_for_large(state.state.len());
                    if large.is_none() {
                        site.refuse(&key, node.clock.now());
                        continue;
                    }
                }
                bytes += state.state.len();
                states.push(state);
                sent.push(key);
            }
            Ok(None) => site.settle(&key, node.clock.now()),
            Err(error) => {
                tracing::debug!(%error, "a key for another site can't be read now");
                site.refuse(&key, node.clock.now());
            }
        }
    }
    if sent.is_empty() {
        return Ok(());
    }
    let refusals = match way.merge(states, read_at).await {
        Ok(refusals) => refusals,
        Err(error) => {
            // The large state is the last. It may be why the call failed, so the others go first next time.
            if let Some(key) = sent.pop_if(|_| large.is_some()) {
                site.refuse(&key, node.clock.now());
            }
            for key in &sent {
                site.put_back(key);
            }
            return Err(error);
        }
    };
    way.count(bytes, &refusals);
    let now = node.clock.now();
    for (key, refusal) in sent.iter().zip(refusals) {
        if refusal.is_empty() {
            site.settle(key, now);
        } else {
            site.refuse(key, now);
        }
    }
    Ok(())
}

/// Reads a key's latest state; `None`: this node no longer has anything to send for it.
async fn read(
    node: &NodeParts,
    site: &SiteLacks,
    key: &Sent,
) -> Result<Option<RecordState>, ReplicaError> {
    let named = key_encoding::decode(&key.key);
    let (Some(named), Some(placement)) = (named, node.placement.current()) else {
        return Ok(None);
    };
    let Ok(keyspace) = node.keyspaces.get(&named.keyspace) else {
        return Ok(None); // it was deleted
    };
    if !site.takes(&keyspace.name, named.partition) {
        return Ok(None); // it is found by comparing, once the site does
    }
    let address = KeyAddress::of(&placement, keyspace, named.key);
    let state = match node.replica.read(&address).await {
        // The present owner compares its whole partition with the other sites.
        Err(ReplicaError::NotOwner { .. }) => None,
        read => read?,
    };
    Ok(state.map(|state| record_state(&address, state.encode())))
}
