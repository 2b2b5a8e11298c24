//! Commands that are the same for several kinds of collections.

use crate::call::Call;
use crate::failure::Answered;
use crate::reply::Reply;
use crate::store::{Kind, MemberChange, Only};

/// `HLEN|LLEN|SCARD|ZCARD key`.
pub(crate) async fn count(call: &Call, kind: Kind) -> Answered {
    let key = call.words.key(1)?;
    Ok(Reply::count(call.store.length_about(&key, kind).await?))
}

/// `HDEL|SREM|ZREM key member [member ...]`: returns how many of the members existed.
pub(crate) async fn remove(call: &Call, kind: Kind) -> Answered {
    let (key, names) = (call.words.key(1)?, call.words.rest(2).iter());
    let removals = names.map(|name| MemberChange::remove(name.clone(), Only::Always));
    let answers = call.store.change_members(&key, kind, removals.collect());
    let answers = answers.await?;
    Ok(Reply::count(answers.iter().filter(|it| it.existed).count()))
}
