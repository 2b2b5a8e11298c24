//! Requests under `/kv/…`: values as base64 or raw bytes, with siblings and contexts.

use annulus_causality::VersionVector;
use annulus_cluster::coordinator::WriteRequest;
use annulus_proto::model::{ErrorCode, FieldRefused, Key, RequestError};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::body::{self, JsonBody};
use super::error::{ErrorBody, with_status};
use super::{Call, held, json, raw};
use annulus_edge::client_edge::{check_value, not_found};
use annulus_edge::contexts::JsonContext;
use annulus_edge::headers;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PutBody<'body> {
    value: String,
    context: Option<JsonContext>,
    #[serde(borrow, default)]
    ttl: Option<&'body RawValue>,
}

impl<'body> JsonBody<'body> for PutBody<'body> {
    const FORM: &'static str =
        r#"{"value": "<base64>", "context": <of your read>, "ttl": <seconds, if it shall end>}"#;
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteBody {
    context: Option<JsonContext>,
}

impl JsonBody<'_> for DeleteBody {
    const FORM: &'static str = r#"{"context": <of your read>}, or nothing"#;
}

#[derive(Debug, Serialize)]
struct WrittenBody<'answer> {
    key: &'answer str,
    context: &'answer JsonContext,
}

#[derive(Debug, Serialize)]
struct DeletedBody<'key> {
    key: &'key str,
    deleted: bool,
    context: JsonContext,
}

#[derive(Debug, Serialize)]
struct FoundBody<'key> {
    key: &'key str,
    values: Vec<FoundValue>,
    context: JsonContext,
    /// Set if the client asked for raw bytes, but the key has several values.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    error: Option<ErrorBody>,
}

#[derive(Debug, Serialize)]
struct FoundValue {
    value: String,
    context: JsonContext,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u32>,
}

/// Answer for a key without a value. It contains `error` for clients that handle all errors alike.
#[derive(Debug, Serialize)]
struct AbsentBody<'key> {
    key: &'key str,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<JsonContext>,
    #[serde(flatten)]
    error: ErrorBody,
}

pub(super) async fn get(mut call: Call) -> Result<Response, RequestError> {
    let get = call.take_get()?;
    let (edge, keyspace, key) = (&call.edge, &call.keyspace, &call.key);
    let (shown, room) = edge.get(call.admitted, keyspace.clone(), get).await?;
    let seal = |clock| edge.contexts().readable(keyspace, key, clock);
    let context = (!shown.clock.is_empty()).then(|| seal(shown.clock));
    let (context, error) = match (&*shown.siblings, context) {
        ([], context) => return Ok(absent(key, context, &not_found(Bytes::new()))),
        ([only], context) if call.raw.answer => {
            let mut response = raw::found(only);
            if let Some(context) = &context {
                response = raw::with_context(response, context);
            }
            return Ok(held(response, room));
        }
        (several, context) => (context, call.raw.answer.then(|| not_one(several.len()))),
    };
    let values = shown.siblings.into_iter().map(|sibling| FoundValue {
        value: STANDARD.encode(&sibling.value),
        context: seal(sibling.clock),
        ttl: sibling.ttl,
    });
    let mut response = json::of(&FoundBody {
        key: text(key),
        values: values.collect(),
        context: context.unwrap_or_else(|| seal(VersionVector::new())),
        error: error.as_ref().map(ErrorBody::from),
    });
    if let Some(error) = &error {
        response = with_status(error, response);
    }
    Ok(held(response, room))
}

/// Returns the error for a read of raw bytes, which can only return one value, if there are several. The answer has
/// them all as JSON, so that the client can merge them at once.
fn not_one(values: usize) -> RequestError {
    let reason = format!(
        "the key has {values} values, written at the same time; merge them and write the result with \
         the context of this answer"
    );
    RequestError::rejected(ErrorCode::Conflict, reason)
}

pub(super) async fn put(mut call: Call) -> Result<Response, RequestError> {
    let bytes = call.read_body().await?;
    let raw = std::mem::take(&mut call.raw);
    let (value, context, ttl) = if raw.body {
        (bytes, raw.context, raw.ttl)
    } else {
        let body: PutBody<'_> = body::parse(&bytes)?;
        let value = STANDARD
            .decode(&body.value)
            .map_err(|error| FieldRefused::invalid("value", format!("is not base64: {error}")))?;
        (value.into(), body.context, body::check_ttl(body.ttl)?)
    };
    check_value(&call.keyspace, value.len())?;
    let context = call.verified(context)?.unwrap_or_default();
    let put = WriteRequest {
        context,
        ttl,
        ..call.to_write(Some(value))
    };
    let (edge, keyspace, key) = (&call.edge, &call.keyspace, &call.key);
    let written = edge.write(call.admitted, put).await?;
    let context = edge.contexts().readable(keyspace, key, written.clock);
    let body = json::of(&WrittenBody {
        key: text(key),
        context: &context,
    });
    let mut response = (StatusCode::CREATED, body).into_response();
    if raw.body {
        response = raw::with_context(response, &context);
    }
    Ok(headers::mark_sloppy(response, written.sloppy))
}

pub(super) async fn delete(mut call: Call) -> Result<Response, RequestError> {
    let bytes = call.read_body().await?;
    let body: DeleteBody = if bytes.is_empty() {
        DeleteBody::default()
    } else {
        body::parse(&bytes)?
    };
    let context = match (body.context, call.raw.context.take()) {
        (Some(_), Some(_)) => {
            let reason = "is in the body and in x-annulus-context";
            return Err(FieldRefused::invalid("context", reason).into());
        }
        (in_body, in_header) => in_body.or(in_header),
    };
    // An empty clock covers no write, so it counts as no context.
    let context = call.verified(context)?.filter(|clock| !clock.is_empty());
    let nothing = match context {
        Some(_) => "there is nothing of what the context covers",
        None => "there is no such key",
    };
    let delete = WriteRequest {
        context: context.unwrap_or_default(),
        ..call.to_write(None)
    };
    let (edge, keyspace, key) = (&call.edge, &call.keyspace, &call.key);
    let deleted = edge.write(call.admitted, delete).await?;
    let (known, sloppy) = (!deleted.clock.is_empty(), deleted.sloppy);
    let context = edge.contexts().readable(keyspace, key, deleted.clock);
    if deleted.existed {
        let body = DeletedBody {
            key: text(key),
            deleted: true,
            context,
        };
        Ok(headers::mark_sloppy(json::of(&body), sloppy))
    } else {
        let nothing = RequestError::rejected(ErrorCode::NotFound, nothing);
        Ok(absent(key, known.then_some(context), &nothing))
    }
}

impl Call {
    fn verified(
        &self,
        context: Option<JsonContext>,
    ) -> Result<Option<VersionVector>, RequestError> {
        let Some(context) = context else {
            return Ok(None);
        };
        if self.keyspace.is_strong() {
            // In strongly consistent keyspaces, reads return an empty context. If it were accepted, the write could
            // replace a value that the client has not seen.
            let name = &self.keyspace.name;
            let reason = format!(
                "keyspace {name} has none; under /v1/keyspaces/{name}/data/ a write can name the version that it replaces"
            );
            return Err(FieldRefused::invalid("context", reason).into());
        }
        let contexts = self.edge.contexts();
        contexts
            .verify_readable(&self.keyspace, &self.key, "context", context)
            .map(Some)
    }
}

fn absent(key: &Key, context: Option<JsonContext>, error: &RequestError) -> Response {
    let body = AbsentBody {
        key: text(key),
        context,
        error: ErrorBody::from(error),
    };
    with_status(error, json::of(&body))
}

fn text(key: &Key) -> &str {
    std::str::from_utf8(key.as_bytes()).expect("a path's key was read as UTF-8")
}
