//! Parses request bodies that change a typed value.

use std::fmt;
use std::time::Duration;

use annulus_proto::model::{FieldRefused, Key};
use annulus_replica::types::{
    Change, End, Expiry, Kind, MemberChange, MemberWrite, Only, Scalar, Step,
};
use bytes::Bytes;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::server::http::body::{self, JsonBody};
use annulus_edge::client_edge::MOST_NAMES;

/// Body of a change: exactly one type with its change, and optionally a new time to live.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ChangeBody<'body> {
    string: Option<OfString>,
    counter: Option<OfCounter>,
    set: Option<OfSet>,
    #[serde(borrow)]
    map: Option<OfMap<'body>>,
    list: Option<OfList>,
    #[serde(borrow)]
    sorted_set: Option<OfSortedSet<'body>>,
    #[serde(borrow)]
    ttl: Option<&'body RawValue>,
}

impl<'body> JsonBody<'body> for ChangeBody<'body> {
    const FORM: &'static str = r#"one of {"string": {"set": "text"}}, {"counter": {"add": 1}}, {"set": {"add": ["a"], "remove": ["b"]}}, {"map": {"set": {"field": "value"}, "add": {"n": 1}, "remove": ["f"]}}, {"list": {"push_right": ["a"], "pop_left": 1}} and {"sorted_set": {"set": {"member": 1.5}, "remove": ["m"]}}, with "ttl" in seconds if it shall end"#;
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that names the change")]
struct OfString {
    set: String,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object that names the change")]
struct OfCounter {
    add: Option<i64>,
    set: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "an object that names the change"
)]
struct OfSet {
    add: Texts,
    remove: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "an object that names the change"
)]
struct OfMap<'body> {
    #[serde(borrow)]
    set: Fields<&'body RawValue>,
    add: Fields<i64>,
    remove: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "an object that names the change"
)]
struct OfList {
    push_left: Texts,
    push_right: Texts,
    pop_left: usize,
    pop_right: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "an object that names the change"
)]
struct OfSortedSet<'body> {
    #[serde(borrow)]
    set: Fields<&'body RawValue>,
    remove: Texts,
}

/// List of texts, limited in number so that it can't take more memory than a request may.
#[derive(Debug, Default)]
struct Texts(Vec<Bytes>);

/// Fields with values, limited in number like `Texts`.
#[derive(Debug)]
struct Fields<V>(Vec<(Bytes, V)>);

impl<V> Default for Fields<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de> Deserialize<'de> for Texts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default()) // the empty value visits the items, and keeps them
    }
}

impl<'de> Visitor<'de> for Texts {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of texts")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(text) = list.next_element::<String>()? {
            check_room(self.0.len())?;
            self.0.push(Bytes::from(text));
        }
        Ok(self)
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Fields<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de, V: Deserialize<'de>> Visitor<'de> for Fields<V> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, V>()? {
            check_room(self.0.len())?;
            self.0.push((Bytes::from(name), value));
        }
        Ok(self)
    }
}

fn check_room<E: Error>(taken: usize) -> Result<(), E> {
    if taken < MOST_NAMES {
        return Ok(());
    }
    let reason = format!("there are more than {MOST_NAMES} members in one request; split it");
    Err(E::custom(reason))
}

/// The parsed change: the steps to carry out, and what the answer is built from.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Asked {
    pub(super) kind: Kind,
    pub(super) steps: Vec<Step>,
    /// The requested change of each member, or of the counter.
    pub(super) wanted: Vec<Wanted>,
}

impl Asked {
    /// Returns the memory that the members and elements take in addition to their bytes in the body.
    pub(super) fn parts_bytes(&self) -> usize {
        let of_steps = self.steps.iter().map(|step| match &step.change {
            Change::Members { changes, .. } => size_of_val(changes.as_slice()),
            Change::Push { values, .. } => size_of_val(values.as_slice()),
            _ => 0,
        });
        of_steps.sum::<usize>() + size_of_val(self.wanted.as_slice())
    }
}

/// Requested change of a member, or of a counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The member is to be added or set.
    Here,
    /// The member is to be removed.
    Gone,
    /// A number is to be added to the field with this name; the answer contains the sum.
    Sum(Bytes),
    /// The counter is to be set to this number.
    Number(i64),
}

impl Wanted {
    fn all(change: &Change) -> Vec<Self> {
        match change {
            Change::Members { changes, .. } => changes.iter().map(Self::of_member).collect(),
            Change::Set {
                value: Scalar::Number(number),
                ..
            } => vec![Self::Number(*number)],
            _ => Vec::new(),
        }
    }

    fn of_member(change: &MemberChange) -> Self {
        match change.to {
            MemberWrite::Put(_) => Self::Here,
            MemberWrite::Remove => Self::Gone,
            MemberWrite::Add(_) => Self::Sum(change.name.clone()),
        }
    }
}

/// Parses the body of a change to this key. `usual`: the expiry of strings and numbers that are set without one.
pub(super) fn parse(key: &Key, bytes: &[u8], usual: Expiry) -> Result<Asked, FieldRefused> {
    let ChangeBody {
        string,
        counter,
        set,
        map,
        list,
        sorted_set,
        ttl,
    } = body::parse(bytes)?;
    let mut asked = [
        string.map(of_string),
        counter.map(of_counter).transpose()?,
        set.map(of_set).transpose()?,
        map.map(of_map).transpose()?,
        list.map(of_list).transpose()?,
        sorted_set.map(of_sorted_set).transpose()?,
    ]
    .into_iter()
    .flatten();
    let (Some((kind, changes)), None) = (asked.next(), asked.next()) else {
        let reason = format!("has to say one thing; write {}", ChangeBody::FORM);
        return Err(FieldRefused::invalid("body", reason));
    };
    let ttl = body::check_ttl(ttl)?;
    let asked_for = ttl.map(|ttl| Expiry::In(Duration::from_millis(ttl.milliseconds())));
    let expiry = |change: &Change| match change {
        Change::Set { .. } => asked_for.unwrap_or(usual),
        _ => asked_for.unwrap_or_default(),
    };
    let wanted = changes.iter().flat_map(Wanted::all).collect();
    let steps = changes.into_iter().map(|change| Step {
        key: key.clone(),
        expiry: expiry(&change),
        change,
    });
    Ok(Asked {
        kind,
        steps: steps.collect(),
        wanted,
    })
}

type Parsed = Result<(Kind, Vec<Change>), FieldRefused>;

fn of_string(string: OfString) -> (Kind, Vec<Change>) {
    let value = Scalar::Text(string.set.into());
    (Kind::Text, vec![set_to(value)])
}

fn of_counter(counter: OfCounter) -> Parsed {
    let change = match (counter.add, counter.set) {
        (Some(by), None) => Change::Add(by),
        (None, Some(value)) => set_to(Scalar::Number(value)),
        _ => {
            let reason = "takes either add or set, a whole number";
            return Err(FieldRefused::invalid("counter", reason));
        }
    };
    Ok((Kind::Number, vec![change]))
}

fn of_set(set: OfSet) -> Parsed {
    let empty = MemberWrite::Put(Scalar::Text(Bytes::new()));
    let add = |name| member(name, empty.clone());
    let added = set.add.0.into_iter().map(add);
    let changes = added.chain(set.remove.0.into_iter().map(remove)).collect();
    members("set", Kind::Set, changes)
}

fn of_map(map: OfMap<'_>) -> Parsed {
    let mut changes = Vec::new();
    for (name, value) in map.set.0 {
        changes.push(member(name, MemberWrite::Put(scalar("map", value)?)));
    }
    changes.extend(map.remove.0.into_iter().map(remove));
    let adds = map.add.0.into_iter();
    changes.extend(adds.map(|(name, by)| member(name, MemberWrite::Add(by))));
    members("map", Kind::Map, changes)
}

fn of_list(list: OfList) -> Parsed {
    let push = |end, values: Texts| {
        let values = values.0;
        (!values.is_empty()).then_some(Change::Push { end, values })
    };
    let pop = |end, most| (most > 0).then_some(Change::Pop { end, most });
    // Pops come before pushes, so that only values that were there before are popped.
    let changes = [
        pop(End::Left, list.pop_left),
        pop(End::Right, list.pop_right),
        push(End::Left, list.push_left),
        push(End::Right, list.push_right),
    ];
    let changes: Vec<_> = changes.into_iter().flatten().collect();
    if changes.is_empty() {
        return Err(FieldRefused::invalid("list", "has nothing to change"));
    }
    Ok((Kind::List, changes))
}

fn of_sorted_set(set: OfSortedSet<'_>) -> Parsed {
    let mut changes = Vec::new();
    for (name, score) in set.set.0 {
        let score = Scalar::Text(scalar("sorted_set", score)?.to_bytes());
        changes.push(member(name, MemberWrite::Put(score)));
    }
    changes.extend(set.remove.0.into_iter().map(remove));
    members("sorted_set", Kind::SortedSet, changes)
}

fn members(field: &'static str, kind: Kind, changes: Vec<MemberChange>) -> Parsed {
    if changes.is_empty() {
        return Err(FieldRefused::invalid(field, "has nothing to change"));
    }
    Ok((kind, vec![Change::Members { kind, changes }]))
}

fn set_to(value: Scalar) -> Change {
    let only = Only::Always;
    Change::Set { value, only }
}

fn member(name: Bytes, to: MemberWrite) -> MemberChange {
    let only = Only::Always;
    MemberChange { name, to, only }
}

fn remove(name: Bytes) -> MemberChange {
    member(name, MemberWrite::Remove)
}

/// Reads a JSON text or number. A number that is not an integer is kept as the text that was written.
fn scalar(field: &'static str, json: &RawValue) -> Result<Scalar, FieldRefused> {
    let text = json.get();
    if let Ok(number) = text.parse() {
        return Ok(Scalar::Number(number));
    }
    if text.starts_with('"') {
        let text: String = serde_json::from_str(text)
            .map_err(|error| FieldRefused::invalid(field, error.to_string()))?;
        return Ok(Scalar::Text(text.into()));
    }
    if text.parse::<f64>().is_ok() {
        return Ok(Scalar::Text(text.to_owned().into()));
    }
    Err(FieldRefused::invalid(
        field,
        "takes texts and numbers as values",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<Asked, FieldRefused> {
        parse(&Key::new("k").unwrap(), body.as_bytes(), Expiry::Never)
    }

    #[test]
    fn each_type_has_its_changes() {
        let changes = |body| {
            let asked = read(body).unwrap();
            let steps = asked.steps.into_iter().map(|step| step.change);
            steps.collect::<Vec<_>>()
        };
        assert_eq!(changes(r#"{"counter": {"add": -5}}"#), [Change::Add(-5)]);
        let text = Scalar::Text("a\n".into());
        assert_eq!(changes(r#"{"string": {"set": "a\n"}}"#), [set_to(text)]);
        let put = |value| MemberWrite::Put(value);
        let map =
            r#"{"map": {"set": {"s": "t", "n": 1, "f": 1.50}, "add": {"m": 2}, "remove": ["r"]}}"#;
        let expected = vec![
            member("s".into(), put(Scalar::Text("t".into()))),
            member("n".into(), put(Scalar::Number(1))),
            member("f".into(), put(Scalar::Text("1.50".into()))),
            remove("r".into()),
            member("m".into(), MemberWrite::Add(2)),
        ];
        let (kind, changes_of_map) = (Kind::Map, expected);
        let expected = Change::Members {
            kind,
            changes: changes_of_map,
        };
        assert_eq!(changes(map), [expected]);
        let wanted = read(map).unwrap().wanted;
        assert_eq!(wanted[3..], [Wanted::Gone, Wanted::Sum("m".into())]);
        assert_eq!(
            changes(r#"{"list": {"push_right": ["a"], "pop_left": 2}}"#).len(),
            2
        );
    }

    #[test]
    fn empty_members_weigh_more_than_their_body() {
        let empty = vec!["\"\""; MOST_NAMES].join(",");
        for (kind, change) in [("set", "add"), ("list", "push_left")] {
            let body = format!(r#"{{"{kind}": {{"{change}": [{empty}]}}}}"#);
            assert!(read(&body).unwrap().parts_bytes() > 10 * body.len());
        }
    }

    #[test]
    fn a_body_says_one_thing_and_nothing_unknown() {
        for body in [
            "{}",
            r#"{"counter": {"add": 1}, "string": {"set": "a"}}"#,
            r#"{"counter": {"add": 1, "set": 1}}"#,
            r#"{"counter": {"add": 1.5}}"#,
            r#"{"set": {}}"#,
            r#"{"set": {"add": [1]}}"#,
            r#"{"map": {"set": {"f": null}}}"#,
            r#"{"set": {"ad": ["a"]}}"#,
            r#"{"counter": {"add": 1}, "ttl": 0}"#,
        ] {
            assert!(read(body).is_err(), "{body}");
        }
        let many = vec!["\"a\""; MOST_NAMES + 1].join(",");
        let refused = read(&format!("{{\"set\": {{\"add\": [{many}]}}}}")).unwrap_err();
        assert!(refused.reason.contains("split"), "{refused}");
    }
}
