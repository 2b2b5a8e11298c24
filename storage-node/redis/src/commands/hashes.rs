//! Commands on hashes, which map fields to values.

use bytes::Bytes;

use super::samples;
use super::strings::{add_float, sum_reply};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::reply::Reply;
use crate::store::{Kind, Member, MemberAnswer, MemberChange, MemberWrite, Only, Scalar, Start};

/// Reads alternating fields and values.
fn puts(call: &Call) -> Result<Vec<MemberChange>, Failure> {
    let put = |[field, value]: [_; 2]| MemberChange::put(field, value, Only::Always);
    Ok(call.words.pairs(2)?.iter().cloned().map(put).collect())
}

async fn change_one(
    call: &Call,
    to: MemberWrite,
    only: Only,
) -> Result<Option<MemberAnswer>, Failure> {
    let (key, name) = (call.words.key(1)?, call.words.bytes(2));
    let change = MemberChange { name, to, only };
    let answers = call.store.change_members(&key, Kind::Map, vec![change]);
    Ok(answers.await?.into_iter().next())
}

pub(crate) async fn hset(call: &Call) -> Answered {
    let (key, puts) = (call.words.key(1)?, puts(call)?);
    let answers = call.store.change_members(&key, Kind::Map, puts).await?;
    let new = answers.iter().filter(|answer| !answer.existed);
    Ok(Reply::count(new.count()))
}

pub(crate) async fn hmset(call: &Call) -> Answered {
    let (key, puts) = (call.words.key(1)?, puts(call)?);
    call.store.change_members(&key, Kind::Map, puts).await?;
    Ok(Reply::OK)
}

pub(crate) async fn hsetnx(call: &Call) -> Answered {
    let put = MemberWrite::Put(Scalar::Text(call.words.bytes(3)));
    let answer = change_one(call, put, Only::Absent).await?;
    Ok(Reply::flag(answer.is_some_and(|answer| answer.done)))
}

async fn field(call: &Call) -> Result<Option<Bytes>, Failure> {
    let (key, name) = (call.words.key(1)?, call.words.bytes(2));
    let found = call.store.members(&key, Kind::Map, &[name]).await?;
    let found = found.into_iter().next().flatten();
    Ok(found.map(|member| member.value.to_bytes()))
}

pub(crate) async fn hget(call: &Call) -> Answered {
    Ok(Reply::found(field(call).await?))
}

pub(crate) async fn hexists(call: &Call) -> Answered {
    Ok(Reply::flag(field(call).await?.is_some()))
}

pub(crate) async fn hstrlen(call: &Call) -> Answered {
    Ok(Reply::count(
        field(call).await?.map_or(0, |value| value.len()),
    ))
}

pub(crate) async fn hmget(call: &Call) -> Answered {
    let (key, names) = (call.words.key(1)?, call.words.rest(2));
    let found = call.store.members(&key, Kind::Map, names).await?;
    let values = found.into_iter().map(|found| {
        let value = found.map(|member| member.value.to_bytes());
        Reply::found(value)
    });
    Ok(Reply::List(values.collect()))
}

async fn all(call: &Call) -> Result<Vec<Member>, Failure> {
    call.store.all(&call.words.key(1)?, Kind::Map).await
}

pub(crate) async fn hgetall(call: &Call) -> Answered {
    let pairs = all(call).await?.into_iter().map(|member| {
        let value = member.value.to_bytes();
        (Reply::Bytes(member.name), Reply::Bytes(value))
    });
    Ok(Reply::Map(pairs.collect()))
}

pub(crate) async fn hkeys(call: &Call) -> Answered {
    let (key, mut names, mut bytes) = (call.words.key(1)?, Vec::new(), 0);
    let mut pages = call.store.pages(&key, Kind::Map, Start::default());
    while let Some(page) = pages.next(usize::MAX).await? {
        for member in page {
            bytes += member.name.len();
            names.push(Bytes::copy_from_slice(&member.name)); // it shares its memory with the value
        }
        call.store.keep_only(names.len(), bytes)?;
    }
    Ok(Reply::list(names))
}

pub(crate) async fn hvals(call: &Call) -> Answered {
    let values = all(call).await?;
    Ok(Reply::list(
        values.iter().map(|member| member.value.to_bytes()),
    ))
}

pub(crate) async fn hincrby(call: &Call) -> Answered {
    let add = MemberWrite::Add(call.words.integer(3)?);
    let sum = change_one(call, add, Only::Always).await?;
    sum_reply(sum.and_then(|answer| answer.value).as_ref())
}

pub(crate) async fn hincrbyfloat(call: &Call) -> Answered {
    let (key, name) = (call.words.key(1)?, call.words.bytes(2));
    let number = call.words.bytes(3);
    if !call.words.float(3)?.is_finite() {
        return Err(Failure::known("ERR value is NaN or Infinity"));
    }
    let field = (Kind::Map, &name);
    let added = call
        .store
        .rewrite_member(&key, field, |old| add_float(old, &number));
    added.await
}

/// `HRANDFIELD key [count [WITHVALUES]]`.
pub(crate) async fn hrandfield(call: &Call) -> Answered {
    samples::random(call, Kind::Map, Some("WITHVALUES"), Reply::Bytes).await
}
