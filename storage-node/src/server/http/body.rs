//! Reads request bodies, within limits on their size. Their time is limited by `ClientEdge::receive`.

use annulus_proto::model::{ErrorCode, FieldRefused, RequestError, TimeToLive};
use axum::body::{Body, HttpBody as _};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::error::shorten_to;
use annulus_edge::request_bytes::BodyRefused;

/// Bytes allowed in a body in addition to the value: for field names, a context of the largest size and white space.
const BESIDE_VALUE_BYTES: usize = 1 << 20;

/// Most characters of the error for JSON of the wrong form: enough for the names of all known fields.
const REASON_CHARACTERS: usize = 400;

/// Returns the size limit of a body in bytes, for a value of `max_value_bytes`. Base64 makes the value a third longer.
pub(super) fn limit_bytes(max_value_bytes: usize) -> usize {
    max_value_bytes.div_ceil(3) * 4 + BESIDE_VALUE_BYTES
}

/// Reads the body of a delete, and refuses any but an empty one: a condition in it would not be kept.
pub(super) async fn read_empty(body: Body) -> Result<Bytes, RequestError> {
    let body = read(body, 64 << 10).await?;
    if matches!(body.trim_ascii(), b"" | b"{}") {
        return Ok(body);
    }
    let reason = "this delete takes none, and no condition; nothing was deleted";
    Err(FieldRefused::invalid("body", reason).into())
}

/// Reads a body of at most `limit` bytes. The rest of a longer body is not read here, but by the listener.
pub(super) async fn read(mut body: Body, limit: usize) -> Result<Bytes, RequestError> {
    let too_large = || {
        let reason = format!("is longer than the {limit} bytes that it may take here");
        FieldRefused::too_large("body", reason).into()
    };
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    let mut collected = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(refusal)?.into_data() else {
            continue;
        };
        if collected.len() + data.len() > limit {
            return Err(too_large());
        }
        collected.extend_from_slice(&data);
    }
    Ok(collected.freeze())
}

/// Returns the reason why a body can't be read: it was refused, or the connection broke off.
fn refusal(error: axum::Error) -> RequestError {
    match error.into_inner().downcast::<BodyRefused>() {
        Ok(refused) => refused.refused,
        Err(error) => match error.downcast() {
            Ok(wrapped) => refusal(*wrapped),
            Err(error) => {
                let reason = format!("body: broke off: {error}");
                RequestError::rejected(ErrorCode::InvalidArgument, reason)
            }
        },
    }
}

/// Byte order marks of UTF-8 and both kinds of UTF-16.
const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xfe\xff", b"\xff\xfe"];

/// JSON form of a request body. `FORM` describes it, for the error that a client gets when its body does not match.
pub(super) trait JsonBody<'body>: Deserialize<'body> {
    const FORM: &'static str;
}

/// Parses a JSON body.
pub(super) fn parse<'body, T: JsonBody<'body>>(bytes: &'body [u8]) -> Result<T, FieldRefused> {
    let refused =
        |reason: &str| FieldRefused::invalid("body", format!("{reason}; write {}", T::FORM));
    if BYTE_ORDER_MARKS.iter().any(|mark| bytes.starts_with(mark)) {
        let reason = "begins with a byte order mark; send UTF-8 without one";
        return Err(FieldRefused::invalid("body", reason));
    }
    match bytes.trim_ascii_start().first() {
        // Only objects are accepted: serde would also accept a list with the fields in order.
        Some(b'{') => {}
        Some(_) => return Err(refused("is not a JSON object")),
        None => return Err(refused("is empty")),
    }
    serde_json::from_slice(bytes)
        .map_err(|error| refused(&shorten_to(REASON_CHARACTERS, &error.to_string())))
}

/// Parses a time to live in seconds from JSON: a whole number, `null` or nothing. It is kept as text until then,
/// because any other JSON would take many times its length in memory.
pub(super) fn check_ttl(json: Option<&RawValue>) -> Result<Option<TimeToLive>, FieldRefused> {
    json.map(|json| parse_ttl(json.get())).transpose()
}

/// Parses a time to live in seconds.
pub(super) fn parse_ttl(text: &str) -> Result<TimeToLive, FieldRefused> {
    let seconds = text.parse().map_err(|_| {
        FieldRefused::invalid("ttl", "must be a whole number of seconds, 1 to 315360000")
    })?;
    TimeToLive::from_seconds(seconds)
}
