//! Parsers for single fields of the configuration: durations in human-readable form, and consistency levels.

use std::fmt;
use std::time::Duration;

use annulus_proto::model::{Consistency, parse_duration};
use serde::Serializer;
use serde::de::{self, Deserializer, Visitor};

/// Parses a duration such as `500ms`, `2s` or `1m 30s`.
pub fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = <String as serde::Deserialize>::deserialize(deserializer)?;
    parse_duration(&text).map_err(|error| {
        de::Error::custom(format!("{text:?} is not a duration such as 500ms: {error}"))
    })
}

/// Parses a consistency level: its name or a number of replicas.
pub fn consistency<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Consistency, D::Error> {
    deserializer.deserialize_any(Level)
}

/// Parses a consistency level like [`consistency`], for a field that may be left out.
pub fn optional_consistency<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Consistency>, D::Error> {
    consistency(deserializer).map(Some)
}

/// Serializes a consistency level in the form that [`optional_consistency`] parses.
#[allow(
    clippy::ref_option,
    clippy::trivially_copy_pass_by_ref,
    reason = "the signature that serde asks for"
)]
pub fn write_consistency<S: Serializer>(
    level: &Option<Consistency>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match level {
        Some(level) => serializer.collect_str(level),
        None => serializer.serialize_none(),
    }
}

/// Why neither a keyspace nor a cluster can have the level `each_quorum`.
pub(crate) const NO_DEFAULT: &str = "each_quorum can't be a default, or all writes would fail with any one site; ask for it in the writes that need it";

struct Level;

impl Visitor<'_> for Level {
    type Value = Consistency;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("one, quorum, all, local_quorum or a number from 1")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Consistency, E> {
        match text.parse().map_err(de::Error::custom)? {
            Consistency::EachQuorum => Err(de::Error::custom(NO_DEFAULT)),
            level => Ok(level),
        }
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Consistency, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Consistency, E> {
        self.visit_str(&number.to_string())
    }
}
