//! Applies an update of typed values to the records of a key and its members. Pure: records, clock and time are
//! arguments.
//!
//! | operation | what it is based on |
//! |---|---|
//! | setting a value, adding to an existing one | this replica's records: what others know merges with the result |
//! | changing when a key expires | what a read quorum knows of the record, because its value is written again |
//! | deleting, removing, refusing, anything with a condition | what a read quorum knows of the record |
//! | adding to an absent value | the same: the value may just not have arrived here yet |
//! | deleting or replacing a key with members | what a read quorum knows of the members, and what this replica has now |
//! | adding to a key with members that expires, or changing when it does | whether a read quorum knows any members |
//! | adding members after all clocks were set back | what a read quorum knows of the key's record |
//!
//! Members lie in records of their own. The key's record says of which kind they are, when they expire, and which of
//! them are deleted ([`Cut`]); each change of that record carries the cut on.

mod lists;
mod looking;
mod members;
mod records;

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_causality::{
    Adding, Content, Cut, EpochError, HlcStamp, KeyState, Setting, Sight, VnodeClock,
};
use bytes::Bytes;

use self::looking::Found;
pub(super) use self::records::{Records, Touched};
use super::address::KeyAddress;
use super::crowds::Crowd;
use super::update::{Applied, PlacedStep, Seen, Unsure};
use super::version::next_stamp;
use crate::mistake::{self, Mistake};
use crate::types::{
    Answer, Change, Expiry, Kind, MembersVersion, Only, Refusal, Scalar, Span, Whole,
};

/// The result of applying an update.
#[derive(Debug)]
pub(super) enum Outcome {
    /// All steps were applied.
    Done {
        answers: Vec<Answer>,
        changed: Vec<Touched>,
        /// The unchanged records that the result relies on.
        relied_on: Vec<(KeyAddress, Arc<KeyState>)>,
        /// Timestamp of the last change.
        latest: HlcStamp,
    },
    /// Nothing changes, because a step was refused or more must be read from other owners first.
    Unchanged(Applied),
    /// A key's cut for this vnode lies this many milliseconds in the future; nothing changes.
    CutAhead(u64),
}

/// The data that an update is applied to.
pub(super) struct Known<'a> {
    /// All records that it touches.
    pub(super) records: Records,
    pub(super) seen: &'a Seen,
    /// Positions of the elements in lists that it adds to, by the lists' stored keys.
    pub(super) spans: BTreeMap<Bytes, Span>,
    /// The members that compared keys have on this replica now, by stored key.
    pub(super) counted: BTreeMap<Bytes, Crowd>,
    /// Timestamp of the vnode's last change.
    pub(super) latest: HlcStamp,
}

/// Applies all steps, or none.
pub(super) fn apply(
    clock: &mut VnodeClock,
    now_ms: u64,
    known: Known<'_>,
    steps: &[PlacedStep],
) -> Result<Outcome, EpochError> {
    let mut turn = Turn {
        clock,
        now_ms,
        records: known.records,
        seen: known.seen,
        spans: known.spans,
        counted: known.counted,
        popped: Vec::new(),
        popped_from: Bytes::new(),
        passed: BTreeMap::new(),
        brought: BTreeMap::new(),
        latest: known.latest,
        unsure: Vec::new(),
    };
    let (mut answers, mut bytes) = (Vec::with_capacity(steps.len()), 0);
    for (at, step) in steps.iter().enumerate() {
        let answer = turn
            .step(step, steps[..at].last().zip(answers.last()))
            .and_then(|answer| {
                bytes += answer.bytes();
                let fits = (bytes <= Answer::MAX_BYTES).then_some(answer);
                fits.ok_or(Stop::Refused(Refusal::TooLarge))
            });
        match answer {
            Ok(answer) => answers.push(answer),
            Err(Stop::Unsure) => {} // the next ones may be, too
            Err(Stop::Refused(why)) if turn.unsure.is_empty() => {
                return Ok(Outcome::Unchanged(Applied::Refused {
                    step: at,
                    why,
                    relied_on: turn.records.refused_by(step, turn.seen),
                }));
            }
            Err(Stop::Refused(_)) => break,
            Err(Stop::CutAhead(ahead_ms)) => return Ok(Outcome::CutAhead(ahead_ms)),
            Err(Stop::Unsound(error)) => return Err(error),
        }
    }
    if !turn.unsure.is_empty() {
        return Ok(Outcome::Unchanged(Applied::Unsure(turn.unsure)));
    }
    Ok(Outcome::Done {
        answers,
        latest: turn.latest,
        relied_on: turn.records.relied_on(turn.seen),
        changed: turn.records.into_changed(),
    })
}

/// The reason why a step was not applied.
#[derive(derive_more::From)]
enum Stop {
    Refused(Refusal),
    /// More must be read first: see [`Turn::unsure`].
    Unsure,
    /// See [`Outcome::CutAhead`].
    CutAhead(u64),
    #[from]
    Unsound(EpochError),
}

struct Turn<'a> {
    clock: &'a mut VnodeClock,
    now_ms: u64,
    records: Records,
    seen: &'a Seen,
    /// Positions of the elements in lists that steps add to.
    spans: BTreeMap<Bytes, Span>,
    /// The members that compared keys had on this replica before the first step.
    counted: BTreeMap<Bytes, Crowd>,
    /// The elements that the previous step removed from a list.
    popped: Vec<Bytes>,
    /// Stored key of that list.
    popped_from: Bytes,
    /// How many elements the steps have looked at, counted from one end of a list: the right end if `true`.
    passed: BTreeMap<(Bytes, bool), usize>,
    /// Elements that steps have added to lists and no step has removed, by the stored keys of list and element.
    brought: BTreeMap<Bytes, BTreeMap<Bytes, KeyAddress>>,
    latest: HlcStamp,
    unsure: Vec<Unsure>,
}

/// A key that has members, or is about to get some.
struct Collection {
    kind: Kind,
    found: Found,
    /// The key's cut after this step: which members are deleted.
    cut: Cut,
    /// Whether the key's own record already says that it is a collection of this kind.
    is_there: bool,
}

/// A change of one record.
struct Writing<'a> {
    content: Content,
    ends_at_ms: Option<u64>,
    /// For a key's own record: its new cut.
    cut: Option<Cut>,
    /// For a member's record: the cut of its key.
    above: &'a Cut,
    goes_on: bool,
}

impl Turn<'_> {
    fn step(
        &mut self,
        step: &PlacedStep,
        previous: Option<(&PlacedStep, &Answer)>,
    ) -> Result<Answer, Stop> {
        match &step.change {
            Change::Set { value, only } => self.set(step, value, *only),
            Change::Add(by) => self.add(step, *by),
            Change::Members { kind, changes } => self.members(step, *kind, changes),
            Change::Expire => self.expire(step),
            Change::Delete => self.delete(step),
            Change::Push { end, values } => self.push(step, *end, values),
            Change::Pop { end, most } => self.pop(step, *end, *most),
            Change::Insert { values, .. } => self.insert(step, values),
            Change::Look { only, members } => self.look_on(step, *only, *members),
            Change::PushPopped { end } => self.push_popped(step, *end),
            Change::PutRemoved { kind, names } => self.put_removed(step, *kind, names, previous),
        }
    }

    fn set(&mut self, step: &PlacedStep, value: &Scalar, only: Only) -> Result<Answer, Stop> {
        // The expiry is written again. If this copy lacked a newer one, that would be lost.
        if step.expiry == Expiry::Keep {
            self.require_seen(&step.address)?;
        }
        let found = self.find(&step.address)?;
        if !self.allows(&step.address, only, found.existed)? {
            return Err(Stop::Refused(Refusal::NotMet));
        }
        if self.is_past(step.expiry) {
            return self.delete(step);
        }
        let (whole, ends_at_ms) = (Whole::One(value.clone()), self.ends(step, &found));
        self.write_key(&step.address, Some(&whole), ends_at_ms, found.cut_all)?;
        Ok(answer(found.existed, found.whole))
    }

    fn add(&mut self, step: &PlacedStep, by: i64) -> Result<Answer, Stop> {
        let address = &step.address;
        let found = self.find(address)?;
        let before = match &found.whole {
            Some(Whole::One(had)) => had.as_number(),
            Some(Whole::Members(kind)) if found.existed => {
                return Err(self.refused(address, Refusal::WrongType(*kind)));
            }
            _ if self.is_seen(address) => Some(0),
            _ => return Err(Stop::Unsure),
        };
        let before = before.ok_or_else(|| self.refused(address, Refusal::NotANumber))?;
        let sum = before.checked_add(by);
        let sum = sum.ok_or_else(|| self.refused(address, Refusal::Overflow))?;
        if let Some(Whole::Members(_)) = found.whole {
            // An addition can't be stored next to a value that says "has members", so the number replaces that value.
            let (whole, ends_at_ms) = (Whole::One(Scalar::Number(by)), self.ends(step, &found));
            self.write_key(address, Some(&whole), ends_at_ms, found.cut_all)?;
        } else {
            self.add_to(address, (by, Bytes::new()), &Cut::default())?;
            self.move_end(step, &found)?;
        }
        Ok(Answer {
            existed: found.existed,
            value: Some(Scalar::Number(sum)),
            members: Vec::new(),
        })
    }

    /// Returns the key if it is a collection of this kind, or may become one.
    fn collection(&mut self, step: &PlacedStep, kind: Kind) -> Result<Collection, Stop> {
        let address = &step.address;
        if self.may_be_cut_ahead(address) {
            self.require_seen(address)?;
        }
        let state = self.records.state(address);
        let whole = state.and_then(|state| Whole::of(state, self.now_ms));
        let is_of_kind = whole == Some(Whole::Members(kind));
        if is_of_kind && !self.may_be_empty(step)? {
            // An existing collection can be changed without asking other owners.
            let found = self.look(address, true);
            let cut = found.cut.clone().unwrap_or_default();
            let is_there = true;
            return Ok(Collection {
                kind,
                found,
                cut,
                is_there,
            });
        }
        let found = self.find(address)?;
        let shown = found.whole.as_ref().filter(|_| found.existed);
        let other = shown.map(Whole::kind).filter(|other| *other != kind);
        if let Some(other) = other {
            return Err(self.refused(address, Refusal::WrongType(other)));
        }
        self.require_seen(address)?;
        // Only a change of kind deletes members: those that the former kind has hidden. Otherwise the cut stays, since a
        // wider one would cover additions that are still on their way here, and that nobody has deleted.
        let changes_kind = !found.existed && whole.is_some() && !is_of_kind;
        let cut = if changes_kind {
            found.cut_all.clone()
        } else {
            found.cut.clone()
        };
        Ok(Collection {
            kind,
            cut: cut.unwrap_or_default(),
            is_there: is_of_kind && found.existed,
            found,
        })
    }

    /// Updates the key's own record after its members were changed. `puts`: some members were added.
    fn keep(&mut self, step: &PlacedStep, of: Collection, puts: bool) -> Result<(), Stop> {
        if of.is_there {
            return self.move_end(step, &of.found);
        }
        if !puts {
            return Ok(());
        }
        let (whole, ends_at_ms) = (Whole::Members(of.kind), self.ends(step, &of.found));
        self.write_key(&step.address, Some(&whole), ends_at_ms, Some(of.cut))
    }

    fn expire(&mut self, step: &PlacedStep) -> Result<Answer, Stop> {
        self.require_seen(&step.address)?;
        let found = self.find_uncounted(&step.address)?;
        if found.existed && self.is_past(step.expiry) {
            return self.delete(step);
        }
        if found.existed {
            self.move_end(step, &found)?;
        }
        Ok(answer(found.existed, found.whole))
    }

    fn delete(&mut self, step: &PlacedStep) -> Result<Answer, Stop> {
        let address = &step.address;
        self.require_seen(address)?;
        let mut found = self.look(address, false);
        self.meet_members(address, &mut found)?;
        if found.existed || found.whole.is_some() {
            self.write_key(address, None, None, found.cut_all)?;
        } else {
            self.records.rely_on(address);
        }
        Ok(answer(found.existed, found.whole))
    }

    fn look_on(
        &mut self,
        step: &PlacedStep,
        only: Only,
        members: Option<MembersVersion>,
    ) -> Result<Answer, Stop> {
        let address = &step.address;
        self.require_seen(address)?;
        let found = self.find(address)?;
        if self.allows(address, only, found.existed)? && self.has_members(address, members)? {
            return Ok(answer(found.existed, found.whole));
        }
        Err(Stop::Refused(Refusal::NotMet))
    }

    fn refused(&mut self, address: &KeyAddress, why: Refusal) -> Stop {
        if self.is_seen(address) {
            Stop::Refused(why)
        } else {
            Stop::Unsure
        }
    }

    /// Changes the expiry of an existing key as the step says, and nothing else.
    fn move_end(&mut self, step: &PlacedStep, found: &Found) -> Result<(), Stop> {
        let ends_at_ms = self.ends(step, found);
        // That the key has the wanted expiry already is believed only of a read quorum.
        let is_known = step.expiry == Expiry::Keep || self.seen.knows(&step.address);
        if is_known && ends_at_ms == found.ends_at_ms {
            if step.expiry != Expiry::Keep {
                self.records.rely_on(&step.address);
            }
            return Ok(());
        }
        // The value is written again, with a new timestamp. If this copy lacked a newer one, that would be lost.
        self.require_seen(&step.address)?;
        let state = self.records.state(&step.address);
        let nothing = &Cut::default();
        let sight = Sight {
            cut: nothing,
            now_ms: self.now_ms,
        };
        let value = state.and_then(|state| state.shown(sight).value);
        let content = value.map_or_else(
            || Content::Value(found.bare_value().encode()),
            |value| value.content.clone(),
        );
        let writing = Writing {
            content,
            ends_at_ms,
            cut: if mistake::is_made(Mistake::CutForgotten) {
                found.cut.is_some().then(Cut::default)
            } else {
                found.cut.clone()
            },
            above: nothing,
            goes_on: true,
        };
        self.write(&step.address, writing)
    }

    /// Replaces the value in a key's own record, with its expiry and its cut; `None` deletes the key.
    fn write_key(
        &mut self,
        address: &KeyAddress,
        whole: Option<&Whole>,
        ends_at_ms: Option<u64>,
        cut: Option<Cut>,
    ) -> Result<(), Stop> {
        let writing = Writing {
            content: whole.map_or(Content::Tombstone, |whole| Content::Value(whole.encode())),
            ends_at_ms,
            cut,
            above: &Cut::default(),
            goes_on: false,
        };
        self.write(address, writing)
    }

    fn write_member(
        &mut self,
        address: &KeyAddress,
        content: Content,
        cut: &Cut,
    ) -> Result<(), Stop> {
        let writing = Writing {
            content,
            ends_at_ms: None,
            cut: None,
            above: cut,
            goes_on: false,
        };
        self.write(address, writing)
    }

    fn write(&mut self, address: &KeyAddress, writing: Writing<'_>) -> Result<(), Stop> {
        self.check_cut(address, writing.above)?;
        let previous = self.last_stamp();
        let Some(touched) = self.records.get_mut(address) else {
            return Ok(()); // all that a step names was read
        };
        let local = touched.state();
        let least = writing.above.of(self.clock.vnode_id()).max(previous);
        let setting = Setting {
            content: writing.content,
            stamp: stamp_over(local, least, self.now_ms),
            expires_at_ms: writing.ends_at_ms,
            cut: writing.cut,
            goes_on: writing.goes_on,
        };
        let sight = Sight {
            cut: writing.above,
            now_ms: self.now_ms,
        };
        self.latest = self.latest.max(setting.stamp);
        let after = self.clock.set(local, setting, sight)?;
        touched.after = Some(after);
        Ok(())
    }

    fn add_to(
        &mut self,
        address: &KeyAddress,
        (by, label): (i64, Bytes),
        cut: &Cut,
    ) -> Result<(), Stop> {
        self.check_cut(address, cut)?;
        let previous = self.stamp_before_sum(address);
        let Some(touched) = self.records.get_mut(address) else {
            return Ok(()); // all that a step names was read
        };
        let local = touched.state();
        let least = cut.of(self.clock.vnode_id()).max(previous);
        let adding = Adding {
            by,
            stamp: stamp_over(local, least, self.now_ms),
            label,
        };
        self.latest = self.latest.max(adding.stamp);
        let now_ms = self.now_ms;
        let after = self.clock.add(local, adding, Sight { cut, now_ms })?;
        touched.after = Some(after);
        Ok(())
    }
}

/// Returns a timestamp that is later than everything in the record, its expiry included, and later than `least`: the
/// key's cut for this vnode, and the vnode's last write.
fn stamp_over(local: Option<&KeyState>, least: HlcStamp, now_ms: u64) -> HlcStamp {
    let ended = local.and_then(|local| local.ended(now_ms));
    let above = local.and_then(KeyState::max_stamp).max(ended);
    next_stamp(now_ms, above.max(Some(least)))
}

fn answer(existed: bool, had: Option<Whole>) -> Answer {
    let value = had.and_then(|had| match had {
        Whole::One(scalar) => Some(scalar),
        Whole::Members(_) => None,
    });
    Answer {
        existed,
        value,
        members: Vec::new(),
    }
}
