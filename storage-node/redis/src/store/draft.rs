//! Reads and changes of commands that run one after the other, in a script or a transaction. They see each other's
//! changes, and nobody else does until all are written in one update. That update is refused if anything has changed that
//! they had read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::{iter, mem};

use annulus_proto::model::Key;
use annulus_replica::types::{
    Content, Counted, Head, MembersVersion, Refusal, id_of, member_named,
};
use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::held::as_counted;
use super::key_draft::{KeyDraft, Known};
use super::{
    Answer, Change, End, Expiry, Kind, MOST_AT_ONCE, Member, MemberChange, MemberWrite, Only,
    Precision, Scalar, Start, Step, Store, Updated, at_once, refused, watched_and_read,
};
use crate::failure::Failure;

/// Everything that a script has read and changed so far.
pub(crate) struct Draft {
    state: Mutex<State>,
    /// Whether its reads ask all owners; not any more once one of them was silent.
    pub(super) sees_all: Arc<AtomicBool>,
    /// End of the time that all scripts of a transaction share; the first one sets it.
    pub(crate) scripts_end: OnceLock<Instant>,
}

impl Default for Draft {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            scripts_end: OnceLock::new(),
            sees_all: Arc::new(AtomicBool::new(true)),
        }
    }
}

/// What became of an attempt at a transaction or script. Only `Done` has changed anything.
pub(crate) enum Tried<T> {
    Done(T),
    /// A watched key has changed.
    Watched,
    /// Others have changed what was read, so that it must be done again.
    Again,
}

/// Most bytes that the changes and messages of one draft have, and the strings that it was begun with.
const MOST_BYTES: usize = 32 << 20;

/// Bytes that each change counts beside its names and values.
const CHANGE_BYTES: usize = 64;

/// Bytes that each member or element counts which a change names: about the size of its entry in the draft.
const MEMBER_BYTES: usize = 256;

/// Most messages that are published at the end of a draft.
const MOST_MESSAGES: usize = 1_000;

#[derive(Default, Clone)]
pub(crate) struct State {
    keys: BTreeMap<Key, KeyDraft>,
    /// What else must still be so when the draft is written.
    conditions: Vec<Step>,
    /// Messages that are published once the changes are written, each with its channel.
    messages: Vec<(Bytes, Bytes)>,
    bytes: usize,
    /// Whether nothing is written, but only checked that what was read is still so.
    is_undone: bool,
}

impl State {
    fn grow(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes = self.bytes.saturating_add(bytes + CHANGE_BYTES);
        if self.bytes <= MOST_BYTES {
            return Ok(());
        }
        let why = format!("it reads and changes more than {MOST_BYTES} bytes at once");
        Err(Failure::aborted(&why))
    }

    /// Returns the draft of a key that was read before.
    fn key(&mut self, key: &Key) -> Result<&mut KeyDraft, Failure> {
        let begun = self.keys.get_mut(key);
        begun.ok_or(Failure::known("ERR the key was not read"))
    }
}

async fn begin(store: &Store, key: &Key) -> Result<KeyDraft, Failure> {
    loop {
        match store.ask_value(key, Start::default(), 1).await? {
            None => return Ok(KeyDraft::absent(as_counted(key, None))),
            Some((head, Content::One(scalar))) => {
                let (members, members_version) = (1, MembersVersion::default());
                let counted = Counted {
                    head,
                    members,
                    members_version,
                };
                let found = as_counted(key, Some(&counted));
                return Ok(KeyDraft::one(found, &counted.head, scalar));
            }
            Some((_, Content::Members { .. })) => {}
        }
        let counted = store.ask_count(key, Precision::Exact).await?;
        let found = as_counted(key, counted.as_ref());
        match counted {
            // All of its members were removed.
            None => return Ok(KeyDraft::absent(found)),
            Some(counted) if counted.head.kind.has_members() => {
                return Ok(KeyDraft::collection(found, &counted));
            }
            // It has become a string in between.
            Some(_) => {}
        }
    }
}

/// Returns a page of a collection's members as the script has left them. It is empty only if it is the last one.
async fn page(
    store: &Store,
    key: &Key,
    (draft, kind): (&KeyDraft, Kind),
    mut from: Start,
    limit: usize,
) -> Result<(Vec<Member>, Option<Bytes>), Failure> {
    // Those that the script has removed are still stored.
    let most = limit.saturating_add(draft.removed()).min(MOST_AT_ONCE);
    loop {
        let stored = if draft.has_stored(kind)
            && let Some((_, Content::Members { members, next })) =
                store.ask_value(key, from.clone(), most).await?
        {
            (members, next)
        } else {
            (Vec::new(), None)
        };
        let (members, next) = draft.page(stored, &from, limit);
        if !members.is_empty() || next.is_none() {
            return Ok((members, next));
        }
        from.after = next;
    }
}

impl Draft {
    /// Begins the drafts of keys with what is stored, unless they have begun. Returns the draft with all of them.
    async fn with<'a>(
        &self,
        store: &Store,
        keys: impl Iterator<Item = &'a Key>,
    ) -> Result<MutexGuard<'_, State>, Failure> {
        let state = self.state.lock().await;
        let unknown = keys.filter(|key| !state.keys.contains_key(key));
        let unknown: BTreeSet<Key> = unknown.cloned().collect();
        if unknown.is_empty() {
            return Ok(state);
        }
        drop(state); // so that a command can read many keys at a time
        let begun = unknown.iter().map(|key| begin(store, key));
        let begun = at_once(begun).await?;
        let mut state = self.state.lock().await;
        for (key, draft) in unknown.into_iter().zip(begun) {
            if !state.keys.contains_key(&key) {
                state.grow(draft.scalar().map_or(0, Scalar::len))?;
                state.keys.insert(key, draft);
            }
        }
        Ok(state)
    }

    /// Reads a string, or a page of members.
    pub(super) async fn read(
        &self,
        store: &Store,
        key: &Key,
        from: Start,
        limit: usize,
    ) -> Result<Option<(Head, Content)>, Failure> {
        let mut state = self.with(store, iter::once(key)).await?;
        let draft = state.key(key)?;
        let Some(found) = draft.counted(store.door.clock.wall_ms()) else {
            return Ok(None);
        };
        if let Some(scalar) = draft.scalar() {
            store.reserve(scalar.len())?;
            return Ok(Some((found.head, Content::One(scalar.clone()))));
        }
        let of = (&*draft, found.head.kind);
        let (members, next) = page(store, key, of, from, limit).await?;
        reserve_edited(store, draft, members.iter())?;
        Ok(Some((found.head, Content::Members { members, next })))
    }

    /// Reads the members with these names, in their order.
    pub(super) async fn members(
        &self,
        store: &Store,
        key: &Key,
        kind: Kind,
        names: &[Bytes],
    ) -> Result<Vec<Option<Member>>, Failure> {
        let mut state = self.with(store, iter::once(key)).await?;
        let draft = state.key(key)?;
        let found = draft.counted(store.door.clock.wall_ms());
        if found.is_some_and(|found| found.head.kind != kind) {
            return Err(Failure::WRONG_TYPE);
        }
        let named = named(store, key, (draft, kind), names).await?;
        let members = named.into_iter();
        let members = members.map(|(id, stored)| draft.member(&id, stored));
        let members: Vec<_> = members.collect();
        reserve_edited(store, draft, members.iter().flatten())?;
        Ok(members)
    }

    /// Returns a key's data and the number of its members.
    pub(super) async fn count(&self, store: &Store, key: &Key) -> Result<Option<Counted>, Failure> {
        let mut state = self.with(store, iter::once(key)).await?;
        let draft = state.key(key)?;
        Ok(draft.counted(store.door.clock.wall_ms()))
    }

    /// Changes keys, either all or none. `None` if a condition is not met.
    pub(super) async fn change(
        &self,
        store: &Store,
        steps: &[Step],
    ) -> Result<Option<Vec<Answer>>, Failure> {
        let mut state = self.with(store, steps.iter().map(|step| &step.key)).await?;
        let now_ms = store.known_ms()?;
        let (mut before, bytes) = (BTreeMap::new(), state.bytes);
        let mut answers: Vec<Answer> = Vec::with_capacity(steps.len());
        let is_whole = steps.len() == 1 && !may_stop_halfway(&steps[0].change);
        for step in steps {
            state.grow(bytes_of(&step.change))?;
            let draft = state.key(&step.key)?;
            if !is_whole {
                let draft = || draft.clone();
                before.entry(step.key.clone()).or_insert_with(draft);
            }
            let mut usual = None;
            if draft.counted(0).is_none() && step.expiry == Expiry::Keep {
                let expiry = store.usual_expiry();
                let is_set = expiry != Expiry::Never;
                usual = is_set.then(|| step.clone().with_expiry(expiry));
            }
            let step = usual.as_ref().unwrap_or(step);
            let mut known = known(store, draft, step).await?;
            let popped = answers.last().and_then(|answer| answer.members.first());
            let popped = popped.and_then(|popped| popped.value.as_ref());
            known.popped = popped.map(Scalar::to_bytes);
            match draft.apply(step, known, now_ms) {
                Ok(answer) => {
                    if matches!(step.change, Change::Set { .. } | Change::Delete) {
                        let replaced = answer.value.as_ref().map_or(0, Scalar::len);
                        state.bytes = state.bytes.saturating_sub(replaced);
                    }
                    answers.push(answer);
                }
                Err(why) => {
                    state.keys.extend(before);
                    state.bytes = bytes;
                    return refused(why);
                }
            }
        }
        for step in steps {
            if let Some(draft) = state.keys.get_mut(&step.key) {
                draft.settle();
            }
        }
        Ok(Some(answers))
    }

    /// Notes a message that is published once the changes are written.
    pub(super) async fn say(&self, channel: Bytes, message: Bytes) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        state.grow(channel.len() + message.len())?;
        if state.messages.len() >= MOST_MESSAGES {
            let why = format!("it publishes more than {MOST_MESSAGES} messages at once");
            return Err(Failure::aborted(&why));
        }
        state.messages.push((channel, message));
        Ok(())
    }

    /// Forgets all changes. What was read must still be so when the draft is written.
    pub(crate) async fn undo(&self) {
        self.state.lock().await.is_undone = true;
    }

    /// Returns everything so far, for [`Self::go_back`].
    pub(crate) async fn state(&self) -> State {
        self.state.lock().await.clone()
    }

    /// Forgets the changes that came after this state. What was read since must still be so when the draft is written.
    pub(crate) async fn go_back(&self, before: State) {
        let mut state = self.state.lock().await;
        let since = mem::replace(&mut *state, before);
        let keys = since.keys.into_iter();
        let new = keys.filter(|(key, _)| !state.keys.contains_key(key));
        let new: Vec<Step> = new.map(|(_, draft)| draft.condition().clone()).collect();
        state.conditions = since.conditions;
        state.conditions.extend(new);
    }

    /// Writes all changes in one update, unless one of the `watched` conditions is not met any more. The client gets
    /// `answer` if that is done.
    pub(crate) async fn write<T>(
        &self,
        store: &Store,
        watched: &[Step],
        answer: T,
    ) -> Result<Tried<T>, Failure> {
        let state = mem::take(&mut *self.state.lock().await);
        let (mut read, mut changes) = (state.conditions, Vec::new());
        for key in state.keys.into_values() {
            read.push(key.condition().clone());
            if !state.is_undone {
                changes.extend(key.steps());
            }
        }
        let mut steps = watched_and_read(watched, read);
        // A single string was read at one moment, so there is nothing to check.
        let is_one_read = match &steps[..] {
            [] => true,
            [step] if watched.is_empty() => {
                matches!(
                    step.change,
                    Change::Look {
                        only: Only::Unchanged(_),
                        members: None
                    }
                )
            }
            _ => false,
        };
        if !is_one_read || !changes.is_empty() {
            let conditions = steps.len();
            steps.append(&mut changes);
            match store.try_update(steps).await? {
                Updated::Done(_) => {}
                Updated::Refused {
                    step,
                    why: Refusal::TooLarge,
                } if step < conditions => return Err(Failure::TOO_LARGE),
                Updated::Refused { step, .. } if step < watched.len() => {
                    return Ok(Tried::Watched);
                }
                Updated::Refused { step, .. } if step < conditions => return Ok(Tried::Again),
                Updated::Refused { why, .. } => return refused(why).map(|_| Tried::Again),
            }
        }
        let messages = state.messages.into_iter().filter(|_| !state.is_undone);
        for (channel, message) in messages {
            // The changes are made, and messages may get lost.
            let _ = store.say(channel, message).await;
        }
        Ok(Tried::Done(answer))
    }
}

/// Reserves memory in the answer for members that come from the draft. Stored ones got theirs when they were read.
fn reserve_edited<'a>(
    store: &Store,
    draft: &KeyDraft,
    members: impl Iterator<Item = &'a Member>,
) -> Result<(), Failure> {
    let edited = members.filter(|member| draft.has_edited(&member.id));
    store.reserve(edited.map(Member::bytes).sum())
}

/// Returns the ids of members, each with what is stored under it if the script has not changed it.
async fn named(
    store: &Store,
    key: &Key,
    (draft, kind): (&KeyDraft, Kind),
    names: &[Bytes],
) -> Result<Vec<(Bytes, Option<Member>)>, Failure> {
    let placement = store.door.cluster.placement();
    let seed = placement.map(|placement| placement.hash_seed());
    let seed = seed.ok_or(Failure::known("CLUSTERDOWN there is no placement yet"))?;
    let id = |name: &Bytes| {
        let member = member_named(seed, kind, name);
        member.map_or_else(|| name.clone(), |member| id_of(&member))
    };
    let ids: Vec<Bytes> = names.iter().map(id).collect();
    let unknown = ids.iter().zip(names);
    let unknown = unknown.filter(|(id, _)| draft.has_stored(kind) && !draft.has_edited(id));
    let unknown: Vec<Bytes> = unknown.map(|(_, name)| name.clone()).collect();
    let mut stored = BTreeMap::new();
    if !unknown.is_empty() {
        let found = store.ask_members(key, kind, &unknown).await?;
        stored.extend(found.into_iter().flatten().map(|it| (it.id.clone(), it)));
    }
    let named = ids.into_iter().map(|id| {
        let stored = stored.get(&id).cloned();
        (id, stored)
    });
    Ok(named.collect())
}

/// Returns the memory that a change takes in a draft.
fn bytes_of(change: &Change) -> usize {
    match change {
        Change::Pop { .. } => 0, // it may ask for far more than there is
        _ => change.bytes() + change.members() * MEMBER_BYTES,
    }
}

/// Whether a change can be refused after a part of it was made.
fn may_stop_halfway(change: &Change) -> bool {
    match change {
        Change::Members { changes, .. } => {
            let adds = |change: &MemberChange| matches!(change.to, MemberWrite::Add(_));
            changes.len() > 1 && changes.iter().any(adds)
        }
        _ => false,
    }
}

/// Reads what a step needs of the stored members.
async fn known(store: &Store, draft: &KeyDraft, step: &Step) -> Result<Known, Failure> {
    let mut known = Known::default();
    match &step.change {
        Change::Members { kind, changes } => {
            let names: Vec<Bytes> = changes.iter().map(|change| change.name.clone()).collect();
            known.named = named(store, &step.key, (draft, *kind), &names).await?;
        }
        Change::Pop { end, most } => {
            let backwards = *end == End::Right;
            let mut after = None;
            while known.taken.len() < *most {
                let from = Start { after, backwards };
                let missing = *most - known.taken.len();
                let of = (draft, Kind::List);
                let (members, next) = page(store, &step.key, of, from, missing).await?;
                known.taken.extend(members);
                if next.is_none() {
                    break;
                }
                after = next;
            }
            reserve_edited(store, draft, known.taken.iter())?;
        }
        Change::Insert { .. } => {
            let why = "LINSERT works neither in scripts nor in a transaction whose writes read what it has changed";
            return Err(Failure::aborted(why));
        }
        _ => {}
    }
    Ok(known)
}
