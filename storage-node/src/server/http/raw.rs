//! Requests and answers with raw values, without JSON around them.
//!
//! With `content-type: application/octet-stream` a request's body is the value; `accept: application/octet-stream` asks
//! for such an answer. The other fields of the JSON form are then in headers.

use annulus_proto::model::{Condition, FieldRefused, TimeToLive};
use axum::response::{IntoResponse as _, Response};
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};

use super::body::parse_ttl;
use super::condition;
use annulus_edge::client_edge::ShownSibling;
use annulus_edge::contexts::JsonContext;

/// Header with a context as JSON.
pub(super) const CONTEXT: HeaderName = HeaderName::from_static("x-annulus-context");
/// Header with the time to live in seconds.
pub(super) const TTL: HeaderName = HeaderName::from_static("x-annulus-ttl");
/// Header with the version of a value in keyspaces without siblings.
pub(super) const VERSION: HeaderName = HeaderName::from_static("x-annulus-version");

pub(super) const OCTETS: &str = "application/octet-stream";
pub(super) const JSON: &str = "application/json";

/// Request headers that select the raw form and replace JSON fields.
#[derive(Debug, Default)]
pub(super) struct Raw {
    /// Whether the request's body is the raw value.
    pub(super) body: bool,
    /// Whether the answer is to be the raw value.
    pub(super) answer: bool,
    pub(super) context: Option<JsonContext>,
    pub(super) ttl: Option<TimeToLive>,
    /// Condition that must hold for the write.
    pub(super) condition: Option<Condition>,
}

impl Raw {
    /// Reads the headers. Those that would have no effect on this write are refused.
    pub(super) fn read(method: &Method, headers: &HeaderMap) -> Result<Self, FieldRefused> {
        let is_put = *method == Method::PUT;
        if !is_put && *method != Method::DELETE {
            let answer = wants_octets(headers);
            return Ok(Self {
                answer,
                ..Self::default()
            });
        }
        let body = is_put && media_types(headers, &CONTENT_TYPE).any(|kind| is(kind, OCTETS));
        let (context, ttl) = (headers.get(CONTEXT), headers.get(TTL));
        if is_put && !body && (context.is_some() || ttl.is_some()) {
            let name = ttl.map_or("x-annulus-context", |_| "x-annulus-ttl");
            let reason = "goes with a body of application/octet-stream; JSON has a field for it";
            return Err(FieldRefused::invalid(name, reason));
        }
        if !is_put && ttl.is_some() {
            let reason = "means nothing for a delete";
            return Err(FieldRefused::invalid("x-annulus-ttl", reason));
        }
        Ok(Self {
            body,
            answer: false,
            context: context.map(parse_context).transpose()?,
            ttl: ttl
                .map(|ttl| parse_ttl(ttl.to_str().unwrap_or_default()))
                .transpose()?,
            condition: condition::of_headers(headers)?,
        })
    }

    /// Refuses a context, for APIs in which it has no effect.
    pub(super) fn without_context(self) -> Result<Self, FieldRefused> {
        if self.context.is_none() {
            return Ok(self);
        }
        let reason = "is not heeded here: values have versions instead";
        Err(FieldRefused::invalid("x-annulus-context", reason))
    }
}

/// Returns an answer whose body is the raw value, with its time to live in a header.
pub(super) fn found(sibling: &ShownSibling) -> Response {
    let mut response = sibling.value.clone().into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(OCTETS));
    if let Some(ttl) = sibling.ttl {
        headers.insert(TTL, HeaderValue::from(ttl));
    }
    response
}

/// Adds the context that the client is to send back.
pub(super) fn with_context(mut response: Response, context: &JsonContext) -> Response {
    let json = serde_json::to_string(context).expect("a context can be written as JSON");
    let json =
        HeaderValue::try_from(json).expect("actors, numbers and hexadecimal digits are ASCII");
    response.headers_mut().insert(CONTEXT, json);
    response
}

fn parse_context(header: &HeaderValue) -> Result<JsonContext, FieldRefused> {
    serde_json::from_slice(header.as_bytes()).map_err(|error| {
        FieldRefused::invalid("x-annulus-context", format!("is not a context: {error}"))
    })
}

/// Whether the client prefers raw bytes: of JSON and raw bytes, the type named first counts. Other types are ignored.
fn wants_octets(headers: &HeaderMap) -> bool {
    let first = media_types(headers, &ACCEPT).find(|kind| is(kind, OCTETS) || is(kind, JSON));
    first.is_some_and(|kind| is(kind, OCTETS))
}

pub(super) fn is(kind: &str, name: &str) -> bool {
    kind.eq_ignore_ascii_case(name)
}

/// The media types of a header, without their parameters.
pub(super) fn media_types<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> {
    let texts = headers.get_all(name).into_iter();
    let types = texts.filter_map(|text| text.to_str().ok());
    types
        .flat_map(|text| text.split(','))
        .filter_map(|range| range.split(';').next())
        .map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(given: &[(&HeaderName, &'static str)]) -> HeaderMap {
        let pairs = given.iter();
        pairs
            .map(|(name, text)| ((*name).clone(), HeaderValue::from_static(text)))
            .collect()
    }

    #[test]
    fn the_first_of_both_types_decides() {
        for (accept, octets) in [
            ("*/*", false),
            ("application/octet-stream", true),
            ("Application/Octet-Stream;q=0.9, */*", true),
            (
                "text/html, application/octet-stream, application/json",
                true,
            ),
            ("application/json, application/octet-stream", false),
        ] {
            let raw = Raw::read(&Method::GET, &headers(&[(&ACCEPT, accept)])).unwrap();
            assert_eq!(raw.answer, octets, "{accept}");
        }
    }

    #[test]
    fn headers_that_a_write_would_not_heed_are_refused() {
        let octets = (&CONTENT_TYPE, OCTETS);
        let form = (&CONTENT_TYPE, "application/x-www-form-urlencoded");
        for (method, given, is_taken) in [
            (Method::PUT, vec![octets, (&TTL, "60")], true),
            (Method::PUT, vec![octets, (&TTL, "soon")], false),
            (
                Method::PUT,
                vec![octets, (&CONTEXT, "{\"vector_clock\":{}}")],
                true,
            ),
            (Method::PUT, vec![octets, (&CONTEXT, "x")], false),
            (Method::PUT, vec![form, (&TTL, "60")], false),
            (
                Method::PUT,
                vec![(&CONTEXT, "{\"vector_clock\":{}}")],
                false,
            ),
            (
                Method::DELETE,
                vec![(&CONTEXT, "{\"vector_clock\":{}}")],
                true,
            ),
            (Method::DELETE, vec![(&TTL, "60")], false),
        ] {
            let read = Raw::read(&method, &headers(&given));
            assert_eq!(read.is_ok(), is_taken, "{method} {given:?}: {read:?}");
        }
    }
}
