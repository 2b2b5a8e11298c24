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

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use axum::BoxError;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};
use tonic::Status;

use crate::Limits;
use crate::RequestMetrics;

/// Path of the only call whose body has no size limit.
pub const STREAM: &str = "/annulus.kv.v1.KeyValue/Batch";

/// Limit on the bytes of request bodies in memory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RequestBytes(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    free: Arc<Semaphore>,
    limit: usize,
    read_timeout: Duration,
    retry_after: Duration,
    /// Where refusals are counted; `None` if they are not those of clients' requests.
    metrics: Option<RequestMetrics>,
}

/// Memory reserved for a request's bytes; released when this is dropped.
pub type Room = OwnedSemaphorePermit;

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
            free: Arc::new(Semaphore::new(bytes)),
            limit: bytes,
            read_timeout: limits.body_read_timeout,
            retry_after: limits.overload_retry_after,
            metrics,
        }))
    }

    /// Returns the time in which a body or a message must arrive.
    pub fn read_timeout(&self) -> Duration {
        self.0.read_timeout
    }

    /// Reserves memory, or returns the error `overloaded` if there is too little.
    pub fn take(&self, bytes: usize) -> Result<Room, BodyRefused> {
        let wanted = u32::try_from(bytes).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.0.free).try_acquire_many_owned(wanted);
        room.map_err(|_| {
            if let Some(metrics) = &self.0.metrics {
                metrics.refuse();
                metrics.lately().count_refused();
            }
            let message = format!(
                "requests of {} bytes are in flight; try again later",
                self.0.limit
            );
            RequestError::overloaded(message, self.0.retry_after).into()
        })
    }

    /// Whether memory can be spared for requests that can't be worked on yet.
    pub fn is_half_free(&self) -> bool {
        self.0.free.available_permits() > self.0.limit / 2
    }

    /// Adjusts a reservation to this many bytes; up to `free` bytes need none. Returns false if there is not enough.
    pub fn hold(&self, room: &mut Option<Room>, bytes: usize, free: usize) -> bool {
        if bytes <= free {
            *room = None;
            return true;
        }
        let Some(room) = room else {
            *room = self.take(bytes).ok();
            return room.is_some();
        };
        let has = room.num_permits();
        if bytes <= has {
            drop(room.split(has - bytes));
            return true;
        }
        self.take(bytes - has).map(|more| room.merge(more)).is_ok()
    }

    /// Waits until memory can be reserved; `None` if the node is stopping.
    pub async fn wait_for(&self, bytes: usize) -> Option<Room> {
        let wanted = bytes.min(self.0.limit);
        let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.0.free).acquire_many_owned(wanted);
        room.await.ok()
    }

    /// Wraps a request so that its body is counted as it arrives, and must arrive in time. The reserved memory is
    /// released when the returned `Held` is dropped; it is `None` for requests that are not counted.
    pub fn count(&self, request: Request) -> (Request, Option<Held>) {
        if request.body().is_end_stream() || request.uri().path() == STREAM {
            return (request, None);
        }
        let room = Arc::new(Mutex::new(None));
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
pub struct Held(Arc<Mutex<Option<Room>>>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.lock().take();
    }
}

/// Request body whose bytes are counted as they arrive.
struct Counted {
    body: Body,
    bytes: RequestBytes,
    room: Arc<Mutex<Option<Room>>>,
    /// Timeout for the body, which starts when data is first waited for.
    late: Option<Pin<Box<Sleep>>>,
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
            let within = this.bytes.0.read_timeout;
            let late = this.late.get_or_insert_with(|| Box::pin(sleep(within)));
            let is_late = late.as_mut().poll(context);
            return is_late.map(|()| Some(Err(BodyRefused::from(too_late()).into())));
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into_inner()))),
            None => return Poll::Ready(None),
        };
        if let Some(data) = frame.data_ref() {
            let room = match this.bytes.take(data.len()) {
                Ok(room) => room,
                Err(refused) => return Poll::Ready(Some(Err(refused.into()))),
            };
            match &mut *this.room.lock() {
                Some(held) => held.merge(room),
                nothing => *nothing = Some(room),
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
