//! Distributed tracing: reports how long requests took, as spans of the traces that clients started.
//!
//! Owns: which requests are traced, and the queue of their spans for a collector ([`otlp`]).
//!
//! Invariants: whether there is a span is decided before any work is done for it. A request that its client does not
//! trace costs one look at a header, and without a collector not even that. If a collector is slow or unreachable,
//! spans are lost, but nothing else suffers. No span contains a key.

mod otlp;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::HeaderMap;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Operation;

/// Most spans that wait for the collector; more are dropped.
const MAX_WAITING: usize = 2048;

/// Header in which clients name the trace and span that a request belongs to (W3C Trace Context).
const HEADER: &str = "traceparent";

/// The span of a client that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parent {
    trace: u128,
    span: u64,
}

/// Span of a request that was answered.
#[derive(Debug, Clone)]
pub struct Span {
    /// Kind of request.
    pub operation: Operation,
    /// Name of the request's keyspace.
    pub keyspace: String,
    /// `ok`, `not_found` or the error code.
    pub outcome: &'static str,
    /// Time when the request was answered, in milliseconds since 1970.
    pub ended_ms: u64,
    /// Duration of the request.
    pub took: Duration,
}

/// A span with its place in a trace.
#[derive(Debug)]
struct Placed {
    parent: Parent,
    id: u64,
    span: Span,
}

/// Queue of spans for the collector; by default there is none, and spans are dropped. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Traces(Option<Arc<Way>>);

#[derive(Debug)]
struct Way {
    spans: mpsc::Sender<Placed>,
    /// Hash seed from the node's name, so that the same request gets different span ids at different nodes.
    seed: u64,
    count: AtomicU64,
}

impl Traces {
    /// Creates the queue as configured, and the task that sends its spans to the collector; `None` if no collector is
    /// configured.
    pub fn new(
        endpoint: &str,
        node: &str,
    ) -> (Self, Option<impl Future<Output = ()> + Send + use<>>) {
        if endpoint.is_empty() {
            return (Self::default(), None);
        }
        let (spans, waiting) = mpsc::channel(MAX_WAITING);
        let way = Way {
            spans,
            seed: xxh3_64_with_seed(node.as_bytes(), 0),
            count: AtomicU64::new(0),
        };
        let export = otlp::export(endpoint.to_owned(), node.to_owned(), waiting);
        (Self(Some(Arc::new(way))), Some(export))
    }

    /// Returns the span of the client that these headers name; `None` if the request is not traced.
    pub fn parent(&self, headers: &HeaderMap) -> Option<Parent> {
        self.0.as_ref()?;
        Parent::read(headers.get(HEADER)?.to_str().ok()?)
    }

    /// Queues a span for the collector if there is room.
    pub fn add(&self, parent: Parent, span: Span) {
        let Some(way) = &self.0 else { return };
        let count = way.count.fetch_add(1, Ordering::Relaxed);
        let mut place = parent.trace.to_be_bytes().to_vec();
        place.extend(parent.span.to_be_bytes());
        place.extend(count.to_be_bytes());
        let placed = Placed {
            parent,
            // In a span's id, 0 means that there is none.
            id: xxh3_64_with_seed(&place, way.seed).max(1),
            span,
        };
        // If the queue is full or closed, the span is lost, which is allowed.
        let _ = way.spans.try_send(placed);
    }
}

impl Parent {
    /// Parses the header; `None` if it is invalid, or if the client's sampler decided against this trace.
    fn read(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let version = digits(fields.next()?, 2)?;
        let trace = u128::from_str_radix(digits(fields.next()?, 32)?, 16).ok()?;
        let span = u64::from_str_radix(digits(fields.next()?, 16)?, 16).ok()?;
        let flags = u8::from_str_radix(digits(fields.next()?, 2)?, 16).ok()?;
        // Later versions may add fields.
        let is_known = version != "ff" && (version != "00" || fields.next().is_none());
        let is_sampled = flags & 1 == 1;
        (is_known && is_sampled && trace != 0 && span != 0).then_some(Self { trace, span })
    }
}

/// Returns `text` if it consists of exactly `count` hexadecimal digits.
fn digits(text: &str, count: usize) -> Option<&str> {
    let is_right = text.len() == count && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_right.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_traced_whose_client_does() {
        let sampled = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let parent = Parent {
            trace: 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c,
            span: 0xb7ad_6b71_6920_3331,
        };
        assert_eq!(Parent::read(sampled), Some(parent));
        let later = format!("{}-more", sampled.replacen("00", "01", 1));
        assert_eq!(Parent::read(&later), Some(parent));
        for other in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
        ] {
            assert_eq!(Parent::read(other), None, "{other}");
        }
    }
}
