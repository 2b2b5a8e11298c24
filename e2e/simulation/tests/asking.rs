//! Generates clients' requests: few keys, all kinds of requests, retries with the same request id, and sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_causality::{RequestId, VersionVector};
use annulus_node::simulation::{Chance, Terms, UNSYNCED_KEYSPACE};
use annulus_proto::model::{Consistency, Key, KeyspaceName, TimeToLive};

use crate::recording::{Answer, Asked, Tried};

/// Operation of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum What {
    Get,
    Put(String, Option<TimeToLive>),
    Delete,
}

impl What {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Get => "get".into(),
            Self::Put(value, _) => format!("put {value} to"),
            Self::Delete => "delete".into(),
        }
    }
}

/// Returns all keys that clients use.
pub(crate) fn all_keys(keys: usize) -> Vec<(KeyspaceName, Key)> {
    let spaces = [KeyspaceName::kv(), KeyspaceName::data(), unsynced()];
    let keys = spaces
        .into_iter()
        .flat_map(|space| (0..keys).map(move |number| (space.clone(), key_of(number))));
    keys.collect()
}

/// Returns the keyspace that does not wait for disks.
fn unsynced() -> KeyspaceName {
    KeyspaceName::new(UNSYNCED_KEYSPACE).expect("a valid name")
}

fn key_of(number: usize) -> Key {
    Key::new(format!("k{number}")).expect("a short key")
}

/// Parameters of the clients in a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject {
    pub(crate) keys: usize,
    /// Number of owners of each key.
    pub(crate) replicas: usize,
    /// Whether disks get lost, so that writes must be on more than one.
    pub(crate) loses_disks: bool,
    /// Longest pause of a client between requests, in milliseconds.
    pub(crate) think_ms: u64,
    /// Whether clients always use at least quorums.
    pub(crate) quorums_only: bool,
}

/// Generator of one client's requests, with the state of its session.
pub(crate) struct Asker {
    number: u64,
    pub(crate) chance: Chance,
    subject: Subject,
    /// Random stream that decides which writes are sloppy.
    sloppy: Chance,
    seen: BTreeMap<(KeyspaceName, Key), VersionVector>,
    sequence: u64,
}

impl Asker {
    pub(crate) fn new(number: u64, seed: u64, subject: Subject) -> Self {
        Self {
            number,
            chance: Chance::new(seed, &format!("client {number}")),
            subject,
            sloppy: Chance::new(seed, &format!("sloppy client {number}")),
            seen: BTreeMap::new(),
            sequence: 0,
        }
    }

    /// Returns the pause before the next request.
    pub(crate) fn pause(&self) -> Duration {
        Duration::from_millis(self.chance.within(0..self.subject.think_ms))
    }

    /// Returns the next request.
    pub(crate) fn next(&mut self) -> Asked {
        let keyspace = match self.chance.within(0..100) {
            0..60 => KeyspaceName::kv(),
            60..90 => KeyspaceName::data(),
            _ => unsynced(),
        };
        // Low numbers are drawn more often, so the first keys are hot.
        let most = self.chance.within(0..self.subject.keys as u64) + 1;
        let number = self.chance.within(0..most);
        let key = key_of(usize::try_from(number).expect("few keys"));
        let seen = self.seen(&keyspace, &key);
        let (what, context) = match self.chance.within(0..100) {
            0..40 if self.chance.hits(400) => (What::Get, seen),
            0..40 => (What::Get, VersionVector::new()),
            40..72 => (self.put(None), seen),
            72..84 => (self.put(None), VersionVector::new()),
            84..88 => {
                let ttl = i64::try_from(self.chance.within(1..30)).expect("half a minute");
                let ttl = TimeToLive::from_seconds(ttl).expect("a valid time to live");
                (self.put(Some(ttl)), seen)
            }
            88..96 => (What::Delete, seen),
            _ => (What::Delete, VersionVector::new()),
        };
        // Half of the keys get no deletes without context. Such a delete may remove any value written while it reads,
        // so the checker can say little about keys that have them.
        let is_blind_delete = what == What::Delete && context.is_empty();
        let what = if is_blind_delete && number.is_multiple_of(2) {
            What::Get
        } else {
            what
        };
        self.ask(keyspace, key, what, context)
    }

    /// Returns a request with random parameters.
    pub(crate) fn ask(
        &mut self,
        keyspace: KeyspaceName,
        key: Key,
        what: What,
        context: VersionVector,
    ) -> Asked {
        self.sequence += 1;
        let mut terms = self.terms(&what, context);
        terms.sloppy &= keyspace != unsynced();
        Asked {
            client: self.number,
            keyspace,
            key,
            terms,
            what,
            replicas: self.subject.replicas,
        }
    }

    /// Returns the causal context that the client has of a key.
    pub(crate) fn seen(&self, keyspace: &KeyspaceName, key: &Key) -> VersionVector {
        let about = (keyspace.clone(), key.clone());
        self.seen.get(&about).cloned().unwrap_or_default()
    }

    pub(crate) fn put(&self, ttl: Option<TimeToLive>) -> What {
        What::Put(format!("c{}v{}", self.number, self.sequence + 1), ttl)
    }

    fn terms(&self, what: &What, context: VersionVector) -> Terms {
        let level = |usual: u64| match self.chance.within(0..1000) {
            drawn if drawn < usual => None,
            drawn if drawn % 3 == 0 => Some(Consistency::One),
            drawn if drawn % 3 == 1 => Some(Consistency::Quorum),
            _ => Some(Consistency::All),
        };
        let is_write = !matches!(what, What::Get);
        let Subject {
            loses_disks,
            quorums_only,
            ..
        } = self.subject;
        let is_one = |level: &Consistency| *level == Consistency::One;
        let read = level(750).filter(|level| !(quorums_only && is_one(level)));
        let write = level(800).filter(|level| !((loses_disks || quorums_only) && is_one(level)));
        // Without a request id, the checker does not know when a request was carried out. A delete without context
        // would then explain every missing value.
        let takes_all = *what == What::Delete && context.is_empty();
        let is_named = is_write && (self.chance.hits(900) || takes_all);
        Terms {
            read,
            write,
            context,
            request_id: is_named.then_some(RequestId {
                client: self.number + 1,
                sequence: self.sequence,
            }),
            tried_for: None,
            condition: None,
            // A sloppy write may be on one owner's disk alone.
            sloppy: is_write && !loses_disks && self.sloppy.hits(250),
            ttl: match what {
                What::Put(_, ttl) => *ttl,
                _ => None,
            },
            timeout: Duration::from_millis([150, 500, 2000][self.chance.index(3)]),
        }
    }

    /// Returns the index of the node that gets the request, out of `nodes` nodes.
    pub(crate) fn choose(&self, nodes: usize) -> usize {
        self.chance.index(nodes)
    }

    /// Returns the node that gets the request: usually a member, sometimes any node.
    pub(crate) fn choose_of<'n, T>(&self, members: &'n [T], all: &'n [T]) -> &'n T {
        let nodes = if members.len() < all.len() && self.chance.hits(30) {
            all
        } else {
            members
        };
        &nodes[self.choose(nodes.len())]
    }

    /// Returns whether the client loses the answer.
    pub(crate) fn misses_answer(&self) -> bool {
        self.chance.hits(15)
    }

    /// Returns the pause before another attempt; `None` if the client does not retry.
    pub(crate) fn tries_again(&self, asked: &Asked, tried: &[Tried]) -> Option<Duration> {
        // Without a request id, a retry would be a second write.
        let may_retry = asked.terms.request_id.is_some() || matches!(asked.what, What::Get);
        let succeeded = tried.last().is_some_and(|last| last.answer.is_success());
        if succeeded || !may_retry || tried.len() == 3 || self.chance.hits(400) {
            return None;
        }
        Some(Duration::from_millis(self.chance.within(1..300)))
    }

    /// Updates the client's context from an answer.
    pub(crate) fn learn(&mut self, asked: &Asked, answer: &Answer) {
        let clock = match answer {
            Answer::Found(seen) => seen.context.clone(),
            Answer::Done(done) => done.clock.clone(),
            Answer::Rejected | Answer::Unknown => return,
        };
        let about = (asked.keyspace.clone(), asked.key.clone());
        self.seen.insert(about, clock);
    }
}
