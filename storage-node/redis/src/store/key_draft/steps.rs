//! Turns a key's draft into the smallest update with the same effect. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Edit, Edited, KeyDraft, LEFTMOST, Value};
use crate::store::{Change, End, Expiry, Kind, MemberChange, MemberWrite, Only, Step};

impl KeyDraft {
    /// Returns the changes that make the stored key equal to the draft.
    pub(in crate::store) fn steps(self) -> Vec<Step> {
        let key = self.found.key;
        let mut changes = Vec::new();
        if self.is_new {
            changes.push(Change::Delete);
        }
        let mut expiry = Expiry::Keep;
        if let Some(now) = self.now {
            expiry = match now.expires_at_ms {
                Some(at_ms) if self.is_new && now.expiry == Expiry::Keep => Expiry::At(at_ms),
                _ => now.expiry,
            };
            match now.value {
                Value::One(value, Edited::Set) => {
                    let only = Only::Always;
                    changes.push(Change::Set { value, only });
                }
                Value::One(_, Edited::Added(by)) => changes.push(Change::Add(by)),
                Value::One(_, Edited::Not) => {}
                Value::Members { edits, .. } => add_members(now.kind, edits, &mut changes),
            }
            if expiry != Expiry::Keep && changes.is_empty() {
                changes.push(Change::Expire);
            }
        }
        let last = changes.len().saturating_sub(1);
        let steps = changes.into_iter().enumerate().map(|(at, change)| Step {
            key: key.clone(),
            change,
            expiry: if at == last { expiry } else { Expiry::Keep },
        });
        steps.collect()
    }
}

/// Adds the changes of a collection's members. New elements of a list are pushed before others are removed, so that the
/// list is never empty in between.
fn add_members(kind: Kind, edits: BTreeMap<Bytes, Edit>, changes: &mut Vec<Change>) {
    let (mut left, mut right, mut others) = (Vec::new(), Vec::new(), Vec::new());
    for (id, edit) in edits {
        let is_pushed = kind == Kind::List && !edit.was_there;
        let to = match (edit.member, edit.edited) {
            (_, Edited::Not) => continue,
            (None, _) if !edit.was_there => continue,
            (None, _) => MemberWrite::Remove,
            (Some(member), _) if is_pushed => {
                let side = if id.first() == Some(&LEFTMOST) {
                    &mut left
                } else {
                    &mut right
                };
                side.push(member.value.to_bytes());
                continue;
            }
            (Some(_), Edited::Added(by)) => MemberWrite::Add(by),
            (Some(member), Edited::Set) => MemberWrite::Put(member.value),
        };
        let (name, only) = (edit.name, Only::Always);
        others.push(MemberChange { name, to, only });
    }
    // The last one that is pushed becomes the outermost.
    left.reverse();
    for (end, values) in [(End::Left, left), (End::Right, right)] {
        if !values.is_empty() {
            changes.push(Change::Push { end, values });
        }
    }
    if !others.is_empty() {
        let members = Change::Members {
            kind,
            changes: others,
        };
        changes.push(members);
    }
}
