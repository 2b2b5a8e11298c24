//! Handling of the rest of a request's body after the request is answered.
//!
//! Many clients write their whole body before they read, so the node must read it, even if the request was refused by
//! its first line. The rest is read and thrown away, after which the connection can be used again. If that takes too
//! long, the answer announces that the connection closes; what still arrives is thrown away by [`super::socket`].
//!
//! HTTP/2 can end a single request early, but not all clients read the answer to a request that they are still sending.
//! gRPC clients do, and their requests may go on for as long as the answer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::Version;
use http::header::{CONNECTION, EXPECT, HeaderValue};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::server::served::Served;
use annulus_edge::headers::is_grpc;

/// Most bytes of a body's rest that are read before an HTTP/1 answer.
const MAX_REST_BYTES: u64 = 16 << 20;
/// Most bytes of a body's rest that are read before an HTTP/2 answer. It is larger because nothing is read after the
/// answer.
const MAX_HTTP2_REST_BYTES: u64 = 256 << 20;
/// Longest time for reading the rest of a body.
const REST_WITHIN: Duration = Duration::from_secs(3);
/// Longest pause between two pieces of a body's rest.
const REST_SILENT_FOR: Duration = Duration::from_millis(500);

/// Answers a request and reads the rest of its body. Also returns whether the answer announces that the connection
/// closes, because the rest was too long.
pub(super) async fn answer(served: Served, request: Request) -> (Response, bool) {
    if request.body().is_end_stream() || is_grpc(request.headers()) {
        return (served.answer(request).await, false);
    }
    let is_http1 = request.version() < Version::HTTP_2;
    let waits_for_leave = request.headers().contains_key(EXPECT);
    let rest = Arc::new(Mutex::new(None));
    let request = request.map(|body| {
        Body::new(Lent {
            body,
            was_asked_for: false,
            has_ended: false,
            rest: rest.clone(),
        })
    });
    let mut response = served.answer(request).await;
    let rest = rest.lock().take();
    let taken = match rest {
        None => true,
        // The client waits for permission to send its body (100 Continue), did not get it, and will not send the body.
        Some(rest) if waits_for_leave && !rest.was_asked_for => false,
        Some(rest) if is_http1 => discard(rest.body, MAX_REST_BYTES).await,
        Some(rest) => discard(rest.body, MAX_HTTP2_REST_BYTES).await,
    };
    let closes = is_http1 && !taken;
    if closes {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    (response, closes)
}

/// The part of a request's body that its handler did not read.
struct Rest {
    body: Body,
    was_asked_for: bool,
}

/// Reads a body to its end, within the limits on bytes and time. Returns whether the end was reached.
async fn discard(mut body: Body, max_bytes: u64) -> bool {
    if body.size_hint().lower() > max_bytes {
        return false;
    }
    let reading = async {
        let mut left = max_bytes;
        while let Ok(frame) = timeout(REST_SILENT_FOR, body.frame()).await {
            let bytes = match frame {
                None => return true,
                Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) => return false,
            };
            match left.checked_sub(bytes as u64) {
                Some(rest) => left = rest,
                None => return false,
            }
        }
        false
    };
    timeout(REST_WITHIN, reading).await.unwrap_or(false)
}

/// A request's body, lent to its handler. When the handler drops it, the unread rest is given back.
struct Lent {
    body: Body,
    was_asked_for: bool,
    has_ended: bool,
    rest: Arc<Mutex<Option<Rest>>>,
}

impl HttpBody for Lent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        this.was_asked_for = true;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        this.has_ended = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if self.has_ended || self.body.is_end_stream() {
            return;
        }
        *self.rest.lock() = Some(Rest {
            body: std::mem::take(&mut self.body),
            was_asked_for: self.was_asked_for,
        });
    }
}
