//! Commands on lists. Elements are found by reading pages from the nearer end, so access deep inside a long list is
//! slow.

mod reading;

use annulus_proto::model::Key;
use bytes::Bytes;

use self::reading::{Place, Search, from_end};
use super::strings::part;
use crate::arguments::Arguments;
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::lines::Subject;
use crate::numbers;
use crate::reply::Reply;
use crate::store::{
    Change, End, Expiry, Kind, MAX_MEMBERS, Member, MemberChange, Only, Step, Store,
};

/// The words for the ends of a list.
pub(super) const ENDS: [(&str, End); 2] = [("LEFT", End::Left), ("RIGHT", End::Right)];

/// Most elements that one command pops.
const MOST_TAKEN: usize = 1_000_000;

/// Approximate limit on the bytes of the elements that one command pops.
const MOST_TAKEN_BYTES: usize = 32 << 20;

/// Pushes a command's values to any list (`Always`), or to one that exists (`Present`). If it does not, the answer is 0.
pub(crate) async fn push(call: &Call, end: End, only: Only) -> Answered {
    let (key, mut condition) = (call.words.key(1)?, None);
    if only == Only::Present {
        if !call.store.has(&key, Kind::List).await? {
            return Ok(Reply::count(0));
        }
        condition = call.store.only_if(&key, only);
    }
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
    length_after(&call.store, &key, call.words.rest(2).len()).await
}

/// Returns the length of a list that a command has added to, and at least the number `added`. Others may have emptied or
/// replaced the list by now, but 0 would tell the client that nothing was added.
async fn length_after(store: &Store, key: &Key, added: usize) -> Answered {
    match store.length_about(key, Kind::List).await {
        Err(failure) if failure == Failure::WRONG_TYPE => Ok(Reply::count(added)),
        length => Ok(Reply::count(length?.max(added))),
    }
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
        return Ok(store.has(key, Kind::List).await?.then(Vec::new));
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

/// `LPOP|RPOP key [count]`.
pub(crate) async fn pop(call: &Call, end: End) -> Answered {
    let key = call.words.key(1)?;
    match call.words.rest(2) {
        [] => {
            let taken = take(&call.store, &key, end, 1).await?;
            Ok(Reply::found(taken.and_then(|mut taken| taken.pop())))
        }
        [count] => {
            let count = numbers::count(count).ok_or(Failure::NEGATIVE)?;
            let taken = take(&call.store, &key, end, count).await?;
            Ok(taken.map_or(Reply::NullList, Reply::list))
        }
        _ => Err(call.words.wrong_number()),
    }
}

/// Returns no elements, but fails if the key has another type.
async fn no_elements<T>(store: &Store, key: &Key) -> Result<Vec<T>, Failure> {
    store.has(key, Kind::List).await?;
    Ok(Vec::new())
}

/// Reads the elements from the first to the last position; negative ones count from the right end.
async fn elements(store: &Store, key: &Key, first: i64, last: i64) -> Result<Vec<Member>, Failure> {
    if first > last && (first < 0) == (last < 0) {
        return no_elements(store, key).await;
    }
    let wanted = size(last.saturating_sub(first)).saturating_add(1);
    if first >= 0 && last >= 0 {
        return from_end(store, key, false, size(first), wanted).await;
    }
    if first < 0 && last < 0 {
        return from_end(store, key, true, size(-(last + 1)), wanted).await;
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
    let until = call.store.patience();
    loop {
        let found = elements(&call.store, &key, at, at).await?;
        let Some(found) = found.into_iter().next() else {
            let is_there = call.store.head(&key).await?.is_some();
            return Err(if is_there {
                Failure::known("ERR index out of range")
            } else {
                Failure::NO_SUCH_KEY
            });
        };
        let change = MemberChange::put(found.id, value.clone(), Only::Present);
        let answers = call.store.change_members(&key, Kind::List, vec![change]);
        if answers.await?.iter().all(|answer| answer.done) {
            return Ok(Reply::OK);
        }
        call.store.begin_again(until)?; // another client has taken the element
    }
}

/// Removes elements that were read, unless others have changed or removed them. Returns the number removed.
async fn remove(store: &Store, key: &Key, elements: Vec<Place>) -> Result<usize, Failure> {
    let removal = |it: Place| MemberChange::remove(it.id, Only::Unchanged(it.version));
    let removals = elements.into_iter().map(removal).collect();
    let answers = store.change_members(key, Kind::List, removals).await?;
    Ok(answers.iter().filter(|it| it.existed && it.done).count())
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
        let search = Search {
            backwards: count < 0,
            most: most - removed,
            ..Search::equal_to(&value)
        };
        let found = match search.run(store, &key).await {
            // The client must learn of the elements that were already removed.
            Err(_) if removed > 0 => return Ok(Reply::count(removed)),
            found => found?.places,
        };
        let wanted = found.len();
        let done = remove(store, &key, found).await?;
        removed += done;
        if done == wanted || count == 0 || store.begin_again(until).is_err() {
            return Ok(Reply::count(removed));
        }
    }
}

/// Elements that others push meanwhile are kept.
pub(crate) async fn ltrim(call: &Call) -> Answered {
    let (key, store) = (call.words.key(1)?, &call.store);
    let kept = (call.words.integer(2)?, call.words.integer(3)?);
    // These keep so many elements at one end. With other positions, a second trim would remove more.
    if matches!(kept, (0, 0..) | (..0, -1)) && !store.is_in_transaction() {
        let cap = async {
            while trim(store, &key, kept, MAX_MEMBERS).await? == MAX_MEMBERS {}
            Ok(())
        };
        let line = (&key, Subject::Outside(kept.0, kept.1));
        store.once_for_all(line, Box::pin(cap)).await?;
    } else {
        trim(store, &key, kept, usize::MAX).await?;
    }
    Ok(Reply::OK)
}

/// Removes the elements that [`outside`] finds. Returns their number.
async fn trim(store: &Store, key: &Key, kept: (i64, i64), most: usize) -> Result<usize, Failure> {
    let outside = outside(store, key, kept, most).await?.into_iter();
    let removals = outside.map(|it| MemberChange::remove(it.id, Only::Present));
    let removed = store.change_members(key, Kind::List, removals.collect());
    Ok(removed.await?.len())
}

/// Finds the elements outside of a range of positions; negative ones count from the right end. Some elements may be
/// returned twice. If both positions count from one end, it finds only `most` beyond the farther one.
async fn outside(
    store: &Store,
    key: &Key,
    (first, last): (i64, i64),
    most: usize,
) -> Result<Vec<Place>, Failure> {
    let first_ones = |backwards, within| Search {
        backwards,
        within,
        ..Search::ALL
    };
    let all_after = |backwards, skipped| Search {
        backwards,
        skipped,
        most,
        ..Search::ALL
    };
    let searches = match (first >= 0, last >= 0) {
        (true, true) | (false, false) if first > last => vec![Search::ALL],
        (true, true) => vec![
            first_ones(false, size(first)),
            all_after(false, size(last.saturating_add(1))),
        ],
        (false, false) => vec![
            first_ones(true, size(-(last + 1))),
            all_after(true, size(first.saturating_neg())),
        ],
        (true, false) if (first, last) == (0, -1) => return no_elements(store, key).await,
        (true, false) => vec![
            first_ones(false, size(first)),
            first_ones(true, size(-(last + 1))),
        ],
        (false, true) => {
            let length = store.length(key, Kind::List).await?;
            let kept = part(first, last, length).unwrap_or(length..length);
            vec![
                first_ones(false, kept.start),
                first_ones(true, length - kept.end),
            ]
        }
    };
    let mut outside = Vec::new();
    for search in searches {
        outside.extend(search.run(store, key).await?.places);
    }
    store.keep_only(outside.len(), 0)?;
    Ok(outside)
}

fn size(number: i64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// A move of an element from one end of a list to an end of another list, or of the same one.
pub(super) struct Move {
    pub(super) from: Key,
    to: Key,
    /// The end that the element is taken off, and the one that it is put onto.
    ends: (End, End),
}

impl Move {
    /// Parses `source destination [LEFT|RIGHT LEFT|RIGHT]`, which a timeout may follow. The arity of `RPOPLPUSH` and
    /// `BRPOPLPUSH` leaves no room for ends.
    pub(super) fn read(words: &Arguments) -> Result<Self, Failure> {
        let (from, to) = (words.key(1)?, words.key(2)?);
        let end = |at| words.options(at).take_one(&ENDS).ok_or(Failure::SYNTAX);
        let ends = match words.rest(3) {
            [] | [_] => (End::Right, End::Left),
            _ => (end(3)?, end(4)?),
        };
        Ok(Self { from, to, ends })
    }

    /// Fails if the lists can't be changed in one update, so that no element could be moved between them.
    pub(super) fn check_together(&self, store: &Store) -> Result<(), Failure> {
        if store.are_together([&self.from, &self.to]) {
            return Ok(());
        }
        Err(Failure::known(
            "CROSSSLOT an element can only be moved within a slot, so that it is never lost: give both lists the same {tag}, as in \
             {jobs}todo and {jobs}doing",
        ))
    }

    /// Moves an element. This is a single update, so the element is always in one of the lists.
    pub(super) async fn make(&self, store: &Store) -> Result<Option<Bytes>, Failure> {
        self.check_together(store)?;
        let (off, onto) = self.ends;
        let pop = Step::new(self.from.clone(), Change::Pop { end: off, most: 1 });
        let push = Step::new(self.to.clone(), Change::PushPopped { end: onto });
        let moved = store.update(vec![pop, push]).await?;
        let taken = moved.into_iter().flatten().next();
        let taken = taken.and_then(|taken| taken.members.into_iter().next());
        Ok(taken.and_then(|taken| taken.value).map(|it| it.to_bytes()))
    }
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`, and `RPOPLPUSH source destination`.
pub(crate) async fn lmove(call: &Call) -> Answered {
    let moved = Move::read(&call.words)?.make(&call.store).await?;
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
        let search = Search {
            most: 1,
            ..Search::equal_to(&pivot)
        };
        let mut found = search.run(&call.store, &key).await?;
        let Some(beside) = found.places.pop() else {
            return Ok(Reply::Integer(if found.read == 0 { 0 } else { -1 }));
        };
        let insert = Change::Insert {
            beside: beside.id,
            before,
            values: vec![call.words.bytes(4)],
        };
        let answer = call.store.change(&key, insert, Expiry::Keep).await?;
        // Nothing is inserted if another client has removed that element meanwhile.
        if answer.is_some_and(|answer| answer.members.iter().any(|member| member.done)) {
            return length_after(&call.store, &key, 1).await;
        }
        call.store.begin_again(until)?;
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
    let or_all = |limit| if limit == 0 { usize::MAX } else { limit };
    let search = Search {
        backwards: rank < 0,
        within: or_all(most),
        skipped: size(rank.abs() - 1),
        most: count.map_or(1, or_all),
        // Positions count from the left end.
        measures: rank < 0,
        ..Search::equal_to(&value)
    };
    let found = search.run(&call.store, &key).await?;
    let from_left = |at| if rank < 0 { found.read - 1 - at } else { at };
    let mut positions = found.places.iter().map(|it| Reply::count(from_left(it.at)));
    Ok(match count {
        None => positions.next().unwrap_or(Reply::Null),
        Some(_) => Reply::List(positions.collect()),
    })
}
