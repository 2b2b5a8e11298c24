//! Changes of members that a step names.

use annulus_causality::{Content, Cut, Sight};
use bytes::Bytes;

use super::{Stop, Turn};
use crate::replica::KeyAddress;
use crate::replica::update::PlacedStep;
use crate::types::{
    Answer, End, Expiry, Field, Kind, MemberAnswer, MemberChange, MemberWrite, Only, Refusal,
    Scalar, kind_of,
};

impl Turn<'_> {
    pub(super) fn members(
        &mut self,
        step: &PlacedStep,
        kind: Kind,
        changes: &[MemberChange],
    ) -> Result<Answer, Stop> {
        // Only the key's record shows that a member was deleted with its key.
        if changes.iter().any(MemberChange::reads_first) {
            self.require_seen(&step.address)?;
        }
        let collection = self.collection(step, kind)?;
        let (mut answers, mut puts) = (Vec::with_capacity(changes.len()), false);
        for (change, member) in changes.iter().zip(&step.members) {
            match self.member(change, member, &collection.cut) {
                Ok(answer) => {
                    let removes = change.to == MemberWrite::Remove;
                    puts |= answer.done && !removes;
                    if removes && answer.done && !answer.existed {
                        // It has a tombstone, or went with its key.
                        self.records.rely_on(member);
                        self.records.rely_on(&step.address);
                    }
                    answers.push(answer);
                }
                Err(Stop::Unsure) => {} // the next ones may be, too
                Err(Stop::Refused(why)) => return Err(self.refused(&step.address, why)),
                Err(stop) => return Err(stop),
            }
        }
        if answers.len() < changes.len() {
            self.is_seen(&step.address); // what is read of them may have been deleted with the key
            return Err(Stop::Unsure);
        }
        let existed = collection.found.existed;
        self.keep(step, collection, puts)?;
        Ok(Answer {
            existed,
            value: None,
            members: answers,
        })
    }

    /// Adds the members that the previous step has removed.
    pub(super) fn put_removed(
        &mut self,
        step: &PlacedStep,
        kind: Kind,
        names: &[Bytes],
        previous: Option<(&PlacedStep, &Answer)>,
    ) -> Result<Answer, Stop> {
        // A step that is unsure leaves no answer.
        let previous = previous.filter(|_| self.unsure.is_empty());
        let (source, removed) = previous.ok_or(Stop::Unsure)?;
        let answers = removed.members.iter();
        let values = answers.map(|it| it.value.as_ref().filter(|_| it.done));
        if values.clone().all(|value| value.is_none()) {
            return Err(Stop::Refused(Refusal::NotMet));
        }
        let collection = self.collection(step, kind)?;
        let (existed, mut expiry) = (collection.found.existed, step.expiry);
        if expiry == Expiry::Keep && !existed {
            let ends_at_ms = self.look(&source.address, true).ends_at_ms;
            expiry = ends_at_ms.map_or(Expiry::Never, Expiry::At);
        }
        let step = &PlacedStep {
            expiry,
            ..step.clone()
        };
        if kind == Kind::List {
            let values: Vec<_> = values.flatten().map(Scalar::to_bytes).collect();
            return self.push(step, End::Right, &values);
        }
        for ((name, member), value) in names.iter().zip(&step.members).zip(values) {
            if let Some(value) = value {
                let put = MemberChange {
                    name: name.clone(),
                    to: MemberWrite::Put(value.clone()),
                    only: Only::Always,
                };
                self.member(&put, member, &collection.cut)?;
            }
        }
        self.keep(step, collection, true)?;
        Ok(Answer {
            existed,
            ..Answer::default()
        })
    }

    fn member(
        &mut self,
        change: &MemberChange,
        address: &KeyAddress,
        cut: &Cut,
    ) -> Result<MemberAnswer, Stop> {
        let now_ms = self.now_ms;
        let state = self.records.state(address);
        let had = state.and_then(|state| Field::of(state, Sight { cut, now_ms }));
        let had = had.map(|field| field.value);
        let existed = had.is_some();
        let mut value = had;
        if !self.allows(address, change.only, existed)? {
            return Ok(MemberAnswer {
                existed,
                done: false,
                value,
            });
        }
        let is_element = address.member().and_then(kind_of) == Some(Kind::List);
        if is_element && !existed {
            // Elements are pushed to an end of a list or inserted next to others, but never created by their ids.
            self.require_seen(address)?;
            return Ok(MemberAnswer {
                existed,
                done: change.to == MemberWrite::Remove,
                value,
            });
        }
        match &change.to {
            MemberWrite::Put(to) => {
                let name = (!is_element).then(|| change.name.clone());
                let field = Field {
                    name: name.unwrap_or_default(),
                    value: to.clone(),
                };
                self.write_member(address, Content::Value(field.encode()), cut)?;
            }
            MemberWrite::Add(by) => {
                if !existed {
                    self.require_seen(address)?;
                }
                let before = value.as_ref().map_or(Some(0), Scalar::as_number);
                let before = before.ok_or_else(|| self.refused(address, Refusal::NotANumber))?;
                let sum = before.checked_add(*by);
                let sum = sum.ok_or_else(|| self.refused(address, Refusal::Overflow))?;
                self.add_to(address, (*by, change.name.clone()), cut)?;
                value = Some(Scalar::Number(sum));
            }
            MemberWrite::Remove => {
                self.require_seen(address)?;
                if existed {
                    self.write_member(address, Content::Tombstone, cut)?;
                }
            }
        }
        Ok(MemberAnswer {
            existed,
            done: true,
            value,
        })
    }
}
