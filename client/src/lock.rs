//! Distributed locks. A lock is a key in a `strong` keyspace (whose owners agree on each change), with a time to live
//! that its holder renews.
//!
//! Invariants: at most one client holds a lock at a time, provided that holders respect [`Lock::until`]. Each holder
//! writes a unique value, so a renewal or release whose answer was lost can be tried again and never affects the next
//! holder.
//!
//! Leaves to others: the protected resource must refuse [tokens](Lock::token) smaller than the largest it has seen. A
//! holder that was paused, or whose last write is still on its way, may arrive after the next holder.

use std::time::Duration;

use annulus_proto::model::{Condition, ErrorCode, Key, KeyspaceName, Outcome, TimeToLive};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::Client;
use crate::clock;
use crate::error::ClientError;
use crate::options::{DeleteOptions, GetOptions, PutOptions};

/// Shortest time to live of a lock, in seconds; a shorter one could not be renewed in time.
pub const LOCK_MIN_TTL_SECONDS: u64 = 5;

/// Safety margin that a holder subtracts from its lock's time to live: the clocks of two nodes may differ by half of
/// it.
const CLOCKS_APART: Duration = Duration::from_secs(1);

/// Longest pause between two checks whether a lock is free; each pause is random, between half of this and all of it.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Pause before a failed renewal is tried again.
const RENEW_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Number of times that a lock is checked again at once because the outcome of the last attempt is unknown, or
/// because its answer came so late that little of the lock's time is left.
const MAX_DOUBTS: u32 = 3;

/// Shortest time for one try to get a lock, however little is left to wait. It is enough to leave a node that hangs for
/// another one.
const SHORTEST_TRY: Duration = Duration::from_secs(3);

/// Options of a lock.
#[derive(Debug, Clone)]
pub struct LockOptions {
    /// Keyspace of the lock; its conflict policy must be `strong`. Default `locks`.
    pub keyspace: KeyspaceName,
    /// Time after which others can get the lock when its holder no longer renews it. At least
    /// [`LOCK_MIN_TTL_SECONDS`], default 15 s.
    ///
    /// Choose 10 s or more if the lock must outlast a node that hangs. Below 7 s, the time for a renewal is over before
    /// the default [attempt timeout](crate::ClientOptions::attempt_timeout), so no other node is tried.
    pub ttl: TimeToLive,
    /// Name of the holder, for people who look at the key.
    pub holder: String,
    /// Longest time to wait for the lock. Default `None`: no limit. If nodes fail, the last try can take 3 s more.
    pub wait: Option<Duration>,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self {
            keyspace: KeyspaceName::new("locks").expect("a name of letters"),
            ttl: TimeToLive::from_seconds(15).expect("within the range"),
            holder: String::new(),
            wait: None,
        }
    }
}

/// A write of a lock's key. Returns when it was sent, and the key's version.
type Writing = BoxFuture<'static, Result<(Instant, u64), ClientError>>;

/// A lock that this client has acquired. If it is dropped without [`Lock::release`], it stays taken until its time to
/// live is over.
#[must_use = "it has to be renewed, and released"]
pub struct Lock {
    client: Client,
    name: Key,
    keyspace: KeyspaceName,
    ttl: TimeToLive,
    /// Value of the lock's key; no other lock has the same.
    value: Bytes,
    token: u64,
    /// Time at which the request was sent that acquired or last renewed the lock.
    renewed: Instant,
    /// The renewal that is under way. It outlives a call of [`Lock::keep`], which may be dropped before each answer.
    renewing: Option<Shared<Writing>>,
}

/// Why a lock is no longer held.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockLost {
    /// The lock expired, or somebody deleted or overwrote its key.
    #[error("it is somebody else's, or nobody's")]
    Taken,
    /// The lock is about to expire, and the last attempt to renew it failed.
    #[error("it could not be renewed: {0}")]
    NotRenewed(ClientError),
    /// The lock is about to expire because this process was paused for too long to renew it.
    #[error("this process stood still for too long to renew it")]
    StoodStill,
}

impl Client {
    /// Acquires a lock. Returns `None` if others held it for all of the time that the options allow to wait. Waiting
    /// clients are served in no particular order.
    ///
    /// While waiting, this survives nodes that fail for a while; an error of the first attempt is returned at once.
    /// After an error with the outcome `unknown`, the lock may be taken, though nobody holds it, until its time to live
    /// is over.
    pub async fn lock(
        &self,
        name: &Key,
        options: &LockOptions,
    ) -> Result<Option<Lock>, ClientError> {
        if options.ttl.seconds() < LOCK_MIN_TTL_SECONDS {
            let why = format!("ttl: a lock's is {LOCK_MIN_TTL_SECONDS} seconds at least");
            return Err(ClientError::invalid(why));
        }
        let began = clock::now();
        let id = format!("{:016x}", clock::random_id());
        let value = json!({"holder": options.holder, "lock": id}).to_string();
        let mut lock = Lock {
            client: self.clone(),
            name: name.clone(),
            keyspace: options.keyspace.clone(),
            ttl: options.ttl,
            value: value.into(),
            token: 0,
            renewed: began,
            renewing: None,
        };
        let left = || {
            let wait = options.wait?;
            Some(wait.saturating_sub(began.elapsed()))
        };
        let mut is_waiting = false;
        let mut outcome = Outcome::Rejected;
        loop {
            let end = end_of_try(clock::now(), left());
            let taken = lock.take(end, &mut outcome).await;
            let failed = match taken.map_err(|error| ClientError { outcome, ..error }) {
                Ok(true) => return Ok(Some(lock)),
                Ok(false) => None,
                Err(error) if is_waiting && error.retryable => Some(error),
                Err(error) => return Err(error),
            };
            is_waiting = true;
            let pause = LOOK_EVERY.mul_f64(0.5 + clock::random_unit() / 2.0);
            match left() {
                Some(Duration::ZERO) => return failed.map_or(Ok(None), Err),
                Some(left) => sleep(pause.min(left)).await,
                None => sleep(pause).await,
            }
        }
    }
}

/// Returns when a try to get a lock ends, for a client that waits this much longer. `None`: each of its requests has
/// the usual time.
fn end_of_try(now: Instant, left: Option<Duration>) -> Option<Instant> {
    now.checked_add(left?.max(SHORTEST_TRY))
}

impl Lock {
    /// Returns the fencing token: each holder has a larger one than all holders before it. Pass it to the resource
    /// that the lock protects, which must refuse smaller ones.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the time until which nobody else can get the lock, unless somebody deletes or overwrites its key.
    pub fn until(&self) -> Instant {
        let ttl = Duration::from_millis(self.ttl.milliseconds());
        self.renewed + ttl.saturating_sub(CLOCKS_APART)
    }

    /// Returns how long before [`Lock::until`] the lock counts as lost, so that its holder has time to stop its work:
    /// a fifth of the time to live.
    pub fn notice(&self) -> Duration {
        Duration::from_millis(self.ttl.milliseconds() / 5)
    }

    /// Returns the time at which the lock counts as lost.
    fn lost_at(&self) -> Instant {
        self.until() - self.notice()
    }

    /// Renews the lock until it is lost, then returns why. Await it concurrently with the work that the lock
    /// protects; it may be dropped at any time and called again.
    pub async fn keep(&mut self) -> LockLost {
        let every = Duration::from_millis(self.ttl.milliseconds() / 3);
        let mut failed = None;
        let mut next = self.renewed + every;
        loop {
            if self.renewing.is_none() {
                sleep_until(next).await;
            }
            let (now, end) = (clock::now(), self.lost_at());
            if now >= end {
                return failed.map_or(LockLost::StoodStill, LockLost::NotRenewed);
            }
            let begin = || self.write(self.own(), Some(end - now)).shared();
            let renewing = self.renewing.clone().unwrap_or_else(begin);
            let renewed = self.renewing.insert(renewing).clone().await;
            self.renewing = None;
            match renewed {
                Ok((sent, _)) => {
                    (self.renewed, failed) = (sent, None);
                    next = self.renewed + every;
                }
                // A conflict means that the lock is lost, even if the outcome is unknown: only this lock writes this
                // value, and the value was gone.
                Err(error) if error.code == ErrorCode::Conflict => return LockLost::Taken,
                Err(error) => {
                    failed = Some(error);
                    next = (clock::now() + RENEW_AGAIN_AFTER).min(end);
                }
            }
        }
    }

    /// Releases the lock. After an error it becomes free when its time to live is over.
    pub async fn release(self) -> Result<(), ClientError> {
        let options = DeleteOptions {
            condition: Some(self.own()),
            ..DeleteOptions::of(self.keyspace.clone())
        };
        match self.client.delete(&self.name, &options).await {
            Err(error) if error.code == ErrorCode::Conflict => Ok(()), // it was lost before
            result => result.map(drop),
        }
    }

    /// Returns the condition that the key still has this lock's value.
    fn own(&self) -> Condition {
        Condition::Value(self.value.clone())
    }

    /// Returns the timeout of a request that must be over by `end`.
    fn time_until(&self, end: Option<Instant>) -> Option<Duration> {
        let left = end?.saturating_duration_since(clock::now());
        Some(left.min(self.client.timeout()))
    }

    /// Acquires the lock if it is free, or if an earlier attempt acquired it but its answer was lost. Gives up at
    /// `end`. Sets `outcome` to `unknown` once a write may have had an effect.
    async fn take(
        &mut self,
        end: Option<Instant>,
        outcome: &mut Outcome,
    ) -> Result<bool, ClientError> {
        let mut doubts = 0;
        loop {
            let read = GetOptions {
                timeout: self.time_until(end),
                ..GetOptions::of(self.keyspace.clone())
            };
            let reading = self.client.get(&self.name, &read).await?;
            let condition = match reading.values.first() {
                None => Condition::Absent,
                Some(found) if found.value == self.value => self.own(),
                Some(_) => return Ok(false),
            };
            let written = self.write(condition, self.time_until(end)).await;
            let written = written.map(|(sent, version)| {
                self.renewed = sent;
                version
            });
            if !matches!(&written, Err(error) if error.outcome == Outcome::Rejected) {
                *outcome = Outcome::Unknown;
            }
            let is_over = end.is_some_and(|end| end <= clock::now());
            match written {
                Ok(version) if clock::now() < self.lost_at() => {
                    self.token = version;
                    return Ok(true);
                }
                Ok(_) if doubts < MAX_DOUBTS => doubts += 1,
                Err(error)
                    if error.outcome == Outcome::Unknown && doubts < MAX_DOUBTS && !is_over =>
                {
                    doubts += 1;
                }
                Ok(_) => return Ok(false),
                Err(error) if error.code == ErrorCode::Conflict => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes the key with a fresh time to live.
    fn write(&self, condition: Condition, timeout: Option<Duration>) -> Writing {
        let options = PutOptions {
            ttl: Some(self.ttl),
            timeout,
            condition: Some(condition),
            ..PutOptions::of(self.keyspace.clone())
        };
        let (client, name, value) = (self.client.clone(), self.name.clone(), self.value.clone());
        Box::pin(async move {
            let sent = clock::now();
            Ok((sent, client.put(&name, value, &options).await?.version))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_try_ends_with_the_wait_but_is_never_too_short_for_a_second_node() {
        let now = clock::now();
        let time = |left| end_of_try(now, left).map(|end| end - now);
        let minute = Duration::from_secs(60);
        assert_eq!(time(Some(minute)), Some(minute));
        assert_eq!(time(Some(Duration::ZERO)), Some(SHORTEST_TRY));
        assert_eq!(time(None), None);
    }
}
