//! Limit on the open HTTP/2 calls of a port, over all its connections, so that no address takes all of them.
//!
//! Each call takes some KiB while its body is awaited or its answer is not taken, and no limit on bytes counts these.
//! HTTP/1 needs no such limit: a connection has one request at a time.

use std::net::IpAddr;
use std::time::Duration;

use annulus_proto::model::RequestError;
use annulus_proto::write_status;
use axum::response::{IntoResponse as _, Response};
use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};

use crate::config::Limits;
use annulus_edge::RequestMetrics;
use annulus_edge::headers::is_grpc;
use annulus_edge::listener::places::{Place, Places};

/// Most open calls of a port, unless the limit on concurrent requests is raised.
const MOST_CALLS: usize = 1 << 16;

/// Number of open calls for each request that may be worked on. So one address can ask for more than the node takes.
const CALLS_PER_REQUEST: usize = 16;

/// The places for the calls of one port.
pub(super) struct Calls {
    places: Places,
    retry_after: Duration,
    metrics: RequestMetrics,
}

impl Calls {
    pub(super) fn new(limits: &Limits, metrics: RequestMetrics) -> Self {
        let requests = limits.max_concurrent_requests;
        Self {
            places: Places::new(requests.saturating_mul(CALLS_PER_REQUEST).max(MOST_CALLS)),
            retry_after: limits.overload_retry_after,
            metrics,
        }
    }

    /// Takes a place for a call from this address; `None` if it may not have one.
    pub(super) fn take(&self, from: Option<IpAddr>) -> Option<Place> {
        self.places.take(from)
    }

    /// Refuses a call that has no place. The answer has no body, because that could wait for its client, too.
    pub(super) fn refuse(&self, headers: &HeaderMap) -> Response {
        self.metrics.refuse();
        if !is_grpc(headers) {
            let seconds = self.retry_after.as_secs().max(1).to_string();
            return (StatusCode::TOO_MANY_REQUESTS, [(RETRY_AFTER, seconds)]).into_response();
        }
        let message =
            "too many calls are open, of all clients or from this address; try again later";
        write_status(&RequestError::overloaded(message, self.retry_after)).into_http()
    }
}
