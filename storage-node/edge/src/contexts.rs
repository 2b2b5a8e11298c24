//! Causal contexts at the node's ports: signed when they go out, verified when they come back.
//!
//! Invariant: a clock that passes verification was issued by the cluster for this keyspace and key.

use std::collections::BTreeMap;

use annulus_causality::context::TAG_BYTES;
use annulus_causality::{Actor, Context, ContextKey, VersionVector};
use annulus_proto::model::{FieldRefused, Key, RequestError};
use annulus_replica::keyspace::Keyspace;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A causal context as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a context as a read returns it")]
pub struct JsonContext {
    /// The vector clock: counters by actor.
    vector_clock: BTreeMap<String, u64>,
    /// The signature in hexadecimal; an empty clock needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tag: Option<String>,
}

/// Signs and verifies contexts with the cluster's secret key.
#[derive(Debug)]
pub struct Contexts(ContextKey);

impl Contexts {
    /// Signs with the cluster's key.
    pub fn new(secret: ContextKey) -> Self {
        Self(secret)
    }

    /// Returns the signed context as opaque bytes; empty for an empty clock.
    pub fn opaque(&self, keyspace: &Keyspace, key: &Key, clock: VersionVector) -> Bytes {
        self.issue(keyspace, key, clock).encode().into()
    }

    /// Returns the signed context as readable JSON.
    pub fn readable(&self, keyspace: &Keyspace, key: &Key, clock: VersionVector) -> JsonContext {
        let context = self.issue(keyspace, key, clock);
        let (clock, tag) = context.to_parts();
        JsonContext {
            vector_clock: clock
                .iter()
                .map(|(actor, n)| (actor.to_string(), n))
                .collect(),
            tag: (!clock.is_empty()).then(|| hex::encode(tag)),
        }
    }

    /// Verifies a context in its opaque form, and returns its clock.
    pub fn verify_opaque(
        &self,
        keyspace: &Keyspace,
        key: &Key,
        field: &'static str,
        bytes: &[u8],
    ) -> Result<VersionVector, RequestError> {
        let context = Context::decode(bytes).map_err(|error| refused(field, &error))?;
        self.verify(keyspace, key, field, context)
    }

    /// Verifies a context in its JSON form, and returns its clock.
    pub fn verify_readable(
        &self,
        keyspace: &Keyspace,
        key: &Key,
        field: &'static str,
        json: JsonContext,
    ) -> Result<VersionVector, RequestError> {
        let mut entries = Vec::with_capacity(json.vector_clock.len());
        for (actor, counter) in json.vector_clock {
            let actor: Actor = actor.parse().map_err(|error| refused(field, &error))?;
            entries.push((actor, counter));
        }
        let tag = json.tag.map(hex::FromHex::from_hex).transpose();
        let tag = tag.map_err(|_| {
            let reason = format!("tag is not {} hexadecimal digits", 2 * TAG_BYTES);
            refused(field, &reason)
        })?;
        let context = Context::from_parts(entries, tag).map_err(|error| refused(field, &error))?;
        self.verify(keyspace, key, field, context)
    }

    fn issue(&self, keyspace: &Keyspace, key: &Key, clock: VersionVector) -> Context {
        Context::issue(&self.0, keyspace.name.as_str(), key.as_bytes(), clock)
    }

    fn verify(
        &self,
        keyspace: &Keyspace,
        key: &Key,
        field: &'static str,
        context: Context,
    ) -> Result<VersionVector, RequestError> {
        context
            .verify(&self.0, keyspace.name.as_str(), key.as_bytes())
            .map_err(|error| refused(field, &error))
    }
}

fn refused(field: &'static str, reason: &impl ToString) -> RequestError {
    FieldRefused::invalid(field, reason.to_string()).into()
}

#[cfg(test)]
mod tests {
    use annulus_causality::{KeyEpoch, VnodeId};
    use annulus_proto::model::{ErrorCode, KeyspaceName};
    use annulus_replica::keyspace::ConflictPolicy;

    use super::*;
    use annulus_test_support::long_clock::{ACTORS, written_by};

    fn setting() -> (Contexts, Keyspace, Key, VersionVector) {
        let clock = Actor::new(VnodeId(7), KeyEpoch(2)).dot(3).into();
        (
            Contexts::new(ContextKey::new([1; 32])),
            Keyspace::new(KeyspaceName::kv(), ConflictPolicy::Siblings),
            Key::new("cart").unwrap(),
            clock,
        )
    }

    #[test]
    fn both_forms_come_back_as_the_clock_that_went_out() {
        let (contexts, keyspace, key, clock) = setting();
        let opaque = contexts.opaque(&keyspace, &key, clock.clone());
        let back = contexts.verify_opaque(&keyspace, &key, "context", &opaque);
        assert_eq!(back, Ok(clock.clone()));
        let text = serde_json::to_string(&contexts.readable(&keyspace, &key, clock.clone()));
        let text = text.unwrap();
        assert!(
            text.starts_with(r#"{"vector_clock":{"0000000000000007.2":3},"tag":""#),
            "{text}"
        );
        let json = serde_json::from_str(&text).unwrap();
        assert_eq!(
            contexts.verify_readable(&keyspace, &key, "context", json),
            Ok(clock)
        );
    }

    #[test]
    fn a_clock_of_very_many_starts_comes_back_in_both_forms() {
        let (contexts, keyspace, key, _) = setting();
        let clock = written_by(ACTORS, 1_800_000_000_000).context();
        assert!(clock.len() as u64 >= ACTORS, "{}", clock.len());
        let opaque = contexts.opaque(&keyspace, &key, clock.clone());
        let back = contexts.verify_opaque(&keyspace, &key, "context", &opaque);
        assert_eq!(back, Ok(clock.clone()));
        let json = serde_json::to_string(&contexts.readable(&keyspace, &key, clock.clone()));
        let json = serde_json::from_str(&json.unwrap()).unwrap();
        let back = contexts.verify_readable(&keyspace, &key, "context", json);
        assert_eq!(back, Ok(clock));
    }

    #[test]
    fn an_empty_clock_needs_no_tag() {
        let (contexts, keyspace, key, _) = setting();
        let json = serde_json::from_str(r#"{"vector_clock": {}}"#).unwrap();
        let clock = contexts
            .verify_readable(&keyspace, &key, "context", json)
            .unwrap();
        assert!(clock.is_empty());
    }

    #[test]
    fn a_clock_that_was_not_given_out_is_refused_by_name() {
        let (contexts, keyspace, key, clock) = setting();
        let other = Key::new("other").unwrap();
        let opaque = contexts.opaque(&keyspace, &other, clock);
        let error = contexts
            .verify_opaque(&keyspace, &key, "context", &opaque)
            .unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidArgument);
        assert!(error.message.starts_with("context: "), "{error}");
        for forged in [
            r#"{"vector_clock": {"0000000000000007.2": 3}}"#,
            r#"{"vector_clock": {"0000000000000007.2": 3}, "tag": "00"}"#,
            r#"{"vector_clock": {"0000000000000007.2": 3}, "tag": "00000000000000000000000000000000"}"#,
            r#"{"vector_clock": {"node-1": 3}, "tag": "00000000000000000000000000000000"}"#,
        ] {
            let json = serde_json::from_str(forged).unwrap();
            let error = contexts
                .verify_readable(&keyspace, &key, "context", json)
                .unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidArgument, "{forged}");
        }
    }
}
