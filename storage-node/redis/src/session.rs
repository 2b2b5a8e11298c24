//! The state that one client has set for its connection, and the commands that set or show it.
#![allow(clippy::unnecessary_wraps, reason = "all commands have one form")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use annulus_cluster::access::{Login, Right};
use annulus_proto::model::{ErrorCode, KeyspaceName};
use bytes::{Bytes, BytesMut};

use super::arguments::{Arguments, Options, shorten};
use super::channels::Ears;
use super::clients::{Client, DEFAULT_USER};
use super::failure::{Answered, Failure};
use super::reply::{Protocol, Reply};
use super::transactions::Queue;
use super::{Door, VERSION};
use annulus_edge::client_edge::ClientEdge;

/// Most bytes in the name that a client gives itself or its library.
const MAX_NAME_BYTES: usize = 256;

/// State of one client's connection.
pub(super) struct Session {
    pub(super) door: Arc<Door>,
    /// Access to the node, with the user that the client has logged in as.
    pub(super) edge: ClientEdge,
    /// Login by the client's certificate, which counts until the client logs in otherwise.
    certified: Option<Login>,
    client: Client,
    answers: Answers,
    /// Commands of a transaction that wait for `EXEC`.
    pub(super) queue: Arc<Queue>,
    /// Channels and patterns that the client listens to.
    pub(super) ears: Ears,
    /// Whether the client is leaving: its further commands are ignored.
    pub(super) is_over: bool,
}

/// Which commands are answered, as set by `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answers {
    All,
    None,
    /// None of the next commands, as many as given, and then all again.
    AllBut(u8),
}

impl Session {
    pub(super) fn new(
        door: Arc<Door>,
        address: Option<SocketAddr>,
        certified: Option<Login>,
    ) -> Self {
        let client = door.clients.enter(address, door.clock.now());
        let mut session = Self {
            edge: door.edge.clone(),
            certified,
            ears: Ears::new(door.listeners.clone()),
            door,
            client,
            answers: Answers::All,
            queue: Arc::default(),
            is_over: false,
        };
        session.log_out();
        session
    }

    /// Makes the client the user that its certificate names, or nobody.
    fn log_out(&mut self) {
        let edge = self.door.edge.clone().asked_by(self.certified.clone());
        self.go_on_as(edge, Bytes::from_static(DEFAULT_USER));
    }

    /// Makes the client the user of this edge. `unchecked` is shown as its name if the login is not valid.
    fn go_on_as(&mut self, edge: ClientEdge, unchecked: Bytes) -> Reply {
        let user = edge.user().map_or(unchecked, Bytes::from);
        self.edge = edge;
        self.change(|client| client.user = user)
    }

    /// Returns the name of the keyspace that the client has selected.
    pub(super) fn keyspace(&self) -> Result<&KeyspaceName, Failure> {
        self.door.keyspace(self.client.database)
    }

    /// Writes an answer, unless the client has switched answers off. Those about subscriptions are always written.
    pub(super) fn write(&mut self, reply: &Reply, out: &mut BytesMut) {
        let is_wanted = self.answers == Answers::All;
        match self.answers {
            Answers::All | Answers::None => {}
            Answers::AllBut(1) => self.answers = Answers::All,
            Answers::AllBut(more) => self.answers = Answers::AllBut(more - 1),
        }
        if is_wanted || reply.is_push() {
            reply.write(self.client.protocol, out);
        }
    }

    /// Writes the start of a message from a channel that the client listens to, and returns the text that must follow.
    pub(super) fn pass_on(&self, message: &Reply, out: &mut BytesMut) -> Option<Bytes> {
        message.write_start(self.client.protocol, out)
    }

    /// Whether the client still has the right to read in the keyspace whose channels it listens to; it may have lost it
    /// since.
    pub(super) fn may_listen(&self) -> bool {
        let may_read = |keyspace| self.edge.could(keyspace, Right::Read);
        !self.ears.are_open() || self.keyspace().is_ok_and(may_read)
    }

    /// Whether the client only gets messages and answers about subscriptions. In version 2 of the protocol, it could
    /// not tell other answers from messages.
    fn only_listens(&self) -> bool {
        self.ears.are_open() && self.client.protocol == Protocol::Resp2
    }

    /// Refuses a command if the client could not tell its answer from messages.
    pub(super) fn check_listening(&self, command: &str) -> Result<(), Failure> {
        let is_about_that = command.ends_with("subscribe");
        if !self.only_listens() || is_about_that || matches!(command, "ping" | "quit" | "reset") {
            return Ok(());
        }
        Err(Failure::new(&format!(
            "Can't execute '{command}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
        )))
    }

    fn change(&mut self, change: impl FnOnce(&mut Client)) -> Reply {
        change(&mut self.client);
        self.door.clients.update(&self.client);
        Reply::OK
    }

    fn select(&mut self, database: i64) -> Answered {
        self.door.keyspace(database)?;
        if self.door.cluster.is_shown() && database != 0 {
            let message = "ERR SELECT is not allowed in cluster mode";
            return Err(Failure::known(message));
        }
        if self.queue.watches() && database != self.client.database {
            let message = "ERR keys of the present database are watched: UNWATCH them first";
            return Err(Failure::known(message));
        }
        if self.ears.are_open() && database != self.client.database {
            let message = "ERR each database has channels of its own: UNSUBSCRIBE first";
            return Err(Failure::known(message));
        }
        Ok(self.change(|client| client.database = database))
    }

    /// Logs the client in as this user. Where clients need not log in, any name is accepted; it counts once they must.
    fn log_in(&mut self, user: &Bytes, password: &Bytes) -> Answered {
        let user = plain(user, "User names")?;
        let name = String::from_utf8_lossy(&user).into_owned();
        let login = Login::new(name, password);
        let is_token = login.is_token();
        let edge = self.edge.clone().asked_by(Some(login));
        edge.know().map_err(|error| match error.code {
            ErrorCode::Unauthenticated if !is_token => Failure::WRONG_PASSWORD,
            _ => error.into(),
        })?;
        Ok(self.go_on_as(edge, user))
    }

    fn set_name(&mut self, name: &Bytes) -> Answered {
        let name = plain(name, "Client names")?;
        Ok(self.change(|client| client.name = name))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.door.clients.leave(self.client.id);
    }
}

/// Checks a name that appears in a line of `CLIENT LIST`.
fn plain(name: &Bytes, what: &str) -> Result<Bytes, Failure> {
    if name.len() > MAX_NAME_BYTES {
        let message = format!("{what} cannot have more than {MAX_NAME_BYTES} bytes.");
        return Err(Failure::new(&message));
    }
    if name.iter().all(u8::is_ascii_graphic) {
        return Ok(name.clone());
    }
    let message = format!("{what} cannot contain spaces, newlines or special characters.");
    Err(Failure::new(&message))
}

/// `AUTH [user] password`: logs the client in.
pub(super) fn auth(session: &mut Session, words: &Arguments) -> Answered {
    match words.rest(1) {
        [user, password] => session.log_in(user, password),
        [password] => session.log_in(&Bytes::from_static(DEFAULT_USER), password),
        _ => Err(Failure::SYNTAX),
    }
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`: chooses the protocol's version, and may log the client in.
pub(super) fn hello(session: &mut Session, words: &Arguments) -> Answered {
    let protocol = match words.get(1).map(|version| &version[..]) {
        None => session.client.protocol,
        Some(b"2") => Protocol::Resp2,
        Some(b"3") => Protocol::Resp3,
        Some(_) => return Err(Failure::known("NOPROTO unsupported protocol version")),
    };
    let (mut options, mut login, mut name) = (words.options(2), None, None);
    while !options.is_over() {
        if options.take("AUTH") {
            login = Some((options.value()?, options.value()?));
        } else if options.take("SETNAME") {
            name = Some(options.value()?);
        } else {
            let option = shorten(&options.value()?);
            let message = format!("Syntax error in HELLO option '{option}'");
            return Err(Failure::new(&message));
        }
    }
    match login {
        Some((user, password)) => session.log_in(&user, &password).map(drop)?,
        None => session.edge.know()?,
    }
    if let Some(name) = name {
        session.set_name(&name)?;
    }
    session.change(|client| client.protocol = protocol);
    let is_cluster = session.door.cluster.is_shown();
    let mode = if is_cluster { "cluster" } else { "standalone" };
    Ok(Reply::Map(vec![
        (Reply::word("server"), Reply::word("redis")),
        (Reply::word("version"), Reply::word(VERSION)),
        (Reply::word("proto"), Reply::Integer(protocol as i64)),
        (Reply::word("id"), id(session)),
        (Reply::word("mode"), Reply::word(mode)),
        (Reply::word("role"), Reply::word("master")),
        (Reply::word("modules"), Reply::List(Vec::new())),
    ]))
}

fn id(session: &Session) -> Reply {
    Reply::Integer(i64::try_from(session.client.id).unwrap_or(i64::MAX))
}

/// `SELECT database`.
pub(super) fn select(session: &mut Session, words: &Arguments) -> Answered {
    session.select(words.integer(1)?)
}

/// `PING [message]`.
pub(super) fn ping(session: &mut Session, words: &Arguments) -> Answered {
    match words.rest(1) {
        [] | [_] if session.only_listens() => {
            Ok(Reply::list([Bytes::from_static(b"pong"), words.bytes(1)]))
        }
        [] => Ok(Reply::Status("PONG")),
        [message] => Ok(Reply::Bytes(message.clone())),
        _ => Err(words.wrong_number()),
    }
}

/// `ECHO message`.
pub(super) fn echo(_: &mut Session, words: &Arguments) -> Answered {
    Ok(Reply::Bytes(words.bytes(1)))
}

/// `QUIT`: closes the connection after the answer.
pub(super) fn quit(session: &mut Session, _: &Arguments) -> Answered {
    session.is_over = true;
    Ok(Reply::OK)
}

/// `RESET`: returns the connection to its initial state.
pub(super) fn reset(session: &mut Session, _: &Arguments) -> Answered {
    session.answers = Answers::All;
    session.queue.clear();
    session.ears.close();
    session.log_out();
    session.change(|client| {
        (client.database, client.protocol) = (0, Protocol::default());
        client.name = Bytes::new();
    });
    Ok(Reply::Status("RESET"))
}

/// `CLIENT ID|INFO|LIST|GETNAME|SETNAME|SETINFO|REPLY|NO-EVICT|NO-TOUCH`.
pub(super) fn client(session: &mut Session, words: &Arguments) -> Answered {
    let now = session.door.clock.now();
    match words.rest(2) {
        [] if words.is(1, "ID") => Ok(id(session)),
        [] if words.is(1, "INFO") => Ok(Reply::Text(session.client.describe(now))),
        [] if words.is(1, "GETNAME") => {
            let name = Some(session.client.name.clone()).filter(|name| !name.is_empty());
            Ok(Reply::found(name))
        }
        [name] if words.is(1, "SETNAME") => session.set_name(name),
        [_] if words.is(1, "NO-EVICT") || words.is(1, "NO-TOUCH") => Ok(Reply::OK),
        [_] if words.is(1, "REPLY") => {
            session.answers = match session.answers {
                _ if words.is(2, "ON") => Answers::All,
                _ if words.is(2, "OFF") => Answers::None,
                // Skips the answers to this command and the next.
                Answers::All if words.is(2, "SKIP") => Answers::AllBut(2),
                same if words.is(2, "SKIP") => same,
                _ => return Err(Failure::SYNTAX),
            };
            Ok(Reply::OK)
        }
        [_, value] if words.is(1, "SETINFO") => {
            let value = plain(value, "Client info")?;
            if words.is(2, "LIB-NAME") {
                Ok(session.change(|client| client.library = value))
            } else if words.is(2, "LIB-VER") {
                Ok(session.change(|client| client.library_version = value))
            } else {
                Err(Failure::known("ERR Unrecognized option for CLIENT SETINFO"))
            }
        }
        _ if words.is(1, "LIST") => list_clients(session, &mut words.options(2)),
        _ => Err(words.unknown_subcommand()),
    }
}

/// `CLIENT LIST [TYPE type] [ID id ...]`.
fn list_clients(session: &Session, options: &mut Options<'_>) -> Answered {
    let (mut ids, mut are_wanted) = (BTreeSet::new(), true);
    if options.take("TYPE") {
        are_wanted = options.take("NORMAL");
        if !are_wanted {
            options.value()?;
        }
    }
    if options.take("ID") {
        while !options.is_over() {
            ids.insert(options.count()? as u64);
        }
    }
    options.end()?;
    let is_wanted = |id| are_wanted && (ids.is_empty() || ids.contains(&id));
    let now = session.door.clock.now();
    Ok(Reply::Text(session.door.clients.list(is_wanted, now)))
}
