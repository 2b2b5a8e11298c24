//! Table of all commands: their syntax, their keys, and the functions that carry them out. `COMMAND` returns the same.

use std::collections::HashMap;
use std::sync::LazyLock;

use annulus_cluster::access::Right;
use bytes::Bytes;

use super::arguments::{Arguments, shorten};
use super::call::OnData;
use super::commands::expiry::{self, Unit};
use super::commands::pops::{self, Off};
use super::commands::sets::{self, Combined};
use super::commands::sorted_sets::{self as sorted, Bounds, Order, combined};
use super::commands::{bits, hashes, keys, lists, members, scans, scripts, strings, waiting};
use super::failure::{Answered, Failure};
use super::session::Session;
use super::shared_pops::Which;
use super::store::{End, Kind, Only};
use super::{channels, cluster, info, numbers, session, settings, transactions};

/// Most bytes in a command's name.
const LONGEST_NAME: usize = 16;

/// How a command is carried out.
#[derive(Clone, Copy)]
pub(super) enum Run {
    /// At once, only with the connection's state.
    Here(fn(&mut Session, &Arguments) -> Answered),
    /// On data, possibly concurrently with others.
    Data(OnData),
}

/// Description of a command.
pub(super) struct Command {
    /// Name in lower case.
    pub(super) name: &'static str,
    /// Syntax of the arguments, for humans.
    pub(super) form: &'static str,
    /// Number of words including the name; a negative number is a minimum.
    pub(super) arity: i64,
    /// Redis's flags. `write` comes first, and decides which right is needed. `no_auth` or `movablekeys` comes last; the
    /// latter means that a number says how many keys follow it.
    pub(super) flags: &'static str,
    /// Positions of the keys: the first, the last (counted from the end if negative), and the step between them.
    pub(super) places: (i64, i64, i64),
    pub(super) group: &'static str,
    /// First version of Redis with this command.
    pub(super) since: &'static str,
    pub(super) summary: &'static str,
    pub(super) run: Run,
}

impl Command {
    /// Whether the command accepts this number of words.
    pub(super) fn takes(&self, words: usize) -> bool {
        let words = i64::try_from(words).unwrap_or(i64::MAX);
        words == self.arity || (self.arity < 0 && words >= -self.arity)
    }

    /// Whether clients may use the command before they log in.
    pub(super) fn is_for_all(&self) -> bool {
        self.flags.ends_with("no_auth")
    }

    /// Whether the command runs a script, which may use more keys than those among its words.
    pub(super) fn runs_script(&self) -> bool {
        self.name.starts_with("eval")
    }

    /// Returns the right that the client needs in the keyspace.
    pub(super) fn right(&self) -> Right {
        if self.flags.starts_with("write") {
            Right::Write
        } else {
            Right::Read
        }
    }

    /// Returns the keys among a command's words.
    pub(super) fn keys(&self, words: &[Bytes]) -> Vec<Bytes> {
        let (first, last, step) = self.places;
        let place = |at: i64| {
            let from_end = || words.len().checked_add_signed(isize::try_from(at).ok()?);
            usize::try_from(at).ok().or_else(from_end)
        };
        let mut keys = Vec::new();
        if let (Some(first @ 1..), Some(last), Some(step @ 1..)) =
            (place(first), place(last), place(step))
        {
            let among = words.get(first..=last).unwrap_or_default();
            keys.extend(among.iter().step_by(step).cloned());
        }
        if self.flags.ends_with("movablekeys") {
            let mut rest = words.iter().skip(if first == 0 { 1 } else { 2 });
            let count = rest.next().and_then(|count| numbers::count(count));
            keys.extend(rest.take(count.unwrap_or(0)).cloned());
        }
        keys
    }
}

/// Finds a command by its name, ignoring case.
pub(super) fn find(name: &[u8]) -> Option<&'static Command> {
    static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Command>> =
        LazyLock::new(|| all().map(|it| (it.name.as_bytes(), it)).collect());
    let mut lower = [0; LONGEST_NAME];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// Returns the error for an unknown command.
pub(super) fn unknown(words: &Arguments) -> Failure {
    let name = shorten(&words.bytes(0));
    let rest = words.rest(1).iter().take(4);
    let rest: Vec<String> = rest.map(|word| format!("'{}' ", shorten(word))).collect();
    Failure::new(&format!(
        "unknown command '{name}', with args beginning with: {}",
        rest.concat()
    ))
}

pub(super) fn all() -> impl Iterator<Item = &'static Command> {
    COMMANDS.iter()
}

macro_rules! run {
    (Here $run:path) => {
        Run::Here($run)
    };
    (Data $run:path $(, $argument:expr)*) => {
        Run::Data(|call| Box::pin($run(call $(, $argument)*)))
    };
}

/// Builds the table, by groups, from lines of `name form arity flags (first last step) since: place function, summary`.
/// Arguments in brackets behind a function on data are passed to it after the call.
macro_rules! commands {
    ($($group:literal { $($name:literal $form:literal $arity:literal $flags:literal
        ($first:literal $last:literal $step:literal) $since:literal: $place:ident
        $module:ident::$run:ident $(($($argument:expr),+))?, $summary:literal;)* })*) => {
        &[$($(Command {
            name: $name,
            form: $form,
            arity: $arity,
            flags: $flags,
            places: ($first, $last, $step),
            group: $group,
            since: $since,
            summary: $summary,
            run: run!($place $module::$run $($(, $argument)+)?),
        },)*)*]
    };
}

static COMMANDS: &[Command] = commands! {
    "connection" {
        "auth" "[username] password" -2 "noscript loading stale fast no_auth" (0 0 0) "1.0.0":
            Here session::auth, "Says which user the client is";
        "client" "ID|INFO|LIST|GETNAME|SETNAME name|SETINFO LIB-NAME|LIB-VER value|REPLY ON|OFF|SKIP|NO-EVICT ON|OFF|NO-TOUCH ON|OFF" -2 "" (0 0 0) "2.4.0":
            Here session::client, "Shows clients, and sets what this one wants";
        "echo" "message" 2 "loading stale fast" (0 0 0) "1.0.0":
            Here session::echo, "Gives the message back";
        "hello" "[protover [AUTH username password] [SETNAME clientname]]" -1 "noscript loading stale fast no_auth" (0 0 0) "6.0.0":
            Here session::hello, "Chooses the version of the protocol, and greets";
        "ping" "[message]" -1 "fast" (0 0 0) "1.0.0":
            Here session::ping, "Shows that the server is there";
        "quit" "" -1 "noscript loading stale fast no_auth" (0 0 0) "1.0.0":
            Here session::quit, "Ends the connection";
        "reset" "" 1 "noscript loading stale fast no_auth" (0 0 0) "6.2.0":
            Here session::reset, "Makes the connection as new";
        "select" "index" 2 "loading stale fast" (0 0 0) "1.0.0":
            Here session::select, "Chooses the database of all further commands";
    }
    "server" {
        "command" "[COUNT|LIST|INFO [name ...]|DOCS [name ...]|GETKEYS command [word ...]]" -1 "loading stale" (0 0 0) "2.8.13":
            Here info::command, "Tells which commands there are";
        "config" "GET pattern [pattern ...]|SET name value [name value ...]|RESETSTAT" -2 "" (0 0 0) "2.0.0":
            Here settings::config, "Shows and remembers settings of Redis, most of which mean nothing here";
        "dbsize" "" 1 "readonly fast" (0 0 0) "1.0.0":
            Data scans::dbsize, "Counts the keys by reading all of them";
        "flushall" "[ASYNC|SYNC]" -1 "write" (0 0 0) "1.0.0":
            Data scans::flushdb, "Deletes all keys, where the nodes allow it";
        "flushdb" "[ASYNC|SYNC]" -1 "write" (0 0 0) "1.0.0":
            Data scans::flushdb, "Deletes all keys, where the nodes allow it";
        "info" "[section [section ...]]" -1 "loading stale" (0 0 0) "1.0.0":
            Here info::info, "Tells of the server";
        "memory" "USAGE key [SAMPLES count]" -2 "readonly" (2 2 1) "4.0.0":
            Data keys::memory, "Tells about how many bytes a key takes at each owner";
        "time" "" 1 "loading stale fast" (0 0 0) "2.6.0":
            Here info::time, "Gives the server's time";
    }
    "scripting" {
        "eval" "script numkeys [key [key ...]] [arg [arg ...]]" -3 "write noscript movablekeys" (2 0 0) "2.6.0":
            Data scripts::eval, "Runs a Lua script whose changes are all made, or none";
        "eval_ro" "script numkeys [key [key ...]] [arg [arg ...]]" -3 "readonly noscript movablekeys" (2 0 0) "7.0.0":
            Data scripts::eval, "Runs a Lua script that only reads";
        "evalsha" "sha1 numkeys [key [key ...]] [arg [arg ...]]" -3 "write noscript movablekeys" (2 0 0) "2.6.0":
            Data scripts::evalsha, "Runs a script that the node knows, by the hash of its text";
        "evalsha_ro" "sha1 numkeys [key [key ...]] [arg [arg ...]]" -3 "readonly noscript movablekeys" (2 0 0) "7.0.0":
            Data scripts::evalsha, "Runs a script that only reads, by the hash of its text";
        "function" "FLUSH" -2 "" (0 0 0) "7.0.0":
            Here info::function, "Has FLUSH alone: there are no functions";
        "script" "LOAD script|EXISTS sha1 [sha1 ...]|FLUSH [ASYNC|SYNC]" -2 "noscript" (0 0 0) "2.6.0":
            Here scripts::script, "Tells which scripts are known";
    }
    "pubsub" {
        "psubscribe" "pattern [pattern ...]" -2 "pubsub noscript loading stale" (0 0 0) "2.0.0":
            Here channels::psubscribe, "Listens to channels whose names fit";
        "publish" "channel message" 3 "write pubsub loading stale fast" (0 0 0) "2.0.0":
            Data channels::publish, "Tells all who listen to a channel, at any node";
        "pubsub" "CHANNELS [pattern]|NUMSUB [channel ...]|NUMPAT" -2 "pubsub loading stale" (0 0 0) "2.8.0":
            Here channels::pubsub, "Tells what this node's clients listen to";
        "punsubscribe" "[pattern [pattern ...]]" -1 "pubsub noscript loading stale" (0 0 0) "2.0.0":
            Here channels::punsubscribe, "Ends listening to channels whose names fit";
        "subscribe" "channel [channel ...]" -2 "pubsub noscript loading stale" (0 0 0) "2.0.0":
            Here channels::subscribe, "Listens to channels";
        "unsubscribe" "[channel [channel ...]]" -1 "pubsub noscript loading stale" (0 0 0) "2.0.0":
            Here channels::unsubscribe, "Ends listening to channels";
    }
    "transactions" {
        "discard" "" 1 "noscript loading stale fast" (0 0 0) "2.0.0":
            Here transactions::discard, "Ends a transaction, and does nothing of it";
        "exec" "" 1 "noscript loading stale" (0 0 0) "1.2.0":
            Data transactions::exec, "Carries out all commands since MULTI at once";
        "multi" "" 1 "noscript loading stale fast" (0 0 0) "1.2.0":
            Here transactions::multi, "Begins a transaction";
        "unwatch" "" 1 "noscript loading stale fast" (0 0 0) "2.2.0":
            Here transactions::unwatch, "Watches no key any more";
        "watch" "key [key ...]" -2 "noscript loading stale fast" (1 -1 1) "2.2.0":
            Data transactions::watch, "Has EXEC do nothing if one of these keys changes before";
    }
    "cluster" {
        "cluster" "SLOTS|SHARDS|NODES|INFO|MYID|KEYSLOT key" -2 "" (0 0 0) "3.0.0":
            Here cluster::cluster, "Tells cluster clients where keys lie";
        "readonly" "" 1 "fast loading stale" (0 0 0) "3.0.0":
            Here cluster::accept, "Does nothing: every owner serves reads";
        "readwrite" "" 1 "fast loading stale" (0 0 0) "3.0.0":
            Here cluster::accept, "Does nothing: every owner serves writes";
    }
    "generic" {
        "copy" "source destination [DB destination-db] [REPLACE]" -3 "write denyoom" (1 2 1) "6.2.0":
            Data keys::copy, "Writes what a key holds under another name, too";
        "del" "key [key ...]" -2 "write" (1 -1 1) "1.0.0":
            Data keys::del, "Deletes keys";
        "exists" "key [key ...]" -2 "readonly fast" (1 -1 1) "1.0.0":
            Data keys::exists, "Counts the keys that there are";
        "expire" "key seconds [NX|XX|GT|LT]" -3 "write fast" (1 1 1) "1.0.0":
            Data expiry::expire(Unit::Seconds), "Lets a key end after so many seconds";
        "expireat" "key unix-time-seconds [NX|XX|GT|LT]" -3 "write fast" (1 1 1) "1.2.0":
            Data expiry::expire(Unit::AtSeconds), "Lets a key end at a time";
        "expiretime" "key" 2 "readonly fast" (1 1 1) "7.0.0":
            Data expiry::ttl(Unit::AtSeconds), "Tells when a key ends";
        "keys" "pattern" 2 "readonly" (0 0 0) "1.0.0":
            Data scans::keys, "Finds keys by reading all of them";
        "object" "ENCODING|REFCOUNT|IDLETIME key" -2 "readonly" (2 2 1) "2.2.3":
            Data keys::object, "Tells how Redis would keep a value";
        "persist" "key" 2 "write fast" (1 1 1) "2.2.0":
            Data expiry::persist, "Lets a key live for ever";
        "pexpire" "key milliseconds [NX|XX|GT|LT]" -3 "write fast" (1 1 1) "2.6.0":
            Data expiry::expire(Unit::Milliseconds), "Lets a key end after so many milliseconds";
        "pexpireat" "key unix-time-milliseconds [NX|XX|GT|LT]" -3 "write fast" (1 1 1) "2.6.0":
            Data expiry::expire(Unit::AtMilliseconds), "Lets a key end at a time in milliseconds";
        "pexpiretime" "key" 2 "readonly fast" (1 1 1) "7.0.0":
            Data expiry::ttl(Unit::AtMilliseconds), "Tells when a key ends, in milliseconds";
        "pttl" "key" 2 "readonly fast" (1 1 1) "2.6.0":
            Data expiry::ttl(Unit::Milliseconds), "Tells how many milliseconds a key has left";
        "randomkey" "" 1 "readonly" (0 0 0) "1.0.0":
            Data scans::randomkey, "Gives some key";
        "rename" "key newkey" 3 "write" (1 2 1) "1.0.0":
            Data keys::rename, "Gives a key another name";
        "renamenx" "key newkey" 3 "write fast" (1 2 1) "1.0.0":
            Data keys::renamenx, "Gives a key another name, if that is free";
        "scan" "cursor [MATCH pattern] [COUNT count] [TYPE type]" -2 "readonly" (0 0 0) "2.8.0":
            Data scans::scan, "Goes through all keys, page by page";
        "touch" "key [key ...]" -2 "readonly fast" (1 -1 1) "3.2.1":
            Data keys::exists, "Counts the keys that there are";
        "ttl" "key" 2 "readonly fast" (1 1 1) "1.0.0":
            Data expiry::ttl(Unit::Seconds), "Tells how many seconds a key has left";
        "type" "key" 2 "readonly fast" (1 1 1) "1.0.0":
            Data keys::type_of, "Tells what a key holds";
        "unlink" "key [key ...]" -2 "write fast" (1 -1 1) "4.0.0":
            Data keys::del, "Deletes keys";
        "wait" "numreplicas timeout" 3 "noscript" (0 0 0) "3.0.0":
            Here info::wait, "Tells how many other nodes surely have what was written";
    }
    "string" {
        "append" "key value" 3 "write denyoom fast" (1 1 1) "2.0.0":
            Data strings::append, "Adds to the end of a string";
        "decr" "key" 2 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::add(-1), "Takes one from a number";
        "decrby" "key decrement" 3 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::decrby, "Takes so much from a number";
        "get" "key" 2 "readonly fast" (1 1 1) "1.0.0":
            Data strings::get, "Gives a string";
        "getdel" "key" 2 "write fast" (1 1 1) "6.2.0":
            Data strings::getdel, "Gives a string and deletes it";
        "getex" "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]" -2 "write fast" (1 1 1) "6.2.0":
            Data strings::getex, "Gives a string and sets when it ends";
        "getrange" "key start end" 4 "readonly" (1 1 1) "2.4.0":
            Data strings::getrange, "Gives a part of a string";
        "getset" "key value" 3 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::getset, "Sets a string and gives what it was";
        "incr" "key" 2 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::add(1), "Adds one to a number";
        "incrby" "key increment" 3 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::incrby, "Adds so much to a number";
        "incrbyfloat" "key increment" 3 "write denyoom fast" (1 1 1) "2.6.0":
            Data strings::incrbyfloat, "Adds to a number that may have a fraction";
        "mget" "key [key ...]" -2 "readonly fast" (1 -1 1) "1.0.0":
            Data strings::mget, "Gives several strings";
        "mset" "key value [key value ...]" -3 "write denyoom" (1 -1 2) "1.0.1":
            Data strings::mset, "Sets several strings";
        "msetnx" "key value [key value ...]" -3 "write denyoom" (1 -1 2) "1.0.1":
            Data strings::msetnx, "Sets several strings, if there is none of them";
        "psetex" "key milliseconds value" 4 "write denyoom" (1 1 1) "2.6.0":
            Data strings::setex(Unit::Milliseconds), "Sets a string that ends after so many milliseconds";
        "set" "key value [NX|XX] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]" -3 "write denyoom" (1 1 1) "1.0.0":
            Data strings::set, "Sets a string";
        "setex" "key seconds value" 4 "write denyoom" (1 1 1) "2.0.0":
            Data strings::setex(Unit::Seconds), "Sets a string that ends after so many seconds";
        "setnx" "key value" 3 "write denyoom fast" (1 1 1) "1.0.0":
            Data strings::setnx, "Sets a string, if there is nothing";
        "setrange" "key offset value" 4 "write denyoom" (1 1 1) "2.2.0":
            Data strings::setrange, "Writes over a part of a string";
        "strlen" "key" 2 "readonly fast" (1 1 1) "2.2.0":
            Data strings::strlen, "Tells how many bytes a string has";
        "substr" "key start end" 4 "readonly" (1 1 1) "1.0.0":
            Data strings::getrange, "Gives a part of a string";
    }
    "bitmap" {
        "bitcount" "key [start end [BYTE|BIT]]" -2 "readonly" (1 1 1) "2.6.0":
            Data bits::bitcount, "Counts the bits that are set";
        "bitop" "operation destkey key [key ...]" -4 "write denyoom" (2 -1 1) "2.6.0":
            Data bits::bitop, "Combines strings bit by bit";
        "bitpos" "key bit [start [end [BYTE|BIT]]]" -3 "readonly" (1 1 1) "2.8.7":
            Data bits::bitpos, "Finds the first bit that is set, or is not";
        "getbit" "key offset" 3 "readonly fast" (1 1 1) "2.2.0":
            Data bits::getbit, "Gives a bit";
        "setbit" "key offset value" 4 "write denyoom" (1 1 1) "2.2.0":
            Data bits::setbit, "Sets a bit and gives what it was";
    }
    "hash" {
        "hdel" "key field [field ...]" -3 "write fast" (1 1 1) "2.0.0":
            Data members::remove(Kind::Map), "Removes fields";
        "hexists" "key field" 3 "readonly fast" (1 1 1) "2.0.0":
            Data hashes::hexists, "Tells whether there is a field";
        "hget" "key field" 3 "readonly fast" (1 1 1) "2.0.0":
            Data hashes::hget, "Gives a field's value";
        "hgetall" "key" 2 "readonly" (1 1 1) "2.0.0":
            Data hashes::hgetall, "Gives all fields with their values";
        "hincrby" "key field increment" 4 "write denyoom fast" (1 1 1) "2.0.0":
            Data hashes::hincrby, "Adds to the number in a field";
        "hincrbyfloat" "key field increment" 4 "write denyoom fast" (1 1 1) "2.6.0":
            Data hashes::hincrbyfloat, "Adds to the number in a field, which may have a fraction";
        "hkeys" "key" 2 "readonly" (1 1 1) "2.0.0":
            Data hashes::hkeys, "Gives the names of all fields";
        "hlen" "key" 2 "readonly fast" (1 1 1) "2.0.0":
            Data members::count(Kind::Map), "Counts the fields";
        "hmget" "key field [field ...]" -3 "readonly fast" (1 1 1) "2.0.0":
            Data hashes::hmget, "Gives the values of several fields";
        "hmset" "key field value [field value ...]" -4 "write denyoom fast" (1 1 1) "2.0.0":
            Data hashes::hmset, "Sets several fields";
        "hrandfield" "key [count [WITHVALUES]]" -2 "readonly" (1 1 1) "6.2.0":
            Data hashes::hrandfield, "Gives random fields";
        "hscan" "key cursor [MATCH pattern] [COUNT count]" -3 "readonly" (1 1 1) "2.8.0":
            Data scans::scan_members(Kind::Map), "Goes through all fields, page by page";
        "hset" "key field value [field value ...]" -4 "write denyoom fast" (1 1 1) "2.0.0":
            Data hashes::hset, "Sets fields";
        "hsetnx" "key field value" 4 "write denyoom fast" (1 1 1) "2.0.0":
            Data hashes::hsetnx, "Sets a field, if there is none";
        "hstrlen" "key field" 3 "readonly fast" (1 1 1) "3.2.0":
            Data hashes::hstrlen, "Tells how many bytes a field's value has";
        "hvals" "key" 2 "readonly" (1 1 1) "2.0.0":
            Data hashes::hvals, "Gives the values of all fields";
    }
    "set" {
        "sadd" "key member [member ...]" -3 "write denyoom fast" (1 1 1) "1.0.0":
            Data sets::sadd, "Adds members";
        "scard" "key" 2 "readonly fast" (1 1 1) "1.0.0":
            Data members::count(Kind::Set), "Counts the members";
        "sdiff" "key [key ...]" -2 "readonly" (1 -1 1) "1.0.0":
            Data sets::show(Combined::Difference), "Gives what is in the first set alone";
        "sdiffstore" "destination key [key ...]" -3 "write denyoom" (1 -1 1) "1.0.0":
            Data sets::keep(Combined::Difference), "Keeps what is in the first set alone";
        "sinter" "key [key ...]" -2 "readonly" (1 -1 1) "1.0.0":
            Data sets::show(Combined::Intersection), "Gives what is in all sets";
        "sintercard" "numkeys key [key ...] [LIMIT limit]" -3 "readonly movablekeys" (0 0 0) "7.0.0":
            Data sets::sintercard, "Counts what is in all sets";
        "sinterstore" "destination key [key ...]" -3 "write denyoom" (1 -1 1) "1.0.0":
            Data sets::keep(Combined::Intersection), "Keeps what is in all sets";
        "sismember" "key member" 3 "readonly fast" (1 1 1) "1.0.0":
            Data sets::sismember, "Tells whether there is a member";
        "smembers" "key" 2 "readonly" (1 1 1) "1.0.0":
            Data sets::smembers, "Gives all members";
        "smismember" "key member [member ...]" -3 "readonly fast" (1 1 1) "6.2.0":
            Data sets::smismember, "Tells which members there are";
        "smove" "source destination member" 4 "write fast" (1 2 1) "1.0.0":
            Data sets::smove, "Moves a member to another set";
        "spop" "key [count]" -2 "write fast" (1 1 1) "1.0.0":
            Data sets::spop, "Takes random members";
        "srandmember" "key [count]" -2 "readonly" (1 1 1) "1.0.0":
            Data sets::srandmember, "Gives random members";
        "srem" "key member [member ...]" -3 "write fast" (1 1 1) "1.0.0":
            Data members::remove(Kind::Set), "Removes members";
        "sscan" "key cursor [MATCH pattern] [COUNT count]" -3 "readonly" (1 1 1) "2.8.0":
            Data scans::scan_members(Kind::Set), "Goes through all members, page by page";
        "sunion" "key [key ...]" -2 "readonly" (1 -1 1) "1.0.0":
            Data sets::show(Combined::Union), "Gives what is in any of the sets";
        "sunionstore" "destination key [key ...]" -3 "write denyoom" (1 -1 1) "1.0.0":
            Data sets::keep(Combined::Union), "Keeps what is in any of the sets";
    }
    "list" {
        "blmpop" "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]" -5 "write blocking movablekeys" (2 0 0) "7.0.0":
            Data waiting::pop_some(Kind::List), "Takes elements off the first list that has some, once there is one";
        "blpop" "key [key ...] timeout" -3 "write blocking" (1 -2 1) "2.0.0":
            Data waiting::pop(Off::List(End::Left)), "Takes an element off the left end, once there is one";
        "blmove" "source destination LEFT|RIGHT LEFT|RIGHT timeout" 6 "write denyoom blocking" (1 2 1) "6.2.0":
            Data waiting::blmove, "Moves an element to another list, once there is one";
        "brpop" "key [key ...] timeout" -3 "write blocking" (1 -2 1) "2.0.0":
            Data waiting::pop(Off::List(End::Right)), "Takes an element off the right end, once there is one";
        "brpoplpush" "source destination timeout" 4 "write denyoom blocking" (1 2 1) "2.2.0":
            Data waiting::blmove, "Moves the last element to the left end of another list, once there is one";
        "lindex" "key index" 3 "readonly" (1 1 1) "1.0.0":
            Data lists::lindex, "Gives an element by its place";
        "linsert" "key BEFORE|AFTER pivot element" 5 "write denyoom" (1 1 1) "2.2.0":
            Data lists::linsert, "Puts an element beside another";
        "llen" "key" 2 "readonly fast" (1 1 1) "1.0.0":
            Data members::count(Kind::List), "Counts the elements";
        "lmove" "source destination LEFT|RIGHT LEFT|RIGHT" 5 "write denyoom" (1 2 1) "6.2.0":
            Data lists::lmove, "Moves an element to another list";
        "lmpop" "numkeys key [key ...] LEFT|RIGHT [COUNT count]" -4 "write movablekeys" (0 0 0) "7.0.0":
            Data pops::pop_first(Kind::List), "Takes elements off the first list that has some";
        "lpop" "key [count]" -2 "write fast" (1 1 1) "1.0.0":
            Data lists::pop(End::Left), "Takes elements off the left end";
        "lpos" "key element [RANK rank] [COUNT num-matches] [MAXLEN len]" -3 "readonly" (1 1 1) "6.0.6":
            Data lists::lpos, "Finds the places of an element";
        "lpush" "key element [element ...]" -3 "write denyoom fast" (1 1 1) "1.0.0":
            Data lists::push(End::Left, Only::Always), "Puts elements to the left end";
        "lpushx" "key element [element ...]" -3 "write denyoom fast" (1 1 1) "2.2.0":
            Data lists::push(End::Left, Only::Present), "Puts elements to the left end, if there is such a list";
        "lrange" "key start stop" 4 "readonly" (1 1 1) "1.0.0":
            Data lists::lrange, "Gives a part of a list";
        "lrem" "key count element" 4 "write" (1 1 1) "1.0.0":
            Data lists::lrem, "Removes elements that are alike";
        "lset" "key index element" 4 "write denyoom" (1 1 1) "1.0.0":
            Data lists::lset, "Sets the element at a place";
        "ltrim" "key start stop" 4 "write" (1 1 1) "1.0.0":
            Data lists::ltrim, "Keeps a part of a list alone";
        "rpop" "key [count]" -2 "write fast" (1 1 1) "1.0.0":
            Data lists::pop(End::Right), "Takes elements off the right end";
        "rpoplpush" "source destination" 3 "write denyoom" (1 2 1) "1.2.0":
            Data lists::lmove, "Moves the last element to the left end of another list";
        "rpush" "key element [element ...]" -3 "write denyoom fast" (1 1 1) "1.0.0":
            Data lists::push(End::Right, Only::Always), "Puts elements to the right end";
        "rpushx" "key element [element ...]" -3 "write denyoom fast" (1 1 1) "2.2.0":
            Data lists::push(End::Right, Only::Present), "Puts elements to the right end, if there is such a list";
    }
    "sorted_set" {
        "bzmpop" "timeout numkeys key [key ...] MIN|MAX [COUNT count]" -5 "write blocking movablekeys" (2 0 0) "7.0.0":
            Data waiting::pop_some(Kind::SortedSet), "Takes members of the first sorted set that has some, once there is one";
        "bzpopmax" "key [key ...] timeout" -3 "write fast blocking" (1 -2 1) "5.0.0":
            Data waiting::pop(Off::SortedSet(Which::Highest)), "Takes the member with the highest score, once there is one";
        "bzpopmin" "key [key ...] timeout" -3 "write fast blocking" (1 -2 1) "5.0.0":
            Data waiting::pop(Off::SortedSet(Which::Lowest)), "Takes the member with the lowest score, once there is one";
        "zadd" "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]" -4 "write denyoom fast" (1 1 1) "1.2.0":
            Data sorted::zadd, "Sets the scores of members";
        "zcard" "key" 2 "readonly fast" (1 1 1) "1.2.0":
            Data members::count(Kind::SortedSet), "Counts the members";
        "zcount" "key min max" 4 "readonly fast" (1 1 1) "2.0.0":
            Data sorted::count(Bounds::Scores), "Counts the members between two scores";
        "zdiff" "numkeys key [key ...] [WITHSCORES]" -3 "readonly movablekeys" (0 0 0) "6.2.0":
            Data combined::show(Combined::Difference), "Gives what is in the first set alone";
        "zdiffstore" "destination numkeys key [key ...]" -4 "write denyoom movablekeys" (1 1 1) "6.2.0":
            Data combined::keep(Combined::Difference), "Keeps what is in the first set alone";
        "zincrby" "key increment member" 4 "write denyoom fast" (1 1 1) "1.2.0":
            Data sorted::zincrby, "Adds to a member's score";
        "zinter" "numkeys key [key ...] [WEIGHTS weight [WEIGHTS weight ...]] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]" -3 "readonly movablekeys" (0 0 0) "6.2.0":
            Data combined::show(Combined::Intersection), "Gives what is in all sets";
        "zintercard" "numkeys key [key ...] [LIMIT limit]" -3 "readonly movablekeys" (0 0 0) "7.0.0":
            Data combined::zintercard, "Counts what is in all sets";
        "zinterstore" "destination numkeys key [key ...] [WEIGHTS weight [WEIGHTS weight ...]] [AGGREGATE SUM|MIN|MAX]" -4 "write denyoom movablekeys" (1 1 1) "2.0.0":
            Data combined::keep(Combined::Intersection), "Keeps what is in all sets";
        "zlexcount" "key min max" 4 "readonly fast" (1 1 1) "2.8.9":
            Data sorted::count(Bounds::Names), "Counts the members between two names";
        "zmpop" "numkeys key [key ...] MIN|MAX [COUNT count]" -4 "write movablekeys" (0 0 0) "7.0.0":
            Data pops::pop_first(Kind::SortedSet), "Takes members of the first sorted set that has some";
        "zmscore" "key member [member ...]" -3 "readonly fast" (1 1 1) "6.2.0":
            Data sorted::zmscore, "Gives the scores of several members";
        "zpopmax" "key [count]" -2 "write fast" (1 1 1) "5.0.0":
            Data sorted::pop(Which::Highest), "Takes the members with the highest scores";
        "zpopmin" "key [count]" -2 "write fast" (1 1 1) "5.0.0":
            Data sorted::pop(Which::Lowest), "Takes the members with the lowest scores";
        "zrandmember" "key [count [WITHSCORES]]" -2 "readonly" (1 1 1) "6.2.0":
            Data sorted::zrandmember, "Gives random members";
        "zrange" "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]" -4 "readonly" (1 1 1) "1.2.0":
            Data sorted::zrange, "Gives members in their order";
        "zrangebylex" "key min max [LIMIT offset count]" -4 "readonly" (1 1 1) "2.8.9":
            Data sorted::older_range(Bounds::Names, Order::Ascending), "Gives the members between two names";
        "zrangebyscore" "key min max [WITHSCORES] [LIMIT offset count]" -4 "readonly" (1 1 1) "1.0.5":
            Data sorted::older_range(Bounds::Scores, Order::Ascending), "Gives the members between two scores";
        "zrangestore" "dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]" -5 "write denyoom" (1 2 1) "6.2.0":
            Data sorted::zrangestore, "Keeps a part of a sorted set under another name";
        "zrank" "key member" 3 "readonly fast" (1 1 1) "2.0.0":
            Data sorted::rank(Order::Ascending), "Tells a member's place from the lowest on";
        "zrem" "key member [member ...]" -3 "write fast" (1 1 1) "1.2.0":
            Data members::remove(Kind::SortedSet), "Removes members";
        "zremrangebylex" "key min max" 4 "write" (1 1 1) "2.8.9":
            Data sorted::remove_range(Bounds::Names), "Removes the members between two names";
        "zremrangebyrank" "key start stop" 4 "write" (1 1 1) "2.0.0":
            Data sorted::remove_range(Bounds::Places), "Removes the members between two places";
        "zremrangebyscore" "key min max" 4 "write" (1 1 1) "1.2.0":
            Data sorted::remove_range(Bounds::Scores), "Removes the members between two scores";
        "zrevrange" "key start stop [WITHSCORES]" -4 "readonly" (1 1 1) "1.2.0":
            Data sorted::older_range(Bounds::Places, Order::Descending), "Gives members from the highest on";
        "zrevrangebylex" "key max min [LIMIT offset count]" -4 "readonly" (1 1 1) "2.8.9":
            Data sorted::older_range(Bounds::Names, Order::Descending), "Gives the members between two names from the highest on";
        "zrevrangebyscore" "key max min [WITHSCORES] [LIMIT offset count]" -4 "readonly" (1 1 1) "2.2.0":
            Data sorted::older_range(Bounds::Scores, Order::Descending), "Gives the members between two scores from the highest on";
        "zrevrank" "key member" 3 "readonly fast" (1 1 1) "2.0.0":
            Data sorted::rank(Order::Descending), "Tells a member's place from the highest on";
        "zscan" "key cursor [MATCH pattern] [COUNT count]" -3 "readonly" (1 1 1) "2.8.0":
            Data scans::scan_members(Kind::SortedSet), "Goes through all members, page by page";
        "zscore" "key member" 3 "readonly fast" (1 1 1) "1.2.0":
            Data sorted::zscore, "Gives a member's score";
        "zunion" "numkeys key [key ...] [WEIGHTS weight [WEIGHTS weight ...]] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]" -3 "readonly movablekeys" (0 0 0) "6.2.0":
            Data combined::show(Combined::Union), "Gives what is in any of the sets";
        "zunionstore" "destination numkeys key [key ...] [WEIGHTS weight [WEIGHTS weight ...]] [AGGREGATE SUM|MIN|MAX]" -4 "write denyoom movablekeys" (1 1 1) "2.0.0":
            Data combined::keep(Combined::Union), "Keeps what is in any of the sets";
    }
};

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
