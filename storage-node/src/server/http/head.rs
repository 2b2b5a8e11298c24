//! Refuses writes with headers that would change their effect, but are not supported (ignoring them would be wrong), and
//! writes that a web page of another origin makes a browser send.

use std::net::IpAddr;

use annulus_proto::model::{ErrorCode, RequestError};
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::header::{
    self, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HOST, HeaderMap,
    HeaderName, HeaderValue, ORIGIN, TRANSFER_ENCODING,
};
use http::uri::Authority;
use http::{Method, StatusCode};

use super::error::{HttpError, shorten};
use super::path::Form;
use super::{condition, raw};

const CONDITIONS: [HeaderName; 5] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
    header::IF_RANGE,
];

/// Header in which browsers tell how a page's origin relates to the request's. Pages can't change it.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Returns the refusal of a write with an unsupported header. Reads may have them: the whole value is a correct answer
/// to each. `form` is that of the key's path; `None` if the path is that of a keyspace.
pub(super) fn refuse(form: Option<Form>, method: &Method, headers: &HeaderMap) -> Option<Response> {
    if !matches!(
        *method,
        Method::PUT | Method::POST | Method::PATCH | Method::DELETE
    ) {
        return None;
    }
    if is_of_another_page(headers) {
        return Some(forbidden(
            "origin: web pages of other origins may not change anything here",
        ));
    }
    // Under /data/ these two are checked later, because the keyspace's rules decide whether they are supported.
    let is_read = |name: &HeaderName| form == Some(Form::Data) && condition::HEADERS.contains(name);
    let is_refused = |name: &HeaderName| headers.contains_key(name) && !is_read(name);
    if let Some(condition) = CONDITIONS.iter().find(|name| is_refused(name)) {
        let instead = match form {
            None => "PUT makes a keyspace where there is none, and changes none that there is",
            Some(Form::Kv) => {
                "give the \"context\" of your read: the write then replaces what you saw, and nothing else"
            }
            Some(Form::Data) => {
                "if-match and if-none-match alone are, in keyspaces whose conflict is strong; elsewhere the last write wins"
            }
            Some(Form::Types) => "changes merge here; Types of gRPC takes conditions",
        };
        return Some(refused(&format!(
            "{condition}: conditions are not taken from headers; {instead}"
        )));
    }
    if let Some(name) = headers.keys().find(|name| is_unread(form, name)) {
        let name = shorten(name.as_str());
        return Some(refused(&format!("{name}: has no meaning at this path")));
    }
    if headers.contains_key(CONTENT_RANGE) {
        return Some(refused(
            "content-range: a value can only be written as a whole",
        ));
    }
    if let Some(other) = raw::media_types(headers, &CONTENT_TYPE).find(|kind| !is_known(kind)) {
        let reason = format!(
            "content-type: {other:?} is not taken; send bytes as application/octet-stream, or application/json"
        );
        return Some(with_status_415(refused(&reason)));
    }
    // A chunked body arrives in one piece; any other coding would be stored as if it were the value.
    let codings = [
        (&CONTENT_ENCODING, "identity"),
        (&TRANSFER_ENCODING, "chunked"),
    ];
    codings.into_iter().find_map(|(name, known)| {
        let mut given = headers.get_all(name).into_iter();
        let other = given.find(|it| !it.as_bytes().eq_ignore_ascii_case(known.as_bytes()));
        other.map(|other| unsupported(name, other))
    })
}

/// Whether a header is meant for Annulus, but a write would ignore it: it is mistyped, or belongs to answers.
fn is_unread(form: Option<Form>, name: &HeaderName) -> bool {
    let has_raw_values = matches!(form, Some(Form::Kv | Form::Data));
    let is_read = has_raw_values && [raw::TTL, raw::CONTEXT].contains(name);
    name.as_str().starts_with("x-annulus-") && !is_read
}

/// Media types of bodies. The last two are what common clients say of JSON if nobody tells them.
const MEDIA_TYPES: [&str; 4] = [
    raw::JSON,
    raw::OCTETS,
    "application/x-www-form-urlencoded",
    "text/plain",
];

fn is_known(kind: &str) -> bool {
    let mut known = MEDIA_TYPES.iter();
    // The listener takes the latter for gRPC, whose bodies it does not watch.
    let is_json = kind.ends_with("+json") && !kind.starts_with("application/grpc");
    kind.is_empty() || is_json || known.any(|known| raw::is(kind, known))
}

/// Whether a browser sends the request for a page that is not from this port. Without asking first, browsers send such
/// requests with bodies of some media types, and the page needs no answer to do harm.
fn is_of_another_page(headers: &HeaderMap) -> bool {
    let site = headers.get(FETCH_SITE).map(HeaderValue::as_bytes);
    if let Some(site) = site {
        return !matches!(site, b"same-origin" | b"none");
    }
    let Some(origin) = headers.get(ORIGIN) else {
        return false;
    };
    let origin = origin.to_str().unwrap_or_default();
    let origin = origin.split_once("://").map(|(_, host)| host.as_bytes());
    origin.is_none() || origin != headers.get(HOST).map(HeaderValue::as_bytes)
}

fn forbidden(reason: &str) -> Response {
    let error = RequestError::rejected(ErrorCode::PermissionDenied, reason);
    HttpError(error).into_response()
}

fn refused(reason: &str) -> Response {
    let error = RequestError::rejected(ErrorCode::InvalidArgument, reason);
    HttpError(error).into_response()
}

fn unsupported(name: &HeaderName, encoding: &HeaderValue) -> Response {
    let reason = format!("{name}: {encoding:?} is not supported; send the body as it is");
    let mut response = with_status_415(refused(&reason));
    let accepted = HeaderValue::from_static("identity");
    response.headers_mut().insert(ACCEPT_ENCODING, accepted);
    response
}

fn with_status_415(mut response: Response) -> Response {
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

/// Returns the refusal of a request for a host in the domain of others. A web page can have a name of its own domain
/// point to this machine, and would then be taken for a page of the node.
pub(super) fn refuse_other_names(request: &Request) -> Option<Response> {
    let host = request.headers().get(HOST).filter(|it| !it.is_empty());
    let authority = match request.uri().authority() {
        Some(authority) => Ok(authority.clone()),
        None => Authority::try_from(host?.as_bytes()),
    };
    // Browsers may take names that are no hosts here, such as `a{b.example`.
    let Ok(authority) = authority else {
        return Some(forbidden("host: is not a name of this machine"));
    };
    let host = authority.host();
    let address = host.trim_start_matches('[').trim_end_matches(']');
    let is_own = !host.contains('.') || host.ends_with(".localhost");
    if is_own || address.parse::<IpAddr>().is_ok() {
        return None;
    }
    let host = shorten(host);
    Some(forbidden(&format!(
        "host: this port serves this machine alone, not {host}"
    )))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn headers(given: &[(&HeaderName, &'static str)]) -> HeaderMap {
        let pairs = given.iter().map(|(name, text)| ((*name).clone(), *text));
        pairs
            .map(|(name, text)| (name, HeaderValue::from_static(text)))
            .collect()
    }

    #[test]
    fn other_pages_change_nothing() {
        let host = (&HOST, "orders:9601");
        for (given, expected) in [
            (vec![host], false),
            (vec![host, (&ORIGIN, "http://orders:9601")], false),
            (vec![host, (&FETCH_SITE, "same-origin")], false),
            (vec![host, (&ORIGIN, "http://evil.example")], true),
            (vec![host, (&ORIGIN, "null")], true),
            (vec![host, (&FETCH_SITE, "cross-site")], true),
            (vec![host, (&FETCH_SITE, "same-site")], true),
        ] {
            let refusal = refuse(Some(Form::Types), &Method::POST, &headers(&given));
            assert_eq!(refusal.is_some(), expected, "{given:?}");
            let read = refuse(Some(Form::Types), &Method::GET, &headers(&given));
            assert!(read.is_none(), "without an answer a page learns nothing");
        }
    }

    #[test]
    fn only_plain_bodies_are_values() {
        for (name, text, status) in [
            (&CONTENT_ENCODING, "identity", None),
            (&CONTENT_ENCODING, "gzip", Some(415)),
            (&TRANSFER_ENCODING, "chunked", None),
            (&TRANSFER_ENCODING, "gzip, chunked", Some(415)),
            (&CONTENT_TYPE, "application/json; charset=utf-8", None),
            (&CONTENT_TYPE, "text/plain;charset=UTF-8", None),
            (&CONTENT_TYPE, "application/merge-patch+json", None),
            (&CONTENT_TYPE, "image/png", Some(415)),
            (&CONTENT_TYPE, "application/grpc+json", Some(415)),
        ] {
            let refusal = refuse(Some(Form::Data), &Method::PUT, &headers(&[(name, text)]));
            let refused = refusal.map(|refusal| refusal.status().as_u16());
            assert_eq!(refused, status, "{name}: {text}");
        }
    }

    #[test]
    fn a_mistyped_header_does_not_make_a_delete_blind() {
        for (name, is_refused) in [
            ("x-annulus-context", false),
            ("x-annulus-contxt", true),
            ("x-annulus-version", true),
            ("x-request-id", false),
        ] {
            let given = headers(&[(&HeaderName::from_static(name), "1")]);
            let refusal = refuse(Some(Form::Kv), &Method::DELETE, &given);
            assert_eq!(refusal.is_some(), is_refused, "{name}");
        }
    }

    #[test]
    fn names_of_others_lead_nowhere() {
        for (host, refused) in [
            ("127.0.0.1:9701", false),
            ("[::1]:9701", false),
            ("localhost", false),
            ("ring.localhost:9701", false),
            ("my-machine:9701", false),
            ("evil.example:9701", true),
            ("a{b.evil.example:9701", true),
        ] {
            let request = Request::get("/kv/x").header(HOST, host);
            let request = request.body(Body::empty()).unwrap();
            assert_eq!(refuse_other_names(&request).is_some(), refused, "{host}");
        }
    }
}
