//! Simulated network between nodes.
//!
//! Encoded requests travel one by one, so they can overtake each other. A link can be slow, narrow, lossy, or cut in
//! one direction. Most requests can arrive twice, answers can get lost, and connections can break. A node that is down
//! or cut off is noticed after a delay, as with the real transport.

mod line;
mod session;
mod words;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::HlcStamp;
use annulus_cluster::peer::{Call, PeerCallError, Reachability, Replied, Transport, outbox};
use annulus_cluster::responder::Responder;
use annulus_proto::peer::v1::{Hint, HintOutcome, KeyRef, Reply, Request, reply, request};
use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::line::Line;
use self::session::Session;
use self::words::{answer_of, describe, is_update, key_of, may_be_repeated};
use super::chance::Chance;
use super::disk::SimDisk;
use super::observer::{HintTaken, Observer, Served};
use super::sim_clock::SimClock;
use super::trace::Trace;

/// Delay until an unreachable node is known to be unreachable.
const NOTICED_AFTER: Duration = Duration::from_millis(800);

/// Condition of the link from one node to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Way {
    /// Works normally.
    #[default]
    Open,
    /// Messages take up to this many milliseconds.
    Slow(u64),
    /// This many messages in 1000 get lost, and as many requests arrive twice, except updates of typed values.
    Lossy(u64),
    /// Bandwidth in bytes per second.
    Narrow(u64),
    /// Nothing gets through.
    Cut,
}

/// Network of a simulation.
pub struct Network {
    state: Mutex<State>,
    chance: Chance,
    trace: Arc<Trace>,
    observer: Arc<dyn Observer>,
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<NodeId, Host>,
    /// Links that are not open, and the time since when.
    ways: BTreeMap<(NodeId, NodeId), (Way, Instant)>,
    /// Queues of messages on narrow links.
    lines: BTreeMap<(NodeId, NodeId), Line>,
    /// Pending calls by caller and callee; when their connection breaks, they end.
    waiting: BTreeMap<(NodeId, NodeId), BTreeMap<u64, oneshot::Sender<Bytes>>>,
    calls: u64,
    /// Number of times that the connection from one node to another broke.
    resets: BTreeMap<(NodeId, NodeId), u64>,
    /// Nodes that get no new placement, and the time until when.
    left_behind: BTreeMap<NodeId, Instant>,
    /// Connections with a node whose monotonic clock runs at a wrong rate.
    sessions: BTreeMap<(NodeId, NodeId), Session>,
}

struct Host {
    name: String,
    /// Current run of the node and its request handler; `None`: it is down.
    running: Option<(u64, Responder)>,
    /// Run of a second process that speaks as the node but gets no requests.
    twin: Option<u64>,
    runs: u64,
    changed: Instant,
    stalled: Arc<Watched<bool>>,
    disk: SimDisk,
    clock: Arc<SimClock>,
}

/// Reason why a message can't be delivered now: an outage, already noticed or not.
enum Obstacle {
    Noticed,
    Unnoticed,
}

impl Network {
    pub(super) fn new(chance: Chance, trace: Arc<Trace>, observer: Arc<dyn Observer>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            chance,
            trace,
            observer,
        })
    }

    pub(super) fn add(&self, node: NodeId, name: &str, disk: SimDisk, clock: Arc<SimClock>) {
        let host = Host {
            name: name.to_owned(),
            running: None,
            twin: None,
            runs: 0,
            changed: Instant::now(),
            stalled: Arc::new(Watched::new(false)),
            disk,
            clock,
        };
        self.state.lock().hosts.insert(node, host);
    }

    /// Starts a run of a node. Returns its number, which identifies its messages.
    pub(super) fn begin_run(&self, node: NodeId) -> u64 {
        let mut state = self.state.lock();
        let host = host_mut(&mut state, node);
        host.runs += 1;
        host.runs
    }

    pub(super) fn open_door(&self, node: NodeId, run: u64, door: Responder) {
        let mut state = self.state.lock();
        let host = host_mut(&mut state, node);
        host.running = Some((run, door));
        host.changed = Instant::now();
    }

    pub(super) fn close_door(&self, node: NodeId) {
        let mut state = self.state.lock();
        let host = host_mut(&mut state, node);
        host.running = None;
        host.runs += 1;
        host.changed = Instant::now();
        let sessions = &mut state.sessions;
        sessions.retain(|(from, to), _| *from != node && *to != node);
    }

    /// Sets which run of a second process may send requests as the node; `None`: there is none.
    pub(super) fn hear_twin(&self, node: NodeId, run: Option<u64>) {
        host_mut(&mut self.state.lock(), node).twin = run;
    }

    /// Pauses a node or lets it continue: messages to and from a paused node are delayed.
    pub(super) fn set_stalled(&self, node: NodeId, stalled: bool) {
        let mut state = self.state.lock();
        host_mut(&mut state, node).stalled.set(stalled);
    }

    /// Sets the condition of the link from one node to another; the other direction stays as it is.
    pub fn set_way(&self, from: NodeId, to: NodeId, way: Way) {
        let mut state = self.state.lock();
        if way == Way::Cut {
            state.sessions.remove(&(from, to));
            state.sessions.remove(&(to, from));
        }
        if way == Way::Open {
            state.ways.remove(&(from, to));
        } else {
            state.ways.insert((from, to), (way, Instant::now()));
        }
    }

    /// Breaks the connection from one node to another: pending calls fail at once, and messages on their way may or may
    /// not arrive.
    pub fn reset(&self, from: NodeId, to: NodeId) {
        let mut state = self.state.lock();
        state.waiting.remove(&(from, to));
        state.sessions.remove(&(from, to));
        *state.resets.entry((from, to)).or_default() += 1;
    }

    fn resets(&self, from: NodeId, to: NodeId) -> u64 {
        let state = self.state.lock();
        state.resets.get(&(from, to)).copied().unwrap_or_default()
    }

    /// Returns how much a message that is sent now seems older to its receiver than it is, as their clocks run
    /// differently.
    fn seems_older(&self, from: NodeId, to: NodeId) -> Duration {
        let mut state = self.state.lock();
        let [writer, reader] = [from, to].map(|node| state.hosts[&node].clock.clone());
        if writer.has_run_right() && reader.has_run_right() {
            return Duration::ZERO;
        }
        let session = state.sessions.entry((from, to));
        let session = session.or_insert_with(|| Session::begin(&writer, &reader));
        session.seems_older(&writer, &reader)
    }

    /// Registers a pending call. Returns its number, and the receiver of its answer.
    fn wait_for_answer(&self, from: NodeId, to: NodeId) -> (u64, oneshot::Receiver<Bytes>) {
        let (answer, answered) = oneshot::channel();
        let mut state = self.state.lock();
        state.calls += 1;
        let number = state.calls;
        let waiting = state.waiting.entry((from, to)).or_default();
        waiting.insert(number, answer);
        (number, answered)
    }

    /// Removes a pending call; `None` if it has already ended.
    fn end_wait(&self, from: NodeId, to: NodeId, number: u64) -> Option<oneshot::Sender<Bytes>> {
        let mut state = self.state.lock();
        state.waiting.get_mut(&(from, to))?.remove(&number)
    }

    /// Opens all links, and lets new placements reach every node.
    pub fn open_all(&self) {
        let mut state = self.state.lock();
        state.ways.clear();
        state.lines.clear();
        state.left_behind.clear();
    }

    /// Keeps new placements from a node until this time: it continues to ask and answer under its current epoch.
    pub fn leave_behind(&self, node: NodeId, until: Instant) {
        self.state.lock().left_behind.insert(node, until);
    }

    /// Returns whether new placements are kept from the node now.
    pub(super) fn is_left_behind(&self, node: NodeId) -> bool {
        let state = self.state.lock();
        let until = state.left_behind.get(&node);
        until.is_some_and(|until| Instant::now() < *until)
    }

    /// Waits until the node is not paused.
    pub(super) async fn not_stalled(&self, node: NodeId) {
        let stalled = {
            let mut state = self.state.lock();
            host_mut(&mut state, node).stalled.clone()
        };
        stalled.wait_for(|stalled| !stalled).await;
    }

    fn is_running(&self, node: NodeId, run: u64) -> bool {
        let mut state = self.state.lock();
        let host = host_mut(&mut state, node);
        let running = host.running.as_ref().map(|(running, _)| *running);
        running == Some(run) || host.twin == Some(run)
    }

    fn way(&self, from: NodeId, to: NodeId) -> Way {
        let state = self.state.lock();
        state.ways.get(&(from, to)).map_or(Way::Open, |way| way.0)
    }

    fn obstacle(&self, from: NodeId, to: NodeId) -> Option<Obstacle> {
        let mut state = self.state.lock();
        let cut = |from, to| match state.ways.get(&(from, to)) {
            Some((Way::Cut, since)) => Some(*since),
            _ => None,
        };
        // A connection is unusable if either direction is cut.
        let since = cut(from, to).into_iter().chain(cut(to, from)).min();
        let host = host_mut(&mut state, to);
        let down = host.running.is_none().then_some(host.changed);
        let since = since.into_iter().chain(down).min()?;
        Some(if since.elapsed() >= NOTICED_AFTER {
            Obstacle::Noticed
        } else {
            Obstacle::Unnoticed
        })
    }

    /// Returns when a message has passed a narrow link; `None` if it is dropped. `message`: its size, and whether it
    /// goes first.
    fn passes(
        &self,
        (from, to): (NodeId, NodeId),
        message: (usize, bool),
        bytes_per_second: u64,
    ) -> Option<Instant> {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let line = state.lines.entry((from, to));
        let line = line.or_insert_with(|| Line::free(now));
        line.send(message, bytes_per_second, now)
    }

    /// Delays a message as the link does; `None` if it gets lost. `message`: its size in bytes, and whether it goes
    /// first.
    async fn travel(&self, from: NodeId, to: NodeId, message: (usize, bool)) -> Option<()> {
        let way = self.way(from, to);
        if let Way::Narrow(bytes_per_second) = way {
            sleep_until(self.passes((from, to), message, bytes_per_second)?).await;
        }
        let milliseconds = match way {
            Way::Slow(most) => self.chance.within(1..most.max(2)),
            _ if self.chance.hits(20) => self.chance.within(5..60),
            _ => self.chance.within(0..3),
        };
        sleep(Duration::from_millis(milliseconds)).await;
        self.not_stalled(from).await;
        self.not_stalled(to).await;
        match self.way(from, to) {
            Way::Cut => None,
            Way::Lossy(per_mille) if self.chance.hits(per_mille) => None,
            _ => Some(()),
        }
    }

    async fn call(
        self: Arc<Self>,
        (from, run): (NodeId, u64),
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> Result<Replied, PeerCallError> {
        let lost = PeerCallError::Lost;
        self.not_stalled(from).await;
        if !self.is_running(from, run) {
            sleep_until(deadline).await;
            return Err(lost("the caller has died"));
        }
        match self.obstacle(from, to) {
            Some(Obstacle::Noticed) => {
                let why = "it is down";
                return Err(PeerCallError::NotSent(why));
            }
            Some(Obstacle::Unnoticed) => {
                sleep_until(deadline).await;
                return Err(lost("the deadline passed"));
            }
            None => {}
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let is_write = matches!(
            call.body,
            request::Body::Write(_) | request::Body::Propose(_)
        );
        let may_come_twice = !is_update(&call.body);
        let request = call.into_request(1, left);
        let bytes = Bytes::from(request.encode_to_vec());
        let twice = match self.way(from, to) {
            Way::Lossy(per_mille) => self.chance.hits(per_mille) && may_come_twice,
            _ => false,
        };
        let (number, answered) = self.wait_for_answer(from, to);
        // Runs in its own task: a sent message arrives even if the caller goes away.
        if is_write && twice {
            tokio::spawn(self.clone().carry_write_twice(from, to, bytes, number));
        } else {
            tokio::spawn(self.clone().carry(from, to, bytes.clone(), number));
            if twice {
                let network = self.clone();
                tokio::spawn(async move { network.deliver(from, to, bytes).await });
            }
        }
        let bytes = timeout_at(deadline, answered)
            .await
            .map_err(|_| lost("the deadline passed"))?
            .map_err(|_| lost("the connection broke"))?;
        let reply = Reply::decode(bytes).map_err(|_| lost("the reply is no reply"))?;
        reply.try_into()
    }

    /// Delivers a request and returns its answer to the caller.
    async fn carry(self: Arc<Self>, from: NodeId, to: NodeId, bytes: Bytes, number: u64) {
        let reply = self.deliver(from, to, bytes).await;
        self.answer(from, to, number, reply);
    }

    /// Delivers a write to the node that mints it, and once more unless the caller gets a refusal. A TCP stream
    /// delivers everything at most once, and the guarantee of `rejected` relies on that: if one of two copies were
    /// refused and the other carried out, the caller could get either answer.
    async fn carry_write_twice(
        self: Arc<Self>,
        from: NodeId,
        to: NodeId,
        bytes: Bytes,
        number: u64,
    ) {
        let reply = self.deliver(from, to, bytes.clone()).await;
        let body = reply
            .clone()
            .and_then(|reply| Reply::decode(reply).ok()?.body);
        self.answer(from, to, number, reply);
        if body.as_ref().is_none_or(may_be_repeated) {
            self.deliver(from, to, bytes).await;
        }
    }

    fn answer(&self, from: NodeId, to: NodeId, number: u64, reply: Option<Bytes>) {
        let waiting = self.end_wait(from, to, number);
        if let (Some(reply), Some(waiting)) = (reply, waiting) {
            // The caller may not be waiting any more.
            let _ = waiting.send(reply);
        }
    }

    async fn deliver(&self, from: NodeId, to: NodeId, bytes: Bytes) -> Option<Bytes> {
        let (sent, connection) = (Instant::now(), self.resets(from, to));
        let seems_older = self.seems_older(from, to);
        let mut request = Request::decode(bytes.clone()).expect("what was encoded is decoded");
        let goes_first = request.body.as_ref().is_some_and(outbox::goes_first);
        self.travel(from, to, (bytes.len(), goes_first)).await?;
        if self.resets(from, to) != connection && self.chance.hits(500) {
            return None;
        }
        // Deducted like the age of a frame (`server/frame_age.rs`).
        let took = sent.elapsed() + seems_older;
        let took = u32::try_from(took.as_millis()).unwrap_or(u32::MAX);
        request.deadline_ms = request.deadline_ms.saturating_sub(took);
        let is_placement = matches!(request.body, Some(request::Body::InstallPlacement(_)));
        if is_placement && self.is_left_behind(to) {
            return None;
        }
        let arrival = self.arrive(from, to, &request, &bytes)?;
        let asked_under = annulus_ring::RingEpoch(request.epoch);
        let asked = request.clone();
        let handed_over = HandedOver::of(&request, &arrival.door);
        let mut reply = arrival.door.respond(from, request).await;
        self.report_hints(to, handed_over, &reply, &arrival.door);
        if !self.is_running(to, arrival.run) {
            return None;
        }
        if let Some(answer) = reply.body.as_ref().and_then(answer_of) {
            self.observer.served(&Served {
                node: to,
                asked_under,
                held: arrival.door.held_epoch(),
                is_admitted: arrival.door.answers_rightly(&asked),
                is_settled: arrival.door.gives_rightly(&asked),
                answer,
                is_damaged: arrival.damaged.is_some_and(|key| self.is_damaged(to, &key))
                    || self.is_damage_left_out(to, (&asked, arrival.at), &reply),
                log_had_failed: arrival.log_had_failed,
            });
        }
        if !self.is_left_behind(from) {
            arrival.door.attach_newer_placement(&mut reply);
        }
        let reply = Bytes::from(reply.encode_to_vec());
        self.travel(to, from, (reply.len(), goes_first)).await?;
        Some(reply)
    }

    fn report_hints(&self, node: NodeId, handed_over: HandedOver, reply: &Reply, door: &Responder) {
        let Some(reply::Body::DeliverHints(delivered)) = &reply.body else {
            return;
        };
        // The wall clock may jump meanwhile: the earlier of two readings counts.
        let now_ms = handed_over.at_ms.min(door.wall_ms());
        for (written, outcome) in handed_over.written.into_iter().zip(delivered.outcomes()) {
            if let (Some(written), HintOutcome::Applied) = (written, outcome) {
                let age_ms = now_ms.saturating_sub(written.ms());
                self.observer.hint_taken(&HintTaken { node, age_ms });
            }
        }
    }

    fn is_damaged(&self, node: NodeId, key: &KeyRef) -> bool {
        let mut state = self.state.lock();
        let disk = &host_mut(&mut state, node).disk;
        disk.is_damaged(key)
    }

    /// Returns whether a page of a copy hides that a record was already unreadable when the page was requested.
    fn is_damage_left_out(
        &self,
        node: NodeId,
        (asked, at): (&Request, Instant),
        reply: &Reply,
    ) -> bool {
        let (Some(request::Body::ScanStates(scan)), Some(reply::Body::ScanStates(page))) =
            (&asked.body, &reply.body)
        else {
            return false;
        };
        let mut state = self.state.lock();
        let disk = &host_mut(&mut state, node).disk;
        scan.limit_bytes > 0 && disk.is_left_out(scan, page.last.as_ref(), at)
    }

    fn arrive(&self, from: NodeId, to: NodeId, request: &Request, raw: &[u8]) -> Option<Arrival> {
        let state = self.state.lock();
        let (sender, receiver) = (&state.hosts[&from], &state.hosts[&to]);
        let name = [from.0.as_bytes(), to.0.as_bytes(), raw].concat();
        self.trace.note_raw(&name, || {
            let (from, to) = (&sender.name, &receiver.name);
            let down = receiver.running.as_ref().map_or(" (down)", |_| "");
            format!("{from} -> {to} {}{down}", describe(request))
        });
        let (run, door) = receiver.running.clone()?;
        let damaged = |key: &&KeyRef| receiver.disk.is_damaged(key);
        Some(Arrival {
            at: Instant::now(),
            run,
            door,
            damaged: key_of(request).filter(damaged).cloned(),
            log_had_failed: receiver.disk.has_failed(),
        })
    }

    fn reachability(&self, from: NodeId, to: NodeId) -> Reachability {
        match self.obstacle(from, to) {
            Some(Obstacle::Noticed) => Reachability::Unreachable,
            Some(Obstacle::Unnoticed) | None => Reachability::Connected,
        }
    }
}

/// State of the receiver when a request arrives.
struct Arrival {
    at: Instant,
    run: u64,
    door: Responder,
    /// Key of the request, if its record was damaged on arrival.
    damaged: Option<KeyRef>,
    log_had_failed: bool,
}

/// Delivered hints: their time of arrival by the receiver's wall clock, and when each was written; `None` if it has no
/// age.
struct HandedOver {
    at_ms: u64,
    written: Vec<Option<HlcStamp>>,
}

impl HandedOver {
    fn of(request: &Request, door: &Responder) -> Self {
        let hints = match &request.body {
            Some(request::Body::DeliverHints(delivered)) => &delivered.hints[..],
            _ => &[],
        };
        let written = |hint: &Hint| (!hint.sloppy).then_some(HlcStamp(hint.written));
        Self {
            at_ms: door.wall_ms(),
            written: hints.iter().map(written).collect(),
        }
    }
}

fn host_mut(state: &mut State, node: NodeId) -> &mut Host {
    let host = state.hosts.get_mut(&node);
    host.expect("only nodes of the simulation are in its placements")
}

/// Access to the network for one run of a node.
#[derive(Debug)]
pub(super) struct SimTransport {
    pub(super) network: Arc<Network>,
    pub(super) node: NodeId,
    pub(super) run: u64,
}

impl Transport for SimTransport {
    fn call(
        &self,
        to: NodeId,
        call: Call,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Replied, PeerCallError>> {
        let network = self.network.clone();
        let (node, run) = (self.node, self.run);
        Box::pin(async move {
            let called = network.call((node, run), to, call, deadline);
            // A paused sender must not exceed the deadline either.
            let why = "the deadline passed";
            let late = PeerCallError::Lost(why);
            timeout_at(deadline, called).await.unwrap_or(Err(late))
        })
    }

    fn reachability(&self, node: NodeId) -> Reachability {
        self.network.reachability(self.node, node)
    }

    fn reach(&self, node: NodeId, _deadline: Instant) -> BoxFuture<'static, bool> {
        let connected = self.reachability(node) == Reachability::Connected;
        Box::pin(async move { connected })
    }
}
