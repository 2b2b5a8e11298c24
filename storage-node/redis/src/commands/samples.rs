//! Random members of a collection.
//!
//! Members are stored in an order that is unrelated to their names. A small collection is read completely, so each
//! member is equally likely; of a large one, the members after a random position are read.

use std::collections::HashSet;

use annulus_proto::model::Key;
use bytes::Bytes;

use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::reply::Reply;
use crate::store::{Kind, MOST_AT_ONCE, Member, Start, Store};

/// Number of members that are read even if fewer are wanted.
const FEW: usize = 128;

/// Most members in one answer, even if each may occur several times.
const MOST: usize = 1_000_000;

/// Bytes that each drawn member takes in addition to its name and value.
const DRAWN_BYTES: usize = 128;

/// Returns up to `count` different random members, in random order.
pub(super) async fn some(
    store: &Store,
    key: &Key,
    kind: Kind,
    count: usize,
) -> Result<Vec<Member>, Failure> {
    let mut members = if count >= MOST_AT_ONCE && count >= store.length_about(key, kind).await? {
        store.all(key, kind).await?
    } else {
        near_random(store, (key, kind), count, count.max(FEW)).await?
    };
    shuffle(store, &mut members);
    members.truncate(count);
    Ok(members)
}

/// Reads up to `limit` members from a random position on; fewer than `least` only if there are no more.
async fn near_random(
    store: &Store,
    (key, kind): (&Key, Kind),
    least: usize,
    limit: usize,
) -> Result<Vec<Member>, Failure> {
    let mut pages = store.pages(key, kind, Start::default());
    let mut members = pages.next(limit).await?.unwrap_or_default();
    if !pages.is_over() {
        let [first, second] = [(); 2].map(|()| store.door.randomness.u64().to_be_bytes());
        let random = Start {
            after: Some([first, second].concat().into()),
            backwards: false,
        };
        let mut rest = store.pages(key, kind, random);
        let mut behind = rest.next(limit).await?.unwrap_or_default();
        behind.extend(rest.take(least.saturating_sub(behind.len())).await?);
        // The order is circular: after the last members come the first ones.
        let missing = least.saturating_sub(behind.len() + members.len());
        members.extend(pages.take(missing).await?);
        let known: HashSet<Bytes> = behind.iter().map(|member| member.id.clone()).collect();
        members.retain(|member| !known.contains(&member.id));
        members.truncate(limit.saturating_sub(behind.len()));
        members.extend(behind);
    }
    Ok(members)
}

fn shuffle<T>(store: &Store, items: &mut [T]) {
    for last in (1..items.len()).rev() {
        items.swap(last, below(store, last + 1));
    }
}

/// Returns a random number below `end`.
fn below(store: &Store, end: usize) -> usize {
    let random = store.door.randomness.u64() % end as u64;
    usize::try_from(random).expect("it is smaller than a number of things in memory")
}

/// Returns random members for `SRANDMEMBER`, `HRANDFIELD` and `ZRANDMEMBER` with a count, each with its value if
/// `with_values`. If the count is negative, members may occur more than once.
async fn counted(
    store: &Store,
    (key, kind): (&Key, Kind),
    count: i64,
    with_values: bool,
) -> Result<Vec<(Bytes, Bytes)>, Failure> {
    let shown = |member: &Member| {
        let value = with_values.then(|| member.value.to_bytes());
        (member.name.clone(), value.unwrap_or_default())
    };
    let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count >= 0 {
        let some = some(store, key, kind, wanted).await?;
        return Ok(some.iter().map(shown).collect());
    }
    if wanted > MOST {
        return Err(Failure::known("ERR value is out of range"));
    }
    let members = near_random(store, (key, kind), 1, MOST_AT_ONCE).await?;
    if members.is_empty() {
        return Ok(Vec::new());
    }
    store.reserve(wanted * DRAWN_BYTES)?;
    let drawn = (0..wanted).map(|_| shown(&members[below(store, members.len())]));
    let drawn: Vec<(Bytes, Bytes)> = drawn.collect();
    // A member was read once, but the answer has it as often as it was drawn.
    let bytes = drawn.iter().map(|(name, value)| name.len() + value.len());
    store.reserve(bytes.sum())?;
    Ok(drawn)
}

/// Returns one random member, or as many as the count says, with their values if the last word asks for them.
pub(super) async fn random(
    call: &Call,
    kind: Kind,
    with_values: Option<&str>,
    value: fn(Bytes) -> Reply,
) -> Answered {
    let key = call.words.key(1)?;
    if call.words.len() == 2 {
        let found = some(&call.store, &key, kind, 1).await?.pop();
        return Ok(Reply::found(found.map(|member| member.name)));
    }
    let count = call.words.integer(2)?;
    let mut options = call.words.options(3);
    let shows_values = with_values.is_some_and(|word| options.take(word));
    options.end()?;
    let drawn = counted(&call.store, (&key, kind), count, shows_values);
    let drawn = drawn.await?.into_iter();
    if !shows_values {
        return Ok(Reply::list(drawn.map(|(name, _)| name)));
    }
    let pairs = drawn.map(|(name, it)| (Reply::Bytes(name), value(it)));
    Ok(Reply::Pairs(pairs.collect()))
}
