//! The clients of a run. Each sends requests to nodes one after the other, and records the answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_node::simulation::{Done, Seen, SimCluster, SimNode};
use annulus_proto::model::{Consistency, Key, KeyspaceName, RequestError};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::asking::{self, Asker, Subject, What};
use crate::invariants::Invariants;
use crate::invariants::acknowledged_is_on_disk::Acknowledged;
use crate::judgement::JUMP_MS;
use crate::recording::{Answer, Asked, Recording};
use crate::session::{Session, conclude, look_at_disks};
use crate::simulation::api_server::ApiServer;
use crate::simulation::cold_keys;
use crate::simulation::typed::Typed;
use crate::simulation::wishes::Wishes;

/// State that all clients of a run share.
pub(crate) struct Arena {
    pub(crate) cluster: Arc<SimCluster>,
    pub(crate) invariants: Arc<Invariants>,
    /// Model of the API server, which has the placement.
    pub(crate) api: ApiServer,
    /// Specified members of the ring.
    pub(crate) wishes: Mutex<Wishes>,
    pub(crate) recording: Mutex<Recording>,
    pub(crate) acknowledged: Mutex<Acknowledged>,
    /// State of typed values.
    pub(crate) typed: Mutex<Typed>,
    pub(crate) keys: usize,
    /// Largest replication factor of the run. Quorums that overlap among this many owners also do among fewer.
    pub(crate) most_copies: usize,
    /// Whether disks get lost, so that writes must be on more than one.
    pub(crate) loses_disks: bool,
    /// Whether a node has lost data and is not repaired yet.
    pub(crate) lacks_data: AtomicBool,
    /// Whether a node has lost its disk, so that no other may be given up.
    pub(crate) one_is_lost: AtomicBool,
    pub(crate) began: Instant,
    /// End of the current phase of faults (storm).
    pub(crate) ends: Mutex<Instant>,
    /// Longest pause of a client between requests, in milliseconds.
    pub(crate) think_ms: u64,
    /// Whether clients always use at least quorums.
    pub(crate) quorums_only: bool,
}

impl Arena {
    pub(crate) fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("a simulation ends some day")
    }

    /// Returns whether the current storm goes on.
    pub(crate) fn is_stormy(&self) -> bool {
        Instant::now() < *self.ends.lock() && self.invariants.check().is_ok()
    }

    /// Returns all keys that clients use.
    pub(crate) fn all_keys(&self) -> Vec<(KeyspaceName, Key)> {
        let keys = asking::all_keys(self.keys).into_iter();
        keys.chain(cold_keys::all()).collect()
    }
}

/// A client with its session.
pub(crate) struct Client {
    asker: Asker,
    arena: Arc<Arena>,
}

impl Client {
    pub(crate) fn new(number: u64, seed: u64, arena: Arc<Arena>) -> Self {
        let subject = Subject {
            keys: arena.keys,
            replicas: arena.most_copies,
            loses_disks: arena.loses_disks,
            think_ms: arena.think_ms,
            quorums_only: arena.quorums_only,
        };
        Self {
            asker: Asker::new(number, seed, subject),
            arena,
        }
    }

    /// Sends requests until the storm ends.
    pub(crate) async fn run(mut self) -> Self {
        while self.arena.is_stormy() {
            sleep(self.asker.pause()).await;
            let asked = self.asker.next();
            let tried = self.try_all(&asked).await;
            conclude(&self.arena.invariants, &self.arena.recording, &asked, tried);
        }
        self
    }

    /// Sends requests for cold keys until the storm ends.
    pub(crate) async fn tend_cold_keys(mut self) -> Self {
        while self.arena.is_stormy() {
            sleep(self.asker.cold_pause()).await;
            let asked = self.asker.next_cold();
            let tried = self.try_all(&asked).await;
            conclude(&self.arena.invariants, &self.arena.recording, &asked, tried);
        }
        self
    }
}

impl Session for Client {
    fn asker(&mut self) -> &mut Asker {
        &mut self.asker
    }

    fn now_us(&self) -> u64 {
        self.arena.now_us()
    }

    async fn attempt(&mut self, asked: &Asked) -> Answer {
        let Asked {
            keyspace: space,
            key,
            what,
            ..
        } = asked;
        let cluster = &self.arena.cluster;
        let members = cluster.members();
        let node = self.asker.choose_of(&members, cluster.nodes());
        let asked_under = node.kept_epoch();
        let was_right = knows_the_time(cluster, node);
        let may_be_older = self.arena.loses_disks && node.vouches() && !node.is_judged();
        let answer = ask(node, asked).await;
        look_at_disks(
            (cluster.layout(), asked_under),
            &self.arena.invariants,
            &self.arena.acknowledged,
            asked,
            &answer,
            self.arena.lacks_data.load(Ordering::Relaxed),
        );
        cluster.trace().note(format_args!(
            "c{} {} {space}/{key} at {}: {answer}",
            asked.client,
            what.name(),
            node.name()
        ));
        // A node that has not heard from enough others uses its own clock to hide expired values, so the answer is
        // ignored if that clock is wrong.
        if *what == What::Get && !(was_right && knows_the_time(cluster, node)) {
            return Answer::Unknown;
        }
        // A node that hears nobody serves alone, and can't know whether its disk is an older copy.
        if *what == What::Get && asked.terms.read == Some(Consistency::One) && may_be_older {
            return Answer::Unknown;
        }
        if self.asker.misses_answer() {
            return Answer::Unknown;
        }
        answer
    }
}

/// Sends a request to a node, once.
pub(crate) async fn ask(node: &SimNode, asked: &Asked) -> Answer {
    let (space, key, terms) = (&asked.keyspace, &asked.key, &asked.terms);
    let answering = async {
        match &asked.what {
            What::Get => Answer::of_read(node.get(space, key, terms).await),
            What::Put(value, _) => {
                let value = Bytes::from(value.clone());
                Answer::of_write(node.put(space, key, value, terms).await)
            }
            What::Delete => Answer::of_write(node.delete(space, key, terms).await),
        }
    };
    // A paused node does not even report that it is late.
    let patience = terms.timeout + Duration::from_millis(200);
    timeout(patience, answering)
        .await
        .unwrap_or(Answer::Unknown)
}

/// Returns whether a node uses the correct time, within the tolerance.
fn knows_the_time(cluster: &SimCluster, node: &SimNode) -> bool {
    node.believed_ms().abs_diff(cluster.right_ms()) <= JUMP_MS.unsigned_abs()
}

impl Answer {
    fn of_read(answer: Result<Seen, RequestError>) -> Self {
        answer.map_or_else(
            |error| Self::of_error(&error),
            |seen| Self::Found(seen.into()),
        )
    }

    fn of_write(answer: Result<Done, RequestError>) -> Self {
        answer.map_or_else(|error| Self::of_error(&error), Self::Done)
    }
}
