//! Validation of updates that does not depend on stored data.

use annulus_proto::model::FieldRefused;
use annulus_ring::{has_slots, slot_of};
use bytes::Bytes;

use super::naming::member_at;
use super::update::{Change, MemberChange, MemberWrite, Step, Update};
use super::value::{Kind, Scalar};
use crate::keyspace::{ConflictPolicy, Keyspace, MAX_VALUE_BYTES};

/// Approximate limit for the members of a key. Owners that add members at the same time may exceed it.
pub const MOST_MEMBERS: u64 = 10_000_000;

/// Limit for the members and elements of one update, over all its steps; also for the number of steps.
const MOST_AT_ONCE: usize = 10_000;

/// Limit for the keys of one update whose members are compared with an earlier count. An owner may have to read
/// all members of each.
const MOST_COMPARED: usize = 500;

/// Returns an error if the update breaks a rule, whatever its keys hold.
pub fn check(update: &Update, keyspace: &Keyspace) -> Result<(), FieldRefused> {
    if keyspace.conflict != ConflictPolicy::Types {
        let reason = format!("values of {} have no types", keyspace.name);
        return Err(FieldRefused::invalid("keyspace", reason));
    }
    check_keys(update)?;
    let members = update.steps.iter().map(|step| step.change.members());
    if members.fold(0, usize::saturating_add) > MOST_AT_ONCE {
        let reason = format!("more than {MOST_AT_ONCE} members in one request; split it");
        return Err(FieldRefused::invalid("members", reason));
    }
    update
        .steps
        .iter()
        .try_for_each(|step| check_change(&step.change, keyspace.max_value_bytes))
}

fn check_keys(update: &Update) -> Result<(), FieldRefused> {
    let Some(first) = update.steps.first() else {
        return Err(FieldRefused::invalid("steps", "there are none"));
    };
    if update.steps.len() > MOST_AT_ONCE {
        let reason = format!("there are more than {MOST_AT_ONCE}; split them");
        return Err(FieldRefused::invalid("steps", reason));
    }
    let compares = |step: &&Step| step.change.compares_members();
    if update.steps.iter().filter(compares).count() > MOST_COMPARED {
        let reason = format!("go by the members of more than {MOST_COMPARED} keys; split them");
        return Err(FieldRefused::invalid("steps", reason));
    }
    let takes_one = |step: &Step| matches!(step.change, Change::Pop { most: 1, .. });
    for (at, step) in update.steps.iter().enumerate() {
        let before = at.checked_sub(1).and_then(|at| update.steps.get(at));
        if matches!(step.change, Change::PushPopped { .. }) && !before.is_some_and(takes_one) {
            let reason = "must come right behind a step that takes one element off a list";
            return Err(FieldRefused::invalid("push_popped", reason));
        }
        if let Change::PutRemoved { kind, names } = &step.change
            && !before.is_some_and(|before| removes(&before.change, *kind, names))
        {
            let reason =
                "must come right behind a step that removes these members, and does nothing else";
            return Err(FieldRefused::invalid("put_removed", reason));
        }
    }
    let has_slots = has_slots(update.keyspace.as_str());
    let slot = slot_of(first.key.as_bytes());
    let is_near =
        |step: &Step| step.key == first.key || has_slots && slot_of(step.key.as_bytes()) == slot;
    if update.steps.iter().all(is_near) {
        return Ok(());
    }
    let reason = "changes of one request must be of keys in one slot: give them the same {tag}";
    Err(FieldRefused::invalid("key", reason))
}

/// Returns whether a change removes exactly these members of a collection of this kind.
fn removes(change: &Change, of: Kind, names: &[Bytes]) -> bool {
    let Change::Members { kind, changes } = change else {
        return false;
    };
    *kind == of && !change.grows() && changes.iter().map(|it| &it.name).eq(names)
}

/// Returns an error if no key can take the change. `most`: the size of the largest value or member, in bytes.
pub fn check_change(change: &Change, most: usize) -> Result<(), FieldRefused> {
    let check = |bytes: usize| {
        if bytes <= most {
            return Ok(());
        }
        let reason = format!("has {bytes} bytes; the keyspace allows {most}");
        Err(FieldRefused::too_large("value", reason))
    };
    match change {
        Change::Set { value, .. } => check(value.len()),
        Change::Members { kind, .. } if !kind.has_members() => {
            let reason = format!("a {} has none", kind.as_str());
            Err(FieldRefused::invalid("members", reason))
        }
        Change::Members { kind, changes } => changes.iter().try_for_each(|change| {
            check_member(*kind, change)?;
            // A member may have been added while the keyspace allowed more.
            if change.to == MemberWrite::Remove && change.bytes() <= MAX_VALUE_BYTES {
                return Ok(());
            }
            check(change.bytes())
        }),
        Change::Insert { beside, .. } if member_at(Kind::List, beside).is_none() => {
            Err(FieldRefused::invalid("beside", NO_ID))
        }
        Change::Push { values, .. } | Change::Insert { values, .. } if values.is_empty() => {
            Err(FieldRefused::invalid("values", "are none"))
        }
        Change::Push { values, .. } | Change::Insert { values, .. } => {
            values.iter().try_for_each(|value| check(value.len()))
        }
        Change::Pop { most: 0, .. } => Err(FieldRefused::invalid("most", "must be 1 or more")),
        Change::Add(_)
        | Change::Pop { .. }
        | Change::PushPopped { .. }
        | Change::PutRemoved { .. }
        | Change::Expire
        | Change::Delete
        | Change::Look { .. } => Ok(()),
    }
}

/// Reason for refusing an id that no list element can have. It would be the name of a different record.
const NO_ID: &str = "is not an element id";

/// Returns an error if no member can have this name, or if it can't take the value that is asked for.
fn check_member(kind: Kind, change: &MemberChange) -> Result<(), FieldRefused> {
    let refuse = |field, reason: &str| Err(FieldRefused::invalid(field, reason));
    match (kind, &change.to) {
        (Kind::List, _) if member_at(kind, &change.name).is_none() => refuse("name", NO_ID),
        (Kind::Set | Kind::List, MemberWrite::Add(_)) => {
            refuse("add", "is for fields of maps and for scores")
        }
        (Kind::Set, MemberWrite::Put(value)) if value.len() > 0 => {
            refuse("put", "must be empty: members of sets have no values")
        }
        (Kind::SortedSet, MemberWrite::Put(value)) if !is_score(value) => {
            refuse("score", "is not a number")
        }
        _ => Ok(()),
    }
}

fn is_score(value: &Scalar) -> bool {
    let text = value.to_bytes();
    let number = std::str::from_utf8(&text).ok();
    let number = number.and_then(|text| text.parse::<f64>().ok());
    number.is_some_and(|number| !number.is_nan())
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::{Key, KeyspaceName};
    use std::iter;

    use tokio::time::Instant;

    use super::*;
    use crate::types::{End, Expiry, Only};

    /// Returns the name of the field for which an update is refused. Each change belongs to the key with that name.
    fn refused(changes: impl IntoIterator<Item = (&'static str, Change)>) -> Option<&'static str> {
        let steps = changes.into_iter().map(|(key, change)| Step {
            key: Key::new(key).unwrap(),
            change,
            expiry: Expiry::Keep,
        });
        let update = Update {
            keyspace: KeyspaceName::types(),
            steps: steps.collect(),
            read: None,
            write: None,
            short_pops: false,
            deadline: Instant::now(),
        };
        let keyspace = Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types);
        check(&update, &keyspace).err().map(|refused| refused.field)
    }

    fn member(kind: Kind, name: impl Into<Bytes>, to: MemberWrite) -> Change {
        let change = MemberChange {
            name: name.into(),
            to,
            only: Only::Always,
        };
        Change::Members {
            kind,
            changes: vec![change],
        }
    }

    #[test]
    fn a_member_that_is_larger_than_its_keyspace_allows_by_now_can_be_removed() {
        let check = |to| check_change(&member(Kind::Set, "too long", to), 3);
        assert!(check(MemberWrite::Put(Scalar::Text("".into()))).is_err());
        assert!(check(MemberWrite::Remove).is_ok());
    }

    #[test]
    fn what_no_key_can_hold_is_refused_whatever_it_holds() {
        let put = |text: &'static str| MemberWrite::Put(Scalar::Text(text.into()));
        let long = vec![0; 255];
        let (end, most, before) = (End::Left, 0, false);
        for (change, field) in [
            (member(Kind::Text, "m", put("")), "members"),
            (member(Kind::Set, "m", put("v")), "put"),
            (member(Kind::Set, "m", MemberWrite::Add(1)), "add"),
            (member(Kind::SortedSet, "m", put("high")), "score"),
            (member(Kind::List, long.clone(), put("v")), "name"),
            (Change::Pop { end, most }, "most"),
            (
                Change::Push {
                    end,
                    values: Vec::new(),
                },
                "values",
            ),
            (
                Change::Insert {
                    beside: long.into(),
                    before,
                    values: vec!["v".into()],
                },
                "beside",
            ),
        ] {
            let text = format!("{change:?}");
            assert_eq!(refused([("k", change)]), Some(field), "{text}");
        }
        assert_eq!(refused([("k", member(Kind::Set, "m", put("")))]), None);
    }

    #[test]
    fn keys_of_one_update_share_a_slot() {
        let add = |key| (key, Change::Add(1));
        assert_eq!(refused([add("{a}1"), add("{a}2")]), None);
        assert_eq!(refused([add("a"), add("b")]), Some("key"));
        assert_eq!(refused([]), Some("steps"));
    }

    #[test]
    fn only_what_was_just_taken_can_be_put_elsewhere() {
        let end = End::Left;
        let pop = |most| ("{l}a", Change::Pop { end, most });
        let push = ("{l}b", Change::PushPopped { end });
        assert_eq!(refused([pop(1), push.clone()]), None);
        assert_eq!(refused([pop(2), push.clone()]), Some("push_popped"));
        assert_eq!(refused([push]), Some("push_popped"));
        let (kind, changes) = (
            Kind::Map,
            vec![MemberChange::remove("f".into(), Only::Always)],
        );
        let remove = ("{l}a", Change::Members { kind, changes });
        let put = |kind, name: &'static str| {
            let names = vec![name.into()];
            ("{l}b", Change::PutRemoved { kind, names })
        };
        assert_eq!(refused([remove.clone(), put(kind, "f")]), None);
        for wrong in [put(kind, "g"), put(Kind::Set, "f")] {
            assert_eq!(refused([remove.clone(), wrong]), Some("put_removed"));
        }
    }

    #[test]
    fn an_owner_can_count_the_members_of_all_keys_that_are_compared() {
        let (only, members) = (Only::Always, Some(crate::types::MembersVersion::default()));
        let looks = |count| iter::repeat_n(("k", Change::Look { only, members }), count);
        assert_eq!(refused(looks(MOST_COMPARED)), None);
        assert_eq!(refused(looks(MOST_COMPARED + 1)), Some("steps"));
    }
}
