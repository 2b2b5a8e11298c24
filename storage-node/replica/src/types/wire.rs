//! Conversion of updates and their answers to and from protobuf messages, of clients and between nodes.

use std::time::Duration;

use annulus_causality::HlcStamp;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::{member_change, scalar, step};
use annulus_proto::model::{Consistency, FieldRefused, Key, KeyspaceName};
use tokio::time::Instant;

use super::reading::MembersVersion;
use super::update::{
    Answer, Change, End, Expiry, MemberAnswer, MemberChange, MemberWrite, Only, Step, Update,
};
use super::value::{Kind, Scalar};
use crate::clock::milliseconds;

/// Returns the keyspace of a client's message; without a name, it is `types`.
pub fn read_keyspace(name: &str) -> Result<KeyspaceName, FieldRefused> {
    if name.is_empty() {
        return Ok(KeyspaceName::types());
    }
    KeyspaceName::new(name)
}

/// Reads an update from a message. The caller gives the keyspace, because clients and nodes name it differently.
pub fn read_update(
    keyspace: KeyspaceName,
    message: pb::UpdateRequest,
    deadline: Instant,
) -> Result<Update, FieldRefused> {
    let steps = message.steps.into_iter().map(read_step);
    Ok(Update {
        keyspace,
        steps: steps.collect::<Result<_, _>>()?,
        read: Consistency::from_wire("read_consistency", &message.read_consistency)?,
        write: Consistency::from_wire("write_consistency", &message.write_consistency)?,
        short_pops: false,
        deadline,
    })
}

/// Writes an update as a message; `write_consistency` says how many owners must hold it.
pub fn write_update(update: &Update, write_consistency: String) -> pb::UpdateRequest {
    pb::UpdateRequest {
        keyspace: update.keyspace.as_str().to_owned(),
        steps: update.steps.iter().map(write_step).collect(),
        write_consistency,
        read_consistency: update.read.map_or_default(|level| level.to_string()),
    }
}

fn read_step(step: pb::Step) -> Result<Step, FieldRefused> {
    let missing = |field| FieldRefused::invalid(field, "is missing");
    let change = match step.change.ok_or_else(|| missing("change"))? {
        step::Change::Set(set) => Change::Set {
            value: read_scalar(set.value).ok_or_else(|| missing("value"))?,
            only: read_only(set.condition, set.version)?,
        },
        step::Change::Add(add) => Change::Add(add.by),
        step::Change::Members(members) => {
            let changes = members.changes.into_iter().map(read_member_change);
            Change::Members {
                kind: read_kind(members.collection)?,
                changes: changes.collect::<Result<_, _>>()?,
            }
        }
        step::Change::Push(push) => Change::Push {
            end: read_end(push.left),
            values: push.values,
        },
        step::Change::Pop(pop) => Change::Pop {
            end: read_end(pop.left),
            most: usize::try_from(pop.most).unwrap_or(usize::MAX),
        },
        step::Change::Insert(insert) => Change::Insert {
            beside: insert.beside,
            before: insert.before,
            values: insert.values,
        },
        step::Change::Expire(pb::ExpireKey {}) => Change::Expire,
        step::Change::Delete(pb::DeleteKey {}) => Change::Delete,
        step::Change::Look(look) => Change::Look {
            only: read_only(look.condition, look.version)?,
            members: look.members_version.map(|digest| MembersVersion {
                digest,
                stamp: look.members_stamp.map(HlcStamp),
            }),
        },
        step::Change::PutRemoved(put) => Change::PutRemoved {
            kind: read_kind(put.collection)?,
            names: put.names,
        },
        step::Change::PushPopped(push) => Change::PushPopped {
            end: read_end(push.left),
        },
    };
    let expiry = match (step.ends_in_ms, step.ends_at_ms, step.stays) {
        (None, None, false) => Expiry::Keep,
        (None, None, true) => Expiry::Never,
        (Some(ms), None, false) => Expiry::In(Duration::from_millis(ms)),
        (None, Some(ms), false) => Expiry::At(ms),
        _ => {
            let reason = "is given together with another end of the key";
            return Err(FieldRefused::invalid("ends_in_ms", reason));
        }
    };
    Ok(Step {
        key: Key::new(step.key)?,
        change,
        expiry,
    })
}

fn write_step(step: &Step) -> pb::Step {
    let change = match &step.change {
        Change::Set { value, only } => {
            let (condition, version) = write_only(*only);
            step::Change::Set(pb::SetValue {
                value: Some(write_scalar(value)),
                condition,
                version,
            })
        }
        Change::Add(by) => step::Change::Add(pb::AddNumber { by: *by }),
        Change::Members { kind, changes } => step::Change::Members(pb::ChangeMembers {
            collection: write_kind(*kind),
            changes: changes.iter().map(write_member_change).collect(),
        }),
        Change::Push { end, values } => step::Change::Push(pb::PushElements {
            left: *end == End::Left,
            values: values.clone(),
        }),
        Change::Pop { end, most } => step::Change::Pop(pb::PopElements {
            left: *end == End::Left,
            most: u32::try_from(*most).unwrap_or(u32::MAX),
        }),
        Change::Insert {
            beside,
            before,
            values,
        } => step::Change::Insert(pb::InsertElements {
            beside: beside.clone(),
            before: *before,
            values: values.clone(),
        }),
        Change::Expire => step::Change::Expire(pb::ExpireKey {}),
        Change::Delete => step::Change::Delete(pb::DeleteKey {}),
        Change::Look { only, members } => {
            let (condition, version) = write_only(*only);
            step::Change::Look(pb::LookAtKey {
                condition,
                version,
                members_version: members.map(|members| members.digest),
                members_stamp: members.and_then(|members| Some(members.stamp?.0)),
            })
        }
        Change::PutRemoved { kind, names } => step::Change::PutRemoved(pb::PutRemoved {
            collection: write_kind(*kind),
            names: names.clone(),
        }),
        Change::PushPopped { end } => step::Change::PushPopped(pb::PushPopped {
            left: *end == End::Left,
        }),
    };
    let (mut ends_in_ms, mut ends_at_ms) = (None, None);
    match step.expiry {
        Expiry::Keep | Expiry::Never => {}
        Expiry::In(left) => ends_in_ms = Some(milliseconds(left)),
        Expiry::At(ms) => ends_at_ms = Some(ms),
    }
    pb::Step {
        key: step.key.to_bytes(),
        change: Some(change),
        ends_in_ms,
        ends_at_ms,
        stays: step.expiry == Expiry::Never,
    }
}

fn read_end(left: bool) -> End {
    if left { End::Left } else { End::Right }
}

fn read_member_change(change: pb::MemberChange) -> Result<MemberChange, FieldRefused> {
    let to = match change.to {
        Some(member_change::To::Put(scalar)) => {
            let empty = || Scalar::Text(bytes::Bytes::new());
            MemberWrite::Put(read_scalar(Some(scalar)).unwrap_or_else(empty))
        }
        Some(member_change::To::Add(by)) => MemberWrite::Add(by),
        None => MemberWrite::Remove,
    };
    Ok(MemberChange {
        name: change.name,
        to,
        only: read_only(change.condition, change.version)?,
    })
}

fn write_member_change(change: &MemberChange) -> pb::MemberChange {
    let (condition, version) = write_only(change.only);
    let to = match &change.to {
        MemberWrite::Put(value) => Some(member_change::To::Put(write_scalar(value))),
        MemberWrite::Add(by) => Some(member_change::To::Add(*by)),
        MemberWrite::Remove => None,
    };
    pb::MemberChange {
        name: change.name.clone(),
        to,
        condition,
        version,
    }
}

fn read_only(condition: i32, version: u64) -> Result<Only, FieldRefused> {
    let unknown = |_| FieldRefused::invalid("condition", "is none that this node knows");
    Ok(match pb::Condition::try_from(condition).map_err(unknown)? {
        pb::Condition::Unspecified => Only::Always,
        pb::Condition::Absent => Only::Absent,
        pb::Condition::Present => Only::Present,
        pb::Condition::Unchanged => Only::Unchanged(version),
    })
}

fn write_only(only: Only) -> (i32, u64) {
    let (condition, version) = match only {
        Only::Always => (pb::Condition::Unspecified, 0),
        Only::Absent => (pb::Condition::Absent, 0),
        Only::Present => (pb::Condition::Present, 0),
        Only::Unchanged(version) => (pb::Condition::Unchanged, version),
    };
    (condition.into(), version)
}

/// Reads the kind of a key from a message.
pub fn read_kind(collection: i32) -> Result<Kind, FieldRefused> {
    match pb::Collection::try_from(collection) {
        Ok(pb::Collection::Set) => Ok(Kind::Set),
        Ok(pb::Collection::Map) => Ok(Kind::Map),
        Ok(pb::Collection::List) => Ok(Kind::List),
        Ok(pb::Collection::SortedSet) => Ok(Kind::SortedSet),
        Ok(pb::Collection::Unspecified) | Err(_) => {
            let reason = "is none that this node knows";
            Err(FieldRefused::invalid("collection", reason))
        }
    }
}

/// Writes a kind for a message. Only kinds with members have a value there.
pub fn write_kind(kind: Kind) -> i32 {
    let collection = match kind {
        Kind::Text | Kind::Number => pb::Collection::Unspecified,
        Kind::Set => pb::Collection::Set,
        Kind::Map => pb::Collection::Map,
        Kind::List => pb::Collection::List,
        Kind::SortedSet => pb::Collection::SortedSet,
    };
    collection.into()
}

/// Reads a string or number; `None`: the message has none.
pub fn read_scalar(message: Option<pb::Scalar>) -> Option<Scalar> {
    Some(match message?.value? {
        scalar::Value::Text(text) => Scalar::Text(text),
        scalar::Value::Number(number) => Scalar::Number(number),
    })
}

/// Writes a string or number as a message.
pub fn write_scalar(value: &Scalar) -> pb::Scalar {
    let value = match value {
        Scalar::Text(text) => scalar::Value::Text(text.clone()),
        Scalar::Number(number) => scalar::Value::Number(*number),
    };
    pb::Scalar { value: Some(value) }
}

/// Reads the answers to an update from a message.
pub fn read_answers(message: pb::UpdateResponse) -> Vec<Answer> {
    let member = |member: pb::MemberAnswer| MemberAnswer {
        existed: member.existed,
        done: member.done,
        value: read_scalar(member.value),
    };
    let answer = |answer: pb::StepAnswer| Answer {
        existed: answer.existed,
        value: read_scalar(answer.value),
        members: answer.members.into_iter().map(member).collect(),
    };
    message.answers.into_iter().map(answer).collect()
}

/// Writes the answers to an update as a message.
pub fn write_answers(answers: &[Answer]) -> pb::UpdateResponse {
    let member = |member: &MemberAnswer| pb::MemberAnswer {
        existed: member.existed,
        done: member.done,
        value: member.value.as_ref().map(write_scalar),
    };
    let answer = |answer: &Answer| pb::StepAnswer {
        existed: answer.existed,
        value: answer.value.as_ref().map(write_scalar),
        members: answer.members.iter().map(member).collect(),
    };
    pb::UpdateResponse {
        answers: answers.iter().map(answer).collect(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn updates_survive_the_wire() {
        let only = Only::Unchanged(7);
        let change = |to| MemberChange {
            name: "m".into(),
            to,
            only: Only::Present,
        };
        let texts = vec![Bytes::from("a"), Bytes::from("b")];
        let changes = [
            Change::Set {
                value: Scalar::Number(-5),
                only,
            },
            Change::Add(i64::MIN),
            Change::Members {
                kind: Kind::Map,
                changes: vec![
                    change(MemberWrite::Put(Scalar::Text("v".into()))),
                    change(MemberWrite::Add(3)),
                    change(MemberWrite::Remove),
                ],
            },
            Change::Push {
                end: End::Left,
                values: texts.clone(),
            },
            Change::Pop {
                end: End::Right,
                most: 3,
            },
            Change::Insert {
                beside: "i".into(),
                before: true,
                values: texts,
            },
            Change::Expire,
            Change::Delete,
            Change::Look {
                only,
                members: Some(MembersVersion {
                    digest: 8,
                    stamp: Some(HlcStamp(9)),
                }),
            },
            Change::PushPopped { end: End::Left },
            Change::PutRemoved {
                kind: Kind::Set,
                names: vec!["a".into()],
            },
        ];
        let expiries = [
            Expiry::Keep,
            Expiry::Never,
            Expiry::In(Duration::from_millis(5)),
            Expiry::At(9),
        ];
        let steps = changes.into_iter().zip(expiries.into_iter().cycle());
        let steps = steps.map(|(change, expiry)| Step {
            key: Key::new("k").unwrap(),
            change,
            expiry,
        });
        let update = Update {
            keyspace: KeyspaceName::types(),
            steps: steps.collect(),
            read: None,
            write: None,
            short_pops: false,
            deadline: Instant::now(),
        };
        let read = read_update(
            KeyspaceName::types(),
            write_update(&update, "2".to_owned()),
            update.deadline,
        );
        let read = read.unwrap();
        assert_eq!(read.steps, update.steps);
        assert_eq!(read.write, Some("2".parse().unwrap()));
        let answers = vec![Answer {
            existed: true,
            value: Some(Scalar::Number(4)),
            members: vec![MemberAnswer {
                existed: true,
                done: false,
                value: None,
            }],
        }];
        assert_eq!(read_answers(write_answers(&answers)), answers);
    }
}
