//! Clients of `strong` keys, on whose value the owners agree. They read, and write depending on what they have read,
//! with retries under the same request id. Rule C8 of the checker judges their answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::RequestId;
use annulus_checker::{
    ChangeOutcome, KeyName, OperationId, StrongCondition, StrongKind, StrongOperation, ValueId,
};
use annulus_node::simulation::{Chance, Done, STRONG_KEYSPACE, Seen, SimNode, Terms};
use annulus_proto::model::{
    Condition, ErrorCode, Key, KeyspaceName, Outcome, RequestError, TimeToLive,
};
use annulus_replica::replica::version_of;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::broken::Broken;
use crate::simulation::workload::Arena;

/// Number of keys; few, so that clients conflict.
const KEYS: u64 = 3;

/// Number of the first of these clients; their numbers differ from those of all other clients.
const FIRST_CLIENT: u64 = 2_000;

/// Number of attempts of a request.
const TRIES: usize = 3;

/// Number of attempts of a request when there are no more faults.
const CALM_TRIES: usize = 10;

/// A write, or a delete if there is no value.
#[derive(Debug, Clone)]
struct Change {
    value: Option<String>,
    condition: Option<StrongCondition>,
    ttl: Option<TimeToLive>,
}

/// A client of `strong` keys.
pub(crate) struct Contender {
    number: u64,
    chance: Chance,
    arena: Arc<Arena>,
    sequence: u64,
    /// Versions that the client saw last; keys without a value have no entry.
    seen: BTreeMap<Key, u64>,
}

impl Contender {
    fn new(number: u64, seed: u64, arena: Arc<Arena>) -> Self {
        Self {
            number: FIRST_CLIENT + number,
            chance: Chance::new(seed, &format!("contender {number}")),
            arena,
            sequence: 0,
            seen: BTreeMap::new(),
        }
    }

    /// Sends requests until the phase of faults (storm) ends.
    async fn run(mut self) -> Self {
        while self.arena.is_stormy() {
            sleep(Duration::from_millis(
                self.chance.within(0..self.arena.think_ms),
            ))
            .await;
            let key = key_of(self.chance.within(0..KEYS));
            if self.chance.hits(350) {
                self.read(&key, TRIES).await;
            } else {
                let change = self.draw(&key);
                self.change(&key, &change, TRIES).await;
            }
        }
        self
    }

    /// Returns a random change of a key.
    fn draw(&self, key: &Key) -> Change {
        let seen = self.seen.get(key).copied();
        let over = seen.map_or(StrongCondition::Absent, StrongCondition::Version);
        let (is_put, condition) = match self.chance.within(0..100) {
            0..50 => (true, Some(over)),
            50..60 => (true, Some(StrongCondition::Absent)),
            60..70 => (true, Some(StrongCondition::Present)),
            70..82 => (true, None),
            82..95 => (false, seen.map(StrongCondition::Version)),
            _ => (false, None),
        };
        let ttl = self.chance.hits(80).then(|| {
            let seconds = i64::try_from(self.chance.within(1..10)).expect("a few seconds");
            TimeToLive::from_seconds(seconds).expect("a valid time to live")
        });
        Change {
            value: is_put.then(|| format!("s{}v{}", self.number, self.sequence + 1)),
            condition,
            ttl: ttl.filter(|_| is_put),
        }
    }

    /// Reads a key. Returns whether the read was answered.
    async fn read(&mut self, key: &Key, tries: usize) -> bool {
        for _ in 0..tries {
            let invoked_at_us = self.arena.now_us();
            let terms = self.terms();
            let node = self.choose();
            let found = in_time(&terms, node.get(&keyspace(), key, &terms)).await;
            self.note(&node, key, &format!("get: {found:?}"));
            let Ok(seen) = found else {
                self.rest().await;
                continue;
            };
            let (value, version) = shown(&seen);
            self.learn(key, version);
            self.record(key, invoked_at_us, StrongKind::Read { value, version });
            return true;
        }
        false
    }

    /// Changes a key. Returns whether the change was answered.
    async fn change(&mut self, key: &Key, change: &Change, tries: usize) -> bool {
        self.sequence += 1;
        let request_id = RequestId {
            client: self.number,
            sequence: self.sequence,
        };
        let invoked_at_us = self.arena.now_us();
        let mut doubtful_since_us = None;
        let mut told = None;
        for _ in 0..tries {
            let began_us = self.arena.now_us();
            let tried_for = |since_us: u64| Duration::from_micros(began_us - since_us);
            let terms = Terms {
                request_id: Some(request_id),
                tried_for: doubtful_since_us.map(tried_for),
                condition: change.condition.map(condition),
                ttl: change.ttl,
                ..self.terms()
            };
            let node = self.choose();
            let done = ask(&node, key, change, &terms).await;
            self.note(&node, key, &format!("{change:?}: {done:?}"));
            told = match done {
                // Sometimes the client loses the answer.
                Ok(_) if self.chance.hits(15) => None,
                Ok(done) => Some(ChangeOutcome::Made {
                    version: change.value.is_some().then_some(done.version),
                }),
                Err(error) if error.outcome == Outcome::Unknown => None,
                // After an attempt with an unknown outcome, even a conflict does not prove that the request had no
                // effect.
                Err(error) if error.code == ErrorCode::Conflict && doubtful_since_us.is_none() => {
                    let current = error.current;
                    Some(ChangeOutcome::Unmet { current })
                }
                Err(_) => {
                    self.rest().await;
                    continue;
                }
            };
            if told.is_some() {
                break;
            }
            doubtful_since_us.get_or_insert(began_us);
            self.rest().await;
        }
        if told.is_none() && doubtful_since_us.is_none() {
            if let Some(value) = &change.value {
                self.arena.invariants.rejected(value);
            }
            return false;
        }
        match told {
            Some(ChangeOutcome::Made { version }) => self.learn(key, version),
            Some(ChangeOutcome::Unmet { current }) => self.learn(key, current),
            Some(ChangeOutcome::Unknown) | None => {}
        }
        let kind = StrongKind::Change {
            value: change.value.as_deref().map(ValueId::from),
            condition: change.condition,
            ttl_us: change.ttl.map(|ttl| ttl.milliseconds() * 1000),
            outcome: told.unwrap_or(ChangeOutcome::Unknown),
        };
        self.record(key, invoked_at_us, kind);
        told.is_some()
    }

    fn learn(&mut self, key: &Key, version: Option<u64>) {
        match version {
            Some(version) => self.seen.insert(key.clone(), version),
            None => self.seen.remove(key),
        };
    }

    fn record(&self, key: &Key, invoked_at_us: u64, kind: StrongKind) {
        let is_unknown = matches!(
            kind,
            StrongKind::Change {
                outcome: ChangeOutcome::Unknown,
                ..
            }
        );
        self.arena.recording.lock().add_strong(StrongOperation {
            id: OperationId(0), // the recording numbers it
            client: self.number,
            key: KeyName::new(STRONG_KEYSPACE, key.to_string()),
            invoked_at_us,
            completed_at_us: (!is_unknown).then(|| self.arena.now_us()),
            kind,
        });
    }

    fn terms(&self) -> Terms {
        Terms {
            timeout: Duration::from_millis([300, 1_000, 3_000][self.chance.index(3)]),
            ..Terms::default()
        }
    }

    /// Returns a random member, or sometimes any node.
    fn choose(&self) -> Arc<SimNode> {
        let members = self.arena.cluster.members();
        let all = self.arena.cluster.nodes();
        let nodes = if self.chance.hits(30) {
            all
        } else {
            &members[..]
        };
        nodes[self.chance.index(nodes.len())].clone()
    }

    async fn rest(&self) {
        sleep(Duration::from_millis(self.chance.within(1..300))).await;
    }

    fn note(&self, node: &SimNode, key: &Key, what: &str) {
        let (number, name) = (self.number, node.name());
        let trace = self.arena.cluster.trace();
        trace.note(format_args!(
            "c{number} {STRONG_KEYSPACE}/{key} at {name}: {what}"
        ));
    }
}

/// All such clients of a run, with one that works between phases of faults (storms).
pub(crate) struct Contenders {
    all: Vec<Contender>,
    calm: Contender,
}

impl Contenders {
    /// Creates `count` clients without starting them.
    pub(crate) fn new(count: u64, seed: u64, arena: &Arc<Arena>) -> Self {
        let one = |number| Contender::new(number, seed, arena.clone());
        Self {
            all: (0..count).map(one).collect(),
            calm: one(count),
        }
    }

    /// Starts all clients; they end with the storm.
    pub(crate) fn begin(&mut self) -> Vec<JoinHandle<Contender>> {
        let all = self.all.drain(..);
        all.map(|contender| tokio::spawn(contender.run())).collect()
    }

    /// Waits for the clients after a storm. Then reads and writes every key, which must succeed through any member.
    pub(crate) async fn end(&mut self, asking: Vec<JoinHandle<Contender>>) -> Result<(), Broken> {
        for contender in asking {
            self.all.push(contender.await.expect("no client panics"));
        }
        if self.all.is_empty() {
            return Ok(());
        }
        write_all(&mut self.calm).await
    }
}

async fn write_all(calm: &mut Contender) -> Result<(), Broken> {
    for number in 0..KEYS {
        let key = key_of(number);
        let change = Change {
            value: Some(format!("s{}v{}", calm.number, calm.sequence + 1)),
            condition: None,
            ttl: None,
        };
        let is_read = calm.read(&key, CALM_TRIES).await;
        if !is_read || !calm.change(&key, &change, CALM_TRIES).await {
            let what = format!("{STRONG_KEYSPACE}/{key} takes no request");
            let broken = Broken::new("L4 every key takes writes", what);
            return Err(broken.of_key(&keyspace(), &key));
        }
    }
    Ok(())
}

async fn ask(
    node: &SimNode,
    key: &Key,
    change: &Change,
    terms: &Terms,
) -> Result<Done, RequestError> {
    match &change.value {
        Some(value) => {
            let value = value.clone().into();
            in_time(terms, node.put(&keyspace(), key, value, terms)).await
        }
        None => in_time(terms, node.delete(&keyspace(), key, terms)).await,
    }
}

/// Sends a request with a timeout, because a paused node does not even report that it is late.
async fn in_time<T>(
    terms: &Terms,
    asked: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    let patience = terms.timeout + Duration::from_millis(200);
    let silent = |_| Err(RequestError::unknown(ErrorCode::Timeout, "no answer"));
    timeout(patience, asked).await.unwrap_or_else(silent)
}

/// Returns the value that a read shows, and its version.
fn shown(seen: &Seen) -> (Option<ValueId>, Option<u64>) {
    let value = seen.state.live(seen.now_ms).next();
    let value = value.and_then(|sibling| sibling.value(seen.now_ms));
    let version = value.map(|_| version_of(&seen.state));
    (value.map(|bytes| ValueId::of(bytes)), version)
}

fn condition(condition: StrongCondition) -> Condition {
    match condition {
        StrongCondition::Absent => Condition::Absent,
        StrongCondition::Present => Condition::Present,
        StrongCondition::Version(version) => Condition::Version(version),
    }
}

fn keyspace() -> KeyspaceName {
    KeyspaceName::new(STRONG_KEYSPACE).expect("a valid name")
}

fn key_of(number: u64) -> Key {
    Key::new(format!("l{number}")).expect("a short key")
}
