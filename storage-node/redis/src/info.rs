//! Commands that describe the server: `INFO`, `TIME`, `WAIT`, `COMMAND`.
#![allow(clippy::unnecessary_wraps, reason = "all commands have one form")]

use std::fmt::Write as _;

use annulus_cluster::access::Right;
use bytes::Bytes;

use super::arguments::Arguments;
use super::failure::{Answered, Failure};
use super::reply::Reply;
use super::session::Session;
use super::table::{self, Command};
use super::{Door, VERSION};

/// Most commands that a client may ask about at once. A description takes far more memory than a name.
const MOST_NAMES: usize = 1_000;

/// `INFO [section ...]`: only the fields that clients depend on. Statistics are in the node's metrics.
pub(super) fn info(session: &mut Session, words: &Arguments) -> Answered {
    let door = &session.door;
    let is_cluster = door.cluster.is_shown();
    let mode = if is_cluster { "cluster" } else { "standalone" };
    let uptime = (door.clock.now() - door.opened).as_secs();
    let process = std::process::id();
    // Some clients send nothing else until this is 0.
    let is_loading = u8::from(door.edge.ready().is_err());
    let sections = [
        (
            "Server",
            format!(
                "redis_version:{VERSION}\r\nannulus_version:{}\r\nredis_mode:{mode}\r\n\
                 arch_bits:{}\r\nprocess_id:{process}\r\nuptime_in_seconds:{uptime}\r\n",
                env!("CARGO_PKG_VERSION"),
                usize::BITS,
            ),
        ),
        (
            "Clients",
            format!(
                "connected_clients:{}\r\nblocked_clients:{}\r\n",
                door.clients.count(),
                door.clients.waiting(),
            ),
        ),
        (
            "Persistence",
            format!("loading:{is_loading}\r\naof_enabled:1\r\n"),
        ),
        (
            "Replication",
            "role:master\r\nconnected_slaves:0\r\n".to_owned(),
        ),
        (
            "Cluster",
            format!("cluster_enabled:{}\r\n", u8::from(is_cluster)),
        ),
    ];
    let asked = words.rest(1);
    let all = ["all", "default", "everything"];
    let is_asked = |section: &str| {
        let is_one = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let names = |word| is_one(word, section) || all.iter().any(|all| is_one(word, all));
        asked.is_empty() || asked.iter().any(names)
    };
    let mut text = String::new();
    for (section, lines) in sections.iter().filter(|(section, _)| is_asked(section)) {
        let apart = if text.is_empty() { "" } else { "\r\n" };
        write!(text, "{apart}# {section}\r\n{lines}").expect("memory takes all that is written");
    }
    Ok(Reply::Text(text))
}

/// `TIME`: the wall clock in seconds and microseconds.
pub(super) fn time(session: &mut Session, _: &Arguments) -> Answered {
    Ok(time_of(&session.door))
}

/// Returns the answer to `TIME`.
pub(super) fn time_of(door: &Door) -> Reply {
    let now_ms = door.clock.wall_ms();
    let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
    Reply::list(parts.map(|part| part.to_string().into()))
}

/// `WAIT replicas timeout`: a write is only answered once a quorum has it on disk. Returns how many other nodes are
/// certain to have it.
pub(super) fn wait(session: &mut Session, words: &Arguments) -> Answered {
    words.integer(1)?;
    words.integer(2)?;
    let keyspace = session.keyspace()?;
    let keyspace = session.edge.known_keyspace(keyspace, Right::Read)?;
    let placement = session.door.cluster.placement();
    let owners = placement.map_or(1, |it| usize::from(it.replication_factor().get()));
    let copies = keyspace.write.resolve(owners).unwrap_or(owners);
    Ok(Reply::count(copies.saturating_sub(1)))
}

/// `FUNCTION FLUSH`: does nothing, because there are no functions.
pub(super) fn function(_: &mut Session, words: &Arguments) -> Answered {
    match words.rest(2) {
        [] | [_] if words.is(1, "FLUSH") => Ok(Reply::OK),
        _ => Err(words.unknown_subcommand()),
    }
}

/// `COMMAND [COUNT|INFO|DOCS|LIST|GETKEYS]`.
pub(super) fn command(_: &mut Session, words: &Arguments) -> Answered {
    let names = words.rest(2);
    match words.rest(1) {
        [] => Ok(Reply::List(table::all().map(describe).collect())),
        [_] if words.is(1, "COUNT") => Ok(Reply::count(table::all().count())),
        [_] if words.is(1, "LIST") => Ok(Reply::List(
            table::all().map(|it| Reply::word(it.name)).collect(),
        )),
        _ if names.len() > MOST_NAMES && !words.is(1, "GETKEYS") => {
            let message = format!("ask about {MOST_NAMES} commands at most");
            Err(Failure::new(&message))
        }
        [_] if words.is(1, "INFO") => Ok(Reply::List(table::all().map(describe).collect())),
        [_, ..] if words.is(1, "INFO") => {
            let found = names.iter().map(|name| table::find(name));
            let found = found.map(|found| found.map_or(Reply::NullList, describe));
            Ok(Reply::List(found.collect()))
        }
        [_, ..] if words.is(1, "DOCS") => {
            let is_asked = |it: &&Command| {
                let is_it = |name: &Bytes| name.eq_ignore_ascii_case(it.name.as_bytes());
                names.is_empty() || names.iter().any(is_it)
            };
            let asked = table::all().filter(is_asked);
            Ok(Reply::Map(asked.map(document).collect()))
        }
        [_, _, ..] if words.is(1, "GETKEYS") => get_keys(&Arguments::new(names.to_vec())),
        _ => Err(words.unknown_subcommand()),
    }
}

fn get_keys(asked: &Arguments) -> Answered {
    let command = table::find(&asked.bytes(0));
    let command = command.ok_or(Failure::known("ERR Invalid command specified"))?;
    if !command.takes(asked.len()) {
        return Err(Failure::known(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let keys = command.keys(asked);
    if keys.is_empty() {
        return Err(Failure::known("ERR The command has no key arguments"));
    }
    Ok(Reply::list(keys))
}

/// Describes a command as a row of `COMMAND`. The last four columns that Redis has are left empty.
fn describe(command: &'static Command) -> Reply {
    let flags = command.flags.split_whitespace().map(Reply::Status);
    let (first, last, step) = command.places;
    let mut row = vec![
        Reply::word(command.name),
        Reply::Integer(command.arity),
        Reply::Set(flags.collect()),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
    ];
    row.extend([Reply::Set(Vec::new()), Reply::List(Vec::new())]);
    row.extend([Reply::List(Vec::new()), Reply::List(Vec::new())]);
    Reply::List(row)
}

/// Describes a command as an entry of `COMMAND DOCS`. All arguments are given as one text, as `redis-cli` shows them.
fn document(command: &'static Command) -> (Reply, Reply) {
    let mut about = vec![
        (Reply::word("summary"), Reply::word(command.summary)),
        (Reply::word("since"), Reply::word(command.since)),
        (Reply::word("group"), Reply::word(command.group)),
    ];
    if !command.form.is_empty() {
        let argument = Reply::Map(vec![
            (Reply::word("name"), Reply::word(command.form)),
            (Reply::word("type"), Reply::word("string")),
        ]);
        about.push((Reply::word("arguments"), Reply::List(vec![argument])));
    }
    (Reply::word(command.name), Reply::Map(about))
}
