//! One client's connection: reads its commands, runs them, and sends the answers in order.

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::Login;
use annulus_cluster::net::Connection;
use annulus_proto::model::KeyspaceName;
use bytes::BytesMut;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::Door;
use super::call::OnData;
use super::decode::{Decoder, MAX_COMMAND_BYTES, Refusal};
use super::failure::{Answered, Failure, forbid_repeating};
use super::next::Next;
use super::output::{Output, UNTAKEN_BYTES};
use super::reply::Reply;
use super::running::{Answer, Begun, Done, Gets, carry_out, read_together};
use super::session::Session;
use super::table::Run;
use super::transactions;
use super::turns::Turns;
use super::waits::{Wait, Waits};
use annulus_cluster::overload::Budget;
use annulus_edge::listener::{self, Entry};
use annulus_edge::request_bytes::Room;

/// Bytes reserved for each read from the socket.
const READ_BYTES: usize = 16 << 10;

/// Bytes that are read behind a blocking command. The end of the connection comes behind them.
const BEHIND_BLOCKING_BYTES: usize = 1 << 20;

/// Bytes that a client's commands may take before they count towards the limit for all clients: one read, and what is
/// read behind it.
const FREE_BYTES: usize = 2 * READ_BYTES;

/// Longest interval at which a connection is checked while it waits for the node, or listens to channels.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Interval at which a pipeline that is not read on looks for memory that other clients have released.
const ROOM_EVERY: Duration = Duration::from_millis(250);

/// Time after which a pipeline leaves its thread to other tasks. Commands that are answered at once never wait by themselves.
const LONGEST_TURN: Duration = Duration::from_millis(1);

/// How long a client has to read the last answer before its connection is closed.
const FAREWELL: Duration = Duration::from_secs(1);

/// Serves a client, after the access control for new connections.
pub(super) async fn enter(
    stream: Connection,
    way_in: listener::Door,
    refusals: listener::RefusalLog,
    door: Arc<Door>,
    drain: CancellationToken,
) {
    let idle = Waits::idle(door.edge.limits());
    let (stream, caller) = match way_in.let_in(stream, idle, &drain).await {
        Entry::Open(stream, caller) => (stream, caller),
        Entry::Plain(stream) => return refuse(stream, "this port speaks TLS").await,
        Entry::Refused(why) => return refusals.tell(&why),
        Entry::Over => return,
    };
    let is_plain = matches!(stream, Connection::System(_));
    let ending = async {
        tokio::select! {
            biased;
            () = drain.cancelled() => {}
            () = way_in.closes_to_plain(), if is_plain => {}
            () = way_in.disowns(caller.as_ref()) => {}
        }
    };
    let login = caller
        .as_ref()
        .and_then(|it| Login::certified(&it.identity));
    let session = Session::new(door, stream.peer(), login);
    serve(stream, session, ending).await;
}

/// Serves a client until the client or the node ends the connection. After `ending`, the commands that have begun are
/// finished.
async fn serve(stream: Connection, session: Session, ending: impl Future<Output = ()>) {
    let mut talk = Talk::new(session);
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut look = pin!(sleep(LOOK_EVERY));
    let mut ending = pin!(ending);
    let has_left = loop {
        talk.advance().await;
        if talk.is_over() {
            break false;
        }
        let now = Instant::now();
        let reads = talk.reads();
        // The end of the connection would not be noticed: it comes behind the bytes that are not read.
        let is_deaf = !reads && !talk.blocking.is_empty() && !talk.is_left.is_cancelled();
        let deadline = talk.deadline(now, is_deaf);
        // A client that listens to channels may lose its right to.
        let listener = talk.session.ears.are_open().then_some(now + LOOK_EVERY);
        if let Some(next) = deadline.into_iter().chain(listener).min()
            && next < look.deadline()
        {
            look.as_mut().reset(next);
        }
        let hoards = talk.hoards();
        let inbox = talk.session.ears.inbox();
        let listens = talk.listens();
        let is_stalled = is_deaf || (!reads && talk.out.is_full());
        if reads {
            talk.read.reserve(READ_BYTES);
        }
        tokio::select! {
            biased;
            Some(done) = talk.running.next(), if !talk.running.is_empty() => talk.finish(done),
            sent = talk.out.send(&mut writer), if !talk.out.is_all_taken() => match sent {
                Ok(()) => {
                    talk.has_moved = true;
                    talk.write_answers();
                }
                Err(_) => break true,
            },
            came = reader.read_buf(&mut talk.read), if reads => match came {
                Ok(1..) => {}
                Ok(0) => {
                    talk.has_ended = true;
                    talk.is_left.cancel();
                }
                Err(_) => break true,
            },
            () = ending.as_mut(), if !talk.session.is_over => {
                talk.session.is_over = true;
                talk.is_left.cancel();
            }
            () = look.as_mut() => match deadline {
                Some(deadline) if deadline <= Instant::now() => {
                    tracing::debug!("a connection is closed because its client stalls");
                    break true;
                }
                _ if !talk.session.may_listen() => {
                    tracing::debug!("a connection is closed because it subscribes to what it may not read");
                    break true;
                }
                later => look.as_mut().reset(later.unwrap_or(now + LOOK_EVERY)),
            },
            () = hoards => {
                tracing::debug!("a stalled connection is closed for its memory");
                break true;
            }
            () = async { sleep(ROOM_EVERY).await }, if is_stalled => {}
            message = inbox.next_if(listens), if talk.session.ears.are_open() => {
                let Ok(message) = message else {
                    tracing::debug!("a subscriber is disconnected because it reads too slowly");
                    break true;
                };
                if !talk.session.may_listen() {
                    break true;
                }
                talk.out.write_message(&message, &talk.session);
                talk.write_answers();
            }
        }
    };
    if has_left {
        return talk.end_running().await;
    }
    take_leave(reader, writer, "").await;
}

/// Tells a client why it is not served, and closes the connection.
pub(super) async fn refuse(stream: Connection, why: &str) {
    let (reader, writer) = tokio::io::split(stream);
    take_leave(reader, writer, &format!("-ERR {why}\r\n")).await;
}

/// Closes a connection, and gives its client time to read the last answer. If bytes from a client are left unread, the
/// operating system discards what is on its way to that client.
async fn take_leave(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    last: &str,
) {
    let leaving = async {
        writer.write_all(last.as_bytes()).await?;
        writer.shutdown().await?;
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    // The connection ends in any case, so errors are ignored.
    let _ = timeout(FAREWELL, leaving).await;
}

/// The commands on data that have begun since a connection last had nothing to do.
#[derive(Default)]
struct Pipeline {
    commands: usize,
    has_write: bool,
}

/// A connection's state.
struct Talk {
    session: Session,
    waits: Waits,
    /// Whether the client has done something since its timeout was last updated.
    has_moved: bool,
    /// Whether the client has closed its side of the connection.
    has_ended: bool,
    /// Cancelled when the connection ends, to stop blocking commands.
    is_left: CancellationToken,
    /// Bytes received but not parsed yet.
    read: BytesMut,
    decoder: Decoder,
    /// Next command, if it has to wait for running ones.
    next: Option<Next>,
    pipeline: Pipeline,
    turns: Turns,
    /// The `GET`s that have arrived, and are to be read together.
    gets: Gets,
    running: FuturesUnordered<BoxFuture<'static, Vec<Done>>>,
    /// Numbers of the running commands that may wait for other clients.
    blocking: BTreeSet<usize>,
    /// Answers in the order of their commands; `None` while a command is running.
    answers: VecDeque<Option<Answer>>,
    /// Number of the first command in `answers`.
    first: usize,
    /// Bytes that running commands take.
    held: usize,
    room: Option<Room>,
    out: Output,
}

impl Talk {
    fn new(session: Session) -> Self {
        let waits = Waits::new(session.door.edge.limits(), Instant::now());
        Self {
            session,
            waits,
            has_moved: false,
            has_ended: false,
            is_left: CancellationToken::new(),
            read: BytesMut::new(),
            decoder: Decoder::default(),
            next: None,
            pipeline: Pipeline::default(),
            turns: Turns::default(),
            gets: Gets::default(),
            running: FuturesUnordered::new(),
            blocking: BTreeSet::new(),
            answers: VecDeque::new(),
            first: 0,
            held: 0,
            room: None,
            out: Output::default(),
        }
    }

    /// Starts all commands that have arrived and may run now.
    async fn advance(&mut self) {
        self.begin_all().await;
        self.begin_gets();
        if self.answers.is_empty() && !self.has_more() {
            self.pipeline = Pipeline::default();
        }
    }

    /// Whether at least a part of a command has arrived that has not begun.
    fn has_more(&self) -> bool {
        self.next.is_some() || !self.read.is_empty() || self.decoder.is_within()
    }

    /// Whether a client that repeats its pipeline because of one command might make another one's write twice.
    fn shares_pipeline(&self) -> bool {
        (self.pipeline.commands > 1 && self.pipeline.has_write) || self.has_more()
    }

    async fn begin_all(&mut self) {
        if self.turns.are_held_up() {
            return; // this is called for each packet, and a command may have very many keys
        }
        let mut yields_at = Instant::now() + LONGEST_TURN;
        loop {
            if Instant::now() >= yields_at {
                yield_now().await;
                yields_at = Instant::now() + LONGEST_TURN;
            }
            let next = match self.next.take() {
                Some(next) => next,
                None if !self.has_place() => return,
                None => match self.understand() {
                    Ok(Some(next)) => next,
                    Ok(None) => return,
                    Err(failure) => {
                        self.session.queue.spoil(transactions::AT_FAULT);
                        self.answer_at_once(Err(failure));
                        continue;
                    }
                },
            };
            if !self.takes_turn(&next) {
                self.next = Some(next);
                return;
            }
            self.begin(next);
        }
    }

    /// Marks a command as running if it may begin now. Returns whether it may.
    fn takes_turn(&mut self, next: &Next) -> bool {
        if next.keys.is_empty() && !self.answers.is_empty() {
            return false; // it may change how those before it are answered
        }
        if next.command.runs_script() {
            return self.turns.begin_script(&next.keys);
        }
        // A `GET` that has not been started yet answers its repetitions, too. No other command of this client has
        // touched the key in between: that would have waited for the first `GET`.
        let is_repeated = || next.command.name == "get" && self.gets.has(&next.keys);
        self.turns.begin_or_join(&next.keys, is_repeated)
    }

    /// Whether another command may be read. Not behind a blocking one: what it takes might never reach the client.
    fn has_place(&self) -> bool {
        let most = self.session.door.edge.limits().max_batch_requests_in_flight;
        let goes_on = !self.session.is_over && self.blocking.is_empty();
        goes_on && self.answers.len() < most && !self.out.is_full()
    }

    /// Parses the next command; `None` if it is not complete yet.
    fn understand(&mut self) -> Result<Option<Next>, Failure> {
        let request = self.decoder.next(&mut self.read).map_err(|error| {
            self.session.is_over = true;
            Failure::new(&error)
        })?;
        let Some(request) = request else {
            return Ok(None);
        };
        self.has_moved = true;
        Next::checked(request, &mut self.session).map(Some)
    }

    /// Starts a command that may run now.
    fn begin(&mut self, next: Next) {
        let answered = match next.command.run {
            _ if self.session.queue.is_open() && !transactions::comes_at_once(next.command) => {
                transactions::enqueue(&mut self.session, next.command, next.words)
            }
            Run::Here(run) => run(&mut self.session, &next.words),
            Run::Data(run) => match self.session.keyspace().cloned() {
                Ok(keyspace) => return self.begin_on_data(next, run, keyspace),
                Err(failure) => Err(failure),
            },
        };
        self.turns.end(&next.keys);
        self.answer_at_once(answered);
    }

    /// Starts a command on data, which is answered later.
    fn begin_on_data(&mut self, next: Next, run: OnData, keyspace: KeyspaceName) {
        let (command, words) = (next.command, next.words);
        let keyspace = (keyspace, command.right());
        let (door, edge) = (self.session.door.clone(), self.session.edge.clone());
        let (is_left, queue) = (self.is_left.clone(), self.session.queue.clone());
        if command.name == "exec" && queue.is_open() {
            // The transaction has ended, whatever its result: later commands are not part of it, and can't make it
            // fail.
            self.session.queue = Arc::default();
        }
        let begun = Begun {
            number: self.first + self.answers.len(),
            keys: next.keys,
            // EXEC also holds the bytes of the queued commands.
            bytes: next.bytes + queue.bytes(),
        };
        self.answers.push_back(None);
        self.held += begun.bytes;
        self.pipeline.commands += 1;
        self.pipeline.has_write |= !command.flags.contains("readonly");
        if command.flags.contains("blocking") {
            self.blocking.insert(begun.number);
        }
        if command.name == "get"
            && !queue.watches()
            && let Ok(key) = words.key(1)
        {
            return self.gets.push(begun, key);
        }
        self.running.push(Box::pin(async move {
            let answer = carry_out((door, edge), keyspace, (words, is_left, queue), run).await;
            vec![(begun, answer)]
        }));
    }

    /// Starts the `GET`s that have arrived. The session is the same for all: commands that change it run alone.
    fn begin_gets(&mut self) {
        let gets = std::mem::take(&mut self.gets);
        let Ok(keyspace) = self.session.keyspace().cloned() else {
            return; // then no command on data has begun
        };
        if gets.is_empty() {
            return;
        }
        let door = (self.session.door.clone(), self.session.edge.clone());
        self.running
            .push(Box::pin(read_together(door, keyspace, gets)));
    }

    fn answer_at_once(&mut self, answered: Answered) {
        let (mut reply, mut rooms) = (answered.unwrap_or_else(Reply::from), Vec::new());
        let bytes = reply.weight();
        if bytes > UNTAKEN_BYTES && reply.is_push() {
            // It repeats what the client has sent. Its subscriptions have changed by now, so a refusal ends them all.
            let requests = self.session.door.edge.request_bytes();
            let has = self.room.as_ref().map_or(0, Room::bytes);
            if !requests.hold(&mut self.room, bytes.max(has), FREE_BYTES) {
                let message = "ERR there is no memory for the answer; connect again";
                (reply, self.session.is_over) = (Failure::known(message).into(), true);
            }
        } else if bytes > UNTAKEN_BYTES {
            match self.session.edge.room(bytes) {
                Ok(room) => rooms.push(room),
                Err(error) => reply = Failure::from(error).into(),
            }
        }
        if self.pipeline.has_write || self.has_more() {
            forbid_repeating(&mut reply);
        }
        self.answers.push_back(Some(Answer { reply, rooms }));
        self.write_answers();
    }

    /// Stores the answers to commands that have ended.
    fn finish(&mut self, done: Vec<Done>) {
        for (begun, mut answer) in done {
            if self.shares_pipeline() {
                forbid_repeating(&mut answer.reply);
            }
            self.turns.end(&begun.keys);
            self.held -= begun.bytes;
            // What a client has sent behind a blocking command is dropped if it has left.
            self.session.is_over |= self.blocking.remove(&begun.number) && self.has_ended;
            self.answers[begun.number - self.first] = Some(answer);
        }
        self.write_answers();
    }

    /// Completes the commands that have begun, although nobody waits for their answers: those of other clients may rest on
    /// them. Commands that only wait end at once.
    async fn end_running(mut self) {
        self.is_left.cancel();
        while self.running.next().await.is_some() {}
    }

    /// Writes the answers whose predecessors are written, as far as the client takes them. Writing copies a value, which
    /// many answers may share until then.
    fn write_answers(&mut self) {
        while !self.out.is_full()
            && let Some(answer) = self.answers.front_mut().and_then(Option::take)
        {
            self.answers.pop_front();
            self.first += 1;
            self.out.write_answer(answer, &mut self.session);
        }
    }

    /// Whether to read more from the client: not while there is no room for its commands. While they wait for others,
    /// only a little is read, to notice when the client leaves: a blocking pop must not take anything for it then.
    fn reads(&mut self) -> bool {
        if self.has_ended || self.session.is_over {
            return false;
        }
        let waits = self.next.is_some() || !self.has_place();
        // Many clients take no answer before they have sent their whole pipeline.
        let is_untaken = self.out.is_full();
        let requests = self.session.door.edge.request_bytes();
        let most = if is_untaken && requests.is_half_free() {
            MAX_COMMAND_BYTES
        } else if self.blocking.is_empty() {
            READ_BYTES
        } else {
            BEHIND_BLOCKING_BYTES
        };
        if waits && ((self.running.is_empty() && !is_untaken) || self.read.len() >= most) {
            return false;
        }
        let next = self.next.as_ref().map_or(0, |next| next.bytes);
        let kept = self.held + self.session.queue.bytes() + self.out.repeated();
        let bytes = self.read.len() + self.decoder.held() + next + kept;
        // Whoever has to log in takes no memory of others before.
        let is_stranger = bytes > FREE_BYTES && !self.session.edge.is_known();
        let has_room = !is_stranger && requests.hold(&mut self.room, bytes, FREE_BYTES);
        if has_room || is_untaken || !self.running.is_empty() {
            return has_room;
        }
        // No running command could release memory, so the current transaction or command is refused. The transaction
        // goes first: if its `EXEC` were refused, the client would take it for ended, and all later commands be queued.
        if self.decoder.is_within() && self.session.queue.bytes() == 0 {
            self.decoder.refuse(if is_stranger {
                Refusal::NoLogin
            } else {
                Refusal::NoRoom
            });
        } else {
            self.session.queue.spoil(transactions::NO_ROOM);
        }
        true
    }

    /// Whether messages of channels may be sent to the client: not once it is leaving, nor while it has many answers to
    /// take.
    fn listens(&self) -> bool {
        let is_there = !self.has_ended && !self.session.is_over;
        is_there && self.session.ears.are_open() && !self.out.is_full()
    }

    /// Waits until the client has stalled for a while, and a share of the budget that it holds is short.
    fn hoards(&self) -> impl Future<Output = ()> + use<> {
        let edge = &self.session.door.edge;
        let deadline = self.waits.hurried_deadline();
        let held = [
            (self.room.is_some(), edge.request_bytes().budget()),
            (!self.out.is_all_taken(), edge.answer_bytes().budget()),
        ];
        let shares =
            held.map(|(holds, share)| (holds && deadline.is_some()).then(|| share.clone()));
        async move {
            let Some(deadline) = deadline.filter(|_| shares.iter().any(Option::is_some)) else {
                return std::future::pending().await;
            };
            sleep_until(deadline).await;
            let shares: Vec<_> = shares.into_iter().flatten().collect();
            Budget::any_runs_short(&shares).await;
        }
    }

    /// Returns the time by which the client must do something; `None` while the node is working.
    ///
    /// `is_deaf` says that nothing more is read behind a blocking command, which then has only a short time to end.
    fn deadline(&mut self, now: Instant, is_deaf: bool) -> Option<Instant> {
        let wait = if !self.out.is_all_taken() {
            Wait::Taking
        } else if !self.running.is_empty() && !is_deaf {
            Wait::Node
        } else if is_deaf
            || self.decoder.is_within()
            || !self.read.is_empty()
            || self.session.queue.bytes() > FREE_BYTES
        {
            Wait::Rest // of a transaction, too, that takes room of others
        } else if self.session.ears.are_open() {
            Wait::Message
        } else {
            Wait::Command
        };
        let has_moved = std::mem::take(&mut self.has_moved);
        self.waits.go_on(wait, has_moved, now);
        self.waits.deadline()
    }

    /// Whether the connection is finished: no more commands are accepted, and all answers are written.
    fn is_over(&self) -> bool {
        let takes_no_more = self.has_ended || self.session.is_over;
        takes_no_more && self.next.is_none() && self.answers.is_empty() && self.out.is_all_taken()
    }
}
