//! Headers of all answers to clients: which node coordinated the request, and under which placement. Also tells gRPC
//! requests from others.

use annulus_cluster::coordinator::Coordinator;
use axum::response::Response;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, HeaderName};

const COORDINATOR: HeaderName = HeaderName::from_static("x-annulus-coordinator");
const EPOCH: HeaderName = HeaderName::from_static("x-annulus-epoch");
const SLOPPY: HeaderName = HeaderName::from_static("x-annulus-sloppy");

/// Whether a request is a gRPC call.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// Headers that a node adds to its answers: its name and the epoch of its placement.
pub struct Marks {
    name: HeaderValue,
    coordinator: Coordinator,
}

impl Marks {
    /// Creates the headers for the node with this name.
    pub fn new(name: &str, coordinator: Coordinator) -> Self {
        let name = HeaderValue::from_str(name);
        let name = name.expect("a node's name was validated as plain ASCII");
        Self { name, coordinator }
    }

    /// Adds the headers to an answer. gRPC clients see them as metadata. Proxies may not store other answers, unless
    /// those say so: a cached value or 404 would be stale.
    pub fn put_on(&self, response: &mut Response) {
        let placement = self.coordinator.placement();
        let epoch = placement.map_or(0, |placement| placement.epoch().0);
        let headers = response.headers_mut();
        headers.insert(COORDINATOR, self.name.clone());
        headers.insert(EPOCH, HeaderValue::from(epoch));
        if !is_grpc(headers) {
            headers
                .entry(CACHE_CONTROL)
                .or_insert(HeaderValue::from_static("no-store"));
        }
    }
}

/// Adds the header that says that other nodes keep this write, as hints, for owners that are unreachable.
pub fn mark_sloppy(mut response: Response, sloppy: bool) -> Response {
    if sloppy {
        let yes = HeaderValue::from_static("true");
        response.headers_mut().insert(SLOPPY, yes);
    }
    response
}
