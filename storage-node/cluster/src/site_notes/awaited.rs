//! States that clients wait for one site to hold (`each_quorum`). They go past the notes, in the order of their arrival.
//!
//! Invariant: the queue is limited in states and in bytes.

use std::collections::VecDeque;

use annulus_replica::replica::KeyAddress;
use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Most states that wait to be sent to one site.
const MOST_STATES: usize = 4096;

/// Most bytes of the states that wait to be sent to one site.
const MOST_BYTES: usize = 64 << 20;

/// A state that a client waits for one site to hold.
#[derive(Debug)]
pub struct Awaited {
    pub address: KeyAddress,
    /// The key's state, encoded.
    pub state: Bytes,
    /// When the reading of the state began.
    pub read_at: Instant,
    /// When the client gives up.
    pub deadline: Instant,
    /// Takes the result: a majority of the site's owners holds the state, or why that is not known.
    pub held: oneshot::Sender<Result<(), String>>,
}

/// The states that wait to be sent to one site.
#[derive(Debug, Default)]
pub(super) struct AwaitedQueue {
    states: VecDeque<Awaited>,
    bytes: usize,
}

impl AwaitedQueue {
    /// Adds a state. Returns `false` if there is no room for it.
    pub(super) fn push(&mut self, awaited: Awaited) -> bool {
        let bytes = self.bytes + awaited.state.len();
        let has_room = self.states.len() < MOST_STATES && bytes <= MOST_BYTES;
        if has_room {
            self.bytes = bytes;
            self.states.push_back(awaited);
        }
        has_room
    }

    /// Takes the oldest states, until one of the limits is reached. Drops those for which nobody waits any more.
    pub(super) fn take(&mut self, (most, most_bytes): (usize, usize)) -> Vec<Awaited> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while taken.len() < most
            && bytes < most_bytes
            && let Some(awaited) = self.states.pop_front()
        {
            self.bytes -= awaited.state.len();
            if !awaited.held.is_closed() {
                bytes += awaited.state.len();
                taken.push(awaited);
            }
        }
        taken
    }
}
