//! Values of keys and members, and their encoding in a record.
//!
//! ```text
//! scalar = 0x00, text | 0x01, number i64 little-endian
//! key    = scalar | kind of its members: 0x02 set, 0x03 map, 0x04 list, 0x05 sorted set
//! member = length of its name u32 little-endian, name, scalar
//! ```
//! This is a stored format. Every byte string can be decoded: unknown content is text.

use annulus_causality::{Content, Cut, KeyState, Sight};
use bytes::Bytes;

/// The type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A byte string.
    Text,
    /// A 64-bit integer. Concurrent additions to it all count.
    Number,
    /// Unique members without values.
    Set,
    /// Named fields with values.
    Map,
    /// Elements in list order.
    List,
    /// Unique members with scores.
    SortedSet,
}

impl Kind {
    /// All kinds that have members.
    pub const OF_MEMBERS: [Self; 4] = [Self::Set, Self::Map, Self::List, Self::SortedSet];

    /// Returns its name in answers.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::Number => "counter",
            Self::Set => "set",
            Self::Map => "map",
            Self::List => "list",
            Self::SortedSet => "sorted_set",
        }
    }

    /// Returns the kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Text, Self::Number].into_iter();
        let mut all = all.chain(Self::OF_MEMBERS);
        all.find(|kind| kind.as_str() == name)
    }

    /// Returns whether values of this kind have members.
    pub fn has_members(self) -> bool {
        Self::OF_MEMBERS.contains(&self)
    }

    pub(super) fn byte(self) -> u8 {
        self as u8
    }

    pub(super) fn of_members(byte: u8) -> Option<Self> {
        let mut kinds = Self::OF_MEMBERS.into_iter();
        kinds.find(|kind| kind.byte() == byte)
    }
}

/// A string or a number. Both can be added to, if the string is a number in its usual decimal form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scalar {
    /// A byte string.
    Text(Bytes),
    /// A 64-bit integer.
    Number(i64),
}

impl Scalar {
    /// Returns the value as text.
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Self::Text(text) => text.clone(),
            Self::Number(number) => number.to_string().into(),
        }
    }

    /// Returns the number, also for a string that is a number in its usual decimal form.
    pub fn as_number(&self) -> Option<i64> {
        match self {
            Self::Number(number) => Some(*number),
            // Megabytes of zeros would be parsed to their end, for each step of an update.
            Self::Text(text) if text.len() > "-9223372036854775808".len() => None,
            Self::Text(text) => {
                let text = std::str::from_utf8(text).ok()?;
                let number: i64 = text.parse().ok()?;
                (number.to_string() == text).then_some(number)
            }
        }
    }

    /// Returns the type of a key that holds this value.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Text(_) => Kind::Text,
            Self::Number(_) => Kind::Number,
        }
    }

    /// Returns its size in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Number(_) => size_of::<i64>(),
        }
    }

    fn put_into(&self, stored: &mut Vec<u8>) {
        match self {
            Self::Text(text) => {
                stored.push(Kind::Text.byte());
                stored.extend_from_slice(text);
            }
            Self::Number(number) => {
                stored.push(Kind::Number.byte());
                stored.extend_from_slice(&number.to_le_bytes());
            }
        }
    }

    fn read(stored: &Bytes) -> Self {
        match stored.split_first() {
            Some((kind, number)) if *kind == Kind::Number.byte() => match number.try_into() {
                Ok(number) => Self::Number(i64::from_le_bytes(number)),
                Err(_) => Self::Text(stored.slice(1..)),
            },
            Some(_) => Self::Text(stored.slice(1..)),
            None => Self::Text(Bytes::new()),
        }
    }

    /// Returns the value plus the additions that are stored next to it.
    fn with(self, added: Option<i64>) -> Self {
        match (self.as_number(), added) {
            (Some(number), Some(added)) => Self::Number(number.wrapping_add(added)),
            _ => self,
        }
    }
}

/// The value in a key's own record, without its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Whole {
    /// A string or number.
    One(Scalar),
    /// The key has, or had, members of this kind.
    Members(Kind),
}

impl Whole {
    /// Reads the value from a key's state. `None`: the key has no value, or only members that were added while it was
    /// deleted.
    pub fn of(state: &KeyState, now_ms: u64) -> Option<Self> {
        let cut = &Cut::default();
        let shown = state.shown(Sight { cut, now_ms });
        let Some(value) = shown.value.and_then(|value| value.value(now_ms)) else {
            let number = shown.added.map(Scalar::Number);
            return number.map(Self::One);
        };
        let kind = value.first().and_then(|byte| Kind::of_members(*byte));
        Some(match kind {
            Some(kind) => Self::Members(kind),
            None => Self::One(Scalar::read(value).with(shown.added)),
        })
    }

    /// Returns when the key expires, in milliseconds since 1970; `None`: it does not, or it has no value.
    pub fn ends_at_ms(state: &KeyState, now_ms: u64) -> Option<u64> {
        let cut = &Cut::default();
        let shown = state.shown(Sight { cut, now_ms });
        shown.value?.expires_at_ms
    }

    /// Encodes the value for storage.
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Members(kind) => Bytes::copy_from_slice(&[kind.byte()]),
            Self::One(scalar) => {
                let mut stored = Vec::with_capacity(1 + scalar.len());
                scalar.put_into(&mut stored);
                stored.into()
            }
        }
    }

    /// Returns the type of the key.
    pub fn kind(&self) -> Kind {
        match self {
            Self::One(scalar) => scalar.kind(),
            Self::Members(kind) => *kind,
        }
    }
}

/// A member's name and value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Name of the member for clients.
    pub name: Bytes,
    /// The member's value; empty for members of sets.
    pub value: Scalar,
}

/// Size of the field that holds a name's length, in bytes.
const LENGTH_BYTES: usize = size_of::<u32>();

impl Field {
    /// Reads a member's name and value from its record; `None`: the member does not exist.
    pub fn of(state: &KeyState, sight: Sight<'_>) -> Option<Self> {
        let shown = state.shown(sight);
        let Some(value) = shown.value.and_then(|value| value.value(sight.now_ms)) else {
            return Some(Self {
                name: shown.label?.clone(),
                value: Scalar::Number(shown.added?),
            });
        };
        let Self { name, value } = Self::read(value);
        let value = value.with(shown.added);
        Some(Self { name, value })
    }

    /// Returns a member's name, also of a deleted one; `None`: nothing in its record contains the name any more.
    pub fn name_in(state: &KeyState) -> Option<Bytes> {
        let mut siblings = state.siblings().iter();
        siblings.find_map(|sibling| match &sibling.content {
            Content::Value(value) => Some(Self::read(value).name),
            Content::Sum(sum) => Some(sum.label.clone()),
            Content::Tombstone => None,
        })
    }

    /// Encodes the member for storage.
    pub fn encode(&self) -> Bytes {
        let length = u32::try_from(self.name.len()).expect("a name fits into a message");
        let mut stored = Vec::with_capacity(LENGTH_BYTES + self.name.len() + 1 + self.value.len());
        stored.extend_from_slice(&length.to_le_bytes());
        stored.extend_from_slice(&self.name);
        self.value.put_into(&mut stored);
        stored.into()
    }

    fn read(stored: &Bytes) -> Self {
        let taken = stored.split_first_chunk().and_then(|(length, rest)| {
            let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
            rest.split_at_checked(length)
        });
        let (name, value) = taken.unwrap_or((&stored[..], &[]));
        Self {
            name: stored.slice_ref(name),
            value: Scalar::read(&stored.slice_ref(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_causality::{HlcStamp, Setting, VnodeClock, VnodeId};
    use proptest::prelude::*;

    use super::*;

    /// Returns the state of a key that was set to these bytes.
    fn set_to(value: Bytes) -> KeyState {
        let mut clock = VnodeClock::create(VnodeId(1));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let setting = Setting {
            content: Content::Value(value),
            stamp: HlcStamp::at_ms(5),
            expires_at_ms: None,
            cut: None,
            goes_on: false,
        };
        let cut = &Cut::default();
        clock.set(None, setting, Sight { cut, now_ms: 5 }).unwrap()
    }

    fn scalar() -> impl Strategy<Value = Scalar> {
        let text = prop::collection::vec(any::<u8>(), 0..9);
        prop_oneof![
            text.prop_map(|text| Scalar::Text(text.into())),
            any::<i64>().prop_map(Scalar::Number),
        ]
    }

    #[test]
    fn a_text_is_a_number_in_its_usual_form_alone() {
        let number = |text: &'static str| Scalar::Text(text.into()).as_number();
        assert_eq!(number("-9223372036854775808"), Some(i64::MIN));
        assert_eq!(
            [number("0"), number("-17"), number("9223372036854775807")],
            [Some(0), Some(-17), Some(i64::MAX)]
        );
        for text in ["", " 1", "01", "+1", "-0", "1.0", "9223372036854775808"] {
            assert_eq!(number(text), None, "{text}");
        }
    }

    #[test]
    fn kinds_with_members_survive_their_encoding() {
        for kind in Kind::OF_MEMBERS {
            let state = set_to(Whole::Members(kind).encode());
            assert_eq!(Whole::of(&state, 5), Some(Whole::Members(kind)));
        }
    }

    proptest! {
        #[test]
        fn values_survive_their_encoding(
            value in scalar(),
            name in prop::collection::vec(any::<u8>(), 0..9),
        ) {
            let whole = Whole::One(value.clone());
            prop_assert_eq!(Whole::of(&set_to(whole.encode()), 5), Some(whole));
            let field = Field { name: name.into(), value };
            let cut = &Cut::default();
            let state = set_to(field.encode());
            prop_assert_eq!(Field::name_in(&state), Some(field.name.clone()));
            let found = Field::of(&state, Sight { cut, now_ms: 5 });
            prop_assert_eq!(found, Some(field));
        }

        #[test]
        fn any_bytes_can_be_read(stored in prop::collection::vec(any::<u8>(), 0..32)) {
            let state = set_to(stored.into());
            prop_assert!(Whole::of(&state, 5).is_some());
            let found = Field::of(&state, Sight { cut: &Cut::default(), now_ms: 5 });
            prop_assert!(found.is_some());
        }
    }
}
