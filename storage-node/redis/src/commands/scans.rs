//! Scans of the keys of a database or the members of a collection, page by page or all at once.
//!
//! The keys of a database are read from the owners of one partition after the other, whatever pattern is asked for.
//! That is meant for exploring, not for use in each request of an application.

use std::time::Duration;

use annulus_proto::model::Key;
use annulus_ring::Token;
use bytes::Bytes;

use super::keys::type_name;
use crate::arguments::Options;
use crate::call::Call;
use crate::cursor::{Cursor, end_page, place};
use crate::failure::{Answered, Failure};
use crate::glob;
use crate::reply::Reply;
use crate::store::{Kind, Member, Start, Step, Store, at_once};

/// Number of keys in a page when all keys of a database are read.
const KEYS_AT_ONCE: usize = 10_000;

/// Fewest entries in a page, whatever `COUNT` says, because each page has a fixed cost.
const LEAST: usize = 100;

/// Longest time for reading all keys.
const PATIENCE: Duration = Duration::from_secs(30);

/// Most bytes of a pattern's prefix that are used to select keys.
const MAX_PREFIX_BYTES: usize = 256;

const TOO_MANY: Failure = Failure::known("ERR too many keys to read at once: use SCAN");

/// Options of `SCAN` and similar commands after the cursor.
struct Wanted {
    pattern: Bytes,
    count: usize,
    /// Type of the wanted keys; only for `SCAN`.
    type_name: Option<Bytes>,
}

impl Wanted {
    fn read(mut options: Options<'_>) -> Result<Self, Failure> {
        let mut wanted = Self {
            pattern: Bytes::from_static(b"*"),
            count: LEAST,
            type_name: None,
        };
        while !options.is_over() {
            if options.take("MATCH") {
                wanted.pattern = options.value()?;
                glob::check_length(wanted.pattern.len())?;
            } else if options.take("TYPE") {
                wanted.type_name = Some(options.value()?);
            } else if options.take("COUNT") {
                let count = options.count()?;
                if count == 0 {
                    return Err(Failure::SYNTAX);
                }
                wanted.count = count.clamp(LEAST, KEYS_AT_ONCE - 1);
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(wanted)
    }
}

fn prefix(pattern: &[u8]) -> Bytes {
    let prefix = glob::prefix(pattern);
    let end = prefix.len().min(MAX_PREFIX_BYTES);
    Bytes::copy_from_slice(&prefix[..end])
}

/// Returns the answer with a page: the next cursor, and what was found.
fn page(cursor: u64, found: Vec<Reply>) -> Reply {
    let cursor = Reply::Bytes(cursor.to_string().into());
    Reply::List(vec![cursor, Reply::List(found)])
}

pub(crate) async fn scan(call: &Call) -> Answered {
    let after = Cursor::read(&call.words.bytes(1))?.after().map(Token);
    let wanted = Wanted::read(call.words.options(2))?;
    let store = &call.store;
    let prefix = prefix(&wanted.pattern);
    let listed = store.keys(prefix, after, wanted.count + 1).await?;
    let keys = listed.keys.into_iter();
    let places = keys.map(|key| (store.token(&key).map_or(0, |token| token.0), key));
    let mut found: Vec<_> = places.collect();
    let next = end_page(&mut found, listed.next.map(|token| token.0));
    glob::keep_fitting(&wanted.pattern, &mut found, |(_, key)| key.as_bytes())?;
    found.retain(|(_, key)| store.door.cluster.shows(key));
    let mut keys: Vec<Key> = found.into_iter().map(|(_, key)| key).collect();
    if let Some(name) = &wanted.type_name {
        keys = of_type(store, keys, name).await?;
    }
    let keys = keys.iter().map(|key| Reply::Bytes(key.to_bytes()));
    Ok(page(next, keys.collect()))
}

async fn of_type(store: &Store, keys: Vec<Key>, name: &[u8]) -> Result<Vec<Key>, Failure> {
    let heads = keys.iter().map(|key| store.listed_head(key));
    let heads = at_once(heads).await?;
    let is_wanted = |kind| type_name(kind).as_bytes().eq_ignore_ascii_case(name);
    let found = keys.into_iter().zip(heads);
    let found = found.filter(|(_, head)| head.as_ref().is_some_and(|it| is_wanted(it.kind)));
    Ok(found.map(|(key, _)| key).collect())
}

/// Reads all keys with this prefix that this port shows, and passes them to `each` page by page.
async fn for_all(
    store: &Store,
    prefix: Bytes,
    mut each: impl FnMut(Vec<Key>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let until = store.door.clock.now() + PATIENCE;
    let mut after = None;
    loop {
        let mut listed = store.keys(prefix.clone(), after, KEYS_AT_ONCE).await?;
        listed.keys.retain(|key| store.door.cluster.shows(key));
        each(listed.keys)?;
        if listed.next.is_none() {
            return Ok(());
        }
        if store.door.clock.now() > until {
            return Err(TOO_MANY);
        }
        after = listed.next;
    }
}

pub(crate) async fn keys(call: &Call) -> Answered {
    /// Most keys in one answer; more would take too much memory.
    const MOST: usize = 1_000_000;
    /// Memory that a key of the answer takes beside its name, in bytes.
    const BESIDE_NAME: usize = 64;
    let pattern = call.words.bytes(1);
    glob::check_length(pattern.len())?;
    let most_bytes = call.store.door.edge.limits().max_answer_bytes / 2;
    let (mut found, mut taken) = (Vec::new(), 0);
    let all = for_all(&call.store, prefix(&pattern), |mut keys| {
        glob::keep_fitting(&pattern, &mut keys, Key::as_bytes)?;
        let bytes = keys.iter().map(|key| key.as_bytes().len() + BESIDE_NAME);
        let bytes: usize = bytes.sum();
        taken += bytes;
        if found.len() + keys.len() > MOST || taken > most_bytes {
            return Err(TOO_MANY);
        }
        call.store.reserve(bytes)?;
        // A name may keep its whole page in memory.
        found.extend(keys.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())));
        Ok(())
    });
    all.await?;
    Ok(Reply::list(found))
}

pub(crate) async fn dbsize(call: &Call) -> Answered {
    let mut count = 0;
    let all = for_all(&call.store, Bytes::new(), |keys| {
        count += keys.len();
        Ok(())
    });
    all.await?;
    Ok(Reply::count(count))
}

/// Returns the first key after a random position. Listed keys are checked, because one whose members were all removed
/// may still be listed.
pub(crate) async fn randomkey(call: &Call) -> Answered {
    let store = &call.store;
    let until = store.door.clock.now() + PATIENCE;
    let random = Token(store.door.randomness.u64());
    let (mut after, mut has_wrapped) = (Some(random), false);
    while store.door.clock.now() <= until {
        let listed = store.keys(Bytes::new(), after, LEAST).await?;
        for key in listed.keys {
            if store.door.cluster.shows(&key) && store.listed_head(&key).await?.is_some() {
                return Ok(Reply::Bytes(key.to_bytes()));
            }
        }
        after = listed.next;
        if has_wrapped && after.is_none_or(|after| after >= random) {
            return Ok(Reply::Null);
        }
        has_wrapped |= after.is_none();
    }
    Err(Failure::known("ERR no key was found in time: use SCAN"))
}

/// `FLUSHDB`, and `FLUSHALL` for one database: deletes each key individually.
///
/// A flush can take hours. It ends once its client has left, who would not expect later writes to be deleted.
pub(crate) async fn flushdb(call: &Call) -> Answered {
    let store = &call.store;
    if !store.door.allow_flush {
        return Err(Failure::known(
            "ERR the nodes do not allow this; set redis.allow_flush in their configuration",
        ));
    }
    let mut after = None;
    loop {
        let listed = store.keys(Bytes::new(), after, KEYS_AT_ONCE).await?;
        if after.is_some() && call.is_left.is_cancelled() {
            let ended = "ERR not all keys are deleted: the connection is closing";
            return Err(Failure::known(ended).halfway());
        }
        let steps = listed.keys.into_iter().map(Step::delete);
        store.change_all(steps.collect()).await?;
        if listed.next.is_none() {
            return Ok(Reply::OK);
        }
        after = listed.next;
    }
}

/// `HSCAN|SSCAN|ZSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) async fn scan_members(call: &Call, kind: Kind) -> Answered {
    let (key, cursor) = (call.words.key(1)?, Cursor::read(&call.words.bytes(2))?);
    let wanted = Wanted::read(call.words.options(3))?;
    if wanted.type_name.is_some() {
        return Err(Failure::SYNTAX);
    }
    let start = Start {
        after: cursor.after_id(),
        backwards: false,
    };
    let read = call.store.page(&key, kind, start, wanted.count + 1).await?;
    let members = read.members.into_iter();
    let mut members: Vec<(u64, Member)> = members.map(|it| (place(&it.id), it)).collect();
    let next = end_page(&mut members, read.next.map(|id| place(&id)));
    glob::keep_fitting(&wanted.pattern, &mut members, |(_, member)| &member.name)?;
    let fitting = members.into_iter().map(|(_, member)| member);
    let has_values = kind != Kind::Set;
    let shown = fitting.flat_map(|member| {
        let value = has_values.then(|| Reply::Bytes(member.value.to_bytes()));
        [Some(Reply::Bytes(member.name)), value]
    });
    Ok(page(next, shown.flatten().collect()))
}
