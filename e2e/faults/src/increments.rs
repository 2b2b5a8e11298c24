//! Tests counters: clients increment numbers in a `strong` keyspace (whose owners agree on each change) by conditional
//! writes, while nodes are killed and another one joins.
//!
//! At the end, each number must be at least the number of acknowledged increments, and at most that plus the number of
//! increments with an unknown outcome. All answers on the way are also checked for linearizability (C8).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_checker::{
    ChangeOutcome, KeyName, Record, StrongCondition, StrongKind, StrongOperation, ValueId,
};
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{GetRequest, GetResponse, PutRequest, RequestId};
use annulus_proto::model::{Condition, ErrorCode, Outcome, RequestError};
use annulus_proto::read_status;
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Request, Response, Status};

use crate::chance::Chance;
use crate::fault::NodeOrdinal;
use crate::isolation::Isolation;
use crate::outage;
use crate::reshape::reshape;
use crate::ring::{Ring, SERVES_WITHIN};
use crate::site::{AGREED, Engine, Settings};
use crate::workload::grpc::is_caused_by;

const CLIENTS: u64 = 5;

/// Number of counters that are incremented at the same time; few, so that clients conflict.
const NUMBERS: u64 = 10;

/// Time after which clients move on to other counters: the checker takes longer the more requests a key has.
const ADDED_TO_FOR: Duration = Duration::from_secs(30);

/// Timeout of a request.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// Extra time in which a node can still report that it has exceeded the deadline.
const PATIENCE: Duration = Duration::from_millis(300);

/// Number of attempts of a request, all with the same request id.
const TRIES: u32 = 3;

/// Number of attempts of the final reads, when there are no more faults.
const LAST_TRIES: u32 = 50;

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Increments {
    /// Seed that decides the ring, which nodes are killed when, and which client increments what.
    pub seed: u64,
    /// Number of nodes at the beginning, at least 3. One more joins.
    pub nodes: usize,
    /// Time for which clients increment.
    pub lasts: Duration,
    /// Directory for the history, logs and configurations.
    pub dir: PathBuf,
}

/// Number of increments of a counter.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    /// Acknowledged increments.
    made: u64,
    /// Increments with an unknown outcome.
    unknown: u64,
}

type Tallies = Arc<Mutex<BTreeMap<KeyName, Tally>>>;

/// Carries out a run and prints what happened. Returns whether every number adds up and all promises were kept.
pub async fn run(terms: &Increments, isolation: &Isolation) -> Result<bool> {
    let settings = Settings {
        spares: 1,
        small_buffers: true,
        ..Settings::usual(Engine::Rocksdb)
    };
    let joins: NodeOrdinal = terms.nodes;
    let ring = Ring::start(&terms.dir, isolation, (joins + 1, terms.seed), &settings).await?;
    ring.arena.closed[joins].store(true, Ordering::Relaxed);
    let (tallies, mut tasks) = (Tallies::default(), JoinSet::new());
    let watched = ring.clone();
    tasks.spawn(async move {
        watched.watch().await;
        Ok(())
    });
    for number in 0..CLIENTS {
        let client = Client::new(number, terms.seed, (&ring, &tallies))?;
        tasks.spawn(client.run());
    }
    tasks.spawn(kill_again_and_again(ring.clone(), terms.nodes, terms.seed));

    sleep(terms.lasts / 4).await; // paced: the ring as it was founded
    ring.note(&format!("node-{} joins", joins + 1));
    let joined = reshape(&ring, &ring.placement, terms.nodes + 1).await?;
    ring.note(&format!("it has joined by {} moves", joined.moves));
    ring.arena.closed[joins].store(false, Ordering::Relaxed);
    sleep(terms.lasts.saturating_sub(ring.clock().elapsed())).await; // paced: the run's own time

    ring.arena.stopped.store(true, Ordering::Relaxed);
    while let Some(ended) = tasks.join_next().await {
        ended.context("a task panicked")??;
    }
    ring.all_serve(None).await;
    let mut reader = Client::new(CLIENTS, terms.seed, (&ring, &tallies))?;
    let total = reader.add_up().await;
    ring.stop().await;
    conclude(&ring, total)
}

/// Kills one node after the other. The next one is killed only when the last one serves again, because two of three
/// copies must be available.
async fn kill_again_and_again(ring: Arc<Ring>, nodes: usize, seed: u64) -> Result<()> {
    let mut chance = Chance::new(seed, "kills");
    while !ring.arena.stopped.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(chance.within(1_000..5_000))).await;
        let node = chance.index(nodes);
        ring.note(&format!("node-{} is killed", node + 1));
        ring.process(node).lock().await.kill().await?;
        sleep(Duration::from_millis(chance.within(500..5_000))).await;
        ring.process(node).lock().await.start()?;
        if !ring.serves(node, SERVES_WITHIN).await {
            ring.found(format!("node-{} does not serve after a kill", node + 1));
        }
    }
    Ok(())
}

fn conclude(ring: &Ring, total: Tally) -> Result<bool> {
    let Tally { made, unknown } = total;
    let kept = outage::conclude(ring)? && made > 0;
    let verdict = if kept { "adds up" } else { "DOES NOT ADD UP" };
    println!(
        "verdict: {verdict}: {made} increments were acknowledged, {unknown} had no answer; history: {}",
        ring.arena.recording.path().display()
    );
    Ok(kept)
}

/// A counter as a client has read it, with its version.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    number: u64,
    /// Version of the value; `None` if the key does not exist yet.
    version: Option<u64>,
}

/// A client that increments counters.
struct Client {
    number: u64,
    ring: Arc<Ring>,
    tallies: Tallies,
    nodes: Vec<KeyValueClient<Channel>>,
    chance: Chance,
    sequence: u64,
}

impl Client {
    fn new(number: u64, seed: u64, (ring, tallies): (&Arc<Ring>, &Tallies)) -> Result<Self> {
        let connect = |node| {
            let address = format!("http://{}", ring.site.addresses(node).grpc);
            let endpoint = Endpoint::from_shared(address)?.connect_timeout(PATIENCE);
            Ok(KeyValueClient::new(endpoint.connect_lazy()))
        };
        Ok(Self {
            number,
            nodes: (0..ring.size()).map(connect).collect::<Result<_>>()?,
            ring: ring.clone(),
            tallies: tallies.clone(),
            chance: Chance::new(seed, &format!("counter {number}")),
            sequence: 0,
        })
    }

    /// Increments counters until told to stop.
    async fn run(mut self) -> Result<()> {
        while !self.ring.arena.stopped.load(Ordering::Relaxed) {
            self.rest(60).await;
            let era = self.ring.clock().elapsed().as_secs() / ADDED_TO_FOR.as_secs();
            let name = format!("number-{era}-{}", self.chance.within(0..NUMBERS));
            let key = KeyName::new(AGREED, name);
            if let Some(seen) = self.read(&key).await {
                self.add(&key, seen).await;
            }
        }
        Ok(())
    }

    async fn rest(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.chance.within(1..most_ms))).await;
    }

    fn node(&mut self) -> KeyValueClient<Channel> {
        let node = self.ring.arena.open_in_turn(self.chance.within(0..1_000));
        self.nodes[node].clone()
    }

    /// Reads a counter; `None` if no node answered.
    async fn read(&mut self, key: &KeyName) -> Option<Seen> {
        let invoked_at_us = self.ring.clock().now_us();
        let get = GetRequest {
            keyspace: key.keyspace.clone(),
            key: key.key.clone().into(),
            ..GetRequest::default()
        };
        let mut node = self.node();
        let found = match in_time(get, |get| async move { node.get(get).await }).await {
            Ok(found) => found,
            Err(error) if error.code == ErrorCode::NotFound => GetResponse::default(),
            Err(_) => return None,
        };
        let value = found.values.first().map(|value| ValueId::of(&value.value));
        let version = value.is_some().then_some(found.version);
        let Some(number) = value.as_ref().map_or(Some(0), number_of) else {
            self.ring.found(format!("{key} holds {value:?}"));
            return None;
        };
        self.record(key, invoked_at_us, StrongKind::Read { value, version });
        Some(Seen { number, version })
    }

    /// Writes the next number, on condition that the counter has not changed since it was read.
    async fn add(&mut self, key: &KeyName, seen: Seen) {
        self.sequence += 1;
        // The client and sequence number make the value unique.
        let value = format!("{} c{}v{}", seen.number + 1, self.number, self.sequence);
        let invoked_at_us = self.ring.clock().now_us();
        let mut doubtful_since_us: Option<u64> = None;
        let mut told = None;
        for _ in 0..TRIES {
            let now_us = self.ring.clock().now_us();
            let condition = seen.version.map_or(Condition::Absent, Condition::Version);
            let put = PutRequest {
                keyspace: key.keyspace.clone(),
                key: key.key.clone().into(),
                value: value.clone().into(),
                request_id: Some(RequestId {
                    client: self.number + 1,
                    sequence: self.sequence,
                }),
                condition: Some(condition.into()),
                tried_ms: doubtful_since_us.map_or(0, |since_us| (now_us - since_us) / 1_000 + 1),
                ..PutRequest::default()
            };
            let mut node = self.node();
            match in_time(put, |put| async move { node.put(put).await }).await {
                Ok(written) => {
                    let version = Some(written.version);
                    told = Some(ChangeOutcome::Made { version });
                    break;
                }
                Err(error) if error.outcome == Outcome::Unknown => {
                    doubtful_since_us.get_or_insert(now_us);
                }
                // After an attempt with an unknown outcome, even a conflict does not prove that the request had no
                // effect.
                Err(error) if error.code == ErrorCode::Conflict && doubtful_since_us.is_none() => {
                    let current = error.current;
                    told = Some(ChangeOutcome::Unmet { current });
                    break;
                }
                Err(_) => {}
            }
            self.rest(300).await;
        }
        if told.is_none() && doubtful_since_us.is_none() {
            return; // nothing has happened, and nothing will
        }
        let outcome = told.unwrap_or(ChangeOutcome::Unknown);
        self.count(key, outcome);
        let kind = StrongKind::Change {
            value: Some(ValueId(value)),
            condition: Some(
                seen.version
                    .map_or(StrongCondition::Absent, StrongCondition::Version),
            ),
            ttl_us: None,
            outcome,
        };
        self.record(key, invoked_at_us, kind);
    }

    fn count(&self, key: &KeyName, outcome: ChangeOutcome) {
        let mut tallies = self.tallies.lock();
        let tally = tallies.entry(key.clone()).or_default();
        match outcome {
            ChangeOutcome::Made { .. } => tally.made += 1,
            ChangeOutcome::Unknown => tally.unknown += 1,
            ChangeOutcome::Unmet { .. } => {}
        }
    }

    fn record(&self, key: &KeyName, invoked_at_us: u64, kind: StrongKind) {
        let is_unknown = matches!(
            kind,
            StrongKind::Change {
                outcome: ChangeOutcome::Unknown,
                ..
            }
        );
        let recording = &self.ring.arena.recording;
        recording.add(&Record::Strong(StrongOperation {
            id: recording.number(),
            client: self.number,
            key: key.clone(),
            invoked_at_us,
            completed_at_us: (!is_unknown).then(|| self.ring.clock().now_us()),
            kind,
        }));
    }

    /// Compares all counters with the acknowledgements. Returns the sum over all counters.
    async fn add_up(&mut self) -> Tally {
        let tallies = self.tallies.lock().clone();
        let mut total = Tally::default();
        for (key, Tally { made, unknown }) in tallies {
            let Some(seen) = self.read_at_last(&key).await else {
                self.ring.found(format!("{key} can't be read"));
                continue;
            };
            if !(made..=made + unknown).contains(&seen.number) {
                self.ring.found(format!(
                    "{key} is {}, but {made} clients were told that they added to it, and {unknown} were told nothing",
                    seen.number
                ));
            }
            total.made += made;
            total.unknown += unknown;
        }
        total
    }

    async fn read_at_last(&mut self, key: &KeyName) -> Option<Seen> {
        for _ in 0..LAST_TRIES {
            if let Some(seen) = self.read(key).await {
                return Some(seen);
            }
            self.rest(500).await;
        }
        None
    }
}

/// Extracts the number from a value.
fn number_of(value: &ValueId) -> Option<u64> {
    value.0.split(' ').next()?.parse().ok()
}

/// Sends a request and waits for its answer, with a timeout.
async fn in_time<M, A, F>(message: M, send: impl FnOnce(Request<M>) -> F) -> Result<A, RequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let mut request = Request::new(message);
    request.set_timeout(ANSWERS_WITHIN);
    match timeout(ANSWERS_WITHIN + PATIENCE, send(request)).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(failed(&status)),
        Err(_) => Err(RequestError::unknown(ErrorCode::Timeout, "no answer")),
    }
}

fn failed(status: &Status) -> RequestError {
    match std::error::Error::source(status) {
        None => read_status(status),
        Some(source) if is_caused_by::<ConnectError>(source) => {
            RequestError::rejected(ErrorCode::Unavailable, "never sent")
        }
        Some(_) => RequestError::unknown(ErrorCode::Unavailable, "the connection broke"),
    }
}
