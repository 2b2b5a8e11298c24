//! Commands on keys with values of any type.

use annulus_proto::model::Key;

use super::strings::set_to;
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::store::{
    Change, End, Expiry, Kind, MOST_AT_ONCE, Member, MemberChange, Only, Start, Step, Store,
    at_once,
};

/// Longest string, in bytes, that Redis stores within its object, which it calls `embstr`.
const EMBEDDED_BYTES: usize = 44;

/// Approximate bytes that a key or member takes in addition to its texts.
const RECORD_BYTES: usize = 100;

/// Number of members whose sizes are sampled if the client does not set it.
const SAMPLES: usize = 5;

pub(crate) async fn del(call: &Call) -> Answered {
    let steps = call.words.keys(1)?.into_iter().map(Step::delete);
    let answers = call.store.change_all(steps.collect()).await?;
    let deleted = answers.iter().filter(|answer| answer.existed);
    Ok(Reply::count(deleted.count()))
}

/// A key that is given twice is counted twice.
pub(crate) async fn exists(call: &Call) -> Answered {
    let keys = call.words.keys(1)?;
    let reads = keys.iter().map(|key| call.store.head(key));
    let found = at_once(reads).await?;
    Ok(Reply::count(found.iter().flatten().count()))
}

/// Returns Redis's name of a type.
pub(super) fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text | Kind::Number => "string",
        Kind::Set => "set",
        Kind::Map => "hash",
        Kind::List => "list",
        Kind::SortedSet => "zset",
    }
}

pub(crate) async fn type_of(call: &Call) -> Answered {
    let found = call.store.head(&call.words.key(1)?).await?;
    let name = found.map_or("none", |found| type_name(found.kind));
    Ok(Reply::Status(name))
}

/// `OBJECT ENCODING|REFCOUNT|IDLETIME`: answers programs that ask how Redis stores a value. The answers do not describe
/// how it is stored here.
pub(crate) async fn object(call: &Call) -> Answered {
    let [_] = call.words.rest(2) else {
        return Err(call.words.unknown_subcommand());
    };
    let key = call.words.key(2)?;
    let Some(found) = call.store.head(&key).await? else {
        return Ok(Reply::Null);
    };
    if call.words.is(1, "REFCOUNT") {
        return Ok(Reply::Integer(1));
    }
    if call.words.is(1, "IDLETIME") {
        return Ok(Reply::Integer(0));
    }
    if !call.words.is(1, "ENCODING") {
        return Err(call.words.unknown_subcommand());
    }
    let encoding = match found.kind {
        Kind::Text | Kind::Number => {
            let text = call.store.text(&key).await?.map(|text| text.bytes);
            let text = text.unwrap_or_default();
            if numbers::integer(&text).is_some() {
                "int"
            } else if text.len() <= EMBEDDED_BYTES {
                "embstr"
            } else {
                "raw"
            }
        }
        Kind::Set | Kind::Map => "hashtable",
        Kind::List => "quicklist",
        Kind::SortedSet => "skiplist",
    };
    Ok(Reply::word(encoding))
}

/// `MEMORY USAGE key [SAMPLES count]`: the approximate bytes that a key takes at each of its owners, estimated from its
/// first members.
pub(crate) async fn memory(call: &Call) -> Answered {
    if !call.words.is(1, "USAGE") || call.words.len() < 3 {
        return Err(call.words.unknown_subcommand());
    }
    let (key, mut options) = (call.words.key(2)?, call.words.options(3));
    let samples = if options.take("SAMPLES") {
        options.count()?
    } else {
        SAMPLES
    };
    options.end()?;
    let Some(found) = call.store.head(&key).await? else {
        return Ok(Reply::Null);
    };
    let kind = found.kind;
    let bytes = if kind.has_members() {
        // In Redis, 0 means all members; here, as many as one request returns.
        let limit = if samples == 0 { MOST_AT_ONCE } else { samples };
        let page = call.store.page(&key, kind, Start::default(), limit);
        let sample = page.await?.members;
        let sizes = sample
            .iter()
            .map(|member| RECORD_BYTES + member.name.len() + member.value.to_bytes().len());
        let members = call.store.length_about(&key, kind).await?;
        sizes.sum::<usize>().saturating_mul(members) / sample.len().max(1)
    } else {
        let text = call.store.text(&key).await?;
        text.map_or(0, |text| text.bytes.len())
    };
    let own = RECORD_BYTES + key.as_bytes().len();
    Ok(Reply::count(bytes.saturating_add(own)))
}

/// Number of times that a collection is read again because others have changed it while it was renamed. Then the members
/// that were read are moved, and newer ones stay: a queue that is filled all the time can be renamed, too.
const RENAME_TRIES: usize = 3;

/// Value of a key, to be written to another key part by part.
struct Value {
    /// Steps that refuse the first part if other clients have changed what it rests on.
    conditions: Vec<Step>,
    /// Whether these include that its members are still as they were read.
    is_held: bool,
    parts: Vec<Part>,
    expiry: Expiry,
}

struct Part {
    /// Change that creates this part.
    made: Change,
    /// Changes that remove what was read, but nothing that others have written since.
    removed: Vec<Change>,
}

impl Part {
    /// Returns the changes that move those of its members that are still there, with the values that they have by then.
    /// `None` for a string.
    fn move_in_one_step(&self) -> Option<(Change, Change)> {
        let &[Change::Members { kind, ref changes }] = &self.removed[..] else {
            return None;
        };
        let names: Vec<_> = changes.iter().map(|change| change.name.clone()).collect();
        let remove = |name| MemberChange::remove(name, Only::Always);
        let changes = names.iter().cloned().map(remove).collect();
        Some((
            Change::Members { kind, changes },
            Change::PutRemoved { kind, names },
        ))
    }
}

/// Reads the whole value of a key. `only` is the condition for writing it to the key `to`. `holds`: a collection is to be
/// written only if it is still as it was read.
async fn read(
    store: &Store,
    key: &Key,
    (to, only): (&Key, Only),
    holds: bool,
) -> Result<Option<Value>, Failure> {
    let Some(found) = store.head(key).await? else {
        return Ok(None);
    };
    let (kind, mut expires_at_ms) = (found.kind, found.expires_at_ms);
    let mut conditions = Vec::new();
    let parts = if let Kind::Text | Kind::Number = kind {
        let Some(text) = store.text(key).await? else {
            return Ok(None);
        };
        expires_at_ms = text.expires_at_ms;
        let set = |only| set_to(text.bytes.clone(), only);
        // If the string has changed, nothing is done.
        let removed = vec![set(Only::Unchanged(text.version)), Change::Delete];
        let made = set(only);
        vec![Part { made, removed }]
    } else {
        if holds {
            conditions.extend(store.unchanged(key).await?);
            // The condition does not cover an expiry that was read before it.
            if let Some(found) = store.head(key).await? {
                expires_at_ms = found.expires_at_ms;
            }
        }
        conditions.extend(store.only_if(to, only).filter(|_| only == Only::Absent));
        let members = store.all(key, kind).await?;
        if members.is_empty() {
            return Ok(None); // another client has removed it meanwhile
        }
        // Each member is named twice: it is written, and removed.
        let size = |member: &Member| 2 * member.name.len() + member.value.to_bytes().len();
        let parts = store
            .cut(&members, store.most_at_once() / 2, size)
            .into_iter();
        parts.map(|members| part(kind, members)).collect()
    };
    Ok(Some(Value {
        conditions,
        is_held: holds,
        parts,
        expiry: expires_at_ms.map_or(Expiry::Never, Expiry::At),
    }))
}

fn part(kind: Kind, members: &[Member]) -> Part {
    let is_list = kind == Kind::List;
    let values = members.iter().map(|member| member.value.to_bytes());
    let made = if is_list {
        Change::Push {
            end: End::Right,
            values: values.collect(),
        }
    } else {
        let put = members
            .iter()
            .zip(values)
            .map(|(member, value)| MemberChange::put(member.name.clone(), value, Only::Always));
        let changes = put.collect();
        Change::Members { kind, changes }
    };
    let removed = members.iter().map(|member| {
        let name = if is_list { &member.id } else { &member.name };
        MemberChange::remove(name.clone(), Only::Unchanged(member.version))
    });
    let changes = removed.collect();
    Part {
        made,
        removed: vec![Change::Members { kind, changes }],
    }
}

/// Writes a value to another key, and removes it from its old key if that is given. Returns false if another client has
/// changed it, so that it must be read again.
async fn write(store: &Store, value: Value, to: &Key, from: Option<&Key>) -> Result<bool, Failure> {
    let is_text = |part: &Part| matches!(part.made, Change::Set { .. });
    let has_members = !value.parts.iter().any(is_text);
    for part in &value.parts {
        store.check_ahead(&part.made)?;
    }
    // These go with the first part that is written.
    let mut opening = value.conditions;
    if has_members {
        opening.push(Step::delete(to.clone()));
    }
    let mut has_begun = false;
    for (at, part) in value.parts.into_iter().enumerate() {
        let mut steps = if has_begun {
            Vec::new()
        } else {
            opening.clone()
        };
        let is_held = value.is_held && at == 0 || store.is_in_transaction();
        if let Some(from) = from.filter(|from| !is_held && store.are_together([to, from]))
            && let Some((removed, put)) = part.move_in_one_step()
        {
            steps.extend([Step::new(from.clone(), removed), Step::new(to.clone(), put)]);
            // Others may have taken all of a part.
            has_begun |= store.update(steps).await?.is_some();
            continue;
        }
        steps.push(Step::new(to.clone(), part.made).with_expiry(value.expiry));
        let mut removed = Vec::new();
        if let Some(from) = from {
            let changes = part.removed.into_iter();
            removed.extend(changes.map(|change| Step::new(from.clone(), change)));
            if store.are_together([to, from]) {
                steps.append(&mut removed);
            }
        }
        // First write, then remove: the value may exist twice for a moment, but is never lost.
        let is_written = store.update(steps).await?.is_some();
        if !is_written || (!removed.is_empty() && store.update(removed).await?.is_none()) {
            return Ok(false);
        }
        has_begun = true;
    }
    if let Some(from) = from.filter(|_| has_members && has_begun) {
        // Listings would still return it. The command itself has succeeded, so errors are ignored.
        let _ = store.update(Step::delete_emptied(from)).await;
    }
    Ok(has_begun)
}

/// Renames a key, to a name that may be taken (`Always`) or must be free (`Absent`). Returns false if it is not free. A
/// collection of more than 5,000 members or 47 MiB moves part by part.
async fn move_to(call: &Call, only: Only) -> Result<bool, Failure> {
    let (from, to) = (call.words.key(1)?, call.words.key(2)?);
    let may_replace = only == Only::Always;
    let are_together = call.store.are_together([&from, &to]);
    if !may_replace && !are_together {
        return Err(Failure::CROSS_SLOT);
    }
    let (until, mut tries) = (call.store.patience(), 0);
    loop {
        tries += 1;
        let holds = are_together && tries <= RENAME_TRIES;
        let value = read(&call.store, &from, (&to, only), holds).await;
        let value = match value {
            Ok(Some(value)) => value,
            Err(failure) if failure != Failure::WRONG_TYPE => return Err(failure),
            // A transaction begins again as a whole.
            value if call.store.is_in_transaction() => value?.ok_or(Failure::NO_SUCH_KEY)?,
            // Another client may have replaced it while it was read.
            _ => {
                let patience = call.store.begin_again(until);
                call.store.head(&from).await?.ok_or(Failure::NO_SUCH_KEY)?;
                patience?;
                continue;
            }
        };
        if from == to {
            return Ok(may_replace);
        }
        if !may_replace && call.store.head(&to).await?.is_some() {
            return Ok(false);
        }
        if write(&call.store, value, &to, Some(&from)).await? {
            return Ok(true);
        }
        match call.store.begin_again(until) {
            // Reading a large collection may use up the time before the try that other changes do not spoil.
            Err(_) if holds && !call.store.is_in_transaction() => tries = RENAME_TRIES,
            patience => patience?,
        }
    }
}

pub(crate) async fn rename(call: &Call) -> Answered {
    move_to(call, Only::Always).await?;
    Ok(Reply::OK)
}

pub(crate) async fn renamenx(call: &Call) -> Answered {
    let is_moved = move_to(call, Only::Absent).await?;
    Ok(Reply::flag(is_moved))
}

pub(crate) async fn copy(call: &Call) -> Answered {
    let (from, to) = (call.words.key(1)?, call.words.key(2)?);
    let (mut options, mut only, mut other) = (call.words.options(3), Only::Absent, None);
    while !options.is_over() {
        if options.take("REPLACE") {
            only = Only::Always;
        } else if options.take("DB") {
            other = Some(call.store.of_database(options.integer()?).await?);
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    let target = other.as_ref().unwrap_or(&call.store);
    if from == to && target.is_same_keyspace(&call.store) {
        return Err(Failure::known(
            "ERR source and destination objects are the same",
        ));
    }
    let Some(mut value) = read(&call.store, &from, (&to, only), false).await? else {
        return Ok(Reply::flag(false));
    };
    // In another keyspace it is a new value, for which nobody has set a time to live.
    if value.expiry == Expiry::Never && !target.is_same_keyspace(&call.store) {
        value.expiry = target.usual_expiry();
    }
    if only == Only::Absent && target.head(&to).await?.is_some() {
        return Ok(Reply::flag(false));
    }
    Ok(Reply::flag(write(target, value, &to, None).await?))
}
