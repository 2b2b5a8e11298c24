//! The `KeyValue` service.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::key_value_server::KeyValue;
use annulus_proto::model::{Key, RequestError, write_cursor};
use annulus_proto::write_status;
use axum::body::Body;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Request, Response, Status, Streaming};

use super::timeout::timeout;
use super::{MAX_MESSAGE_BYTES, batch, decode, edge_for, framing, held};
use crate::server::backlog::Backlog;
use annulus_edge::Counted;
use annulus_edge::answer_bytes::{AnswerRoom, StreamRooms};
use annulus_edge::client_edge::{ClientEdge, not_found};
use annulus_edge::request_bytes::RequestBytes;

/// The service for reads and writes by key. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct KeyValueService {
    edge: ClientEdge,
    drain: CancellationToken,
    /// Limit on the messages of all batch streams that are still arriving.
    unfinished: RequestBytes,
    /// Free places for batch streams.
    places: Arc<Semaphore>,
}

impl KeyValueService {
    pub(super) fn new(edge: ClientEdge, drain: CancellationToken) -> Self {
        let bytes = edge.limits().max_request_bytes / 4;
        let unfinished = edge.request_bytes().apart(edge.limits(), bytes);
        let places = Arc::new(Semaphore::new(edge.limits().max_batch_streams));
        Self {
            edge,
            drain,
            unfinished,
            places,
        }
    }

    /// Takes a place for a batch stream, or returns `overloaded` if too many are open.
    fn take_place(&self) -> Result<(OwnedSemaphorePermit, Counted), RequestError> {
        let (limits, metrics) = (self.edge.limits(), self.edge.metrics());
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            metrics.refuse_batch();
            let message = format!(
                "{} batch streams are open (limits.max_batch_streams); use single calls, or try again later",
                limits.max_batch_streams
            );
            let retry_after = limits.overload_retry_after;
            return Err(RequestError::overloaded(message, retry_after));
        };
        Ok((place, metrics.open_batch()))
    }

    /// Answers a call of `Batch`, with [`framing`] of our own.
    pub(super) fn serve_batch(self, call: http::Request<Body>) -> http::Response<Body> {
        let place = match self.take_place() {
            Ok(place) => place,
            Err(refused) => return write_status(&refused).into_http(),
        };
        // The client enforces the deadline of the whole stream; each request has its own.
        let edge = self.edge.asked_in(call.headers(), call.extensions());
        let (head, mut body) = call.into_parts();
        if let Some(backlog) = head.extensions.get::<Backlog>() {
            body = backlog.watch(body);
        }
        let requests = framing::messages(body, MAX_MESSAGE_BYTES, self.unfinished);
        // The place is taken for as long as the body exists, and with it the unread data.
        let requests = requests.inspect(move |_| {
            let _ = &place;
        });
        let rooms = StreamRooms::default();
        let answers = batch::answers(edge, requests, self.drain, rooms.clone());
        let mut response = http::Response::new(framing::body(answers));
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
        response.extensions_mut().insert(rooms);
        response
    }
}

#[tonic::async_trait]
impl KeyValue for KeyValueService {
    async fn get(
        &self,
        call: Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let edge = edge_for(&self.edge, &call);
        let (answer, room) = get(&edge, call.into_inner(), timeout).await?;
        Ok(held(answer, Some(room)))
    }

    async fn put(
        &self,
        call: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let answer = put(&edge_for(&self.edge, &call), call.into_inner(), timeout).await?;
        Ok(Response::new(answer))
    }

    async fn delete(
        &self,
        call: Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let answer = delete(&edge_for(&self.edge, &call), call.into_inner(), timeout).await?;
        Ok(Response::new(answer))
    }

    async fn list_keys(
        &self,
        call: Request<pb::ListKeysRequest>,
    ) -> Result<Response<pb::ListKeysResponse>, Status> {
        let timeout = timeout(call.metadata())?;
        let edge = edge_for(&self.edge, &call);
        let answer = list(&edge, call.into_inner(), timeout).await?;
        let room = edge.room(answer.encoded_len())?;
        Ok(held(answer, Some(room)))
    }

    type BatchStream = BoxStream<'static, Result<pb::BatchResponse, Status>>;

    /// Not called: [`KeyValueService::serve_batch`] gets these calls before tonic does.
    async fn batch(
        &self,
        _: Request<Streaming<pb::BatchRequest>>,
    ) -> Result<Response<Self::BatchStream>, Status> {
        Err(Status::unimplemented("this port serves no batches"))
    }
}

pub(super) async fn get(
    edge: &ClientEdge,
    message: pb::GetRequest,
    timeout: Option<Duration>,
) -> Result<(pb::GetResponse, AnswerRoom), RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let (keyspace, request) = decode::get(edge, message, deadline).await?;
    let key = request.key.clone();
    let (shown, room) = edge.get(admitted, keyspace.clone(), request).await?;
    let seal = |clock| edge.contexts().opaque(&keyspace, &key, clock);
    if shown.siblings.is_empty() {
        return Err(not_found(seal(shown.clock)));
    }
    let values = shown.siblings.into_iter().map(|sibling| pb::Value {
        value: sibling.value,
        context: seal(sibling.clock),
        ttl: sibling.ttl.map(i64::from),
    });
    let values = values.collect();
    let answer = pb::GetResponse {
        values,
        context: seal(shown.clock),
        version: shown.version,
    };
    Ok((answer, room))
}

pub(super) async fn put(
    edge: &ClientEdge,
    message: pb::PutRequest,
    timeout: Option<Duration>,
) -> Result<pb::PutResponse, RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let request = decode::put(edge, message, deadline).await?;
    let (keyspace, key) = (request.keyspace.clone(), request.key.clone());
    let written = edge.write(admitted, request).await?;
    let context = edge.contexts().opaque(&keyspace, &key, written.clock);
    Ok(pb::PutResponse {
        context,
        version: written.version,
        sloppy: written.sloppy,
    })
}

pub(super) async fn delete(
    edge: &ClientEdge,
    message: pb::DeleteRequest,
    timeout: Option<Duration>,
) -> Result<pb::DeleteResponse, RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let request = decode::delete(edge, message, deadline).await?;
    let (keyspace, key) = (request.keyspace.clone(), request.key.clone());
    let deleted = edge.write(admitted, request).await?;
    let context = edge.contexts().opaque(&keyspace, &key, deleted.clock);
    Ok(pb::DeleteResponse {
        deleted: deleted.existed,
        context,
        sloppy: deleted.sloppy,
    })
}

async fn list(
    edge: &ClientEdge,
    message: pb::ListKeysRequest,
    timeout: Option<Duration>,
) -> Result<pb::ListKeysResponse, RequestError> {
    let admitted = edge.admit()?;
    let deadline = edge.deadline(&admitted, timeout);
    let (keyspace, list) = decode::list(edge, message, deadline).await?;
    let listed = edge.list(admitted, &keyspace, list).await?;
    let next = listed.next.map_or_default(write_cursor);
    Ok(pb::ListKeysResponse {
        keys: listed.keys.iter().map(Key::to_bytes).collect(),
        next: next.into(),
    })
}
