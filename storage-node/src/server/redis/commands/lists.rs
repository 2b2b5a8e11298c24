//! Commands on lists. Elements are found by reading pages from the nearer end, so access deep inside a long list is
//! slow.

use annulus_proto::model::Key;
use bytes::Bytes;

use super::strings::part;
use crate::server::redis::call::Call;
use crate::server::redis::failure::{Answered, Failure};
use crate::server::redis::reply::Reply;
use crate::server::redis::store::{
    Change, End, Expiry, Kind, Member, MemberChange, Only, Start, Step, Store,
};

/// Most elements that one command pops.
const MOST_TAKEN: usize = 1_000_000;

/// Approximate limit on the bytes of the elements that one command pops.
const MOST_TAKEN_BYTES: usize = 32 << 20;

/// Pushes a command's values. `condition` may refuse the first of them; then the answer is 0.
async fn push(call: &Call, end: End, mut condition: Option<Step>) -> Answered {
    let key = call.words.key(1)?;
    let mut parts = Vec::new();
    for values in call.words.rest(2).chunks(call.store.most_at_once()) {
        let values = values.to_vec();
        let part = Change::Push { end, values };
        call.store.check_ahead(&part)?;
        parts.push(part);
    }
    for part in parts {
        let mut steps = Vec::from_iter(condition.take());
        steps.push(Step::new(key.clone(), part));
        if call.store.update(steps).await?.is_none() {
            return Ok(Reply::count(0));
        }
    }
    length_after(&call.store, &key).await
}

/// Returns the length of a list that a command has added to. The key may have another type by now, but the command has
/// succeeded.
async fn length_after(store: &Store, key: &Key) -> Answered {
    match length_now(store, key).await {
        Err(failure) if failure == Failure::WRONG_TYPE => Ok(Reply::count(0)),
        length => length,
    }
}

async fn length_now(store: &Store, key: &Key) -> Answered {
    Ok(Reply::count(store.length_about(key, Kind::List).await?))
}

pub(crate) async fn lpush(call: &Call) -> Answered {
    push(call, End::Left, None).await
}

pub(crate) async fn rpush(call: &Call) -> Answered {
    push(call, End::Right, None).await
}

async fn push_to_some(call: &Call, end: End) -> Answered {
    let key = call.words.key(1)?;
    if call.store.length_about(&key, Kind::List).await? == 0 {
        return Ok(Reply::count(0));
    }
    push(call, end, call.store.only_if(&key, Only::Present)).await
}

pub(crate) async fn lpushx(call: &Call) -> Answered {
    push_to_some(call, End::Left).await
}

pub(crate) async fn rpushx(call: &Call) -> Answered {
    push_to_some(call, End::Right).await
}

/// Pops up to `most` elements from one end, fewer if they would take too much memory. `None` if there is no such list.
/// In a transaction, all are popped by its update: later ones would take what others have pushed since.
pub(super) async fn take(
    store: &Store,
    key: &Key,
    end: End,
    most: usize,
) -> Result<Option<Vec<Bytes>>, Failure> {
    if most == 0 {
        let length = store.length(key, Kind::List).await?;
        return Ok((length > 0).then(Vec::new));
    }
    let most = most.min(MOST_TAKEN);
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while taken.len() < most && bytes < MOST_TAKEN_BYTES && !store.is_after_transaction() {
        let missing = (most - taken.len()).min(store.most_at_once());
        let part = match take_part(store, key, end, missing).await {
            // Elements that were already popped belong to the client, even if a later request fails.
            Err(_) if !taken.is_empty() => break,
            part => part?,
        };
        if part.is_empty() {
            break; // a change may give fewer than there are
        }
        bytes += part.iter().map(Bytes::len).sum::<usize>();
        taken.extend(part);
    }
    Ok((!taken.is_empty()).then_some(taken))
}

/// Pops up to `most` elements in one update, fewer if they are large.
async fn take_part(store: &Store, key: &Key, end: End, most: usize) -> Result<Vec<Bytes>, Failure> {
    let pop = Change::Pop { end, most };
    let answer = store.change(key, pop, Expiry::Keep).await?;
    let elements = answer.into_iter().flat_map(|answer| answer.members);
    let values = elements.filter_map(|element| element.value);
    Ok(values.map(|value| value.to_bytes()).collect())
}

async fn pop(call: &Call, end: End) -> Answered {
    let key = call.words.key(1)?;
    let [count] = call.words.rest(2) else {
        if call.words.len() > 3 {
            let is_left = end == End::Left;
            return Err(Failure::argument_count(if is_left {
                "lpop"
            } else {
                "rpop"
            }));
        }
        let taken = take(&call.store, &key, end, 1).await?;
        return Ok(Reply::found(taken.and_then(|mut taken| taken.pop())));
    };
    let count = crate::server::redis::numbers::integer(count);
    let count = count.and_then(|count| usize::try_from(count).ok());
    let count = count.ok_or(Failure::known(
        "ERR value is out of range, must be positive",
    ))?;
    let taken = take(&call.store, &key, end, count).await?;
    Ok(taken.map_or(Reply::NullList, Reply::list))
}

pub(crate) async fn lpop(call: &Call) -> Answered {
    pop(call, End::Left).await
}

pub(crate) async fn rpop(call: &Call) -> Answered {
    pop(call, End::Right).await
}

pub(crate) async fn llen(call: &Call) -> Answered {
    length_now(&call.store, &call.words.key(1)?).await
}

/// Reads `wanted` elements from one end after skipping the first ones. Returns them in the list's order.
async fn from_end(
    store: &Store,
    key: &Key,
    backwards: bool,
    skipped: usize,
    wanted: usize,
) -> Result<Vec<Member>, Failure> {
    let (mut found, mut after, mut skipped) = (Vec::new(), None, skipped);
    while found.len() < wanted {
        let missing = wanted - found.len();
        let start = Start { after, backwards };
        let limit = skipped.saturating_add(missing);
        let page = store.page(key, Kind::List, start, limit).await?;
        let passed = skipped.min(page.members.len());
        skipped -= passed;
        found.extend(page.members.into_iter().skip(passed).take(missing));
        if found.is_empty() {
            store.drop_rooms(); // the answer has none of the skipped elements
        }
        Store::check_size(found.len())?;
        if page.next.is_none() {
            break;
        }
        after = page.next;
    }
    if backwards {
        found.reverse();
    }
    Ok(found)
}

/// Returns no elements, but fails if the key has another type.
async fn no_elements(store: &Store, key: &Key) -> Result<Vec<Member>, Failure> {
    from_end(store, key, false, 0, 1).await?;
    Ok(Vec::new())
}

/// Reads the elements from the first to the last position; negative ones count from the right end.
async fn elements(store: &Store, key: &Key, first: i64, last: i64) -> Result<Vec<Member>, Failure> {
    let count = |from: i64, to: i64| usize::try_from(to.saturating_sub(from)).ok();
    if first > last && (first < 0) == (last < 0) {
        return no_elements(store, key).await;
    }
    if first >= 0 && last >= 0 {
        let wanted = count(first, last).map_or(0, |count| count.saturating_add(1));
        let skipped = usize::try_from(first).unwrap_or(usize::MAX);
        return from_end(store, key, false, skipped, wanted).await;
    }
    if first < 0 && last < 0 {
        let wanted = count(first, last).map_or(0, |count| count.saturating_add(1));
        let skipped = count(last, -1).unwrap_or(usize::MAX);
        return from_end(store, key, true, skipped, wanted).await;
    }
    if last == -1 {
        // Reads everything up to the end, even if others push elements meanwhile.
        return from_end(store, key, false, size(first), usize::MAX).await;
    }
    let length = store.length(key, Kind::List).await?;
    match part(first, last, length) {
        Some(part) => from_end(store, key, false, part.start, part.len()).await,
        None => Ok(Vec::new()),
    }
}

pub(crate) async fn lrange(call: &Call) -> Answered {
    let (first, last) = (call.words.integer(2)?, call.words.integer(3)?);
    let found = elements(&call.store, &call.words.key(1)?, first, last).await?;
    Ok(Reply::list(
        found.iter().map(|found| found.value.to_bytes()),
    ))
}

pub(crate) async fn lindex(call: &Call) -> Answered {
    let at = call.words.integer(2)?;
    let found = elements(&call.store, &call.words.key(1)?, at, at).await?;
    Ok(Reply::found(
        found.first().map(|found| found.value.to_bytes()),
    ))
}

pub(crate) async fn lset(call: &Call) -> Answered {
    let (key, at, value) = (
        call.words.key(1)?,
        call.words.integer(2)?,
        call.words.bytes(3),
    );
    let found = elements(&call.store, &key, at, at).await?;
    let Some(found) = found.into_iter().next() else {
        let is_there = call.store.count(&key).await?.is_some();
        return Err(Failure::known(if is_there {
            "ERR index out of range"
        } else {
            "ERR no such key"
        }));
    };
    let change = MemberChange::put(found.id, value, Only::Present);
    let answers = call.store.change_members(&key, Kind::List, vec![change]);
    if answers.await?.iter().all(|answer| answer.done) {
        return Ok(Reply::OK);
    }
    Err(Failure::known("TRYAGAIN the element was taken meanwhile"))
}

/// Removes elements that were read, unless others have changed or removed them. Returns the number removed.
async fn remove(store: &Store, key: &Key, elements: Vec<Member>) -> Result<usize, Failure> {
    let removals = elements
        .into_iter()
        .map(|element| MemberChange::remove(element.id, Only::Unchanged(element.version)));
    let removed = store.change_members(key, Kind::List, removals.collect());
    let removed = removed.await?;
    let removed = removed
        .iter()
        .filter(|answer| answer.existed && answer.done);
    Ok(removed.count())
}

/// If others remove some of the elements first, the next equal ones are removed instead.
pub(crate) async fn lrem(call: &Call) -> Answered {
    let (key, count, value) = (
        call.words.key(1)?,
        call.words.integer(2)?,
        call.words.bytes(3),
    );
    let store = &call.store;
    let most = match count {
        0 => usize::MAX,
        count => usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX),
    };
    let (until, mut removed) = (store.patience(), 0);
    loop {
        let mut found = match store.all(&key, Kind::List).await {
            // The client must learn of the elements that were already removed.
            Err(_) if removed > 0 => return Ok(Reply::count(removed)),
            found => found?,
        };
        found.retain(|element| element.value.to_bytes() == value);
        if count < 0 {
            found.reverse();
        }
        found.truncate(most - removed);
        let wanted = found.len();
        let done = remove(store, &key, found).await?;
        store.drop_rooms(); // the answer has none of the elements
        removed += done;
        if done == wanted || count == 0 || store.check_patience(until).is_err() {
            return Ok(Reply::count(removed));
        }
    }
}

/// Elements that others push meanwhile are kept.
pub(crate) async fn ltrim(call: &Call) -> Answered {
    let (key, store) = (call.words.key(1)?, &call.store);
    let kept = (call.words.integer(2)?, call.words.integer(3)?);
    let outside = outside(store, &key, kept).await?;
    remove(store, &key, outside).await?;
    Ok(Reply::OK)
}

/// Reads the elements outside of a range of positions; negative ones count from the right end. Some elements may be
/// returned twice.
async fn outside(
    store: &Store,
    key: &Key,
    (first, last): (i64, i64),
) -> Result<Vec<Member>, Failure> {
    // How many elements to remove at the near end, and from which position on at the far side; each with the direction.
    let (near, far) = match (first >= 0, last >= 0) {
        (true, true) | (false, false) if first > last => ((false, 0), (false, 0)),
        (true, true) => ((false, first), (false, last.saturating_add(1))),
        (false, false) => ((true, -(last + 1)), (true, first.saturating_neg())),
        (true, false) if (first, last) == (0, -1) => return no_elements(store, key).await,
        (true, false) => {
            let mut outside = from_end(store, key, false, 0, size(first)).await?;
            outside.extend(from_end(store, key, true, 0, size(-(last + 1))).await?);
            return Ok(outside);
        }
        (false, true) => {
            let length = store.length(key, Kind::List).await?;
            let kept = part(first, last, length).unwrap_or(length..length);
            let mut outside = from_end(store, key, false, 0, kept.start).await?;
            outside.extend(from_end(store, key, true, 0, length - kept.end).await?);
            return Ok(outside);
        }
    };
    let mut outside = from_end(store, key, near.0, 0, size(near.1)).await?;
    outside.extend(from_end(store, key, far.0, size(far.1), usize::MAX).await?);
    Ok(outside)
}

fn size(number: i64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Fails if two lists can't be changed in one update, so that no element could be moved between them.
pub(super) fn check_together(store: &Store, from: &Key, to: &Key) -> Result<(), Failure> {
    if store.are_together([from, to]) {
        return Ok(());
    }
    Err(Failure::known(
        "CROSSSLOT an element can only be moved within a slot, so that it is never lost: give both lists the same {tag}, as in \
         {jobs}todo and {jobs}doing",
    ))
}

/// Moves an element from one end of a list to an end of another list, or of the same one. This is a single update, so
/// the element is always in one of them.
pub(super) async fn move_one(
    store: &Store,
    (from, off): (&Key, End),
    (to, onto): (&Key, End),
) -> Result<Option<Bytes>, Failure> {
    check_together(store, from, to)?;
    let step = |key: &Key, change| Step::new(key.clone(), change);
    let pop = Change::Pop { end: off, most: 1 };
    let push = Change::PushPopped { end: onto };
    let moved = store.update(vec![step(from, pop), step(to, push)]).await?;
    let taken = moved.into_iter().flatten().next();
    let taken = taken.and_then(|taken| taken.members.into_iter().next());
    Ok(taken.and_then(|taken| taken.value).map(|it| it.to_bytes()))
}

/// Parses `LEFT` or `RIGHT`.
pub(super) fn read_end(call: &Call, at: usize) -> Result<End, Failure> {
    if call.words.is(at, "LEFT") {
        Ok(End::Left)
    } else if call.words.is(at, "RIGHT") {
        Ok(End::Right)
    } else {
        Err(Failure::SYNTAX)
    }
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`.
pub(crate) async fn lmove(call: &Call) -> Answered {
    let (from, to) = (call.words.key(1)?, call.words.key(2)?);
    let (off, onto) = (read_end(call, 3)?, read_end(call, 4)?);
    let moved = move_one(&call.store, (&from, off), (&to, onto)).await?;
    Ok(Reply::found(moved))
}

/// `RPOPLPUSH source destination`.
pub(crate) async fn rpoplpush(call: &Call) -> Answered {
    let (from, to) = (call.words.key(1)?, call.words.key(2)?);
    let moved = move_one(&call.store, (&from, End::Right), (&to, End::Left)).await?;
    Ok(Reply::found(moved))
}

pub(crate) async fn linsert(call: &Call) -> Answered {
    let (key, pivot) = (call.words.key(1)?, call.words.bytes(3));
    let before = call.words.is(2, "BEFORE");
    if !before && !call.words.is(2, "AFTER") {
        return Err(Failure::SYNTAX);
    }
    let until = call.store.patience();
    loop {
        let found = call.store.all(&key, Kind::List).await?;
        if found.is_empty() {
            return Ok(Reply::Integer(0));
        }
        let is_pivot = |element: &Member| element.value.to_bytes() == pivot;
        let Some(beside) = found.into_iter().find(is_pivot) else {
            return Ok(Reply::Integer(-1));
        };
        let insert = Change::Insert {
            beside: beside.id,
            before,
            values: vec![call.words.bytes(4)],
        };
        let answer = call.store.change(&key, insert, Expiry::Keep).await?;
        // Nothing is inserted if another client has removed that element meanwhile.
        if answer.is_some_and(|answer| answer.members.iter().any(|member| member.done)) {
            return length_after(&call.store, &key).await;
        }
        call.store.check_patience(until)?;
    }
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`.
pub(crate) async fn lpos(call: &Call) -> Answered {
    let (key, value) = (call.words.key(1)?, call.words.bytes(2));
    let (mut options, mut rank, mut count, mut most) = (call.words.options(3), 1, None, 0);
    while !options.is_over() {
        if options.take("RANK") {
            rank = options.integer()?;
            if rank == 0 || rank == i64::MIN {
                return Err(Failure::known(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                     or use negative to start from the end of the list",
                ));
            }
        } else if options.take("COUNT") {
            let wanted = options.count();
            count = Some(wanted.map_err(|_| Failure::known("ERR COUNT can't be negative"))?);
        } else if options.take("MAXLEN") {
            let wanted = options.count();
            most = wanted.map_err(|_| Failure::known("ERR MAXLEN can't be negative"))?;
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    let elements = call.store.all(&key, Kind::List).await?;
    let mut places: Vec<usize> = (0..elements.len()).collect();
    if rank < 0 {
        places.reverse();
    }
    if most > 0 {
        places.truncate(most);
    }
    places.retain(|place| elements[*place].value.to_bytes() == value);
    let passed = usize::try_from(rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let mut found = places.into_iter().skip(passed).map(Reply::count);
    Ok(match count {
        None => found.next().unwrap_or(Reply::Null),
        Some(0) => Reply::List(found.collect()),
        Some(count) => Reply::List(found.take(count).collect()),
    })
}
