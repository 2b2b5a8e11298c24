//! Converts failed requests into HTTP answers.

use std::borrow::Cow;

use annulus_proto::model::{ErrorCode, FieldRefused, RequestError};
use axum::response::{IntoResponse, Response};
use http::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{Method, StatusCode};
use serde::Serialize;

use super::json;

/// The body of an error: `{"error": {…}}`.
#[derive(Debug, Serialize)]
pub(super) struct ErrorBody {
    error: Fields,
}

#[derive(Debug, Serialize)]
struct Fields {
    code: &'static str,
    message: String,
    retryable: bool,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<Current>,
}

/// Current state of a key whose condition was not met.
#[derive(Debug, Serialize)]
struct Current {
    version: u64,
}

impl From<&RequestError> for ErrorBody {
    fn from(error: &RequestError) -> Self {
        Self {
            error: Fields {
                code: error.code.as_str(),
                message: error.message.clone(),
                retryable: error.is_retryable(),
                outcome: error.outcome.as_str(),
                current: error.current.map(|version| Current { version }),
            },
        }
    }
}

/// An error that becomes an HTTP answer.
#[derive(Debug, derive_more::From)]
#[from(RequestError, FieldRefused)]
pub(in crate::server) struct HttpError(pub(in crate::server) RequestError);

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        with_status(&self.0, json::of(&ErrorBody::from(&self.0)))
    }
}

/// Sets the status for an error, `retry-after` in whole seconds if there is advice, and `www-authenticate` if the
/// client must log in.
pub(super) fn with_status(error: &RequestError, mut response: Response) -> Response {
    *response.status_mut() =
        StatusCode::from_u16(error.http_status()).expect("the table of codes holds HTTP statuses");
    if error.code == ErrorCode::Unauthenticated {
        let way = HeaderValue::from_static("Basic realm=\"annulus\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, way);
    }
    if let Some(after) = error.retry_after {
        let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(seconds.max(1)));
    }
    response
}

/// Shortens a client's text to its beginning, for use in errors that humans read.
pub(super) fn shorten(text: &str) -> Cow<'_, str> {
    shorten_to(160, text)
}

/// Shortens a text to its first `characters` characters.
pub(super) fn shorten_to(characters: usize, text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(characters) {
        Some((end, _)) => Cow::Owned(format!("{}…", &text[..end])),
        None => Cow::Borrowed(text),
    }
}

/// Returns the answer for a method that the path does not support. `taken` are those that it does.
pub(super) fn unknown_method(method: &Method, taken: &'static str) -> Response {
    let reason = format!("method: {method} is not served here; there are {taken}");
    let error = RequestError::rejected(ErrorCode::InvalidArgument, reason);
    let mut response = HttpError(error).into_response();
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    let taken = HeaderValue::from_static(taken);
    response.headers_mut().insert(ALLOW, taken);
    response
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn retry_after_is_in_whole_seconds_and_never_zero() {
        for (after, seconds) in [(1, "1"), (1000, "1"), (1001, "2"), (2500, "3")] {
            let error = RequestError::overloaded("full", Duration::from_millis(after));
            let response = HttpError(error).into_response();
            assert_eq!(response.status(), 429);
            assert_eq!(response.headers()[RETRY_AFTER], seconds);
        }
    }

    #[test]
    fn no_status_invites_a_retry_of_what_may_have_happened() {
        for code in ErrorCode::ALL {
            let status = HttpError(RequestError::unknown(*code, "x"))
                .into_response()
                .status();
            assert!(![429, 503].contains(&status.as_u16()), "{code}");
        }
    }

    #[test]
    fn every_code_has_its_status() {
        for code in ErrorCode::ALL {
            let response = HttpError(RequestError::rejected(*code, "x")).into_response();
            assert_eq!(response.status().as_u16(), code.http_status());
        }
    }
}
