//! Changes of lists: elements are pushed to an end, inserted next to another element, or popped from an end.

use std::mem;

use annulus_causality::{Content, Cut, Sight};
use bytes::Bytes;

use super::looking::Found;
use super::{Stop, Turn};
use crate::replica::KeyAddress;
use crate::replica::update::{Elements, PlacedStep, Unsure};
use crate::types::{
    Answer, End, Field, Kind, MemberAnswer, Refusal, Scalar, Span, Whole, id_of, member_at,
};

/// What a pop has found at an end of a list.
struct Popped {
    taken: Vec<MemberAnswer>,
    /// Number of elements that must be read from other owners first.
    unsure: usize,
    /// Number of elements that were no longer there.
    gone: usize,
    /// Whether the answer has no room for more.
    fills_answer: bool,
}

impl Turn<'_> {
    pub(super) fn push(
        &mut self,
        step: &PlacedStep,
        end: End,
        values: &[Bytes],
    ) -> Result<Answer, Stop> {
        let list = self.collection(step, Kind::List)?;
        let existed = list.found.existed;
        let stored = step.address.stored_bytes();
        let span = self.spans.get(stored).copied().unwrap_or(Span::EMPTY);
        let ids = span.beyond(end == End::Left, self.now_ms, step.lot, values.len());
        let span = ids.iter().fold(span, |span, id| span.and(id));
        self.spans.insert(stored.clone(), span);
        for (id, value) in ids.iter().zip(values) {
            let element = step.address.clone().with_member(member_at(Kind::List, id));
            self.records.insert(&element, None); // nobody else names it
            self.put_element((&step.address, &element), value, &list.cut)?;
        }
        self.keep(step, list, true)?;
        Ok(Answer {
            existed,
            ..Answer::default()
        })
    }

    pub(super) fn push_popped(&mut self, step: &PlacedStep, end: End) -> Result<Answer, Stop> {
        let popped = mem::take(&mut self.popped);
        if popped.is_empty() && self.unsure.is_empty() {
            return Ok(Answer::default());
        }
        self.push(step, end, &popped)
    }

    /// Inserts elements next to another one. The step's first member is the existing element, the others are the new
    /// ones.
    pub(super) fn insert(&mut self, step: &PlacedStep, values: &[Bytes]) -> Result<Answer, Stop> {
        let list = self.collection(step, Kind::List)?;
        let existed = list.found.existed;
        let (cut, now_ms) = (&list.cut, self.now_ms);
        let Some((beside, places)) = step.members.split_first() else {
            return Ok(Answer::default());
        };
        let state = self.records.state(beside);
        let is_there = state.is_some_and(|state| Field::of(state, Sight { cut, now_ms }).is_some());
        if !is_there && !self.is_seen(beside) {
            self.is_seen(&step.address); // it may have been deleted with the list
            return Err(Stop::Unsure);
        }
        if is_there {
            for (element, value) in places.iter().zip(values) {
                self.put_element((&step.address, element), value, cut)?;
                let span = self.spans.get_mut(step.address.stored());
                if let (Some(span), Some(id)) = (span, element.member().map(id_of)) {
                    *span = span.and(&id);
                }
            }
            self.keep(step, list, true)?;
        }
        let answer = MemberAnswer {
            existed: is_there,
            done: is_there,
            value: None,
        };
        Ok(Answer {
            existed,
            value: None,
            members: vec![answer],
        })
    }

    pub(super) fn pop(&mut self, step: &PlacedStep, end: End, most: usize) -> Result<Answer, Stop> {
        self.popped.clear();
        self.popped_from = step.address.stored_bytes().clone();
        let address = &step.address;
        let Some(found) = self.find_list(address)? else {
            return Ok(Answer::default());
        };
        let cut = &found.cut.clone().unwrap_or_default();
        let wanted = |most| Unsure::Elements {
            list: address.clone(),
            end,
            most,
        };
        let seen = self.seen;
        let Some(elements) = seen.elements(address, end) else {
            self.unsure.push(wanted(most));
            return Err(Stop::Unsure);
        };
        let place = (address.stored_bytes().clone(), end == End::Right);
        let mut passed = self.passed.get(&place).copied().unwrap_or(0);
        let popped = self.take_elements((address, cut), (end, elements), most, &mut passed)?;
        let (taken, unsure) = (popped.taken, popped.unsure);
        let missing = most - taken.len() - unsure;
        let is_full = elements.is_full && !taken.is_empty();
        let is_enough = missing == 0 || elements.are_all || is_full || popped.fills_answer;
        let is_taken = |element: &KeyAddress| {
            let touched = self.records.get(element);
            touched.is_some_and(|touched| touched.after.is_some())
        };
        if !is_enough && elements.is_full && elements.members.iter().all(is_taken) {
            // Another read would find the same elements. If somebody else has taken some, it finds others.
            return Err(Stop::Refused(Refusal::TooLarge));
        }
        if !is_enough {
            // The next step takes the elements after these. Where some are gone, as many more may be.
            passed = passed.saturating_add(missing);
            self.unsure.push(wanted(passed.saturating_add(popped.gone)));
        }
        self.passed.insert(place, passed);
        if unsure > 0 || !is_enough {
            return Err(Stop::Unsure);
        }
        let existed = !taken.is_empty();
        if existed {
            self.move_end(step, &found)?;
        }
        let values = taken.iter().filter_map(|taken| taken.value.as_ref());
        self.popped = values.map(Scalar::to_bytes).collect();
        Ok(Answer {
            existed,
            value: None,
            members: taken,
        })
    }

    /// Returns the list that a key holds; `None` if the key is known to hold nothing.
    fn find_list(&mut self, address: &KeyAddress) -> Result<Option<Found>, Stop> {
        let is_list = |found: &Found| found.whole == Some(Whole::Members(Kind::List));
        let mut found = self.look(address, true);
        if !is_list(&found) {
            // Elements that were added while the list was deleted stay, and a set without members is no set any more.
            found = self.find(address)?;
        }
        match &found.whole {
            Some(Whole::Members(Kind::List)) => Ok(Some(found)),
            Some(other) if found.existed => {
                let why = Refusal::WrongType(other.kind());
                Err(self.refused(address, why))
            }
            _ => self.require_seen(address).map(|()| None),
        }
    }

    /// Deletes up to `most` elements from an end of a list, after the `passed` ones that earlier steps have looked at.
    fn take_elements(
        &mut self,
        (address, cut): (&KeyAddress, &Cut),
        (end, elements): (End, &Elements),
        most: usize,
        passed: &mut usize,
    ) -> Result<Popped, Stop> {
        let (mut taken, mut unsure, mut gone, mut bytes) = (Vec::new(), 0, 0, 0);
        let short_pops = self.seen.short_pops;
        let fills_answer = |bytes: usize| short_pops && bytes >= Answer::SHORT_POP_BYTES;
        while taken.len() + unsure < most && !fills_answer(bytes) {
            let next = self.next_element(address, (end, elements), passed);
            let Some((element, is_new)) = next else {
                break;
            };
            // This copy may lack the element: a read does not always wait for its repair.
            if !is_new && !self.is_seen(&element) {
                unsure += 1;
                continue;
            }
            let now_ms = self.now_ms;
            let state = self.records.state(&element);
            let Some(field) = state.and_then(|state| Field::of(state, Sight { cut, now_ms }))
            else {
                gone += 1; // an earlier step has taken it, or somebody else meanwhile
                continue;
            };
            self.write_member(&element, Content::Tombstone, cut)?;
            bytes += field.value.len();
            taken.push(MemberAnswer {
                existed: true,
                done: true,
                value: Some(field.value),
            });
        }
        Ok(Popped {
            taken,
            unsure,
            gone,
            fills_answer: fills_answer(bytes),
        })
    }

    /// Returns the next element from an end of a list: one that was read from the owners, or, with `true`, one that
    /// an earlier step has added. `None`: there is none, or the next one has not been read.
    fn next_element(
        &mut self,
        list: &KeyAddress,
        (end, seen): (End, &Elements),
        passed: &mut usize,
    ) -> Option<(KeyAddress, bool)> {
        let next = seen.members.get(*passed);
        // After the last element that was read there may be others.
        let border = if seen.are_all {
            next
        } else {
            next.or(seen.members.last())
        };
        let is_before = |stored: &Bytes| match (border.map(KeyAddress::stored_bytes), end) {
            (Some(border), End::Left) => stored < border,
            (Some(border), End::Right) => stored > border,
            (None, _) => seen.are_all,
        };
        if let Some(brought) = self.brought.get_mut(list.stored_bytes()) {
            let first = match end {
                End::Left => brought.first_entry(),
                End::Right => brought.last_entry(),
            };
            if let Some(first) = first.filter(|first| is_before(first.key())) {
                return Some((first.remove(), true));
            }
        }
        let next = next?.clone();
        *passed += 1;
        Some((next, false))
    }

    fn put_element(
        &mut self,
        (list, element): (&KeyAddress, &KeyAddress),
        value: &Bytes,
        cut: &Cut,
    ) -> Result<(), Stop> {
        let brought = self.brought.entry(list.stored_bytes().clone());
        let stored = element.stored_bytes().clone();
        brought.or_default().insert(stored, element.clone());
        let field = Field {
            name: Bytes::new(),
            value: Scalar::Text(value.clone()),
        };
        self.write_member(element, Content::Value(field.encode()), cut)
    }
}
