//! Load whose answers are all recorded, for the checker to judge.
//!
//! Each client is a session that sends requests one after another, at fixed times independent of earlier ones (an open
//! loop, so that a node that hangs still gets its share), and at different times than other clients. A rejected request
//! is retried on another node, as an attempt of the same operation. A request that may have taken effect is retried
//! only if it is a read.

mod request;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use annulus_checker::{
    Attempt, History, KeyName, Operation, OperationId, Outcome, Record, Report, Tolerance, ValueId,
    check_all,
};
use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use reqwest::Client;
use serde_json::Value;
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, interval_at, sleep},
};

use crate::{
    conditions::eventually,
    kvcluster::{Endpoint, KvCluster},
    plain_http,
    recorded::request::{PATIENCE, Reply, Request, What},
    user::User,
    workload::Refusal,
};

/// Error code of a request that got no answer.
pub const CONNECTION: &str = "connection";
const CLIENTS: u64 = 12;
const KEYS: u64 = 150;
const MAX_ATTEMPTS: usize = 6;
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Pause between two updates of the nodes' addresses, which a Service would provide.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// All clients' results together.
#[derive(Debug, Default)]
pub struct Told {
    /// Number of attempts, each a request over the network.
    pub attempts: usize,
    /// Number of failed attempts, by error code.
    pub refusals: BTreeMap<String, usize>,
    /// First failed attempt of each error code that the server did not mark as retryable.
    pub not_retryable: BTreeMap<String, Refusal>,
    /// Smallest number of nodes that were ready at any check.
    fewest_ready: Option<usize>,
    operations: Vec<Operation>,
    /// For each operation, the time at which it was due, and how long after that it was answered.
    times: Vec<(Duration, Duration)>,
}

impl Told {
    /// Fails if clients noticed more than very little: all failures must be retryable, and at most one in a thousand
    /// attempts may fail. Refused connections count as failures.
    pub fn is_noticed_little(&self) -> Result<()> {
        self.are_few(self.refusals.values().sum())
    }

    /// Does the same as `is_noticed_little`, for tests that kill nodes without warning: attempts that reached no server
    /// are not counted.
    pub fn servers_refuse_little(&self) -> Result<()> {
        let by_servers = self.refusals.iter();
        let by_servers = by_servers.filter(|(code, _)| *code != CONNECTION);
        self.are_few(by_servers.map(|(_, count)| count).sum())
    }

    fn are_few(&self, refused: usize) -> Result<()> {
        let attempts = self.attempts;
        eprintln!("refusals of {attempts} attempts: {:?}", self.refusals);
        ensure!(self.not_retryable.is_empty(), "{:?}", self.not_retryable);
        ensure!(
            refused * 1_000 <= attempts,
            "{refused} of {attempts}: {:?}",
            self.refusals
        );
        Ok(())
    }

    fn saw(&mut self, ready: usize) {
        let fewest = self.fewest_ready.map_or(ready, |fewest| fewest.min(ready));
        self.fewest_ready = Some(fewest);
    }

    /// Fails if more than one of `nodes` nodes was down at a time.
    pub fn one_was_away_at_a_time(&self, nodes: usize) -> Result<()> {
        let fewest = self.fewest_ready.context("nobody looked")?;
        ensure!(fewest + 1 >= nodes, "{fewest} of {nodes} nodes were ready");
        Ok(())
    }

    /// Returns a percentile of the response times of operations that were due in this time.
    pub fn percentile(&self, percent: usize, from: Duration, to: Duration) -> Duration {
        let due = self.times.iter().filter(|(at, _)| (from..to).contains(at));
        let mut took: Vec<Duration> = due.map(|(_, took)| *took).collect();
        took.sort_unstable();
        let place = (took.len() * percent / 100).min(took.len().saturating_sub(1));
        took.get(place).copied().unwrap_or_default()
    }

    /// Returns a percentile of the response times in a typical second: the median over the seconds of this time.
    ///
    /// One pause of the machine decides a percentile of a few thousand requests, but not this figure.
    pub fn typical_percentile(&self, percent: usize, from: Duration, to: Duration) -> Duration {
        let second = Duration::from_secs(1);
        let starts = (0..to.saturating_sub(from).as_secs()).map(|n| from + Duration::from_secs(n));
        let of_second = |start| self.percentile(percent, start, start + second);
        let mut seconds: Vec<_> = starts.map(of_second).collect();
        seconds.sort_unstable();
        let median = seconds.get(seconds.len() / 2).copied();
        median.unwrap_or_else(|| self.percentile(percent, from, to))
    }

    /// Checks this recording and that of another site as one.
    ///
    /// A key has six owners then, so that a quorum at one site need not see a write. Reads of all owners must: they have
    /// to be made once the sites have caught up.
    pub fn judge_with(mut self, other_site: Self) -> Result<()> {
        self.operations.extend(other_site.operations);
        for (id, operation) in (0..).zip(&mut self.operations) {
            operation.id = OperationId(id);
            let counts = &mut operation.consistency;
            counts.r *= if counts.r == counts.n { 2 } else { 1 };
            counts.n *= 2;
        }
        self.judge()
    }

    /// Checks the recording by the rules of the checker.
    pub fn judge(self) -> Result<()> {
        let records = self.operations.into_iter().map(Record::Operation);
        let history = History::new(records.collect::<Vec<_>>(), Tolerance::default())
            .context("the recording is no history")?;
        let violations = check_all(&history);
        let report = Report::new(&history, &violations).to_string();
        ensure!(violations.is_empty(), "{report}");
        eprintln!("{report}");
        Ok(())
    }
}

/// Way in which clients connect to nodes.
#[derive(Clone)]
struct Asking {
    http: Client,
    /// User that clients authenticate as, over TLS. `None`: no user, over plain HTTP.
    user: Option<User>,
}

impl Asking {
    /// Returns the addresses at which nodes are reached in this way.
    async fn reach(&self, nodes: Vec<Endpoint>) -> Result<Vec<Endpoint>> {
        let Some(user) = &self.user else {
            return Ok(nodes);
        };
        let mut reached = Vec::new();
        for node in nodes {
            reached.push(user.through_door(&node).await?);
        }
        Ok(reached)
    }
}

/// Clients that send requests until they are stopped.
pub struct Load {
    arena: Arc<Arena>,
    tasks: JoinSet<()>,
}

struct Arena {
    asking: Mutex<Asking>,
    cluster: KvCluster,
    nodes: Mutex<Vec<Endpoint>>,
    told: Mutex<Told>,
    began: Instant,
    stopped: AtomicBool,
}

impl Load {
    /// Starts the load with `per_second` requests per second. The seed decides the requests.
    pub async fn start(cluster: &KvCluster, per_second: u64, seed: u64) -> Result<Self> {
        Self::begin(cluster, (per_second, seed), (0, Instant::now())).await
    }

    /// Starts a load on the same keys at another site, with other clients. See [`Told::judge_with`].
    pub async fn also_at(&self, site: &KvCluster, per_second: u64, seed: u64) -> Result<Self> {
        Self::begin(site, (per_second, seed), (CLIENTS + 1, self.arena.began)).await
    }

    /// Starts the clients. `first_client`: the number of the first one. `began`: the start of the recording's time.
    async fn begin(
        cluster: &KvCluster,
        (per_second, seed): (u64, u64),
        (first_client, began): (u64, Instant),
    ) -> Result<Self> {
        let http = plain_http::builder()
            .timeout(PATIENCE)
            .connect_timeout(Duration::from_secs(1))
            .build()
            .context("build the HTTP client")?;
        let arena = Arc::new(Arena {
            asking: Mutex::new(Asking { http, user: None }),
            cluster: cluster.clone(),
            nodes: Mutex::new(cluster.endpoints().await?),
            told: Mutex::default(),
            began,
            stopped: AtomicBool::new(false),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(arena.clone().look_for_nodes());
        let pace = Duration::from_secs(CLIENTS) / u32::try_from(per_second)?;
        for number in 0..CLIENTS {
            let client = ClientSession {
                arena: arena.clone(),
                number: first_client + number,
                random: StdRng::seed_from_u64(seed.wrapping_add(first_client + number)),
                next: None,
                values: 0,
            };
            let first = Instant::now() + pace.mul_f64(number as f64 / CLIENTS as f64);
            tasks.spawn(client.run(first, pace));
        }
        Ok(Self { arena, tasks })
    }

    /// Makes all clients use TLS and authenticate as this user from now on.
    pub async fn go_on_as(&self, user: &User) -> Result<()> {
        let asking = Asking {
            http: user.client(PATIENCE)?,
            user: Some(user.clone()),
        };
        let nodes = asking.reach(self.arena.cluster.endpoints().await?).await?;
        *self.arena.asking.lock().await = asking;
        *self.arena.nodes.lock().await = nodes;
        Ok(())
    }

    /// Returns the time since the beginning of the load.
    pub fn elapsed(&self) -> Duration {
        self.arena.began.elapsed()
    }

    /// Lets the clients continue for this long.
    pub async fn go_on(&self, time: Duration) {
        sleep(time).await; // paced: so long a time is measured
    }

    /// Waits until each node can read every key from all of its owners.
    pub async fn all_answer(&self) -> Result<()> {
        for node in self.arena.endpoints().await? {
            self.arena.read_all(&node).await?;
        }
        Ok(())
    }

    /// Waits until the clients have ended their last requests.
    pub async fn end_clients(&mut self) -> Result<()> {
        self.arena.stopped.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a client panicked")?;
        }
        Ok(())
    }

    /// Stops the load, reads every key from all of its owners through each node, and returns all results.
    pub async fn stop(mut self) -> Result<Told> {
        self.end_clients().await?;
        self.all_answer().await?;
        Ok(std::mem::take(&mut *self.arena.told.lock().await))
    }
}

impl Arena {
    async fn asking(&self) -> Asking {
        self.asking.lock().await.clone()
    }

    async fn endpoints(&self) -> Result<Vec<Endpoint>> {
        let nodes = self.cluster.endpoints().await?;
        self.asking().await.reach(nodes).await
    }

    async fn look_for_nodes(self: Arc<Self>) {
        let mut pace = interval(LOOK_EVERY);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stopped.load(Ordering::Relaxed) {
            pace.tick().await;
            let Ok(found) = self.endpoints().await else {
                continue;
            };
            self.told.lock().await.saw(found.len());
            if !found.is_empty() {
                *self.nodes.lock().await = found;
            }
        }
    }

    /// Reads every key from all of its owners, so that the recording shows whether acknowledged values are there.
    async fn read_all(&self, node: &Endpoint) -> Result<()> {
        let http = self.asking().await.http;
        for key in (0..KEYS).map(key_name) {
            let request = Request {
                key,
                what: What::Get,
                context: None,
                from_all: true,
            };
            let attempt = eventually("all owners answer", PATIENCE * 4, || async {
                let invoked_at_us = self.now_us();
                let reply = request.ask(&http, node).await;
                ensure!(reply.refusal.is_none(), "{:?}", reply.refusal);
                Ok(self.attempt(invoked_at_us, reply.outcome))
            })
            .await?;
            self.record(CLIENTS, &request, vec![attempt]).await;
        }
        Ok(())
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("a scenario ends some day")
    }

    fn attempt(&self, invoked_at_us: u64, outcome: Outcome) -> Attempt {
        Attempt {
            invoked_at_us,
            completed_at_us: Some(self.now_us()),
            outcome,
        }
    }

    async fn record(&self, client: u64, request: &Request, attempts: Vec<Attempt>) {
        let mut told = self.told.lock().await;
        let id = OperationId(told.operations.len() as u64);
        told.operations.push(Operation {
            id,
            client,
            session: client,
            key: request.key.clone(),
            policy: request.policy(),
            kind: request.kind(),
            consistency: request.consistency(),
            request: None,
            attempts,
            events: None,
        });
    }

    /// Records the result of an attempt. A refused connection means that the node is gone: clients avoid it until it is
    /// seen again.
    async fn note(&self, node: &Endpoint, refusal: Option<&Refusal>) {
        let mut told = self.told.lock().await;
        told.attempts += 1;
        let Some(refusal) = refusal else {
            return;
        };
        let count = told.refusals.entry(refusal.code.clone()).or_default();
        *count += 1;
        // Hundreds of like lines would push a failure's reason out of sight.
        if count.is_power_of_two() {
            eprintln!("refusal {count} of its kind: {}", refusal.message);
        }
        if !refusal.retryable {
            let first = told.not_retryable.entry(refusal.code.clone());
            first.or_insert_with(|| refusal.clone());
        }
        drop(told);
        if refusal.code == CONNECTION {
            let mut nodes = self.nodes.lock().await;
            if nodes.len() > 1 {
                nodes.retain(|it| it != node);
            }
        }
    }
}

fn key_name(number: u64) -> KeyName {
    let keyspace = if number.is_multiple_of(3) {
        "data"
    } else {
        "kv"
    };
    KeyName::new(keyspace, format!("key-{number}"))
}

/// A client with its session.
struct ClientSession {
    arena: Arc<Arena>,
    number: u64,
    random: StdRng,
    /// Key that was just read, with the context of the answer; it is written next.
    next: Option<(KeyName, Option<Value>)>,
    values: u64,
}

impl ClientSession {
    async fn run(mut self, first: Instant, pace: Duration) {
        let mut pace = interval_at(first, pace);
        pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
        while !self.arena.stopped.load(Ordering::Relaxed) {
            let due = pace.tick().await;
            let request = self.draw();
            self.carry_out(&request).await;
            let times = (due - self.arena.began, due.elapsed());
            self.arena.told.lock().await.times.push(times);
        }
    }

    /// Returns the next request. Each key is read and then written, so that siblings don't pile up.
    fn draw(&mut self) -> Request {
        let (key, context, what) = match self.next.take() {
            Some((key, context)) => {
                let what = self.write(context.is_some());
                (key, context, what)
            }
            None => (key_name(self.random.random_range(0..KEYS)), None, What::Get),
        };
        Request {
            key,
            what,
            context,
            from_all: false,
        }
    }

    fn write(&mut self, has_context: bool) -> What {
        if has_context && self.random.random_bool(0.1) {
            return What::Delete;
        }
        self.values += 1;
        What::Put(ValueId(format!("c{}v{}", self.number, self.values)))
    }

    async fn carry_out(&mut self, request: &Request) {
        let mut attempts = Vec::new();
        while attempts.len() < MAX_ATTEMPTS {
            let Some(node) = self.node().await else {
                sleep(RETRY_AFTER).await; // paced: no node is known; the loop that looks finds one
                continue;
            };
            let http = self.arena.asking().await.http;
            let invoked_at_us = self.arena.now_us();
            let Reply {
                outcome,
                context,
                refusal,
            } = request.ask(&http, &node).await;
            self.arena.note(&node, refusal.as_ref()).await;
            let may_retry = outcome == Outcome::Rejected || request.what == What::Get;
            attempts.push(self.arena.attempt(invoked_at_us, outcome));
            if refusal.is_none() {
                self.next = (request.what == What::Get).then(|| (request.key.clone(), context));
                break;
            }
            if !may_retry {
                break;
            }
            sleep(RETRY_AFTER).await; // paced: what a client does that is told to try again
        }
        self.arena.record(self.number, request, attempts).await;
    }

    async fn node(&mut self) -> Option<Endpoint> {
        let nodes = self.arena.nodes.lock().await;
        let place = self.random.random_range(0..nodes.len().max(1));
        nodes.get(place).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::Told;
    use std::time::Duration;

    #[test]
    fn a_percentile_is_of_what_was_due_in_its_time() {
        let ms = Duration::from_millis;
        let told = Told {
            times: (0..200).map(|n| (ms(n), ms(n))).collect(),
            ..Told::default()
        };
        assert_eq!(told.percentile(99, ms(0), ms(100)), ms(99));
        assert_eq!(told.percentile(50, ms(100), ms(200)), ms(150));
        assert_eq!(told.percentile(99, ms(300), ms(400)), ms(0));
    }

    #[test]
    fn one_pause_is_not_typical_and_a_pause_in_each_second_is() {
        let ms = Duration::from_millis;
        for (slow_every, typical) in [(1000, ms(3)), (100, ms(300))] {
            let took = |n: u64| ms(if n % slow_every < 20 { 300 } else { 3 });
            let told = Told {
                times: (0..1000).map(|n| (ms(n * 10), took(n))).collect(),
                ..Told::default()
            };
            assert_eq!(told.percentile(99, ms(0), ms(10_000)), ms(300));
            assert_eq!(told.typical_percentile(99, ms(0), ms(10_000)), typical);
        }
    }
}
