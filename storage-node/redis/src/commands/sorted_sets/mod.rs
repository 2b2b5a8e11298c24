//! Commands on sorted sets. Members are not stored in the order of their scores, so commands for positions or ranges
//! read the whole set.

pub(crate) mod combined;
mod ranges;

use std::cmp::Ordering;

use annulus_proto::model::Key;
use bytes::Bytes;
use futures::future::BoxFuture;

pub(crate) use self::ranges::{Bounds, Order};
use self::ranges::{By, Range, Scored};
use super::samples;
use crate::arguments::{Options, pop_count};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::shared_pops::{Popped, Which};
use crate::store::{Change, Kind, Member, MemberAnswer, MemberChange, Only, Store};

/// Returns a score in the form in which it is stored.
fn text(score: f64) -> Bytes {
    numbers::write_float(score).into()
}

fn score(text: &[u8]) -> f64 {
    numbers::float(text).unwrap_or_default()
}

/// Reads all members in ascending order of their scores; those with equal scores by name.
async fn read(store: &Store, key: &Key) -> Result<Vec<Scored>, Failure> {
    let members = store.all(key, Kind::SortedSet).await?.into_iter();
    let mut set: Vec<Scored> = members
        .map(|member: Member| Scored {
            score: score(&member.value.to_bytes()),
            version: member.version,
            name: member.name,
        })
        .collect();
    set.sort_by(|one, other| {
        let order = one.score.total_cmp(&other.score);
        order.then_with(|| one.name.cmp(&other.name))
    });
    Ok(set)
}

fn reply(found: Vec<Scored>, with_scores: bool) -> Reply {
    let found = found.into_iter();
    if with_scores {
        let pairs = found.map(|it| (Reply::Bytes(it.name), Reply::Float(it.score)));
        return Reply::Pairs(pairs.collect());
    }
    Reply::list(found.map(|it| it.name))
}

/// Options of `ZADD` between the key and the scores.
#[derive(Debug, Default, Clone, Copy)]
struct AddOptions {
    /// Only members that exist (`XX`, true), or that do not (`NX`, false).
    are_there: Option<bool>,
    /// Only if the new score is greater than the old one (`GT`), or less (`LT`).
    order: Option<Ordering>,
    counts_changed: bool,
    adds: bool,
}

impl AddOptions {
    fn read(options: &mut Options<'_>) -> Result<Self, Failure> {
        let [nx, xx, gt, lt, ch, incr] = options.take_flags(["NX", "XX", "GT", "LT", "CH", "INCR"]);
        if nx && xx {
            return Err(Failure::known(
                "ERR XX and NX options at the same time are not compatible",
            ));
        }
        if (gt && lt) || (nx && (gt || lt)) {
            return Err(Failure::known(
                "ERR GT, LT, and/or NX options at the same time are not compatible",
            ));
        }
        Ok(Self {
            are_there: (nx || xx).then_some(xx),
            order: gt
                .then_some(Ordering::Greater)
                .or(lt.then_some(Ordering::Less)),
            counts_changed: ch,
            adds: incr,
        })
    }

    fn only(self) -> Only {
        match self.are_there {
            None => Only::Always,
            Some(false) => Only::Absent,
            Some(true) => Only::Present,
        }
    }

    /// Returns a member's new score; `None` if it does not change.
    fn next(self, old: Option<f64>, given: f64) -> Result<Option<f64>, Failure> {
        let sum = old.unwrap_or(0.0) + given;
        let new = if self.adds { sum } else { given };
        if new.is_nan() {
            return Err(Failure::known("ERR resulting score is not a number (NaN)"));
        }
        let is_wanted = self.are_there.is_none_or(|wanted| wanted == old.is_some());
        let fits = |old: f64| self.order.is_none_or(|order| new.total_cmp(&old) == order);
        Ok((is_wanted && old.is_none_or(fits)).then_some(new))
    }
}

/// Changes one member whose new score depends on its old one. Returns the old and the new score.
async fn add_one(
    call: &Call,
    key: &Key,
    options: AddOptions,
    (name, given): (&Bytes, f64),
) -> Result<(Option<f64>, Option<f64>), Failure> {
    let member = (Kind::SortedSet, name);
    let added = call.store.rewrite_member(key, member, |old| {
        let old = old.map(|old| score(old));
        let new = options.next(old, given)?;
        Ok((new.map(text), (old, new)))
    });
    added.await
}

/// `ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]`.
pub(crate) async fn zadd(call: &Call) -> Answered {
    let (key, mut words) = (call.words.key(1)?, call.words.options(2));
    let options = AddOptions::read(&mut words)?;
    let mut members = Vec::new();
    while !words.is_over() {
        let given = numbers::float(&words.value()?).ok_or(Failure::NOT_A_FLOAT)?;
        members.push((words.value()?, given));
    }
    if options.adds {
        let [(name, given)] = &members[..] else {
            return Err(Failure::known(
                "ERR INCR option supports a single increment-element pair",
            ));
        };
        let (_, new) = add_one(call, &key, options, (name, *given)).await?;
        return Ok(new.map_or(Reply::Null, Reply::Float));
    }
    if members.is_empty() {
        return Err(Failure::SYNTAX);
    }
    let scores = if options.order.is_some() {
        call.store.check_ahead(&Change::Members {
            kind: Kind::SortedSet,
            changes: puts(&members, options),
        })?;
        let mut scores = Vec::new();
        for (name, given) in &members {
            scores.push(add_one(call, &key, options, (name, *given)).await?);
        }
        scores
    } else {
        add_all(call, &key, options, &members).await?
    };
    let counts = |(old, new): &&(Option<f64>, Option<f64>)| match (old, new) {
        (None, Some(_)) => true,
        (Some(_), Some(_)) => options.counts_changed && old != new,
        (_, None) => false,
    };
    Ok(Reply::count(scores.iter().filter(counts).count()))
}

fn puts(members: &[(Bytes, f64)], options: AddOptions) -> Vec<MemberChange> {
    let put = |(name, given): &(Bytes, f64)| {
        MemberChange::put(name.clone(), text(*given), options.only())
    };
    members.iter().map(put).collect()
}

/// Changes all members in one request. Returns the old and the new score of each.
async fn add_all(
    call: &Call,
    key: &Key,
    options: AddOptions,
    members: &[(Bytes, f64)],
) -> Result<Vec<(Option<f64>, Option<f64>)>, Failure> {
    let answers = call
        .store
        .change_members(key, Kind::SortedSet, puts(members, options));
    let answers = answers.await?;
    let scores = answers.iter().zip(members).map(|(answer, (_, given))| {
        let old = answer.value.as_ref().filter(|_| answer.existed);
        let old = old.map(|old| score(&old.to_bytes()));
        (old, answer.done.then_some(*given))
    });
    Ok(scores.collect())
}

pub(crate) async fn zincrby(call: &Call) -> Answered {
    let (key, given, name) = (
        call.words.key(1)?,
        call.words.float(2)?,
        call.words.bytes(3),
    );
    let adds = AddOptions {
        adds: true,
        ..AddOptions::default()
    };
    let (_, new) = add_one(call, &key, adds, (&name, given)).await?;
    Ok(new.map_or(Reply::Null, Reply::Float))
}

async fn scores(call: &Call) -> Result<Vec<Reply>, Failure> {
    let (key, names) = (call.words.key(1)?, call.words.rest(2));
    let found = call.store.members(&key, Kind::SortedSet, names).await?;
    let found = found.into_iter().map(|found| {
        let score = found.map(|member| score(&member.value.to_bytes()));
        score.map_or(Reply::Null, Reply::Float)
    });
    Ok(found.collect())
}

pub(crate) async fn zscore(call: &Call) -> Answered {
    Ok(scores(call).await?.pop().unwrap_or(Reply::Null))
}

pub(crate) async fn zmscore(call: &Call) -> Answered {
    Ok(Reply::List(scores(call).await?))
}

/// `ZCOUNT|ZLEXCOUNT key min max`.
pub(crate) async fn count(call: &Call, bounds: Bounds) -> Answered {
    let by = By::read(&call.words, 2, bounds, Order::Ascending)?;
    let set = read(&call.store, &call.words.key(1)?).await?;
    Ok(Reply::count(by.places(&set).len()))
}

async fn show(call: &Call, range: Range) -> Answered {
    let set = read(&call.store, &call.words.key(1)?).await?;
    Ok(reply(range.take(set), range.with_scores))
}

pub(crate) async fn zrange(call: &Call) -> Answered {
    show(call, Range::read(&call.words, 2)?).await
}

/// `ZREVRANGE`, `ZRANGEBYSCORE` and the other older commands, whose kind of range is in their name.
pub(crate) async fn older_range(call: &Call, bounds: Bounds, order: Order) -> Answered {
    show(call, Range::read_older(&call.words, bounds, order)?).await
}

/// `ZRANK|ZREVRANK key member`.
pub(crate) async fn rank(call: &Call, order: Order) -> Answered {
    let (key, name) = (call.words.key(1)?, call.words.bytes(2));
    let set = read(&call.store, &key).await?;
    let place = set.iter().position(|member| member.name == name);
    let place = place.map(|at| match order {
        Order::Ascending => at,
        Order::Descending => set.len() - 1 - at,
    });
    Ok(place.map_or(Reply::Null, Reply::count))
}

/// Returns the changes that remove members which were read, unless others have changed or removed them.
fn removals(members: &[Scored]) -> Vec<MemberChange> {
    let removal = |it: &Scored| MemberChange::remove(it.name.clone(), Only::Unchanged(it.version));
    members.iter().map(removal).collect()
}

/// Returns the members that their [`removals`] have removed.
fn those_removed(members: Vec<Scored>, answers: Vec<MemberAnswer>) -> Vec<Scored> {
    let removed = members.into_iter().zip(answers);
    let removed = removed.filter(|(_, answer)| answer.existed && answer.done);
    removed.map(|(member, _)| member).collect()
}

/// Pops up to `most` members with the lowest scores, or the highest ones.
pub(super) async fn take(
    store: &Store,
    key: &Key,
    which: Which,
    most: usize,
) -> Result<Popped, Failure> {
    let take = |most| -> BoxFuture<'_, _> { Box::pin(take_alone(store, key, which, most)) };
    store.pop_together(key, which, most, &take).await
}

/// Pops members without regard to other clients of this node. If others removed them first, the next ones are popped.
async fn take_alone(
    store: &Store,
    key: &Key,
    which: Which,
    most: usize,
) -> Result<Popped, Failure> {
    let until = store.patience();
    loop {
        let mut set = read(store, key).await?;
        if which == Which::Highest {
            set.reverse();
        }
        set.truncate(most);
        let wanted = set.len();
        let answers = store
            .pop_members(key, Kind::SortedSet, removals(&set))
            .await?;
        let taken = those_removed(set, answers);
        if wanted == 0 || !taken.is_empty() {
            let taken = taken.into_iter();
            return Ok(taken
                .map(|it| (Bytes::copy_from_slice(&it.name), it.score))
                .collect());
        }
        store.begin_again(until)?;
    }
}

/// `ZPOPMIN|ZPOPMAX key [count]`.
pub(crate) async fn pop(call: &Call, which: Which) -> Answered {
    let (count, is_list) = pop_count(&call.words)?;
    let taken = take(&call.store, &call.words.key(1)?, which, count).await?;
    let taken = taken.into_iter();
    let pairs = taken.map(|(name, score)| (Reply::Bytes(name), Reply::Float(score)));
    Ok(if is_list {
        Reply::Pairs(pairs.collect())
    } else {
        Reply::List(pairs.flat_map(|(name, score)| [name, score]).collect())
    })
}

/// `ZREMRANGEBYRANK|ZREMRANGEBYSCORE|ZREMRANGEBYLEX key min max`.
pub(crate) async fn remove_range(call: &Call, bounds: Bounds) -> Answered {
    let by = By::read(&call.words, 2, bounds, Order::Ascending)?;
    let key = call.words.key(1)?;
    let (until, mut removed) = (call.store.patience(), 0);
    loop {
        let mut set = read(&call.store, &key).await?;
        let places = by.places(&set);
        let wanted = places.len();
        let members: Vec<Scored> = set.drain(places).collect();
        let answers = call
            .store
            .change_members(&key, Kind::SortedSet, removals(&members));
        let done = those_removed(members, answers.await?).len();
        removed += done;
        // A member that another client has changed meanwhile may still be in the range. Ranks have shifted by now.
        let is_over = done == wanted || matches!(by, By::Place(..));
        if is_over || call.store.begin_again(until).is_err() {
            return Ok(Reply::count(removed));
        }
    }
}

pub(crate) async fn zrandmember(call: &Call) -> Answered {
    let shown = |text: Bytes| Reply::Float(score(&text));
    samples::random(call, Kind::SortedSet, Some("WITHSCORES"), shown).await
}

/// `ZRANGESTORE destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]`.
pub(crate) async fn zrangestore(call: &Call) -> Answered {
    let (to, from) = (call.words.key(1)?, call.words.key(2)?);
    let range = Range::read(&call.words, 3)?;
    if range.with_scores {
        return Err(Failure::SYNTAX);
    }
    let make = || async {
        let found = range.take(read(&call.store, &from).await?).into_iter();
        Ok(found
            .map(|member| put_scored((member.name, member.score)))
            .collect())
    };
    let (place, sources) = ((&to, Kind::SortedSet), std::slice::from_ref(&from));
    Ok(Reply::count(
        call.store.replace(place, sources, make).await?,
    ))
}

fn put_scored((name, score): (Bytes, f64)) -> MemberChange {
    MemberChange::put(name, text(score), Only::Always)
}
