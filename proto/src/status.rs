//! Conversion of [`RequestError`] to a gRPC status with details or to the error of a batch, and back.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::kv::v1::Error as BatchError;
use crate::model::{ErrorCode, FieldRefused, Outcome, RequestError};

const DOMAIN: &str = "annulus.dev";

/// Longest context in a status, in bytes. It takes almost three times as many in the headers, of which many clients
/// accept 8 KiB.
const MAX_CONTEXT_BYTES: usize = 2 << 10;

/// Longest message in a status, in bytes. It takes up to four and a half times as many in the headers, and may quote a
/// client's input.
const MAX_MESSAGE_BYTES: usize = 1500;

/// Converts the error to a `google.rpc.Status` with `ErrorInfo`, and with `RetryInfo` if there is advice.
pub fn write_status(error: &RequestError) -> Status {
    let mut metadata = HashMap::from([
        ("outcome".to_owned(), error.outcome.as_str().to_owned()),
        ("retryable".to_owned(), error.is_retryable().to_string()),
    ]);
    if let Some(context) = &error.context
        && context.len() <= MAX_CONTEXT_BYTES
    {
        metadata.insert("context".to_owned(), hex::encode(context));
    }
    if let Some(current) = error.current {
        metadata.insert("current".to_owned(), current.to_string());
    }
    let reason = error.code.as_str().to_ascii_uppercase();
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    if let Some(after) = error.retry_after {
        details.set_retry_info(Some(after));
    }
    let mut starts = error.message.char_indices().map(|(at, _)| at);
    let message = match starts.find(|at| *at >= MAX_MESSAGE_BYTES) {
        Some(end) => format!("{}…", &error.message[..end]),
        None => error.message.clone(),
    };
    Status::with_error_details(error.code.grpc_code(), message, details)
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        write_status(&error)
    }
}

impl From<FieldRefused> for Status {
    fn from(refused: FieldRefused) -> Self {
        RequestError::from(refused).into()
    }
}

/// Converts a status back to an error. The outcome of a status without our details (from a broken connection, or a
/// proxy) is `unknown`, unless its code says that the server never saw the request's content.
///
/// Callers that change data must accept answers of any length: tonic reports an answer that is too long for the caller
/// in the same words as a request that is too long for the server.
pub fn read_status(status: &Status) -> RequestError {
    let details = status.get_error_details();
    let retry_after: Option<Duration> = details.retry_info().and_then(|info| info.retry_delay);
    let Some(info) = details.error_info() else {
        return RequestError {
            retry_after,
            ..without_details(status)
        };
    };
    let told = |name: &str| info.metadata.get(name).map(String::as_str);
    RequestError {
        code: info.reason.parse().unwrap_or(code_of(status.code())),
        message: status.message().to_owned(),
        outcome: told("outcome").map_or(Outcome::Unknown, Outcome::from_wire),
        retry_after,
        context: told("context").and_then(|text| hex::decode(text).ok().map(Bytes::from)),
        current: told("current").and_then(|text| text.parse().ok()),
    }
}

/// Returns whether the status stands for an answer that broke off, and not for an error of the node.
///
/// If a node gives a connection up, as after a cut in the network, the answer just ends. That makes an internal error
/// without the details that a node's own errors have.
pub fn broke_off(status: &Status) -> bool {
    status.code() == Code::Internal && status.details().is_empty()
}

/// Returns the message of the innermost error. Those that the transport puts around it only say that there was one.
pub fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

impl From<RequestError> for BatchError {
    fn from(error: RequestError) -> Self {
        let retry_after = error.retry_after.unwrap_or_default().as_millis();
        Self {
            code: error.code.as_str().to_owned(),
            retryable: error.is_retryable(),
            outcome: error.outcome.as_str().to_owned(),
            retry_after_ms: u64::try_from(retry_after).unwrap_or(u64::MAX),
            context: error.context.unwrap_or_default(),
            current_version: error.current,
            message: error.message,
        }
    }
}

impl From<BatchError> for RequestError {
    fn from(error: BatchError) -> Self {
        // A code of a later version is taken for one that is retried in the same way.
        let alike = if error.retryable {
            ErrorCode::Unavailable
        } else {
            ErrorCode::InvalidArgument
        };
        Self {
            code: error.code.parse().unwrap_or(alike),
            message: error.message,
            outcome: Outcome::from_wire(&error.outcome),
            retry_after: (error.retry_after_ms > 0)
                .then(|| Duration::from_millis(error.retry_after_ms)),
            context: (!error.context.is_empty()).then_some(error.context),
            current: error.current_version,
        }
    }
}

/// Part of tonic's error text for a message that is too long to be read.
const TOO_LONG_TO_READ: &str = "decoded message length too large";

fn without_details(status: &Status) -> RequestError {
    let code = code_of(status.code());
    if code == ErrorCode::TooLarge && status.message().contains(TOO_LONG_TO_READ) {
        let message =
            "longer than a node takes; a value may have 1 MiB unless its keyspace says otherwise";
        return RequestError::rejected(code, message);
    }
    match code {
        ErrorCode::InvalidArgument | ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => {
            RequestError::rejected(code, status.message())
        }
        _ => RequestError::unknown(code, status.message()),
    }
}

fn code_of(code: Code) -> ErrorCode {
    match code {
        Code::InvalidArgument | Code::Unimplemented => ErrorCode::InvalidArgument,
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::PermissionDenied => ErrorCode::PermissionDenied,
        Code::NotFound => ErrorCode::NotFound,
        Code::Aborted | Code::AlreadyExists => ErrorCode::Conflict,
        Code::OutOfRange => ErrorCode::TooLarge,
        Code::ResourceExhausted => ErrorCode::Overloaded,
        Code::DeadlineExceeded | Code::Cancelled => ErrorCode::Timeout,
        Code::Internal | Code::DataLoss => ErrorCode::Internal,
        Code::Ok | Code::Unknown | Code::FailedPrecondition | Code::Unavailable => {
            ErrorCode::Unavailable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_the_wire() {
        for code in ErrorCode::ALL {
            let error = RequestError {
                retry_after: Some(Duration::from_millis(250)),
                context: Some(Bytes::from_static(&[0, 7, 255])),
                current: Some(u64::MAX),
                ..RequestError::unknown(*code, "what failed")
            };
            assert_eq!(read_status(&write_status(&error)), error);
            assert_eq!(RequestError::from(BatchError::from(error.clone())), error);
        }
    }

    #[test]
    fn a_status_fits_the_headers_that_clients_take() {
        for bytes in (1..12_000).step_by(500) {
            let error = RequestError {
                context: Some(vec![7_u8; bytes].into()),
                ..RequestError::rejected(ErrorCode::NotFound, "there is no such key")
            };
            let in_base64 = write_status(&error).details().len() / 3 * 4;
            assert!(in_base64 < (7 << 10), "{bytes}: {in_base64}");
        }
    }

    #[test]
    fn a_status_repeats_only_the_start_of_long_input() {
        let error = RequestError::rejected(ErrorCode::InvalidArgument, "€".repeat(1 << 20));
        let status = write_status(&error);
        assert!(status.message().ends_with("€…"));
        let in_headers = 3 * status.message().len() + status.details().len() / 3 * 4;
        assert!(in_headers < (7 << 10), "{in_headers}");
    }

    #[test]
    fn a_foreign_status_promises_nothing() {
        assert_eq!(
            read_status(&Status::unavailable("reset")).outcome,
            Outcome::Unknown
        );
    }
}
