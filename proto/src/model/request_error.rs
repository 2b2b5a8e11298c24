//! Errors of requests, the same for all protocols.

use std::time::Duration;

use bytes::Bytes;

use super::{ErrorCode, FieldRefused, Outcome};

/// Error of a request: why it failed, and whether it had an effect. Each protocol (HTTP, gRPC, batch, peer) writes the
/// same fields in its own form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// The error code.
    pub code: ErrorCode,
    /// Text for people: what failed, on what, why, and what to do.
    pub message: String,
    /// Whether the request may have had an effect.
    pub outcome: Outcome,
    /// Shortest time to wait before a retry; `None` if there is no advice.
    pub retry_after: Option<Duration>,
    /// Encoded context of the deleted key, with the code `not_found`; `None` if there is none.
    pub context: Option<Bytes>,
    /// Present version of the key, with the code `conflict`; `None` if no condition failed, or if the key has no value.
    pub current: Option<u64>,
}

impl RequestError {
    /// Returns the HTTP status. Libraries and proxies repeat a request after 503 and 429 by themselves, so a request that
    /// may have had an effect gets 504 instead.
    pub fn http_status(&self) -> u16 {
        match (self.code.http_status(), self.outcome) {
            (429 | 503, Outcome::Unknown) => 504,
            (status, _) => status,
        }
    }

    /// Returns the error of a request that had no effect.
    pub fn rejected(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            outcome: Outcome::Rejected,
            retry_after: None,
            context: None,
            current: None,
        }
    }

    /// Returns the error of a request that may or may not take effect.
    pub fn unknown(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            outcome: Outcome::Unknown,
            ..Self::rejected(code, message)
        }
    }

    /// Returns the error of a request that was refused because of too much load, and may be retried after this time. It
    /// had no effect.
    pub fn overloaded(message: impl Into<String>, retry_after: Duration) -> Self {
        Self {
            retry_after: Some(retry_after),
            ..Self::rejected(ErrorCode::Overloaded, message)
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_retryable(&self) -> bool {
        self.code.is_retryable()
    }
}

impl From<FieldRefused> for RequestError {
    fn from(refused: FieldRefused) -> Self {
        let code = if refused.too_large {
            ErrorCode::TooLarge
        } else {
            ErrorCode::InvalidArgument
        };
        Self::rejected(code, refused.to_string())
    }
}
