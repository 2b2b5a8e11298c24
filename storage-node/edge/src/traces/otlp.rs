//! Export of spans to a collector: the few messages of the OpenTelemetry protocol (OTLP 1.0, over gRPC) that are
//! needed, with attributes named by its semantic conventions for databases.

use std::time::Duration;

use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::Placed;
use crate::lately::has_failed;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Most spans in a message.
const MAX_AT_ONCE: usize = 512;

/// Pause between two messages, in which spans are collected so that messages are few.
const GATHER_FOR: Duration = Duration::from_millis(500);

/// Timeout for the collector to take a message; after it, its spans are lost, and the connection is replaced.
const TAKEN_WITHIN: Duration = Duration::from_secs(5);

/// OTLP's span kind for a request that was served here.
const SERVER: i32 = 2;

const ERROR: i32 = 2;

/// Sends spans to the collector until no more can come. When the collector is unreachable, this is logged once, until
/// it is back.
pub(super) async fn export(endpoint: String, node: String, mut waiting: mpsc::Receiver<Placed>) {
    let endpoint = match Endpoint::from_shared(endpoint) {
        Ok(endpoint) => endpoint.connect_timeout(TAKEN_WITHIN),
        Err(error) => {
            tracing::error!(%error, "there are no traces: the collector's address can't be used");
            return;
        }
    };
    let mut collector = Grpc::new(endpoint.connect_lazy());
    let (mut spans, mut is_away) = (Vec::new(), false);
    loop {
        let count = waiting.recv_many(&mut spans, MAX_AT_ONCE).await;
        if count == 0 {
            return;
        }
        let sending = send(&mut collector, message(&node, spans.drain(..)));
        let sent = timeout(TAKEN_WITHIN, sending).await;
        let sent = sent.unwrap_or_else(|_| {
            // Its machine may be gone. Pings would show that too, but collectors close connections that ping often.
            collector = Grpc::new(endpoint.connect_lazy());
            Err(Status::deadline_exceeded("no answer came in time"))
        });
        if let Err(error) = &sent
            && !is_away
        {
            tracing::warn!(%error, "traces are lost: the collector does not take them");
        }
        is_away = sent.is_err();
        // With a full batch, more spans are waiting already, so the next message is sent at once.
        if count < MAX_AT_ONCE {
            sleep(GATHER_FOR).await;
        }
    }
}

async fn send(collector: &mut Grpc<Channel>, message: Spans) -> Result<(), Status> {
    let ready = collector.ready().await;
    ready.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<Spans, Taken>::default();
    let path = PathAndQuery::from_static(EXPORT);
    let taken = collector.unary(Request::new(message), path, codec).await;
    taken.map(drop)
}

fn message(node: &str, spans: impl Iterator<Item = Placed>) -> Spans {
    let of_scope = OfScope {
        spans: spans.map(Span::from).collect(),
    };
    let resource = Resource {
        attributes: vec![
            attribute("service.name", "annulus"),
            attribute("service.instance.id", node),
            attribute("service.version", env!("CARGO_PKG_VERSION")),
        ],
    };
    Spans {
        of_resources: vec![OfResource {
            resource: Some(resource),
            of_scopes: vec![of_scope],
        }],
    }
}

fn attribute(key: &str, text: &str) -> Attribute {
    Attribute {
        key: key.to_owned(),
        value: Some(Value {
            text: Some(text.to_owned()),
        }),
    }
}

impl From<Placed> for Span {
    fn from(placed: Placed) -> Self {
        let Placed { parent, id, span } = placed;
        let operation = <&str>::from(span.operation);
        let mut attributes = vec![
            attribute("db.system.name", "annulus"),
            attribute("db.operation.name", operation),
            attribute("db.namespace", &span.keyspace),
        ];
        let has_failed = has_failed(span.outcome);
        if has_failed {
            attributes.push(attribute("error.type", span.outcome));
        }
        let ended = Duration::from_millis(span.ended_ms);
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self {
            trace: parent.trace.to_be_bytes().to_vec(),
            id: id.to_be_bytes().to_vec(),
            parent: parent.span.to_be_bytes().to_vec(),
            name: format!("{operation} {}", span.keyspace),
            kind: SERVER,
            start_nanos: nanos(ended.saturating_sub(span.took)),
            end_nanos: nanos(ended),
            attributes,
            state: has_failed.then_some(State { code: ERROR }),
        }
    }
}

/// `ExportTraceServiceRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct Spans {
    #[prost(message, repeated, tag = "1")]
    of_resources: Vec<OfResource>,
}

/// OTLP's `ExportTraceServiceResponse`; its content is ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct Taken {}

/// `ResourceSpans`.
#[derive(Clone, PartialEq, prost::Message)]
struct OfResource {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    of_scopes: Vec<OfScope>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

/// `ScopeSpans`.
#[derive(Clone, PartialEq, prost::Message)]
struct OfScope {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_nanos: u64,
    #[prost(fixed64, tag = "8")]
    end_nanos: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
    #[prost(message, optional, tag = "15")]
    state: Option<State>,
}

/// `Status`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct State {
    #[prost(int32, tag = "3")]
    code: i32,
}

/// `KeyValue`.
#[derive(Clone, PartialEq, prost::Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Value>,
}

/// `AnyValue`, of which only texts are used.
#[derive(Clone, PartialEq, prost::Message)]
struct Value {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
}
