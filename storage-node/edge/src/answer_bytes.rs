//! Limit on the bytes of values on their way to clients, for all of a node's clients together.
//!
//! Memory is reserved once a read has found its values. The reservation travels in the response's extensions, until the
//! last byte of the body is written (`listener`). So clients that do not read their answers can't hold more than this
//! limit. It is a share of the node's [`Budget`].

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::overload::{Budget, Permit};
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use parking_lot::Mutex;

use super::headers::is_grpc;
use crate::Limits;
use crate::RequestMetrics;

/// Start of the message that refuses an answer for lack of memory.
pub const NO_ROOM: &str = "clients have yet to take answers";

/// Limit on the bytes of values on their way to clients.
#[derive(Debug)]
pub struct AnswerBytes {
    budget: Budget,
    retry_after: Duration,
    metrics: RequestMetrics,
}

/// Memory reserved for an answer's bytes; released when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct AnswerRoom {
    permit: Arc<Permit>,
}

impl From<Permit> for AnswerRoom {
    fn from(permit: Permit) -> Self {
        let permit = Arc::new(permit);
        Self { permit }
    }
}

impl AnswerRoom {
    /// Returns the number of bytes that are reserved.
    pub fn bytes(&self) -> usize {
        self.permit.bytes()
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
            budget: Budget::new(limits.max_answer_bytes),
            retry_after: limits.overload_retry_after,
            metrics,
        }
    }

    /// Reserves memory, or returns the error `overloaded` if there is too little.
    pub fn take(&self, bytes: usize) -> Result<AnswerRoom, RequestError> {
        self.try_take(bytes).ok_or_else(|| {
            self.metrics.refuse();
            let limit = self.budget.limit();
            let message = format!("{NO_ROOM} of {limit} bytes; try again later");
            RequestError::overloaded(message, self.retry_after)
        })
    }

    /// Reserves memory for an answer that can't be refused, or else all that large answers may still take.
    pub fn take_up_to(&self, bytes: usize) -> Option<AnswerRoom> {
        self.try_take(bytes)
            .or_else(|| self.try_take(bytes.min(self.budget.free_for_large())))
    }

    /// Reserves memory; `None` if there is too little. That counts as no refusal: the caller has another way.
    pub fn try_take(&self, bytes: usize) -> Option<AnswerRoom> {
        self.budget.try_take(bytes).map(AnswerRoom::from)
    }

    /// Returns the share of the budget.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }
}

/// Limit on the number of answers of some kind that are on their way, for calls that anybody may make.
#[derive(Debug, Clone)]
pub struct AnswerPlaces(Budget);

impl AnswerPlaces {
    /// Creates a limit of this many responses at a time.
    pub fn new(places: usize) -> Self {
        Self(Budget::new(places))
    }

    /// Answers a request unless all places are taken. Its place is free again once the client has the answer.
    pub async fn answer<Answering: Future<Output = Response>>(
        &self,
        request: Request,
        answer: impl FnOnce(Request) -> Answering,
    ) -> Response {
        let Some(place) = self.0.try_take(1) else {
            let message = "others have yet to take too many such answers; try again later";
            if !is_grpc(request.headers()) {
                return (StatusCode::TOO_MANY_REQUESTS, message).into_response();
            }
            return write_status(&RequestError::rejected(ErrorCode::Overloaded, message))
                .into_http();
        };
        let mut response = answer(request).await;
        response.extensions_mut().insert(AnswerRoom::from(place));
        response
    }
}

/// Returns the bytes that one answer can have while there are no others.
pub fn largest_answer(limits: &Limits) -> usize {
    Budget::largest(limits.max_answer_bytes)
}
