//! Limit on the bytes of request bodies in memory, for all of a node's clients together. Requests that anyone may make
//! have limits of their own.
//!
//! A message is assembled before any handler sees it, so bytes are counted as they arrive, and held until the request
//! is answered. Batch streams are not counted here as a whole, but request by request; a stream is not read further
//! while there is no room for its next request. Their messages that are still arriving have a limit of their own
//! (`grpc::framing`).
//!
//! Leaves to others: how long one body may be (`http`, `grpc`), and how many requests there are
//! (`client_edge`).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_cluster::overload::{Budget, GRACE, Permit};
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use axum::BoxError;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::Status;

use crate::Limits;
use crate::RequestMetrics;

/// Path of the only call whose body has no size limit.
pub const STREAM: &str = "/annulus.kv.v1.KeyValue/Batch";

/// Fewest bytes of a body that must arrive within [`GRACE`] while memory is short.
const PROGRESS_BYTES: usize = 64 << 10;

/// Limit on the bytes of request bodies in memory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RequestBytes(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    budget: Budget,
    read_timeout: Duration,
    retry_after: Duration,
    /// Where refusals are counted; `None` if they are not those of clients' requests.
    metrics: Option<RequestMetrics>,
}

/// Memory reserved for a request's bytes; released when this is dropped.
pub type Room = Permit;

/// Error of a request body that was refused: too many bytes are in memory already, or it did not arrive in time. It
/// carries a gRPC status as its source, because tonic looks for one there.
#[derive(Debug, thiserror::Error)]
#[error("{}", .refused.message)]
pub struct BodyRefused {
    /// The error for the client.
    pub refused: RequestError,
    #[source]
    status: Status,
}

impl From<RequestError> for BodyRefused {
    fn from(refused: RequestError) -> Self {
        let status = write_status(&refused);
        Self { refused, status }
    }
}

/// Returns the error for a request whose body did not arrive in time.
pub fn too_late() -> RequestError {
    RequestError::rejected(ErrorCode::Timeout, "body: did not arrive in time")
}

impl RequestBytes {
    /// Creates the budget of `limits.max_request_bytes`.
    pub fn new(limits: &Limits, metrics: &RequestMetrics) -> Self {
        Self::of(limits, limits.max_request_bytes, Some(metrics.clone()))
    }

    /// Returns a limit of this many bytes for requests that are no work for clients. No metric counts its refusals.
    pub fn unreported(limits: &Limits, bytes: usize) -> Self {
        Self::of(limits, bytes, None)
    }

    /// Returns a separate limit of this many bytes, whose refusals are counted with those of this one.
    #[must_use]
    pub fn apart(&self, limits: &Limits, bytes: usize) -> Self {
        Self::of(limits, bytes, self.0.metrics.clone())
    }

    fn of(limits: &Limits, bytes: usize, metrics: Option<RequestMetrics>) -> Self {
        Self(Arc::new(Parts {
            budget: Budget::for_large(bytes),
            read_timeout: limits.body_read_timeout,
            retry_after: limits.overload_retry_after,
            metrics,
        }))
    }

    /// Waits until a body or a message that begins to arrive now is overdue, and returns the error for its client.
    /// `arrived` returns how many of its bytes are there.
    pub fn overdue<F: Fn() -> usize>(
        &self,
        arrived: F,
    ) -> impl Future<Output = RequestError> + use<F> {
        let (bytes, timeout) = (self.clone(), self.0.read_timeout);
        async move {
            let budget = &bytes.0.budget;
            let hurried = async move {
                loop {
                    let before = arrived();
                    sleep(GRACE).await;
                    budget.runs_short().await;
                    if arrived() < before + PROGRESS_BYTES {
                        break;
                    }
                }
            };
            match tokio::time::timeout(timeout, hurried).await {
                Ok(()) => bytes.refuse("the body arrives slowly, and memory for requests is short"),
                Err(_) => too_late(),
            }
        }
    }

    /// Reserves memory, or returns the error `overloaded` if there is too little.
    pub fn take(&self, bytes: usize) -> Result<Room, BodyRefused> {
        let mut room = self.0.budget.nothing();
        self.resize(&mut room, bytes).map(|()| room)
    }

    fn resize(&self, room: &mut Room, bytes: usize) -> Result<(), BodyRefused> {
        if room.try_resize(bytes) {
            return Ok(());
        }
        let limit = Budget::largest(self.0.budget.limit());
        let why = format!("requests of {limit} bytes are in flight");
        Err(self.refuse(&why).into())
    }

    fn refuse(&self, why: &str) -> RequestError {
        if let Some(metrics) = &self.0.metrics {
            metrics.refuse();
            metrics.lately().count_refused();
        }
        RequestError::overloaded(format!("{why}; try again later"), self.0.retry_after)
    }

    /// Returns the share of the budget.
    pub fn budget(&self) -> &Budget {
        &self.0.budget
    }

    /// Whether memory can be spared for requests that can't be worked on yet.
    pub fn is_half_free(&self) -> bool {
        !self.0.budget.is_short()
    }

    /// Adjusts a reservation to this many bytes; up to `free` bytes need none. Returns false if there is not enough.
    pub fn hold(&self, room: &mut Option<Room>, bytes: usize, free: usize) -> bool {
        if bytes <= free {
            *room = None;
            return true;
        }
        let room = room.get_or_insert_with(|| self.0.budget.nothing());
        self.resize(room, bytes).is_ok()
    }

    /// Wraps a request so that its body is counted as it arrives, and must arrive in time. The reserved memory is
    /// released when the returned `Held` is dropped; it is `None` for requests that are not counted.
    pub fn count(&self, request: Request) -> (Request, Option<Held>) {
        if request.body().is_end_stream() || request.uri().path() == STREAM {
            return (request, None);
        }
        let room = Arc::new(Mutex::new(self.0.budget.nothing()));
        let held = Held(room.clone());
        let request = request.map(|body| {
            Body::new(Counted {
                body,
                bytes: self.clone(),
                room,
                late: None,
            })
        });
        (request, Some(held))
    }
}

/// Memory reserved for a request that is being answered; released when this is dropped.
pub struct Held(Arc<Mutex<Room>>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.lock().try_resize(0);
    }
}

/// Request body whose bytes are counted as they arrive.
struct Counted {
    body: Body,
    bytes: RequestBytes,
    room: Arc<Mutex<Room>>,
    /// Timeout for the body, which starts when data is first waited for.
    late: Option<BoxFuture<'static, RequestError>>,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            let late = this.late.get_or_insert_with(|| {
                let room = this.room.clone();
                Box::pin(this.bytes.overdue(move || room.lock().bytes()).fuse())
            });
            let late = late.as_mut().poll(context);
            return late.map(|error| Some(Err(BodyRefused::from(error).into())));
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into_inner()))),
            None => return Poll::Ready(None),
        };
        if let Some(data) = frame.data_ref() {
            let mut room = this.room.lock();
            let bytes = room.bytes() + data.len();
            if let Err(refused) = this.bytes.resize(&mut room, bytes) {
                return Poll::Ready(Some(Err(refused.into())));
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
