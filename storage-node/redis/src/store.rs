//! Access of the data commands to the node: typed values, and the keys of a keyspace. All commands go through this
//! file. `asking` has the requests to the node, `held` what differs within a transaction, and `draft` and `key_draft`
//! what differs within a script. `pages` has reads and `parts` changes that may take several requests, `conditions` changes
//! that rest on a read, and `in_turn` the waiting of such changes for each other.

mod asking;
mod conditions;
mod draft;
mod held;
mod in_turn;
mod key_draft;
mod pages;
mod parts;

use std::collections::BTreeSet;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use annulus_proto::model::{Key, KeyspaceName, RequestError};
use annulus_ring::{Token, slot_of};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use itertools::Itertools as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

pub(super) use self::conditions::{wants_absent, watched_and_read};
pub(super) use self::draft::{Draft, Tried};
pub(super) use self::pages::{MAX_MEMBERS, Pages, Start, check_size};
use super::Door;
use super::failure::Failure;
use super::joint::Part;
use super::lines::Subject;
use super::transactions::Queue;
use annulus_cluster::access::Right;
use annulus_cluster::coordinator::{Cursor, List, Listed, Said};
use annulus_edge::answer_bytes::{AnswerRoom, largest_answer};
use annulus_edge::client_edge::{Admitted, ClientEdge, usual_expiry};
use annulus_replica::keyspace::Keyspace;
pub(super) use annulus_replica::types::{
    Answer, Change, Counted, End, Expiry, Kind, Member, MemberAnswer, MemberChange, MemberWrite,
    Only, Scalar, Step, Updated,
};
use annulus_replica::types::{Content, Head, Precision, Refusal, Update, ValuePage};

/// Number of requests that one command runs at a time.
const AT_ONCE: usize = 64;

/// Most changes, members or elements in one request.
pub(super) const MOST_AT_ONCE: usize = 10_000;

/// Longest time for which an update is retried while others change the same value.
const PATIENCE: Duration = Duration::from_secs(2);

/// Longest time for which a command waits for admission once it has changed something: its client would not know how much.
const PATIENCE_HALFWAY: Duration = Duration::from_secs(10);

/// Pause before the next command in the line asks for admission again.
const PAUSE: Duration = Duration::from_millis(1);

/// The values of one keyspace, as seen by one command.
pub(super) struct Store {
    pub(super) door: Arc<Door>,
    /// Access to the node with the client's rights.
    pub(super) edge: ClientEdge,
    keyspace: Arc<Keyspace>,
    /// The keyspace's name as users know it.
    pub(super) given_name: KeyspaceName,
    /// Memory reserved for values that were read, until the client has its answer.
    rooms: Mutex<Vec<AnswerRoom>>,
    /// Whether the command is one that writes.
    writes: bool,
    /// Whether the command may already have changed something.
    has_changed: Arc<AtomicBool>,
    /// The command's part in a transaction; `None` outside of one.
    part: Option<Part>,
    /// Whether reads ask all owners: see `asking`.
    sees_all: Arc<AtomicBool>,
    /// The client's watched keys; `None` if it has none.
    watcher: Option<Arc<Queue>>,
    /// Keys that must be absent for the command's next update.
    absent: Mutex<BTreeSet<Key>>,
    /// What the script has read and changed that the command belongs to; `None` outside of one.
    draft: Option<Arc<Draft>>,
    /// Tells that the client has left. Only blocking commands have it: others are carried out all the same.
    is_left: OnceLock<CancellationToken>,
}

/// A string value.
pub(super) struct Text {
    pub(super) bytes: Bytes,
    /// Version for the condition [`Only::Unchanged`].
    pub(super) version: u64,
    pub(super) expires_at_ms: Option<u64>,
}

impl Store {
    /// Opens a keyspace for a client with this right in it. The client also needs the right to read, because most
    /// writing commands return or copy old values.
    pub(super) async fn open(
        door: Arc<Door>,
        edge: ClientEdge,
        (keyspace, right): (&KeyspaceName, Right),
    ) -> Result<Self, Failure> {
        edge.may(keyspace, Right::Read)?;
        Ok(Self {
            keyspace: edge.keyspace(keyspace, right).await?,
            given_name: keyspace.clone(),
            door,
            edge,
            rooms: Mutex::default(),
            writes: right == Right::Write,
            has_changed: Arc::default(),
            part: None,
            draft: None,
            sees_all: Arc::default(),
            watcher: None,
            absent: Mutex::default(),
            is_left: OnceLock::new(),
        })
    }

    /// Opens the keyspace of another database for writing.
    pub(super) async fn of_database(&self, number: i64) -> Result<Self, Failure> {
        if self.open_part().is_some() || self.draft.is_some() {
            let message = "ERR transactions and scripts can't change another database";
            return Err(Failure::known(message));
        }
        let keyspace = (self.door.keyspace(number)?, Right::Write);
        let other = Self::open(self.door.clone(), self.edge.clone(), keyspace).await?;
        let has_changed = self.has_changed.clone();
        Ok(Self {
            has_changed,
            ..other
        })
    }

    pub(super) fn is_same_keyspace(&self, other: &Self) -> bool {
        self.keyspace.name == other.keyspace.name
    }

    /// Returns the memory reservations, to be kept until the client has its answer.
    pub(super) fn into_rooms(self) -> Vec<AnswerRoom> {
        self.rooms.into_inner()
    }

    /// Converts the error of a failed command for its client. Clients retry errors that mean that nothing was changed,
    /// so these are replaced if something may have been.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        // A command of a transaction may be at fault, whatever the others have changed.
        let is_its_answer = self.is_in_transaction() && !failure.is_of_node();
        let failure = self.unless_too_large(failure);
        if self.has_changed.load(Ordering::Relaxed) && !is_its_answer {
            failure.halfway()
        } else {
            failure
        }
    }

    /// Replaces the advice to try again if the command itself has used up the memory for answers: it would do so again.
    fn unless_too_large(&self, failure: Failure) -> Failure {
        let most = largest_answer(self.edge.limits());
        let held: usize = self.rooms.lock().iter().map(AnswerRoom::bytes).sum();
        let next_read = ValuePage::MOST_BYTES.max(self.max_value_bytes()).min(held);
        if !failure.lacks_room() || held + next_read <= most {
            return failure;
        }
        Failure::new(&format!(
            "a command can read {most} bytes at most (three quarters of limits.max_answer_bytes): read part by part"
        ))
    }

    /// Returns the size limit of values in bytes.
    pub(super) fn max_value_bytes(&self) -> usize {
        self.keyspace.max_value_bytes
    }

    /// Returns the expiry of new values for which the client gives none: after the keyspace's `default_ttl`.
    pub(super) fn usual_expiry(&self) -> Expiry {
        usual_expiry(&self.keyspace)
    }

    /// Returns the most changes in one request. Those of a transaction are not split: too many of them are refused.
    pub(super) fn most_at_once(&self) -> usize {
        self.open_part().map_or(MOST_AT_ONCE, |_| usize::MAX)
    }

    /// Changes keys of one slot, either all or none. `None` if a condition is not met.
    pub(super) async fn update(&self, steps: Vec<Step>) -> Result<Option<Vec<Answer>>, Failure> {
        if let Some(part) = self.open_part() {
            return part.change(steps).await;
        }
        if let Some(draft) = &self.draft {
            return draft.change(self, &steps).await;
        }
        match self.try_update(steps).await? {
            Updated::Done(answers) => Ok(Some(answers)),
            Updated::Refused { why, .. } => refused(why),
        }
    }

    /// Changes keys of one slot, either all or none, and reports which step was refused. Also used for a whole
    /// transaction.
    pub(super) async fn try_update(&self, steps: Vec<Step>) -> Result<Updated, Failure> {
        let (admitted, deadline) = self.begin().await?;
        self.absent.lock().clear();
        let is_sure = steps.iter().any(|step| changes_surely(&step.change));
        let looks = steps.iter().map(|step| only_looks(&step.change));
        let looks: Vec<bool> = looks.collect();
        let update = Update {
            keyspace: self.keyspace.name.clone(),
            steps,
            read: None,
            write: None,
            short_pops: false,
            deadline,
        };
        // Commands that answer with a former value have read it before, and hold room for it.
        let edge = &self.edge;
        let updated = edge.update_with_room(admitted, &self.keyspace, update, false);
        let (updated, room) = updated.await?;
        self.rooms.lock().extend(room);
        if let Updated::Done(answers) = &updated {
            let mut made = answers.iter().zip(looks).filter(|(_, looks)| !looks);
            if is_sure || made.any(|(answer, _)| has_changed(answer)) {
                self.has_changed.store(true, Ordering::Relaxed);
            }
        }
        Ok(updated)
    }

    /// Changes one key. `None` if a condition is not met.
    pub(super) async fn change(
        &self,
        key: &Key,
        change: Change,
        expiry: Expiry,
    ) -> Result<Option<Answer>, Failure> {
        let step = Step::new(key.clone(), change).with_expiry(expiry);
        let answers = self.update(vec![step]).await?;
        Ok(answers.and_then(|answers| answers.into_iter().next()))
    }

    /// Whether keys can be changed in one request.
    pub(super) fn are_together<'key>(&self, keys: impl IntoIterator<Item = &'key Key>) -> bool {
        keys.into_iter().map(|key| self.group(key)).all_equal()
    }

    /// Returns a value that is equal for keys that can be changed together: their slot, or the key itself in keyspaces
    /// without slots.
    fn group(&self, key: &Key) -> Bytes {
        if self.has_slots() {
            Bytes::copy_from_slice(&slot_of(key.as_bytes()).to_be_bytes())
        } else {
            key.to_bytes()
        }
    }

    /// Replaces a string by one made from its old value, and retries if others change it meanwhile. `make` returns the
    /// new string and the answer; without a new string, nothing is written.
    pub(super) async fn rewrite<T>(
        &self,
        key: &Key,
        make: impl Fn(Option<&Bytes>) -> Result<(Option<Bytes>, T), Failure>,
    ) -> Result<T, Failure> {
        let (until, mut first) = (self.patience(), None);
        loop {
            let old = self.text(key).await?;
            let (new, answer) = make(old.as_ref().map(|old| &old.bytes))?;
            let Some(new) = new else {
                return Ok(answer);
            };
            // A short command can make a long string, as `SETBIT` does.
            let read = old.as_ref().map_or(0, |old| old.bytes.len());
            self.reserve(new.len().saturating_sub(read))?;
            let set = Change::Set {
                value: Scalar::Text(new),
                only: old.map_or(Only::Absent, |old| Only::Unchanged(old.version)),
            };
            if self.change(key, set, Expiry::Keep).await?.is_some() {
                return Ok(answer);
            }
            self.begin_again_in_turn((key, Subject::Whole), &mut first, until)
                .await?;
        }
    }

    /// Replaces a field of a hash, or a member's score, in the same way as `rewrite`.
    pub(super) async fn rewrite_member<T>(
        &self,
        key: &Key,
        (kind, name): (Kind, &Bytes),
        make: impl Fn(Option<&Bytes>) -> Result<(Option<Bytes>, T), Failure>,
    ) -> Result<T, Failure> {
        let (until, mut first) = (self.patience(), None);
        loop {
            let found = self.members(key, kind, slice::from_ref(name)).await?;
            let old = found.into_iter().next().flatten();
            let old = old.map(|old| (old.value.to_bytes(), old.version));
            let (new, answer) = make(old.as_ref().map(|(bytes, _)| bytes))?;
            let Some(new) = new else {
                return Ok(answer);
            };
            let only = old.map_or(Only::Absent, |(_, version)| Only::Unchanged(version));
            let change = MemberChange::put(name.clone(), new, only);
            let answers = self.change_members(key, kind, vec![change]).await?;
            if answers.iter().all(|answer| answer.done) {
                return Ok(answer);
            }
            let member = (key, Subject::Member(name.clone()));
            self.begin_again_in_turn(member, &mut first, until).await?;
        }
    }

    /// Reads a string; `None` if there is no such key.
    pub(super) async fn text(&self, key: &Key) -> Result<Option<Text>, Failure> {
        match self.read(key, Start::default(), 1).await? {
            None => Ok(None),
            Some((head, Content::One(scalar))) => Ok(Some(Text {
                bytes: scalar.to_bytes(),
                version: head.version,
                expires_at_ms: head.expires_at_ms,
            })),
            Some((_, Content::Members { .. })) => Err(Failure::WRONG_TYPE),
        }
    }

    /// Reads the members with these names, in their order.
    pub(super) async fn members(
        &self,
        key: &Key,
        kind: Kind,
        names: &[Bytes],
    ) -> Result<Vec<Option<Member>>, Failure> {
        let mut found = Vec::with_capacity(names.len());
        for names in names.chunks(MOST_AT_ONCE) {
            if let Some(draft) = &self.draft {
                found.extend(draft.members(self, key, kind, names).await?);
            } else {
                self.hold(key).await?;
                found.extend(self.ask_members(key, kind, names).await?);
            }
        }
        Ok(found)
    }

    /// Returns the type of a key's value and its expiry; `None` if there is no such key.
    pub(super) async fn head(&self, key: &Key) -> Result<Option<Head>, Failure> {
        let found = self.count(key, Precision::Presence).await?;
        Ok(found.map(|found| found.head))
    }

    /// Returns the same as [`Self::head`] for a key of a listing. That may be in any slot, so a script does not see its own
    /// changes of it, and does not depend on it.
    pub(super) async fn listed_head(&self, key: &Key) -> Result<Option<Head>, Failure> {
        let found = self.ask_count(key, Precision::Presence).await?;
        Ok(found.map(|found| found.head))
    }

    /// Returns whether there is such a collection; fails if the key has another type.
    pub(super) async fn has(&self, key: &Key, kind: Kind) -> Result<bool, Failure> {
        Ok(members_of(self.count(key, Precision::Presence).await?, kind)? > 0)
    }

    async fn count(&self, key: &Key, precision: Precision) -> Result<Option<Counted>, Failure> {
        if let Some(draft) = &self.draft {
            return draft.count(self, key).await;
        }
        self.hold(key).await?;
        self.ask_count(key, precision).await
    }

    /// Returns the exact number of members; 0 if there is no such key. Reads all members if others are changing them.
    pub(super) async fn length(&self, key: &Key, kind: Kind) -> Result<usize, Failure> {
        members_of(self.count(key, Precision::Exact).await?, kind)
    }

    /// Returns the number of members for clients. For thousands of members, it may differ by what others are changing.
    pub(super) async fn length_about(&self, key: &Key, kind: Kind) -> Result<usize, Failure> {
        members_of(self.count(key, Precision::Estimate).await?, kind)
    }

    /// Reads a page of the keyspace's keys.
    pub(super) async fn keys(
        &self,
        prefix: Bytes,
        after: Option<Token>,
        limit: usize,
    ) -> Result<Listed, Failure> {
        let (admitted, deadline) = self.begin().await?;
        let list = List {
            keyspace: self.keyspace.name.clone(),
            prefix,
            after: after.map(Cursor::Token),
            limit,
            read: None,
            deadline,
        };
        let listed = self.edge.list(admitted, &self.keyspace, list).await?;
        self.check_time()?;
        Ok(listed)
    }

    /// Publishes a message to all listeners, at any node. Returns how many have received it; 0 in a script, whose
    /// messages are sent at its end.
    pub(super) async fn say(&self, channel: Bytes, message: Bytes) -> Result<u64, Failure> {
        let most = self.max_value_bytes();
        if channel.len() + message.len() > most {
            let message = format!("a message has {most} bytes at most");
            return Err(Failure::new(&message));
        }
        if let Some(draft) = &self.draft {
            draft.say(channel, message).await?;
            return Ok(0);
        }
        let (admitted, _) = self.begin().await?;
        let said = Said {
            keyspace: self.given_name.clone(),
            channel,
            message,
        };
        Ok(self.edge.say(admitted, &said).await?)
    }

    /// Returns the token of a key, its position among the keyspace's keys; `None` without a placement.
    pub(super) fn token(&self, key: &Key) -> Option<Token> {
        let placement = self.door.cluster.placement()?;
        let (seed, keyspace) = (placement.hash_seed(), self.keyspace.name.as_str());
        Some(Token::of(seed, keyspace, key.as_bytes()))
    }

    async fn read(
        &self,
        key: &Key,
        from: Start,
        limit: usize,
    ) -> Result<Option<(Head, Content)>, Failure> {
        if let Some(draft) = &self.draft {
            return draft.read(self, key, from, limit).await;
        }
        self.hold(key).await?;
        self.ask_value(key, from, limit).await
    }

    /// Admits the command's next request. On a busy node it waits for a while: clients of Redis send pipelines, and expect
    /// late answers rather than errors.
    async fn begin(&self) -> Result<(Admitted, Instant), RequestError> {
        let longest = if self.has_changed.load(Ordering::Relaxed) {
            PATIENCE_HALFWAY
        } else {
            PATIENCE
        };
        let until = self.door.clock.now() + longest;
        // Who has waited longest is next: otherwise new requests would always be faster.
        let turn = timeout_at(until, self.door.admission.lock()).await;
        let admitted = loop {
            if turn.is_ok()
                && let Some(admitted) = self.edge.try_admit()
            {
                break admitted;
            }
            if self.door.clock.now() >= until {
                break self.edge.admit()?;
            }
            sleep(PAUSE).await;
        };
        drop(turn);
        let deadline = self.edge.deadline(&admitted, None);
        Ok((admitted, deadline))
    }

    /// Returns the time until which an update is retried while others change the same value.
    pub(super) fn patience(&self) -> Instant {
        self.door.clock.now() + PATIENCE
    }

    /// Prepares another try that reads everything anew, and so needs no memory of the last one. Fails as
    /// [`Self::check_patience`] does.
    pub(super) fn begin_again(&self, until: Instant) -> Result<(), Failure> {
        self.drop_rooms();
        self.absent.lock().clear();
        self.check_patience(until)
    }

    /// Fails if an update may not be retried: its time is over, or the transaction is done that it belongs to.
    pub(super) fn check_patience(&self, until: Instant) -> Result<(), Failure> {
        if self.door.clock.now() < until && !self.is_after_transaction() {
            return Ok(());
        }
        Err(Failure::known(
            "TRYAGAIN the keys change or expire faster than this can be done",
        ))
    }
}

/// Returns the result for a command whose changes are refused; `None` if a condition is not met.
pub(super) fn refused(why: Refusal) -> Result<Option<Vec<Answer>>, Failure> {
    match why {
        Refusal::NotMet => Ok(None),
        Refusal::WrongType(_) => Err(Failure::WRONG_TYPE),
        Refusal::NotANumber => Err(Failure::NOT_AN_INTEGER),
        Refusal::Overflow => Err(Failure::OVERFLOW),
        Refusal::TooMany => Err(Failure::known("ERR the key has too many members")),
        Refusal::TooLarge => Err(Failure::TOO_LARGE),
    }
}

fn only_looks(change: &Change) -> bool {
    matches!(change, Change::Look { .. })
}

/// Whether a step always changes something when it is carried out.
fn changes_surely(change: &Change) -> bool {
    matches!(
        change,
        Change::Set { .. } | Change::Add(_) | Change::Push { .. }
    )
}

/// Whether any other step has changed something, or may have, judging by its answer.
fn has_changed(answer: &Answer) -> bool {
    match &answer.members[..] {
        [] => answer.existed,
        members => members.iter().any(|member| member.done),
    }
}

fn members_of(counted: Option<Counted>, kind: Kind) -> Result<usize, Failure> {
    match counted {
        None => Ok(0),
        Some(counted) if counted.head.kind == kind => {
            Ok(usize::try_from(counted.members).unwrap_or(usize::MAX))
        }
        Some(_) => Err(Failure::WRONG_TYPE),
    }
}

/// Runs all futures, some at a time. Returns their results in order. The first failure drops the others, so this is not
/// for changes that may fail.
///
/// A future takes kilobytes, so each is made only in its turn. The box hides the iterator's closure, with which the compiler
/// could not tell that the caller is `Send`.
pub(super) fn at_once<'a, T, F>(
    asked: impl Iterator<Item = F> + Send + 'a,
) -> BoxFuture<'a, Result<Vec<T>, Failure>>
where
    T: Send + 'a,
    F: Future<Output = Result<T, Failure>> + Send + 'a,
{
    let results = stream::iter(asked).buffered(AT_ONCE);
    Box::pin(results.try_collect::<Vec<T>>())
}
