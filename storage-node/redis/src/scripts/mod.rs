//! Clients' scripts: those that a node knows by their hashes, and running them.
//!
//! A script runs on a draft of its keys ([`Draft`]), which is written in one update at the end. If others have changed
//! what it had read, it runs again. So either all of its changes are made or none, and nobody sees a part of them.

mod json;
mod lua;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_proto::model::Key;
use annulus_ring::{SLOTS, slot_of};
use bytes::Bytes;
use parking_lot::Mutex as Lock;
use sha1::{Digest as _, Sha1};
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use self::lua::Script;
use super::arguments::{Arguments, read_keys, shorten};
use super::call::Call;
use super::failure::{Answered, Failure};
use super::info;
use super::reply::Reply;
use super::store::{Draft, Store, Tried};
use super::table::{self, Command, Run};

/// Most scripts that a node remembers; the least used one goes first.
const MOST_KNOWN: usize = 1_000;

/// Most bytes of all scripts that a node remembers.
const MOST_KNOWN_BYTES: usize = 16 << 20;

/// Most bytes of a script.
const LONGEST: usize = 256 << 10;

/// Most scripts that a node runs at a time. Each has a thread, and memory of its own.
const MOST_RUNNING: usize = 16;

/// Stack of a script's thread, in bytes; only what is used takes memory. The compiler recurses as deep as an expression is
/// nested, and a script of [`LONGEST`] bytes can nest 130,000 deep.
const STACK_BYTES: usize = 512 << 20;

/// Longest time that a script may compute, with all of its repetitions.
const LONGEST_RUN: Duration = Duration::from_secs(5);

/// One of [`MOST_RUNNING`] places. A script's thread holds it, too, because that may outlast its command.
type Place = Arc<OwnedSemaphorePermit>;

/// The scripts of a Redis port.
pub(super) struct Scripts {
    known: Lock<Known>,
    /// A lock for each slot. Scripts of one slot run one after the other, because they would make each other run again.
    turns: Vec<Mutex<()>>,
    running: Arc<Semaphore>,
}

#[derive(Default)]
struct Known {
    /// Texts by their names, each with the time of its last use as a number.
    texts: BTreeMap<String, (u64, Bytes)>,
    /// Bytes of all texts.
    bytes: usize,
    used: u64,
}

impl Known {
    /// Forgets the least used scripts until the others are within the limits.
    fn shrink(&mut self) {
        while self.texts.len() > MOST_KNOWN || self.bytes > MOST_KNOWN_BYTES {
            let oldest = self.texts.iter().min_by_key(|(_, (used, _))| *used);
            let Some(oldest) = oldest.map(|(name, _)| name.clone()) else {
                return;
            };
            if let Some((_, text)) = self.texts.remove(&oldest) {
                self.bytes -= text.len();
            }
        }
    }
}

impl Default for Scripts {
    fn default() -> Self {
        Self {
            known: Lock::default(),
            turns: (0..SLOTS).map(|_| Mutex::default()).collect(),
            running: Arc::new(Semaphore::new(MOST_RUNNING)),
        }
    }
}

/// Returns the SHA-1 hash of a text in hexadecimal form, by which Redis names scripts.
fn name_of(text: &[u8]) -> String {
    hex::encode(Sha1::digest(text))
}

impl Scripts {
    /// Remembers a script and returns its name.
    pub(super) fn learn(&self, text: &Bytes) -> Result<String, Failure> {
        if text.len() > LONGEST {
            let message = format!("a script has {LONGEST} bytes at most");
            return Err(Failure::new(&message));
        }
        let name = name_of(text);
        let known = &mut *self.known.lock();
        known.used += 1;
        if let Some((used, _)) = known.texts.get_mut(&name) {
            *used = known.used;
            return Ok(name);
        }
        let text = Bytes::copy_from_slice(text); // without the rest of the request
        known.bytes += text.len();
        known.texts.insert(name.clone(), (known.used, text));
        known.shrink();
        Ok(name)
    }

    /// Returns the text of the script with this name.
    pub(super) fn find(&self, name: &[u8]) -> Option<Bytes> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let known = &mut *self.known.lock();
        known.used += 1;
        let (used, text) = known.texts.get_mut(&name)?;
        *used = known.used;
        Some(text.clone())
    }

    /// Waits until no other script or transaction of the key's slot runs on this node. Those without keys don't wait.
    pub(super) async fn turn(
        &self,
        key: Option<&Key>,
        until: Instant,
    ) -> Result<Option<MutexGuard<'_, ()>>, Failure> {
        let place = key.map(|key| usize::from(slot_of(key.as_bytes())));
        let Some(turn) = place.and_then(|place| self.turns.get(place)) else {
            return Ok(None);
        };
        let turn = timeout_at(until, turn.lock()).await;
        let busy =
            Failure::known("TRYAGAIN other scripts and transactions use this slot all the time");
        turn.map(Some).map_err(|_| busy)
    }

    /// Waits until this node may run one more script.
    async fn place(&self, until: Instant) -> Result<Place, Failure> {
        let place = timeout_at(until, self.running.clone().acquire_owned()).await;
        let place = place.ok().and_then(Result::ok).map(Arc::new);
        place.ok_or(Failure::known(
            "TRYAGAIN this node runs as many scripts as it can",
        ))
    }

    /// Forgets all scripts.
    pub(super) fn flush(&self) {
        *self.known.lock() = Known::default();
    }
}

/// Options of a script's first line, `#!lua flags=...`. Only `no-writes` has an effect.
const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

/// Reads a script's first line, `#!lua flags=no-writes`, which most scripts don't have. Returns the text with this line as a
/// comment, and whether the script only reads.
fn read_first_line(text: Bytes) -> Result<(Bytes, bool), Failure> {
    let Some(rest) = text.strip_prefix(b"#!") else {
        return Ok((text, false));
    };
    let line = rest.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "lua" {
        return Err(Failure::new(&format!(
            "Unexpected engine in script shebang: {engine}"
        )));
    }
    let mut only_reads = false;
    for option in words {
        let flags = option
            .strip_prefix("flags=")
            .ok_or_else(|| Failure::new(&format!("Unknown lua shebang option: {option}")))?;
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                let why = format!("Unexpected flag in script shebang: {flag}");
                return Err(Failure::new(&why));
            }
            only_reads |= flag == "no-writes";
        }
    }
    Ok(([b"--", rest].concat().into(), only_reads))
}

/// Runs a script for the command `EVAL script numkeys [key ...] [argument ...]`, or one with the same arguments.
pub(super) async fn run(call: &Call, text: Bytes) -> Answered {
    let (text, only_reads) = read_first_line(text)?;
    let count = usize::try_from(call.words.integer(2)?);
    let count = count.map_err(|_| Failure::known("ERR Number of keys can't be negative"))?;
    let rest = call.words.rest(3).split_at_checked(count);
    let (keys, arguments) = rest.ok_or(Failure::known(
        "ERR Number of keys can't be greater than number of args",
    ))?;
    let script = Script {
        text,
        keys: keys.to_vec(),
        arguments: arguments.to_vec(),
        only_reads: only_reads || call.words.bytes(0).to_ascii_lowercase().ends_with(b"_ro"),
    };
    let (door, until) = (&call.store.door, call.store.patience());
    let ends_at = door.clock.now() + LONGEST_RUN;
    if let Some(draft) = call.store.draft() {
        // The transaction writes the script's changes, too.
        let ends_at = *draft.scripts_end.get_or_init(|| ends_at);
        let before = draft.state().await;
        let place = door.scripts.place(until).await?;
        let ended = attempt(call, script, draft, (place, ends_at)).await?;
        if ended.is_err() {
            draft.go_back(before).await;
        }
        let (Ok(reply) | Err(reply)) = ended;
        return Ok(reply);
    }
    let first = keys.first().and_then(|key| Key::new(key.clone()).ok());
    let _turn = door.scripts.turn(first.as_ref(), until).await?;
    let place = door.scripts.place(until).await?;
    let until = call.store.patience();
    loop {
        let draft = Arc::new(Draft::default());
        let ended = attempt(call, script.clone(), &draft, (place.clone(), ends_at)).await?;
        if ended.is_err() {
            // It changes nothing, but may have failed because of others' changes.
            draft.undo().await;
        }
        if let Tried::Done(Ok(reply) | Err(reply)) = draft.write(&call.store, &[], ended).await? {
            return Ok(reply);
        }
        call.store.begin_again(until)?;
    }
}

/// A command of a running script, which waits for the answer.
type Asked = (Vec<Bytes>, oneshot::Sender<Reply>);

/// Runs a script once. It changes nothing but the draft.
async fn attempt(
    call: &Call,
    script: Script,
    draft: &Arc<Draft>,
    (place, ends_at): (Place, Instant),
) -> Result<lua::Ended, Failure> {
    let (sender, mut line) = mpsc::unbounded_channel::<Asked>();
    let (clock, is_left) = (
        call.store.door.clock.clone(),
        Arc::new(AtomicBool::new(false)),
    );
    let (left, only_reads) = (is_left.clone(), script.only_reads);
    let mut reach = Reach {
        named: script.keys.iter().map(|key| slot_of(key)).collect(),
        first: None,
    };
    let running = on_own_thread(move || {
        let _place = place;
        let is_over = move || left.load(Ordering::Relaxed) || clock.now() >= ends_at;
        let ask = move |words| {
            let (reply, answered) = oneshot::channel();
            let asked = sender.send((words, reply));
            let answered = asked.ok().and_then(|()| answered.blocking_recv().ok());
            answered.unwrap_or_else(|| Reply::Error("ERR the script was ended".to_owned()))
        };
        lua::run(&script, ask, Rc::new(is_over))
    })?;
    let _ends = EndsWith(is_left);
    while let Ok(Some((words, reply))) = timeout_at(ends_at, line.recv()).await {
        if call.store.door.clock.now() >= ends_at {
            break; // the script is told so
        }
        let words = Arguments::new(words);
        let answered = carry_out(call, words, (draft, only_reads), &mut reach);
        let Ok(answered) = timeout_at(ends_at, answered).await else {
            // The draft may have a part of the command, so the script must not get to catch this.
            return Ok(Err(lua::took_too_long()));
        };
        let answered = match answered {
            // The script could not do better.
            Err(failure) if failure.ends_all() => return Err(failure),
            answered => answered.unwrap_or_else(Reply::from),
        };
        let _ = reply.send(answered); // the script has ended
        call.store.drop_rooms();
    }
    drop(line); // a script that still asks is told that it has ended
    let Ok(ended) = timeout_at(ends_at, running).await else {
        return Ok(Err(lua::took_too_long()));
    };
    let ended = ended.map_err(|error| Failure::new(&error))?;
    let (Ok(reply) | Err(reply)) = &ended;
    call.store.reserve(reply.weight())?;
    Ok(ended)
}

/// Runs a script on a new thread with a large stack. Returns where its answer arrives.
///
/// The thread does not end before it is detached. If it ended during that call, glibc could read its unmapped stack, and
/// the node would crash (glibc's bug 19951).
fn on_own_thread(
    run: impl FnOnce() -> lua::Ended + Send + 'static,
) -> Result<oneshot::Receiver<lua::Ended>, Failure> {
    let (answer, answered) = oneshot::channel();
    let (attached, detached) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("script".to_owned());
    #[expect(
        clippy::disallowed_methods,
        reason = "a script computes; simulations have no Redis clients"
    )]
    let started = thread.stack_size(STACK_BYTES).spawn(move || {
        let _ = answer.send(run()); // its caller may have left
        let _ = detached.blocking_recv(); // nothing is sent
    });
    let started = started.map(drop); // detaches the thread
    drop(attached);
    let no_thread = Failure::known("TRYAGAIN this node can't start a thread for the script");
    started.map(|()| answered).map_err(|_| no_thread)
}

/// Ends a script that its caller has left.
struct EndsWith(Arc<AtomicBool>);

impl Drop for EndsWith {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The keys that a script may use.
struct Reach {
    /// Slots of the keys that it names. Its connection may run other commands in all other slots meanwhile. Empty: it
    /// names no key, and runs alone.
    named: BTreeSet<u16>,
    /// The first key of all its commands; the others must be changed together with this one.
    first: Option<Key>,
}

impl Reach {
    /// Returns whether the script may use this key, too.
    fn admits(&mut self, key: &Key, store: &Store) -> bool {
        let is_named = self.named.is_empty() || self.named.contains(&slot_of(key.as_bytes()));
        is_named && store.are_together([&*self.first.get_or_insert_with(|| key.clone()), key])
    }
}

/// Carries out one command of a script.
async fn carry_out(
    call: &Call,
    words: Arguments,
    (draft, only_reads): (&Arc<Draft>, bool),
    reach: &mut Reach,
) -> Answered {
    let unknown = "ERR Unknown Redis command called from script";
    let command = table::find(&words.bytes(0)).ok_or(Failure::known(unknown))?;
    if only_reads && writes(command) {
        let why = "ERR Write commands are not allowed from read-only scripts.";
        return Err(Failure::known(why));
    }
    if !command.takes(words.len()) {
        return Err(Failure::known(
            "ERR Wrong number of args calling Redis command from script",
        ));
    }
    let Run::Data(run) = command.run else {
        return match command.name {
            "ping" if words.len() == 1 => Ok(Reply::Status("PONG")),
            "ping" | "echo" => Ok(Reply::Bytes(words.bytes(1))),
            "time" => Ok(info::time_of(&call.store.door)),
            _ => Err(not_from_scripts()),
        };
    };
    let keys = command.keys(&words);
    let changes_all = keys.is_empty() && writes(command) && command.name != "publish";
    if command.flags.contains("noscript") || changes_all {
        return Err(not_from_scripts());
    }
    for key in read_keys(&keys)? {
        if !reach.admits(&key, &call.store) {
            return Err(Failure::beyond_script(&shorten(key.as_bytes())));
        }
    }
    call.on_draft(draft, (command, run), words).await
}

fn writes(command: &Command) -> bool {
    command.right() == Right::Write
}

fn not_from_scripts() -> Failure {
    Failure::known("ERR This Redis command is not allowed from script")
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;

    #[tokio::test]
    async fn only_scripts_of_the_same_slot_wait_for_each_other() {
        let (scripts, now) = (Scripts::default(), SystemClock.now());
        let key = |number: u32| Key::new(number.to_string()).unwrap();
        let _running = scripts.turn(Some(&key(0)), now).await.unwrap();
        for number in 0..500 {
            let is_same = slot_of(key(number).as_bytes()) == slot_of(key(0).as_bytes());
            let turn = tokio::task::unconstrained(scripts.turn(Some(&key(number)), now)).await;
            assert_eq!(turn.is_err(), is_same, "{number}");
        }
    }

    #[test]
    fn the_least_used_scripts_are_forgotten_when_all_take_too_much() {
        let scripts = Scripts::default();
        let rest = " ".repeat(LONGEST);
        let text = |number: usize| Bytes::from(format!("{number}{rest}")).slice(..LONGEST);
        let first = scripts.learn(&text(0)).unwrap();
        let second = scripts.learn(&text(1)).unwrap();
        for number in 2..=MOST_KNOWN_BYTES / LONGEST {
            assert!(scripts.find(first.as_bytes()).is_some());
            scripts.learn(&text(number)).unwrap();
        }
        assert!(scripts.find(first.as_bytes()).is_some());
        assert_eq!(scripts.find(second.as_bytes()), None);
        assert_eq!(scripts.known.lock().bytes, MOST_KNOWN_BYTES);
    }
}
