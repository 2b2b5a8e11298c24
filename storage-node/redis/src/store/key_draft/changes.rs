//! Changes a key's draft as the key's owner would change the key, with the same answers and refusals. Pure.

use std::collections::BTreeMap;

use annulus_replica::clock::milliseconds;
use annulus_replica::types::Refusal;
use bytes::Bytes;

use super::{Edit, Edited, KeyDraft, Known, LEFTMOST, Now, RIGHTMOST, Value};
use crate::store::{
    Answer, Change, End, Expiry, Kind, Member, MemberAnswer, MemberChange, MemberWrite, Only,
    Scalar, Step,
};

impl KeyDraft {
    /// Makes a change, as the key's owner would. After a refusal the draft is useless.
    pub(in crate::store) fn apply(
        &mut self,
        step: &Step,
        known: Known,
        now_ms: u64,
    ) -> Result<Answer, Refusal> {
        self.changes += 1;
        let mut answer = Answer {
            existed: self.now.is_some(),
            value: self.scalar().cloned(),
            members: Vec::new(),
        };
        let version = self.now.as_ref().map(|now| now.version);
        match &step.change {
            Change::Set { only, .. } | Change::Look { only, .. } if !allows(*only, version) => {
                return Err(Refusal::NotMet);
            }
            Change::Look { .. } => return Ok(answer),
            Change::Set { value, .. } => self.set(value.clone(), Edited::Set),
            Change::Add(by) => answer.value = Some(Scalar::Number(self.add(*by)?)),
            Change::Members { kind, changes } => {
                self.become_collection(*kind)?;
                for (change, named) in changes.iter().zip(known.named) {
                    answer.members.push(self.change(*kind, change, named)?);
                }
            }
            Change::Push { end, values } => self.push(*end, values)?,
            Change::PushPopped { end } => self.push(*end, known.popped.as_slice())?,
            Change::Pop { .. } => {
                self.become_collection(Kind::List)?;
                for element in known.taken {
                    let remove = MemberChange::remove(element.id.clone(), Only::Always);
                    let named = (element.id.clone(), Some(element));
                    answer
                        .members
                        .push(self.change(Kind::List, &remove, named)?);
                }
            }
            Change::Delete => self.delete(),
            // Only commands that know that they run on no draft make these.
            Change::Insert { .. } | Change::PutRemoved { .. } => return Err(Refusal::NotMet),
            Change::Expire => {}
        }
        self.expire(step.expiry, now_ms);
        Ok(answer)
    }

    /// Deletes a collection without members. Called after all steps of an update, because a later one may add some.
    pub(in crate::store) fn settle(&mut self) {
        let members = self.now.as_ref().map(|now| &now.value);
        if matches!(members, Some(Value::Members { count: 0, .. })) {
            self.delete();
        }
    }

    fn next_version(&self) -> u64 {
        u64::MAX - self.changes
    }

    fn delete(&mut self) {
        self.now = None;
        self.is_new = self.was_there;
    }

    /// Sets the key's expiry. A time in the past deletes it.
    fn expire(&mut self, expiry: Expiry, now_ms: u64) {
        let Some(now) = &mut self.now else {
            return;
        };
        now.expires_at_ms = match expiry {
            Expiry::Keep => return,
            Expiry::Never => None,
            Expiry::In(left) => Some(now_ms.saturating_add(milliseconds(left))),
            Expiry::At(at_ms) => Some(at_ms),
        };
        now.expiry = expiry;
        if now.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            self.delete();
        }
    }

    fn set(&mut self, scalar: Scalar, edited: Edited) {
        let version = self.next_version();
        let kind = scalar.kind();
        let value = Value::One(scalar, edited);
        match &mut self.now {
            Some(now) => {
                if now.kind.has_members() && now.expires_at_ms.is_none() {
                    // It is written as a new key, which would get the keyspace's default.
                    now.expiry = Expiry::Never;
                }
                self.is_new |= now.kind.has_members();
                (now.kind, now.version, now.value) = (kind, version, value);
            }
            None => self.now = Some(Now::new(kind, version, value)),
        }
    }

    fn add(&mut self, by: i64) -> Result<i64, Refusal> {
        let (before, edited) = match self.now.as_ref().map(|now| (now.kind, &now.value)) {
            None => (Some(0), Edited::Not),
            Some((_, Value::One(scalar, edited))) => (scalar.as_number(), *edited),
            Some((kind, Value::Members { .. })) => return Err(Refusal::WrongType(kind)),
        };
        let sum = before.ok_or(Refusal::NotANumber)?;
        let sum = sum.checked_add(by).ok_or(Refusal::Overflow)?;
        self.set(Scalar::Number(sum), edited.add(by));
        Ok(sum)
    }

    /// Makes sure that the key is a collection of this kind; it may be left without members.
    fn become_collection(&mut self, kind: Kind) -> Result<(), Refusal> {
        match &self.now {
            Some(now) if now.kind != kind => return Err(Refusal::WrongType(now.kind)),
            Some(_) => return Ok(()),
            None => {}
        }
        let value = Value::Members {
            count: 0,
            edits: BTreeMap::new(),
        };
        self.now = Some(Now::new(kind, self.next_version(), value));
        Ok(())
    }

    /// Changes a member. One that stays as it is stored is not kept: only what a script writes counts towards its limit.
    fn change(
        &mut self,
        kind: Kind,
        change: &MemberChange,
        (id, stored): (Bytes, Option<Member>),
    ) -> Result<MemberAnswer, Refusal> {
        let answer = self.edit(kind, change, (id.clone(), stored));
        if let Some(Value::Members { edits, .. }) = self.now.as_mut().map(|now| &mut now.value)
            && edits.get(&id).is_some_and(|it| it.edited == Edited::Not)
        {
            edits.remove(&id);
        }
        answer
    }

    fn edit(
        &mut self,
        kind: Kind,
        change: &MemberChange,
        (id, stored): (Bytes, Option<Member>),
    ) -> Result<MemberAnswer, Refusal> {
        self.changes += 1;
        let version = self.next_version();
        let Some(Value::Members { count, edits }) = self.now.as_mut().map(|now| &mut now.value)
        else {
            return Err(Refusal::NotMet);
        };
        let edit = edits.entry(id.clone()).or_insert_with(|| Edit {
            name: change.name.clone(),
            was_there: stored.is_some(),
            member: stored,
            edited: Edited::Not,
        });
        let before = edit.member.as_ref();
        let mut answer = MemberAnswer {
            existed: before.is_some(),
            done: allows(change.only, before.map(|member| member.version)),
            value: before.map(|member| member.value.clone()),
        };
        if kind == Kind::List && !answer.existed {
            answer.done = change.to == MemberWrite::Remove;
            return Ok(answer);
        }
        if !answer.done {
            return Ok(answer);
        }
        let value = match &change.to {
            MemberWrite::Remove => {
                // Others may have added some since the members were counted.
                *count = count.saturating_sub(answer.existed.into());
                (edit.member, edit.edited) = (None, Edited::Set);
                return Ok(answer);
            }
            MemberWrite::Put(value) => {
                edit.edited = Edited::Set;
                value.clone()
            }
            MemberWrite::Add(by) => {
                let before = answer.value.as_ref().map_or(Some(0), Scalar::as_number);
                let sum = before.ok_or(Refusal::NotANumber)?;
                let sum = sum.checked_add(*by).ok_or(Refusal::Overflow)?;
                edit.edited = edit.edited.add(*by);
                answer.value = Some(Scalar::Number(sum));
                Scalar::Number(sum)
            }
        };
        *count += u64::from(!answer.existed);
        let name = if kind == Kind::List {
            Bytes::new()
        } else {
            change.name.clone()
        };
        edit.member = Some(Member {
            id,
            name,
            value,
            version,
        });
        Ok(answer)
    }

    fn push(&mut self, end: End, values: &[Bytes]) -> Result<(), Refusal> {
        if values.is_empty() {
            return Ok(());
        }
        self.become_collection(Kind::List)?;
        for value in values {
            self.changes += 1;
            let (side, place) = match end {
                End::Left => (LEFTMOST, u64::MAX - self.changes),
                End::Right => (RIGHTMOST, self.changes),
            };
            let id = Bytes::from([&[side][..], &place.to_be_bytes()].concat());
            let version = self.next_version();
            let Some(Value::Members { count, edits }) = self.now.as_mut().map(|now| &mut now.value)
            else {
                return Err(Refusal::NotMet);
            };
            *count += 1;
            let member = Member {
                id: id.clone(),
                name: Bytes::new(),
                value: Scalar::Text(value.clone()),
                version,
            };
            let edit = Edit {
                name: id.clone(),
                member: Some(member),
                edited: Edited::Set,
                was_there: false,
            };
            edits.insert(id, edit);
        }
        Ok(())
    }
}

fn allows(only: Only, version: Option<u64>) -> bool {
    match only {
        Only::Always => true,
        Only::Absent => version.is_none(),
        Only::Present => version.is_some(),
        Only::Unchanged(expected) => version == Some(expected),
    }
}
