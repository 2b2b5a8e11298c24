//! Writes typed values as JSON. Bytes that are not valid UTF-8 are returned as base64 in separate fields.

use annulus_replica::types::{Answer, Content, Kind, Member, Scalar, ValuePage};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use serde::Serialize;
use serde_json::{Map, Number, Value};

use super::change::Wanted;

#[derive(Debug, Serialize)]
pub(super) struct ValueBody {
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Value>,
    /// The parts of the value that are not valid UTF-8, as base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct ChangedBody {
    r#type: &'static str,
    /// New value of a counter; for a map, the new numbers of the fields that were added to.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Value>,
    /// Number of members that were added or removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    changed: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    popped: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    popped_base64: Option<Value>,
}

/// Returns the answer to a read.
pub(super) fn value(page: &ValuePage) -> ValueBody {
    let head = &page.head;
    let left = |at: u64| at.saturating_sub(head.now_ms).div_ceil(1000);
    let ((value, value_base64), next) = match &page.content {
        Content::One(scalar) => (one(scalar), None),
        Content::Members { members, next } => {
            let next = next.as_ref().map(|next| URL_SAFE_NO_PAD.encode(next));
            (of_members(head.kind, members), next)
        }
    };
    ValueBody {
        r#type: head.kind.as_str(),
        value,
        value_base64,
        next,
        ttl: head.expires_at_ms.map(left),
    }
}

/// Returns the answer to a change. `wanted` is the requested change of each member, or of a counter that is set.
pub(super) fn changed(kind: Kind, wanted: &[Wanted], answers: &[Answer]) -> ChangedBody {
    let mut body = ChangedBody {
        r#type: kind.as_str(),
        ..ChangedBody::default()
    };
    let members = answers.iter().flat_map(|answer| &answer.members);
    match kind {
        Kind::Text => {}
        Kind::Number => {
            let sum = answers.first().and_then(|answer| answer.value.as_ref());
            body.value = match wanted {
                [Wanted::Number(number)] => Some((*number).into()),
                _ => sum.and_then(|sum| one(sum).0),
            };
        }
        Kind::List => {
            let popped = members.filter_map(|member| member.value.as_ref());
            let (popped, others) = texts(popped.map(Scalar::to_bytes));
            (body.popped, body.popped_base64) = (Some(popped), others);
        }
        Kind::Set | Kind::SortedSet | Kind::Map => {
            let (mut changed, mut sums) = (0, Map::new());
            for (wanted, member) in wanted.iter().zip(members) {
                changed += usize::from(member.existed == (*wanted == Wanted::Gone));
                if let (Wanted::Sum(name), Some(sum)) = (wanted, &member.value)
                    && let (Some(name), (Some(sum), _)) = (text(name), one(sum))
                {
                    sums.insert(name, sum);
                }
            }
            body.changed = Some(changed);
            body.value = (!sums.is_empty()).then_some(Value::Object(sums));
        }
    }
    body
}

/// Returns the value as a JSON text or number, or else as base64 in the second place.
fn one(scalar: &Scalar) -> (Option<Value>, Option<Value>) {
    match scalar {
        Scalar::Number(number) => (Some((*number).into()), None),
        Scalar::Text(bytes) => match text(bytes) {
            Some(text) => (Some(text.into()), None),
            None => (None, Some(STANDARD.encode(bytes).into())),
        },
    }
}

fn of_members(kind: Kind, members: &[Member]) -> (Option<Value>, Option<Value>) {
    if kind == Kind::List || kind == Kind::Set {
        let bytes = members.iter().map(|member| match kind {
            Kind::List => member.value.to_bytes(),
            _ => member.name.clone(),
        });
        let (texts, others) = texts(bytes);
        return (Some(texts), others);
    }
    let (mut fields, mut others) = (Map::new(), Map::new());
    for member in members {
        let shown = text(&member.name).zip(one_of(kind, &member.value));
        if let Some((name, value)) = shown {
            fields.insert(name, value);
        } else {
            let [name, value] =
                [&member.name, &member.value.to_bytes()].map(|it| STANDARD.encode(it));
            others.insert(name, value.into());
        }
    }
    let others = (!others.is_empty()).then_some(Value::Object(others));
    (Some(Value::Object(fields)), others)
}

/// Returns a member's value; scores of sorted sets become numbers if JSON can represent them.
fn one_of(kind: Kind, scalar: &Scalar) -> Option<Value> {
    let (shown, _) = one(scalar);
    let Some(Value::String(score)) = shown.as_ref().filter(|_| kind == Kind::SortedSet) else {
        return shown;
    };
    // serde_json itself may read the last digit of a fraction wrong.
    let exact = |number: Number| match score.parse() {
        Ok(float) if number.is_f64() => Number::from_f64(float),
        _ => Some(number),
    };
    let number = serde_json::from_str(score).ok().and_then(exact);
    number.map(Value::Number).or(shown)
}

/// Splits values into those that are valid UTF-8 and the others, which become base64.
fn texts(all: impl Iterator<Item = Bytes>) -> (Value, Option<Value>) {
    let (mut texts, mut others) = (Vec::new(), Vec::new());
    for bytes in all {
        match text(&bytes) {
            Some(text) => texts.push(Value::String(text)),
            None => others.push(Value::String(STANDARD.encode(&bytes))),
        }
    }
    let others = (!others.is_empty()).then_some(Value::Array(others));
    (Value::Array(texts), others)
}

fn text(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).ok().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use annulus_replica::types::{Head, MemberAnswer};

    use super::*;

    fn shown(kind: Kind, members: &[(&'static [u8], Scalar)]) -> String {
        let members = members.iter().map(|(name, value)| Member {
            id: Bytes::from_static(name),
            name: Bytes::from_static(name),
            value: value.clone(),
            version: 1,
        });
        let page = ValuePage {
            head: Head {
                kind,
                expires_at_ms: Some(1_001),
                now_ms: 1,
                version: 1,
            },
            content: Content::Members {
                members: members.collect(),
                next: Some("\0".into()),
            },
        };
        serde_json::to_string(&value(&page)).unwrap()
    }

    #[test]
    fn members_are_shown_as_json_has_them() {
        let text = |text: &'static [u8]| Scalar::Text(text.into());
        assert_eq!(
            shown(Kind::Set, &[(b"a", text(b"")), (b"\xff", text(b""))]),
            r#"{"type":"set","value":["a"],"value_base64":["/w=="],"next":"AA","ttl":1}"#
        );
        assert_eq!(
            shown(
                Kind::Map,
                &[(b"a", Scalar::Number(5)), (b"b", text(b"\xff"))]
            ),
            r#"{"type":"map","value":{"a":5},"value_base64":{"Yg==":"/w=="},"next":"AA","ttl":1}"#
        );
        assert_eq!(
            shown(
                Kind::SortedSet,
                &[(b"a", text(b"1.5")), (b"b", text(b"inf"))]
            ),
            r#"{"type":"sorted_set","value":{"a":1.5,"b":"inf"},"next":"AA","ttl":1}"#
        );
    }

    #[test]
    fn scores_are_shown_to_the_last_digit() {
        for score in ["0.9452706955539223", "1760472411.4654055"] {
            let shown = one_of(Kind::SortedSet, &Scalar::Text(score.as_bytes().into()));
            assert_eq!(shown.unwrap().to_string(), score);
        }
    }

    #[test]
    fn a_change_counts_what_came_and_what_went() {
        let member = |existed, value| MemberAnswer {
            existed,
            done: true,
            value,
        };
        let wanted = [
            Wanted::Here,
            Wanted::Here,
            Wanted::Gone,
            Wanted::Gone,
            Wanted::Sum("n".into()),
        ];
        let answers = [Answer {
            members: vec![
                member(false, None),
                member(true, None),
                member(false, None),
                member(true, None),
                member(true, Some(Scalar::Number(7))),
            ],
            ..Answer::default()
        }];
        let body = serde_json::to_string(&changed(Kind::Map, &wanted, &answers)).unwrap();
        assert_eq!(body, r#"{"type":"map","value":{"n":7},"changed":2}"#);
    }
}
