//! Transactions of one client: the commands queued since `MULTI`, the watched keys, and the commands for both.
//!
//! Limits: [`MOST_COMMANDS`], [`MOST_BYTES`].
#![allow(clippy::unnecessary_wraps, reason = "all commands have one form")]

use std::collections::BTreeMap;
use std::mem;

use annulus_proto::model::Key;
use parking_lot::Mutex;

use super::arguments::Arguments;
use super::call::{Call, OnData};
use super::decode::{MAX_COMMAND_BYTES, detached, weight};
use super::failure::{Answered, Failure};
use super::reply::Reply;
use super::session::Session;
use super::store::{Step, at_once, wants_absent};
use super::table::{Command, Run};
use super::{joint, numbers};
use annulus_edge::request_bytes::{RequestBytes, Room};

/// Most commands in one transaction, and most watched keys.
const MOST_COMMANDS: usize = 5_000;

/// Most bytes that the commands of one transaction may take.
const MOST_BYTES: usize = MAX_COMMAND_BYTES;

/// Estimated bytes that a watched key takes in addition to its name.
const WATCHED_BYTES: usize = 256;

/// Bytes that a client's watched keys may take before they count towards the limit for all clients.
const FREE_WATCHED_BYTES: usize = 32 << 10;

/// Answer to `EXEC` after a command was refused.
pub(super) const AT_FAULT: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Answer to `EXEC` if the node had no room for the commands.
pub(super) const NO_ROOM: &str = "EXECABORT nothing was done: the node had no memory budget left for a transaction \
                                  of this size; try again, or split it";

/// Transaction state of one connection.
#[derive(Default)]
pub(super) struct Queue(Mutex<State>);

#[derive(Default)]
struct State {
    /// Queued commands; `None` if no `MULTI` was sent.
    commands: Option<Vec<Queued>>,
    bytes: usize,
    /// Reason why the transaction will be refused, if there is one.
    flaw: Option<&'static str>,
    /// Watched keys, each with the condition that it has not changed.
    watched: BTreeMap<Key, Step>,
    /// Memory reserved for the watched keys.
    room: Option<Room>,
    /// Whether the client has read a key that was absent when it began to watch it.
    saw_change: bool,
}

/// A queued command that waits for `EXEC`.
pub(super) enum Queued {
    /// A command on data.
    Data {
        command: &'static Command,
        run: OnData,
        words: Arguments,
    },
    /// The answer to a command that has nothing to do with data, which was carried out when it arrived.
    Known(Reply),
}

impl Queued {
    /// Lets go of the connection's read buffer, which may be much larger than what is counted for the command.
    fn detach(&mut self) {
        match self {
            Self::Data { words, .. } => {
                *words = Arguments::new(words.iter().map(detached).collect());
            }
            Self::Known(Reply::Bytes(echo)) => *echo = detached(echo),
            Self::Known(Reply::Text(text)) => text.shrink_to_fit(),
            Self::Known(_) => {}
        }
    }

    /// Whether the command makes several changes, each of which depends on the result of the previous one.
    pub(super) fn is_by_parts(&self) -> bool {
        match self {
            Self::Data { command, words, .. } => is_by_parts(command, words),
            Self::Known(_) => false,
        }
    }

    pub(super) fn keys(&self) -> Result<Vec<Key>, Failure> {
        let Self::Data { command, words, .. } = self else {
            return Ok(Vec::new());
        };
        let keys = command.keys(words).into_iter();
        keys.map(|key| Ok(Key::new(key)?)).collect()
    }
}

impl Queue {
    /// Whether a transaction is open, so that commands are queued.
    pub(super) fn is_open(&self) -> bool {
        self.0.lock().commands.is_some()
    }

    /// Whether the command ends an open transaction. It does so even if the client's login has expired, which can't be
    /// renewed in a transaction. `EXEC` is then refused when it opens the keyspace.
    pub(super) fn is_ended_by(&self, command: &Command) -> bool {
        matches!(command.name, "exec" | "discard") && self.is_open()
    }

    /// Returns the bytes that the queued commands take.
    pub(super) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// Makes the open transaction fail, if there is one.
    pub(super) fn spoil(&self, why: &'static str) {
        let mut state = self.0.lock();
        if state.commands.is_some() {
            state.commands = Some(Vec::new());
            state.bytes = 0;
            state.flaw.get_or_insert(why);
        }
    }

    /// Removes the queued commands and watched keys.
    pub(super) fn clear(&self) {
        *self.0.lock() = State::default();
    }

    /// Whether any keys are watched.
    pub(super) fn watches(&self) -> bool {
        !self.0.lock().watched.is_empty()
    }

    /// Notes that the client has read something of a key.
    pub(super) fn note_found(&self, key: &Key) {
        let mut state = self.0.lock();
        state.saw_change |= state.watched.get(key).is_some_and(wants_absent);
    }

    fn open(&self) -> Answered {
        let mut state = self.0.lock();
        if state.commands.is_some() {
            return Err(Failure::known("ERR MULTI calls can not be nested"));
        }
        state.commands = Some(Vec::new());
        Ok(Reply::OK)
    }

    fn add(&self, mut queued: Queued, bytes: usize) -> Answered {
        let mut state = self.0.lock();
        let (held, is_flawed) = (state.bytes + bytes, state.flaw.is_some());
        let commands = state.commands.as_mut().filter(|_| !is_flawed);
        let Some(commands) = commands else {
            return Ok(Reply::Status("QUEUED"));
        };
        if commands.len() >= MOST_COMMANDS || held > MOST_BYTES {
            drop(state);
            self.spoil(AT_FAULT);
            let message =
                format!("a transaction has at most {MOST_COMMANDS} commands of {MOST_BYTES} bytes");
            return Err(Failure::new(&message));
        }
        queued.detach();
        commands.push(queued);
        state.bytes = held;
        Ok(Reply::Status("QUEUED"))
    }

    /// Ends the transaction. Returns its commands and the conditions for the watched keys; `None` if one of
    /// these is known to have changed.
    fn take(&self) -> Result<(Vec<Queued>, Option<Vec<Step>>), Failure> {
        let mut state = self.0.lock();
        if state.commands.is_none() {
            return Err(Failure::known("ERR EXEC without MULTI"));
        }
        let state = mem::take(&mut *state);
        if let Some(why) = state.flaw {
            return Err(Failure::known(why));
        }
        let watched = (!state.saw_change).then(|| state.watched.into_values().collect());
        Ok((state.commands.unwrap_or_default(), watched))
    }

    fn watch(&self, keys: Vec<Step>, requests: &RequestBytes) -> Answered {
        let mut state = self.0.lock();
        let State { watched, room, .. } = &mut *state;
        if watched.len() + keys.len() > MOST_COMMANDS {
            let message = format!("more than {MOST_COMMANDS} keys are watched");
            return Err(Failure::new(&message));
        }
        let all = watched.values().chain(&keys);
        let bytes: usize = all.map(|it| WATCHED_BYTES + it.key.as_bytes().len()).sum();
        // Keys may stay watched for long, so they leave half of the memory to others.
        let may_hold = bytes <= FREE_WATCHED_BYTES || requests.is_half_free();
        if !may_hold || !requests.hold(room, bytes, FREE_WATCHED_BYTES) {
            let message = "TRYAGAIN the node has no memory budget left to watch so many keys";
            return Err(Failure::known(message));
        }
        for key in keys {
            watched.entry(key.key.clone()).or_insert(key);
        }
        Ok(Reply::OK)
    }
}

/// Whether a command is carried out at once even between `MULTI` and `EXEC`.
pub(super) fn comes_at_once(command: &Command) -> bool {
    let name = command.name;
    matches!(name, "multi" | "exec" | "discard" | "reset" | "quit")
}

/// Queues a command until `EXEC`.
pub(super) fn enqueue(
    session: &mut Session,
    command: &'static Command,
    words: Arguments,
) -> Answered {
    let bytes = weight(&words);
    let refusal = |why: &str| {
        let name = command.name;
        Failure::new(&format!("'{name}' can't be part of a transaction: {why}"))
    };
    let queued = match command.run {
        _ if command.name == "watch" => {
            return Err(Failure::known("ERR WATCH inside MULTI is not allowed"));
        }
        // At this point `UNWATCH` has no effect any more.
        _ if command.name == "unwatch" => Ok(Queued::Known(Reply::OK)),
        Run::Here(run) if matches!(command.name, "ping" | "echo" | "time" | "info") => {
            run(session, &words).map(Queued::Known)
        }
        Run::Here(_) => Err(refusal("it has nothing to do with data")),
        Run::Data(_) if command.keys(&words).is_empty() && command.name != "publish" => {
            Err(refusal("it has no key"))
        }
        Run::Data(run) => Ok(Queued::Data {
            command,
            run,
            words,
        }),
    };
    match queued {
        Ok(Queued::Known(reply)) => {
            let bytes = bytes.max(reply.weight());
            session.queue.add(Queued::Known(reply), bytes)
        }
        Ok(queued) => session.queue.add(queued, bytes),
        Err(failure) => {
            session.queue.spoil(AT_FAULT);
            Err(failure)
        }
    }
}

fn is_by_parts(command: &Command, words: &Arguments) -> bool {
    let options = words.rest(2).iter();
    let options = options.take_while(|word| numbers::float(word).is_none());
    let options = options.count();
    let compares = (2..2 + options).any(|at| words.is(at, "GT") || words.is(at, "LT"));
    match command.name {
        "eval" | "eval_ro" | "evalsha" | "evalsha_ro" => true,
        "lmpop" | "blmpop" | "blpop" | "brpop" => command.keys(words).len() > 1,
        "zadd" => compares && words.len() > 2 + options + 2,
        _ => false,
    }
}

/// `MULTI`.
pub(super) fn multi(session: &mut Session, _: &Arguments) -> Answered {
    session.queue.open()
}

/// `DISCARD`.
pub(super) fn discard(session: &mut Session, _: &Arguments) -> Answered {
    if !session.queue.is_open() {
        return Err(Failure::known("ERR DISCARD without MULTI"));
    }
    session.queue.clear();
    Ok(Reply::OK)
}

/// `UNWATCH`.
pub(super) fn unwatch(session: &mut Session, _: &Arguments) -> Answered {
    session.queue.clear();
    Ok(Reply::OK)
}

/// `WATCH key [key ...]`.
pub(super) async fn watch(call: &Call) -> Answered {
    let keys = call.words.keys(1)?;
    let looks = keys.iter().map(|key| call.store.as_it_is(key));
    let steps = at_once(looks).await?;
    call.queue.watch(steps, call.store.edge.request_bytes())
}

/// `EXEC`.
pub(super) async fn exec(call: &Call) -> Answered {
    let (queued, Some(watched)) = call.queue.take()? else {
        return Ok(Reply::NullList);
    };
    let mut keys: Vec<Key> = watched.iter().map(|step| step.key.clone()).collect();
    for one in &queued {
        keys.extend(one.keys()?);
    }
    if !call.store.are_together(&keys) {
        let why = if call.store.has_slots() {
            "its keys have to be in one slot: give them the same {tag}, or send the commands without MULTI \
             (redis-py: pipeline(transaction=False))"
        } else {
            "a transaction in this database can have only one key"
        };
        return Err(Failure::aborted(why));
    }
    joint::carry_out(call, &queued, &watched).await
}

#[cfg(test)]
mod tests {
    use annulus_replica::types::Change;
    use bytes::Bytes;

    use super::*;
    use crate::table;
    use annulus_edge::Limits;

    #[test]
    fn commands_that_go_by_parts_are_known() {
        for (line, expected) in [
            ("eval text 1 a", true),
            ("lmpop 1 a left", false),
            ("lmpop 2 a b left", true),
            ("blpop a b 5", true),
            ("zadd z gt 1 a", false),
            ("zadd z ch gt 1 a 2 b", true),
            ("zadd z 1 a 2 gt", false),
        ] {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            let words = Arguments::new(words);
            let command = table::find(&words[0]).unwrap();
            assert_eq!(is_by_parts(command, &words), expected, "{line}");
        }
    }

    #[test]
    fn a_flaw_ends_with_the_transaction_that_has_it() {
        let queue = Queue::default();
        queue.spoil(AT_FAULT);
        assert!(queue.take().is_err(), "there is none");
        assert_eq!(queue.open(), Ok(Reply::OK));
        assert!(queue.open().is_err());
        assert!(queue.add(Queued::Known(Reply::OK), 7).is_ok());
        assert_eq!(queue.bytes(), 7);
        queue.spoil(AT_FAULT);
        assert!(queue.add(Queued::Known(Reply::OK), 7).is_ok());
        assert_eq!(queue.bytes(), 0);
        assert!(queue.take().is_err() && !queue.is_open());
        assert_eq!(queue.open(), Ok(Reply::OK));
        assert!(queue.take().is_ok_and(|(commands, _)| commands.is_empty()));
    }

    #[test]
    fn a_queued_command_does_not_keep_what_was_read_with_it_in_memory() {
        let (queue, read) = (Queue::default(), Bytes::from(vec![b'v'; 1 << 20]));
        let words = Arguments::new(vec!["set".into(), "k".into(), read.slice(..4096)]);
        let command = table::find(&words[0]).unwrap();
        let Run::Data(run) = command.run else {
            panic!("it has to do with data");
        };
        let set = Queued::Data {
            command,
            run,
            words,
        };
        let echo = Queued::Known(Reply::Bytes(read.slice(..4096)));
        assert_eq!(queue.open(), Ok(Reply::OK));
        for queued in [set, echo] {
            assert!(queue.add(queued, 4096).is_ok());
        }
        assert!(read.is_unique());
    }

    #[test]
    fn many_watched_keys_count_among_the_bytes_of_requests() {
        let requests = RequestBytes::unreported(&Limits::default(), 1 << 20);
        let looks = |count: usize| -> Vec<Step> {
            let look = |at: usize| Step::new(Key::new(at.to_string()).unwrap(), Change::Delete);
            (0..count).map(look).collect()
        };
        let (one, other) = (Queue::default(), Queue::default());
        assert_eq!(one.watch(looks(3_000), &requests), Ok(Reply::OK));
        assert!(other.watch(looks(500), &requests).is_err() && !other.watches());
        assert_eq!(other.watch(looks(10), &requests), Ok(Reply::OK));
        one.clear();
        assert_eq!(other.watch(looks(500), &requests), Ok(Reply::OK));
    }
}
