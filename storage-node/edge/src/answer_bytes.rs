//! Limit on the bytes of values on their way to clients, for all of a node's clients together.
//!
//! Memory is reserved once a read has found its values. The reservation travels in the response's extensions, until the
//! last byte of the body is written (`listener`). So clients that do not read their answers can't hold more than this
//! limit. Large answers leave a part of it to small ones: a few clients that do not read can't keep others from theirs.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::headers::is_grpc;
use crate::Limits;
use crate::RequestMetrics;

/// Largest answer that may use all of the limit, in bytes.
const SMALL: usize = 16 << 10;

/// Part of the limit that larger answers leave free.
const LEFT_TO_SMALL: usize = 4;

/// Start of the message that refuses an answer for lack of memory.
pub const NO_ROOM: &str = "clients have yet to take answers";

/// Limit on the bytes of values on their way to clients.
#[derive(Debug)]
pub struct AnswerBytes {
    free: Arc<Semaphore>,
    limit: usize,
    retry_after: Duration,
    metrics: RequestMetrics,
}

/// Memory reserved for an answer's bytes; released when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct AnswerRoom {
    permit: Arc<OwnedSemaphorePermit>,
}

impl AnswerRoom {
    /// Returns the number of bytes that are reserved.
    pub fn bytes(&self) -> usize {
        self.permit.num_permits()
    }
}

/// Memory of the answers that a stream has encoded since its last frame. It travels in the response's extensions, too.
#[derive(Debug, Clone, Default)]
pub struct StreamRooms(Arc<Mutex<Vec<AnswerRoom>>>);

impl StreamRooms {
    /// Keeps the memory of an answer that is about to be encoded.
    pub fn keep(&self, room: Option<AnswerRoom>) {
        self.0.lock().extend(room);
    }

    /// Returns the memory of the answers in the frame that the stream has just made.
    pub fn take(&self) -> Vec<AnswerRoom> {
        std::mem::take(&mut self.0.lock())
    }
}

impl AnswerBytes {
    /// Creates the budget of `limits.max_answer_bytes`.
    pub fn new(limits: &Limits, metrics: RequestMetrics) -> Self {
        Self {
            free: Arc::new(Semaphore::new(limits.max_answer_bytes)),
            limit: limits.max_answer_bytes,
            retry_after: limits.overload_retry_after,
            metrics,
        }
    }

    /// Reserves memory, or returns the error `overloaded` if there is too little.
    pub fn take(&self, bytes: usize) -> Result<AnswerRoom, RequestError> {
        self.try_take(bytes).ok_or_else(|| {
            self.metrics.refuse();
            let limit = self.limit;
            let message = format!("{NO_ROOM} of {limit} bytes; try again later");
            RequestError::overloaded(message, self.retry_after)
        })
    }

    /// Reserves memory for an answer that can't be refused, or else all that large answers may still take.
    pub fn take_up_to(&self, bytes: usize) -> Option<AnswerRoom> {
        self.try_take(bytes).or_else(|| {
            let free = self.free.available_permits();
            self.try_take(bytes.min(free.saturating_sub(self.limit / LEFT_TO_SMALL)))
        })
    }

    /// Reserves memory; `None` if there is too little. That counts as no refusal: the caller has another way.
    pub fn try_take(&self, bytes: usize) -> Option<AnswerRoom> {
        let wanted = u32::try_from(bytes).unwrap_or(u32::MAX);
        let may_take = may_take(bytes, self.free.available_permits(), self.limit);
        let permit = may_take.then(|| Arc::clone(&self.free).try_acquire_many_owned(wanted));
        let permit = permit.and_then(Result::ok)?;
        Some(AnswerRoom {
            permit: Arc::new(permit),
        })
    }
}

/// Limit on the number of answers of some kind that are on their way, for calls that anybody may make.
#[derive(Debug, Clone)]
pub struct AnswerPlaces(Arc<Semaphore>);

impl AnswerPlaces {
    /// Creates a limit of this many responses at a time.
    pub fn new(places: usize) -> Self {
        Self(Arc::new(Semaphore::new(places)))
    }

    /// Answers a request unless all places are taken. Its place is free again once the client has the answer.
    pub async fn answer<Answering: Future<Output = Response>>(
        &self,
        request: Request,
        answer: impl FnOnce(Request) -> Answering,
    ) -> Response {
        let Ok(place) = self.0.clone().try_acquire_owned() else {
            let message = "others have yet to take too many such answers; try again later";
            if !is_grpc(request.headers()) {
                return (StatusCode::TOO_MANY_REQUESTS, message).into_response();
            }
            return write_status(&RequestError::rejected(ErrorCode::Overloaded, message))
                .into_http();
        };
        let mut response = answer(request).await;
        response.extensions_mut().insert(AnswerRoom {
            permit: Arc::new(place),
        });
        response
    }
}

/// Returns the bytes that one answer can have while there are no others.
pub fn largest_answer(limits: &Limits) -> usize {
    limits.max_answer_bytes - limits.max_answer_bytes / LEFT_TO_SMALL
}

/// Whether an answer of this size may be taken from what is free of the limit.
fn may_take(bytes: usize, free: usize, limit: usize) -> bool {
    let left = if bytes > SMALL {
        limit / LEFT_TO_SMALL
    } else {
        0
    };
    bytes.saturating_add(left) <= free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_answers_leave_room_for_small_ones() {
        let limit = 4 << 20;
        assert!(may_take(1 << 20, limit / 2, limit));
        assert!(!may_take(1 << 20, limit / 2 - 1, limit));
        assert!(may_take(SMALL, SMALL, limit));
        assert!(!may_take(SMALL, SMALL - 1, limit));
    }
}
