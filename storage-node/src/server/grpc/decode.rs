//! Converts gRPC messages into the coordinator's requests, for single calls and batches alike.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::RequestId;
use annulus_cluster::access::Right;
use annulus_cluster::coordinator::{Get, List, WriteRequest};
use annulus_proto::kv::v1 as pb;
use annulus_proto::model::{
    Condition, Consistency, FieldRefused, Key, KeyspaceName, RequestError, TimeToLive,
};
use annulus_replica::keyspace::Keyspace;
use tokio::time::Instant;

use crate::server::listing::Page;
use annulus_edge::client_edge::{ClientEdge, check_value};

pub(super) async fn get(
    edge: &ClientEdge,
    message: pb::GetRequest,
    deadline: Instant,
) -> Result<(Arc<Keyspace>, Get), RequestError> {
    let keyspace = KeyspaceName::from_wire(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Read).await?;
    let key = Key::new(message.key)?;
    let contexts = edge.contexts();
    let demanded = contexts.verify_opaque(&keyspace, &key, "min_context", &message.min_context)?;
    let request = Get {
        keyspace: keyspace.name.clone(),
        key,
        read: Consistency::from_wire("read_consistency", &message.read_consistency)?,
        min_context: Some(demanded).filter(|clock| !clock.is_empty()),
        deadline,
    };
    Ok((keyspace, request))
}

pub(super) async fn put(
    edge: &ClientEdge,
    message: pb::PutRequest,
    deadline: Instant,
) -> Result<WriteRequest, RequestError> {
    let keyspace = KeyspaceName::from_wire(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Write).await?;
    let key = Key::new(message.key)?;
    check_value(&keyspace, message.value.len())?;
    let contexts = edge.contexts();
    let context = contexts.verify_opaque(&keyspace, &key, "context", &message.context)?;
    Ok(WriteRequest {
        keyspace,
        key,
        value: Some(message.value),
        context,
        read: None,
        ttl: message.ttl.map(TimeToLive::from_seconds).transpose()?,
        write: Consistency::from_wire("write_consistency", &message.write_consistency)?,
        condition: message.condition.map(Condition::try_from).transpose()?,
        request_id: request_id(message.request_id)?,
        tried_for: tried_for(message.tried_ms),
        sloppy: message.sloppy,
        deadline,
    })
}

pub(super) async fn delete(
    edge: &ClientEdge,
    message: pb::DeleteRequest,
    deadline: Instant,
) -> Result<WriteRequest, RequestError> {
    let keyspace = KeyspaceName::from_wire(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Write).await?;
    let key = Key::new(message.key)?;
    let contexts = edge.contexts();
    let context = contexts.verify_opaque(&keyspace, &key, "context", &message.context)?;
    Ok(WriteRequest {
        keyspace,
        key,
        value: None,
        context,
        ttl: None,
        read: Consistency::from_wire("read_consistency", &message.read_consistency)?,
        write: Consistency::from_wire("write_consistency", &message.write_consistency)?,
        condition: message.condition.map(Condition::try_from).transpose()?,
        request_id: request_id(message.request_id)?,
        tried_for: tried_for(message.tried_ms),
        sloppy: message.sloppy,
        deadline,
    })
}

pub(super) async fn list(
    edge: &ClientEdge,
    message: pb::ListKeysRequest,
    deadline: Instant,
) -> Result<(Arc<Keyspace>, List), RequestError> {
    let keyspace = KeyspaceName::from_wire(&message.keyspace)?;
    let keyspace = edge.keyspace(&keyspace, Right::Read).await?;
    let page = Page::read(message.prefix, message.after, message.limit)?;
    let list = List {
        keyspace: keyspace.name.clone(),
        prefix: page.prefix,
        after: page.after,
        limit: page.limit,
        read: Consistency::from_wire("read_consistency", &message.read_consistency)?,
        deadline,
    };
    Ok((keyspace, list))
}

/// Returns for how long a client has been retrying a request; at most a day. `None` for 0, which means not given.
fn tried_for(tried_ms: u64) -> Option<Duration> {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    (tried_ms > 0).then(|| Duration::from_millis(tried_ms.min(DAY_MS)))
}

fn request_id(message: Option<pb::RequestId>) -> Result<Option<RequestId>, FieldRefused> {
    match message {
        Some(pb::RequestId { client: 0, .. }) => Err(FieldRefused::invalid(
            "request_id",
            "client must be a random number, not 0",
        )),
        Some(pb::RequestId { client, sequence }) => Ok(Some(RequestId { client, sequence })),
        None => Ok(None),
    }
}
