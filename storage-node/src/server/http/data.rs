//! Requests under `/v1/data/…`: one JSON value per key, either the last write or the value on which the key's owners
//! agreed.
//!
//! A value is stored as the JSON text that the client sent. A value that was written as raw bytes need not be JSON: it
//! is returned as base64 in a separate field, so that it can't be mistaken for a string.

use annulus_cluster::coordinator::WriteRequest;
use annulus_proto::model::{FieldRefused, RequestError};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::body::{self, JsonBody};
use super::condition::{self, ConditionBody};
use super::{Call, held, json, raw};
use annulus_edge::client_edge::{check_value, not_found};
use annulus_edge::headers;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'body> {
    #[serde(borrow)]
    value: &'body RawValue,
    #[serde(borrow, default)]
    ttl: Option<&'body RawValue>,
    #[serde(borrow, default, rename = "if", deserialize_with = "condition::given")]
    condition: Option<ConditionBody<'body>>,
}

impl<'body> JsonBody<'body> for PutBody<'body> {
    const FORM: &'static str = r#"{"value": <any JSON>, "ttl": <seconds, if it shall end>}, and in strong keyspaces "if" with one of {"absent": true}, {"present": true}, {"version": <number>} and {"value": <any JSON>}"#;
}

/// Optional body of a delete: only a condition. A context is refused, because it would have no effect.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteBody<'body> {
    #[serde(borrow, default, rename = "if", deserialize_with = "condition::given")]
    condition: Option<ConditionBody<'body>>,
}

impl<'body> JsonBody<'body> for DeleteBody<'body> {
    const FORM: &'static str = r#"no body, or in strong keyspaces {"if": …} with one of {"present": true}, {"version": <number>} and {"value": <any JSON>}"#;
}

#[derive(Debug, Serialize)]
struct WrittenBody {
    version: u64,
}

/// Answer to a read: has either `value` (JSON) or `bytes` (base64).
#[derive(Debug, Serialize)]
struct FoundBody<'value> {
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'value RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<String>,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u32>,
}

pub(super) async fn get(mut call: Call) -> Result<Response, RequestError> {
    check_policy(&call.keyspace)?;
    let get = call.take_get()?;
    let (shown, room) = call.edge.get(call.admitted, call.keyspace, get).await?;
    let sibling = shown.siblings.first();
    let sibling = sibling.ok_or_else(|| not_found(Bytes::new()))?;
    if call.raw.answer {
        let mut response = raw::found(sibling);
        let version = shown.version.into();
        response.headers_mut().insert(raw::VERSION, version);
        return Ok(held(response, room));
    }
    let value = serde_json::from_slice(&sibling.value).ok();
    let body = FoundBody {
        value,
        bytes: value.is_none().then(|| STANDARD.encode(&sibling.value)),
        version: shown.version,
        ttl: sibling.ttl,
    };
    Ok(held(json::of(&body), room))
}

pub(super) async fn put(mut call: Call) -> Result<Response, RequestError> {
    check_policy(&call.keyspace)?;
    let bytes = call.read_body().await?;
    let raw = std::mem::take(&mut call.raw).without_context()?;
    condition::check_kept(&call.keyspace, raw.condition.as_ref())?;
    let (value, ttl, condition) = if raw.body {
        check_value(&call.keyspace, bytes.len())?;
        (bytes, raw.ttl, raw.condition)
    } else {
        let body: PutBody<'_> = body::parse(&bytes)?;
        check_value(&call.keyspace, length(body.value))?;
        let value = bytes.slice_ref(body.value.get().as_bytes());
        let condition = condition::only(raw.condition, body.condition)?;
        (value, body::check_ttl(body.ttl)?, condition)
    };
    let put = WriteRequest {
        ttl,
        condition,
        ..call.to_write(Some(value))
    };
    let written = call.edge.write(call.admitted, put).await?;
    let version = written.version;
    let response = json::of(&WrittenBody { version });
    Ok(headers::mark_sloppy(response, written.sloppy))
}

pub(super) async fn delete(mut call: Call) -> Result<Response, RequestError> {
    check_policy(&call.keyspace)?;
    let raw = std::mem::take(&mut call.raw).without_context()?;
    condition::check_kept(&call.keyspace, raw.condition.as_ref())?;
    let bytes = call.read_body().await?;
    let body = if bytes.is_empty() {
        DeleteBody::default()
    } else {
        body::parse(&bytes)?
    };
    let delete = WriteRequest {
        condition: condition::only(raw.condition, body.condition)?,
        ..call.to_write(None)
    };
    let deleted = call.edge.write(call.admitted, delete).await?;
    let response = StatusCode::NO_CONTENT.into_response();
    Ok(headers::mark_sloppy(response, deleted.sloppy))
}

/// Refuses keyspaces that keep siblings: this API can only show one value per key, so writing with it would hide the
/// others.
fn check_policy(keyspace: &Keyspace) -> Result<(), FieldRefused> {
    let (what, instead) = match keyspace.conflict {
        ConflictPolicy::Lww | ConflictPolicy::Strong => return Ok(()),
        ConflictPolicy::Types => ("values have types", "types"),
        ConflictPolicy::Siblings => ("keeps siblings", "kv"),
    };
    let name = &keyspace.name;
    let reason =
        format!("{name} {what}, which this path can't show; use /v1/keyspaces/{name}/{instead}/");
    Err(FieldRefused::invalid("keyspace", reason))
}

/// Returns the length of a value in bytes, without the quotes of a JSON string, so that a string of exactly the size
/// limit is allowed.
fn length(value: &RawValue) -> usize {
    let text = value.get();
    if text.starts_with('"') {
        text.len() - 2
    } else {
        text.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_needs_a_value_of_any_kind() {
        let body: PutBody<'_> = body::parse(br#"{"value": null}"#).unwrap();
        assert_eq!(body.value.get(), "null");
        for bad in [
            "",
            "{}",
            "[]",
            "{\"value\": }",
            "{\"value\": 1",
            "{\"ttl\": 1}",
            "{\"value\": 1, \"tttl\": 1}",
            "{\"value\": 1, \"context\": {}}",
            "{\"value\": 1, \"if\": null}",
        ] {
            assert!(body::parse::<PutBody<'_>>(bad.as_bytes()).is_err(), "{bad}");
        }
        for ttl in [
            "-1",
            "0",
            "1.5",
            "\"60\"",
            "1e3",
            "315360001",
            "99999999999999999999",
            "[]",
        ] {
            let text = format!("{{\"value\": 1, \"ttl\": {ttl}}}");
            let body: PutBody<'_> = body::parse(text.as_bytes()).unwrap();
            assert_eq!(body::check_ttl(body.ttl).unwrap_err().field, "ttl", "{ttl}");
        }
        let body: PutBody<'_> = body::parse(br#"{"value": 1, "ttl": null}"#).unwrap();
        assert_eq!(body::check_ttl(body.ttl), Ok(None));
    }

    /// Parsed as generic JSON, this `ttl` would take ninety times its length in memory.
    #[test]
    fn a_ttl_that_is_no_number_takes_no_memory_of_its_own() {
        let ttl = format!("[{}0]", r#"{"":0},"#.repeat(10_000));
        let text = format!("{{\"value\": 1, \"ttl\": {ttl}}}");
        let body: PutBody<'_> = body::parse(text.as_bytes()).unwrap();
        let within = text.as_bytes().as_ptr_range();
        let read = body.ttl.unwrap();
        assert!(
            within.contains(&read.get().as_ptr()),
            "it is a part of the body"
        );
        let refused = body::check_ttl(Some(read)).unwrap_err();
        assert!(refused.to_string().len() < 200, "{refused}");
    }
}
