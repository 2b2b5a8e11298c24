//! The requests on one link: queued, in flight, answered.
//!
//! Invariants: until a request is answered, failed or given up, it is either in the queue or in the table of requests
//! in flight, never in both. It moves to the table in the same step that hands it to the stream, so a request that is
//! still in the queue was certainly not sent. Requests of an ended session are never answered by a later one.
//!
//! Bounds: for each peer, at most [`MAX_CALLS`] requests and [`MAX_CALL_BYTES`] are queued and in flight together; more
//! are refused at once. Gossip goes first and may exceed both bounds a little, so that a peer that is busy, or behind a
//! slow line, does not look dead.
//!
//! Leaves to others: the stream itself ([`super::link`]).

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use annulus_proto::peer::v1::{Reply, Request, RequestFrame, Sealed, Tombstone, request};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::watched::Watched;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::transport::{Call, PeerCallError, Reachability, Replied};

/// Most requests that are queued and in flight to one peer.
pub const MAX_CALLS: usize = 4096;

/// Most bytes of requests that are queued and in flight to one peer.
pub const MAX_CALL_BYTES: usize = 64 << 20;

/// Bytes by which gossip may exceed the bounds on queued requests.
const GOSSIP_ROOM_BYTES: usize = 4 << 10;

/// Most requests in one frame.
pub const MAX_FRAME_REQUESTS: usize = 256;

/// Most bytes of requests in one frame, unless a single request is larger.
const MAX_FRAME_BYTES: usize = 1 << 20;

/// Approximate bytes that a request takes in addition to its key and value.
const REQUEST_OVERHEAD_BYTES: usize = 64;

/// Returns whether a request goes ahead of the whole queue: gossip does.
pub fn goes_first(body: &request::Body) -> bool {
    let is_gossip = matches!(body, request::Body::Gossip(_) | request::Body::Reach(_));
    is_gossip && !mistake::is_made(Mistake::GossipWaits)
}

type Answer = Result<Replied, PeerCallError>;

struct Queued {
    id: u64,
    call: Call,
    deadline: Instant,
    caller: Caller,
}

/// Who waits for the answer to a request, and the bytes that the request counts for until then.
struct Caller {
    bytes: usize,
    sender: oneshot::Sender<Answer>,
}

#[derive(Default)]
struct State {
    /// Number of the session that may carry requests now; 0: none.
    open_session: u64,
    last_session: u64,
    /// Number of the last session that is over. All before it are over too.
    ended_session: u64,
    last_id: u64,
    queue: VecDeque<Queued>,
    in_flight: BTreeMap<u64, Caller>,
    bytes: usize,
    stream: Option<Waker>,
}

/// The requests on one link: queued and in flight.
#[derive(derive_more::Debug)]
pub(super) struct Outbox {
    #[debug(skip)]
    state: Mutex<State>,
    reachability: Watched<Reachability>,
}

/// A request in the outbox whose answer the caller waits for.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) id: u64,
    pub(super) answer: oneshot::Receiver<Answer>,
}

impl Outbox {
    /// Creates the outbox of a peer that is about to be connected to for the first time.
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            reachability: Watched::new(Reachability::Connecting),
        }
    }

    pub(super) fn reachability(&self) -> &Watched<Reachability> {
        &self.reachability
    }

    /// Queues a request. Fails at once if the peer can't be reached, or too many requests to it are waiting.
    pub(super) fn enqueue(&self, call: Call, deadline: Instant) -> Result<Ticket, PeerCallError> {
        let bytes = size_of(&call.body);
        let mut state = self.state.lock();
        // Checked under the lock, so that no request gets in after `close`.
        if self.reachability.get() == Reachability::Unreachable {
            return Err(PeerCallError::NotSent("it can't be reached"));
        }
        let goes_first = goes_first(&call.body);
        let room_bytes = if goes_first { GOSSIP_ROOM_BYTES } else { 0 };
        let room_calls = room_bytes / REQUEST_OVERHEAD_BYTES;
        let calls = state.queue.len() + state.in_flight.len();
        if calls >= MAX_CALLS + room_calls || state.bytes + bytes > MAX_CALL_BYTES + room_bytes {
            return Err(PeerCallError::NotSent(
                "too many requests to it wait for an answer",
            ));
        }
        let (sender, answer) = oneshot::channel();
        state.last_id += 1;
        let id = state.last_id;
        state.bytes += bytes;
        let queued = Queued {
            id,
            call,
            deadline,
            caller: Caller { bytes, sender },
        };
        if goes_first {
            state.queue.push_front(queued);
        } else {
            state.queue.push_back(queued);
        }
        let stream = state.stream.take();
        drop(state);
        if let Some(stream) = stream {
            stream.wake();
        }
        Ok(Ticket { id, answer })
    }

    /// Drops a request whose caller no longer waits. Returns an error that says whether the peer may have received it.
    pub(super) fn give_up(&self, id: u64, why: &'static str) -> PeerCallError {
        let mut state = self.state.lock();
        if let Some(place) = state.queue.iter().position(|queued| queued.id == id) {
            state.bytes -= state.queue.remove(place).map_or(0, |it| it.caller.bytes);
            return PeerCallError::NotSent(why);
        }
        state.bytes -= state.in_flight.remove(&id).map_or(0, |it| it.bytes);
        PeerCallError::Lost(why)
    }

    /// Begins a session, and returns its number. It carries no requests before [`Self::open`].
    pub(super) fn begin_session(&self) -> u64 {
        let mut state = self.state.lock();
        state.last_session += 1;
        state.last_session
    }

    /// Lets the session carry requests, after the peer has returned the greeting.
    pub(super) fn open(&self, session: u64) {
        let mut state = self.state.lock();
        state.open_session = session;
        self.reachability.set(Reachability::Connected);
        if let Some(stream) = state.stream.take() {
            stream.wake();
        }
    }

    /// Stops sending requests until a session is opened. Requests that were sent may still be answered.
    pub(super) fn pause(&self) {
        self.state.lock().open_session = 0;
    }

    /// Returns whether any request was sent and is not answered yet.
    pub(super) fn has_in_flight(&self) -> bool {
        !self.state.lock().in_flight.is_empty()
    }

    /// Ends the session, or the attempt to begin one. Requests in flight fail as lost. Queued requests are kept if
    /// another attempt follows at once; otherwise they fail as not sent.
    pub(super) fn close(&self, why: &'static str, next: Reachability) {
        let mut state = self.state.lock();
        state.open_session = 0;
        state.ended_session = state.last_session;
        self.reachability.set(next);
        let lost = std::mem::take(&mut state.in_flight).into_values();
        let lost: Vec<Caller> = lost.collect();
        let unsent: Vec<Queued> = match next {
            Reachability::Unreachable => state.queue.drain(..).collect(),
            Reachability::Connected | Reachability::Connecting => Vec::new(),
        };
        let gone = lost
            .iter()
            .map(|call| call.bytes)
            .chain(unsent.iter().map(|call| call.caller.bytes));
        state.bytes -= gone.sum::<usize>();
        let stream = state.stream.take();
        drop(state);
        // If nobody receives the error, the caller has given up, which is fine.
        for call in lost {
            let _ = call.sender.send(Err(PeerCallError::Lost(why)));
        }
        for call in unsent {
            let _ = call.caller.sender.send(Err(PeerCallError::NotSent(why)));
        }
        if let Some(stream) = stream {
            stream.wake();
        }
    }

    /// Passes a reply to its caller.
    pub(super) fn answered(&self, reply: Reply) {
        let mut state = self.state.lock();
        let Some(call) = state.in_flight.remove(&reply.id) else {
            return; // the caller gave up
        };
        state.bytes -= call.bytes;
        drop(state);
        let _ = call.sender.send(reply.try_into()); // the caller may give up just now
    }

    /// Returns whether the session could send a frame now that would still have room for more requests.
    pub(super) fn has_part_of_a_frame(&self, session: u64) -> bool {
        let state = self.state.lock();
        state.open_session == session && (1..MAX_FRAME_REQUESTS).contains(&state.queue.len())
    }

    /// Returns the next frame of a session, with as many queued requests as fit; `None` once the session is over.
    pub(super) fn poll_frame(
        &self,
        session: u64,
        now: Instant,
        context: &mut Context<'_>,
    ) -> Poll<Option<RequestFrame>> {
        let mut state = self.state.lock();
        if state.last_session != session || state.ended_session >= session {
            return Poll::Ready(None);
        }
        if state.open_session == session {
            let requests = take_batch(&mut state, now);
            if !requests.is_empty() {
                return Poll::Ready(Some(RequestFrame {
                    requests,
                    ..RequestFrame::default()
                }));
            }
        }
        state.stream = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Moves as many queued requests as fit into one frame to those in flight, and returns them.
fn take_batch(state: &mut State, now: Instant) -> Vec<Request> {
    let mut requests = Vec::new();
    let mut bytes = 0;
    while requests.len() < MAX_FRAME_REQUESTS {
        let fits =
            |next: &mut Queued| requests.is_empty() || bytes + next.caller.bytes <= MAX_FRAME_BYTES;
        let Some(next) = state.queue.pop_front_if(fits) else {
            break;
        };
        let (call, caller) = (next.call, next.caller);
        if caller.sender.is_closed() || next.deadline <= now {
            state.bytes -= caller.bytes;
            let late = PeerCallError::NotSent("the deadline passed before its turn");
            let _ = caller.sender.send(Err(late));
            continue;
        }
        requests.push(call.into_request(next.id, next.deadline - now));
        bytes += caller.bytes;
        state.in_flight.insert(next.id, caller);
    }
    requests
}

/// Returns how many bytes a request counts for in the limits of either side.
pub fn size_of(body: &request::Body) -> usize {
    let content = match body {
        request::Body::Merge(merge) => merge.state.len(),
        request::Body::Write(write) => write.value.as_ref().map_or(0, bytes::Bytes::len),
        request::Body::DeliverHints(delivered) => {
            delivered.hints.iter().map(|hint| hint.state.len()).sum()
        }
        request::Body::KeepSloppy(kept) => kept.state.len(),
        request::Body::Digests(read) => read.keys.iter().map(bytes::Bytes::len).sum(),
        request::Body::Accept(accept) => accept.state.len(),
        // Its condition may have a value, too.
        request::Body::Propose(propose) => propose.encoded_len(),
        // Gossip carries only a few small rumors, so it is not counted.
        request::Body::ReadTree(read) => 4 * read.blocks.len(),
        request::Body::ReadLeaves(read) => 4 * read.leaves.len(),
        request::Body::ConfirmTombstones(confirm) => tombstones(&confirm.tombstones),
        request::Body::RemoveTombstones(remove) => tombstones(&remove.tombstones),
        request::Body::ShareKeyspaces(shared) => sealed(shared.document.as_ref()),
        request::Body::VoteKeyspaces(asked) => sealed(asked.vote.as_ref()),
        request::Body::Types(ask) => ask.encoded_len(),
        request::Body::Publish(said) => said.channel.len() + said.message.len(),
        request::Body::InstallPlacement(_)
        | request::Body::Read(_)
        | request::Body::Digest(_)
        | request::Body::FindFirstTry(_)
        | request::Body::HintCredit(_)
        | request::Body::SloppyRoom(_)
        | request::Body::CountHints(_)
        | request::Body::ForgetCaches(_)
        | request::Body::Gossip(_)
        | request::Body::Reach(_)
        | request::Body::ScanStates(_)
        | request::Body::ScanHeads(_)
        | request::Body::Prepare(_)
        | request::Body::AskDisk(_) => 0,
    };
    content + REQUEST_OVERHEAD_BYTES
}

fn sealed(sealed: Option<&Sealed>) -> usize {
    sealed.map_or(0, |sealed| sealed.content.len())
}

fn tombstones(named: &[Tombstone]) -> usize {
    let key = |named: &Tombstone| named.key.as_ref().map_or(0, |key| key.key.len());
    named
        .iter()
        .map(|named| REQUEST_OVERHEAD_BYTES + key(named))
        .sum()
}

#[cfg(test)]
#[path = "outbox_test.rs"]
mod tests;
