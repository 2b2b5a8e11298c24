//! Requests under `/v1/types/…`: typed values. A client sends the change that it wants, and concurrent changes are
//! merged.
//!
//! | module | owns |
//! |---|---|
//! | `change` | bodies of changes |
//! | `shown` | answers |

mod change;
mod shown;

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_proto::model::{Consistency, FieldRefused, Key, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::types::{ReadValue, Step, Update, Updated};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode, Uri};

use super::error::{HttpError, unknown_method};
use super::path::Target;
use super::{body, counted, held, json, query};
use crate::server::client_edge::{
    Admitted, ClientEdge, not_found, page_limit, update_refused, usual_expiry,
};

/// Names of the parameters of a read, for errors.
const OF_READS: &str = "limit, after, r, w and timeout";

/// Names of the parameters of a change, for errors.
const OF_CHANGES: &str = "r, w and timeout";

/// A request for a key with a typed value.
struct Call {
    edge: ClientEdge,
    admitted: Admitted,
    keyspace: Arc<Keyspace>,
    key: Key,
    parameters: Parameters,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Parameters {
    read: Option<Consistency>,
    write: Option<Consistency>,
    timeout: Option<Duration>,
    limit: u32,
    after: Option<Bytes>,
}

pub(super) async fn answer(edge: ClientEdge, target: Target, request: Request) -> Response {
    let method = request.method().clone();
    let answer = match method {
        Method::GET | Method::HEAD => read(edge, target, request).await,
        Method::POST => change(edge, target, request).await,
        Method::DELETE => delete(edge, target, request).await,
        _ => return unknown_method(&method, "GET, HEAD, POST, DELETE"),
    };
    answer.unwrap_or_else(|error| HttpError(error).into_response())
}

impl Call {
    async fn read(edge: ClientEdge, target: Target, head: &Parts) -> Result<Self, RequestError> {
        let admitted = edge.admit()?;
        let reads = matches!(head.method, Method::GET | Method::HEAD);
        let right = if reads { Right::Read } else { Right::Write };
        Ok(Self {
            parameters: Parameters::parse(reads, &head.uri)?,
            keyspace: edge.keyspace(&target.keyspace, right).await?,
            key: target.key,
            admitted,
            edge,
        })
    }

    async fn update(self, steps: Vec<Step>) -> Result<Updated, RequestError> {
        let update = Update {
            keyspace: self.keyspace.name.clone(),
            steps,
            read: self.parameters.read,
            write: self.parameters.write,
            short_pops: false,
            deadline: self.edge.deadline(&self.admitted, self.parameters.timeout),
        };
        // The room is that of the popped bytes. An answer takes its own, because its JSON can be much longer.
        let (updated, _) = self
            .edge
            .update_with_room(self.admitted, &self.keyspace, update, false)
            .await?;
        Ok(updated)
    }
}

async fn read(
    edge: ClientEdge,
    target: Target,
    request: Request,
) -> Result<Response, RequestError> {
    let (head, _) = request.into_parts();
    let call = Call::read(edge, target, &head).await?;
    let read = ReadValue {
        keyspace: call.keyspace.name.clone(),
        key: call.key,
        after: call.parameters.after,
        limit: page_limit(call.parameters.limit),
        backwards: false,
        read: call.parameters.read,
        deadline: call.edge.deadline(&call.admitted, call.parameters.timeout),
    };
    let found = call.edge.read_value(call.admitted, &call.keyspace, read);
    let (page, room) = found.await?.ok_or_else(|| not_found(Bytes::new()))?;
    // The JSON counts instead of the values: a control character takes six bytes in it.
    drop(room);
    counted(&call.edge, &shown::value(&page))
}

async fn change(
    edge: ClientEdge,
    target: Target,
    request: Request,
) -> Result<Response, RequestError> {
    let (head, content) = request.into_parts();
    let mut call = Call::read(edge, target, &head).await?;
    let limit = body::limit_bytes(call.keyspace.max_value_bytes);
    let (body, timeout) = (body::read(content, limit), call.parameters.timeout);
    let body = call.edge.receive(&mut call.admitted, timeout, body).await?;
    let asked = change::parse(&call.key, &body, usual_expiry(&call.keyspace))?;
    let parts = call.edge.request_bytes().take(asked.parts_bytes());
    let _parts = parts.map_err(|parts| parts.refused)?;
    let wanted = asked.wanted;
    let edge = call.edge.clone();
    match call.update(asked.steps).await? {
        Updated::Done(answers) => {
            let text = json::line(&shown::changed(asked.kind, &wanted, &answers));
            let room = edge.room_up_to(text.len());
            Ok(room.into_iter().fold(json::answer(text), held))
        }
        Updated::Refused { why, .. } => Err(update_refused(0, why)),
    }
}

async fn delete(
    edge: ClientEdge,
    target: Target,
    request: Request,
) -> Result<Response, RequestError> {
    let (head, content) = request.into_parts();
    let mut call = Call::read(edge, target, &head).await?;
    let (body, timeout) = (body::read_empty(content), call.parameters.timeout);
    call.edge.receive(&mut call.admitted, timeout, body).await?;
    let step = Step::delete(call.key.clone());
    match call.update(vec![step]).await? {
        Updated::Done(_) => Ok(StatusCode::NO_CONTENT.into_response()),
        Updated::Refused { why, .. } => Err(update_refused(0, why)),
    }
}

impl Parameters {
    fn parse(reads: bool, uri: &Uri) -> Result<Self, FieldRefused> {
        let mut parameters = Self::default();
        for (name, value) in query::pairs(uri)? {
            match &*name {
                "r" => parameters.read = Consistency::from_wire("r", &value)?,
                "w" => parameters.write = Consistency::from_wire("w", &value)?,
                "timeout" => parameters.timeout = Some(query::parse_timeout(&value)?),
                "limit" if reads => parameters.limit = query::parse_limit(&value)?,
                "after" if reads => {
                    let after = URL_SAFE_NO_PAD.decode(&value);
                    let unknown = |_| FieldRefused::invalid("after", "is not what a page gave");
                    parameters.after = Some(after.map_err(unknown)?.into());
                }
                _ if reads => return Err(query::unknown(&name, OF_READS)),
                _ => return Err(query::unknown(&name, OF_CHANGES)),
            }
        }
        Ok(parameters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_read_and_refused_by_name() {
        let parse = |reads, query: &str| {
            let uri = format!("/v1/types/x?{query}").parse().unwrap();
            Parameters::parse(reads, &uri)
        };
        let read = parse(true, "limit=7&after=AAE&r=one&w=all&timeout=2s").unwrap();
        assert_eq!((read.limit, read.after), (7, Some("\0\u{1}".into())));
        for (reads, query, field) in [
            (true, "limit=0", "limit"),
            (true, "after=!", "after"),
            (false, "limit=1", "query"),
            (true, "min_context=1", "query"),
        ] {
            assert_eq!(parse(reads, query).unwrap_err().field, field, "{query}");
        }
    }
}
