//! Commands on sets.

use std::collections::BTreeSet;

use annulus_proto::model::Key;
use bytes::Bytes;
use futures::future::BoxFuture;

use super::samples;
use crate::arguments::{Arguments, pop_count, read_keys};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::shared_pops::{Popped, Which};
use crate::store::{Answer, Change, Kind, Member, MemberChange, Only, Start, Step, Store, at_once};

/// Number of members below which a set is small, if they fit one page.
const SMALL: usize = 1000;

fn put(name: Bytes) -> MemberChange {
    MemberChange::put(name, Bytes::new(), Only::Always)
}

pub(crate) async fn sadd(call: &Call) -> Answered {
    let key = call.words.key(1)?;
    let puts = call.words.rest(2).iter().cloned().map(put).collect();
    let added = call.store.change_members(&key, Kind::Set, puts).await?;
    let new = added.iter().filter(|answer| !answer.existed);
    Ok(Reply::count(new.count()))
}

async fn are_in(call: &Call) -> Result<Vec<Reply>, Failure> {
    let (key, names) = (call.words.key(1)?, call.words.rest(2));
    let found = call.store.members(&key, Kind::Set, names).await?;
    Ok(found
        .iter()
        .map(|found| Reply::flag(found.is_some()))
        .collect())
}

pub(crate) async fn sismember(call: &Call) -> Answered {
    let found = are_in(call).await?.pop();
    Ok(found.unwrap_or(Reply::flag(false)))
}

pub(crate) async fn smismember(call: &Call) -> Answered {
    Ok(Reply::List(are_in(call).await?))
}

fn names_of(members: impl IntoIterator<Item = Member>) -> Vec<Bytes> {
    members.into_iter().map(|member| member.name).collect()
}

fn reply(names: impl IntoIterator<Item = Bytes>) -> Reply {
    Reply::Set(names.into_iter().map(Reply::Bytes).collect())
}

pub(crate) async fn smembers(call: &Call) -> Answered {
    let members = call.store.all(&call.words.key(1)?, Kind::Set).await?;
    Ok(reply(names_of(members)))
}

/// How several sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Combined {
    Union,
    Intersection,
    /// The members of the first set that are in none of the others.
    Difference,
}

fn combine(combined: Combined, sets: Vec<Vec<Bytes>>) -> BTreeSet<Bytes> {
    let mut sets = sets.into_iter().map(BTreeSet::from_iter);
    let first = sets.next().unwrap_or_default();
    sets.fold(first, |mut all: BTreeSet<Bytes>, set| {
        match combined {
            Combined::Union => all.extend(set),
            Combined::Intersection => all.retain(|name| set.contains(name)),
            Combined::Difference => {
                for name in &set {
                    all.remove(name);
                }
            }
        }
        all
    })
}

/// Reads and combines sets. If the result is part of a small one, its members are looked up in the large ones.
async fn combine_keys(
    call: &Call,
    combined: Combined,
    keys: &[Key],
) -> Result<BTreeSet<Bytes>, Failure> {
    let store = &call.store;
    let begun = keys.iter().map(|key| async move {
        let mut rest = store.pages(key, Kind::Set, Start::default());
        Ok((names_of(rest.next(SMALL).await?.unwrap_or_default()), rest))
    });
    let begun = at_once(begun).await?;
    // Sets that hold every member of the result.
    let covering = match combined {
        Combined::Union => 0,
        Combined::Intersection => keys.len(),
        Combined::Difference => 1,
    };
    let small = begun
        .iter()
        .take(covering)
        .filter(|(_, rest)| rest.is_over());
    let candidates = &small
        .map(|(names, _)| names)
        .min_by_key(|names| names.len())
        .cloned();
    let reads = begun
        .into_iter()
        .zip(keys)
        .map(|((mut names, mut rest), key)| async move {
            if let Some(candidates) = candidates
                && !rest.is_over()
            {
                let found = store.members(key, Kind::Set, candidates).await?;
                return Ok(names_of(found.into_iter().flatten()));
            }
            names.extend(names_of(rest.take(usize::MAX).await?));
            Ok(names)
        });
    Ok(combine(combined, at_once(reads).await?))
}

/// `SUNION|SINTER|SDIFF key [key ...]`.
pub(crate) async fn show(call: &Call, combined: Combined) -> Answered {
    let keys = call.words.keys(1)?;
    Ok(reply(combine_keys(call, combined, &keys).await?))
}

/// Parses `numkeys key [key ...] [LIMIT limit]`. Returns the keys, and the most members to count.
pub(super) fn counted_keys(words: &Arguments) -> Result<(Vec<Key>, usize), Failure> {
    let count = numbers::count(&words.bytes(1)).filter(|count| *count > 0);
    let count = count.ok_or(Failure::known("ERR numkeys should be greater than 0"))?;
    let keys = words.rest(2).get(..count).ok_or(Failure::known(
        "ERR Number of keys can't be greater than number of args",
    ))?;
    let (keys, mut options) = (read_keys(keys)?, words.options(2 + count));
    let mut limit = 0;
    while options.take("LIMIT") {
        let number = numbers::count(&options.value()?);
        limit = number.ok_or(Failure::known("ERR LIMIT can't be negative"))?;
    }
    options.end()?;
    Ok((keys, if limit == 0 { usize::MAX } else { limit }))
}

pub(crate) async fn sintercard(call: &Call) -> Answered {
    let (keys, limit) = counted_keys(&call.words)?;
    let common = combine_keys(call, Combined::Intersection, &keys).await?;
    Ok(Reply::count(common.len().min(limit)))
}

/// `SUNIONSTORE|SINTERSTORE|SDIFFSTORE destination key [key ...]`.
pub(crate) async fn keep(call: &Call, combined: Combined) -> Answered {
    let (key, keys) = (call.words.key(1)?, call.words.keys(2)?);
    let make = || async {
        let names = combine_keys(call, combined, &keys).await?;
        Ok(names.into_iter().map(put).collect())
    };
    let count = call.store.replace((&key, Kind::Set), &keys, make).await?;
    Ok(Reply::count(count))
}

/// Both sets change atomically if they are in the same slot; otherwise the member is in both for a moment.
pub(crate) async fn smove(call: &Call) -> Answered {
    let (from, to, name) = (call.words.key(1)?, call.words.key(2)?, call.words.bytes(3));
    let (store, names) = (&call.store, call.words.rest(3));
    let found = store.members(&from, Kind::Set, names).await?;
    let is_there = found.iter().any(Option::is_some);
    if !is_there && store.head(&from).await?.is_none() {
        return Ok(Reply::flag(false)); // whatever type the other key has
    }
    store.members(&to, Kind::Set, names).await?; // fails if it has another type
    if !is_there || from == to {
        return Ok(Reply::flag(is_there));
    }
    let step = |key: &Key, change| {
        let (kind, changes) = (Kind::Set, vec![change]);
        Step::new(key.clone(), Change::Members { kind, changes })
    };
    let added = step(&to, put(name.clone()));
    let removed = step(&from, MemberChange::remove(name.clone(), Only::Always));
    let existed = |answer: Option<Answer>| {
        answer.is_some_and(|answer| answer.members.iter().any(|member| member.existed))
    };
    if !store.are_together([&from, &to]) {
        // If another client has moved it first, it stays: that client may have moved it to the same set.
        store.update(vec![added]).await?;
        let removed = store.update(vec![removed]).await?;
        return Ok(Reply::flag(existed(removed.unwrap_or_default().pop())));
    }
    let answers = store.update(vec![added, removed]).await?;
    let mut answers = answers.unwrap_or_default();
    let (was_there, was_taken) = (existed(answers.pop()), existed(answers.pop()));
    if !was_there && !was_taken {
        // Another client has removed the member first, and this update alone has put it into the other set.
        let undone = vec![MemberChange::remove(name, Only::Always)];
        store.change_members(&to, Kind::Set, undone).await?;
    }
    Ok(Reply::flag(was_there))
}

pub(crate) async fn srandmember(call: &Call) -> Answered {
    samples::random(call, Kind::Set, None, Reply::Bytes).await
}

/// Only the client that removes a member gets it; others get another one.
pub(crate) async fn spop(call: &Call) -> Answered {
    let key = call.words.key(1)?;
    let (count, is_list) = pop_count(&call.words)?;
    let (store, random) = (&call.store, Which::Random);
    let take = |count| -> BoxFuture<'_, _> { Box::pin(pop(store, &key, count)) };
    let popped = store.pop_together(&key, random, count, &take);
    let popped: Vec<Bytes> = popped.await?.into_iter().map(|(name, _)| name).collect();
    Ok(if is_list {
        reply(popped)
    } else {
        Reply::found(popped.into_iter().next())
    })
}

/// Pops up to `count` random members. In a transaction, all are popped by its update, as from lists.
async fn pop(store: &Store, key: &Key, count: usize) -> Result<Popped, Failure> {
    let until = store.patience();
    let mut popped = Vec::new();
    while popped.len() < count && !store.is_after_transaction() {
        let missing = count - popped.len();
        let was_all = match take_some(store, key, missing).await {
            Ok(None) => break,
            Ok(Some((taken, found))) => {
                popped.extend(taken.iter().map(|name| (Bytes::copy_from_slice(name), 0.0)));
                found < missing
            }
            // Members that were already removed belong to the client, even if a later request fails.
            Err(_) if !popped.is_empty() => break,
            Err(failure) => return Err(failure),
        };
        store.keep_only_popped(&popped);
        if popped.is_empty() {
            store.check_patience(until)?;
        } else if was_all {
            break; // newer members stay, or a set that is filled all the time would keep the command going
        }
    }
    Ok(popped)
}

/// Removes random members. Returns those that no other client removed first, and how many were found; `None` if the
/// set is empty.
async fn take_some(
    store: &Store,
    key: &Key,
    count: usize,
) -> Result<Option<(Vec<Bytes>, usize)>, Failure> {
    let members = samples::some(store, key, Kind::Set, count).await?;
    if members.is_empty() {
        return Ok(None);
    }
    let names = names_of(members);
    let removals = names
        .iter()
        .map(|name| MemberChange::remove(name.clone(), Only::Present));
    let removed = store.pop_members(key, Kind::Set, removals.collect());
    let taken = names.iter().zip(removed.await?);
    let taken = taken.filter(|(_, answer)| answer.existed);
    let taken = taken.map(|(name, _)| name.clone()).collect();
    Ok(Some((taken, names.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_combined_from_the_first_on() {
        let set = |names: &'static str| {
            let names = names.chars().map(|name| name.to_string().into());
            names.collect::<Vec<Bytes>>()
        };
        for (combined, expected) in [
            (Combined::Union, "abcd"),
            (Combined::Intersection, "b"),
            (Combined::Difference, "a"),
        ] {
            let found = combine(combined, vec![set("ab"), set("bc"), set("bd")]);
            assert_eq!(found, BTreeSet::from_iter(set(expected)), "{combined:?}");
        }
        assert_eq!(combine(Combined::Union, vec![]), BTreeSet::new());
    }

    /// With one pass for each key, this would take 2 × 10¹¹ steps, and the run of the tests would time out.
    #[test]
    fn a_difference_does_not_pass_its_first_set_once_for_each_key() {
        let mut sets = vec![Vec::new(); 2_000_000];
        sets[0].extend((0..100_000).map(|at| Bytes::from(format!("{at:05}"))));
        assert_eq!(combine(Combined::Difference, sets).len(), 100_000);
    }
}
