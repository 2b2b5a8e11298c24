//! Client HTTP: JSON over `/kv/…`, `/v1/data/…`, `/v1/types/…`, `/v1/keyspaces/{keyspace}/kv|data|types/…` and
//! `/v1/keyspaces/{keyspace}/keys`; the keyspaces themselves under `/v1/keyspaces`; what the node knows of the
//! cluster, under `/v1/cluster`, `/v1/ring`, `/v1/hot-keys`, `/v1/figures` and `/v1/copies`; the [console], which
//! reads all that.
//!
//! Owns: paths, query parameters, JSON bodies, statuses and headers, as `docs/api/openapi.yaml` has them.
//! Leaves to others: admission, deadlines, contexts (`server`), carrying out (`coordinator`).

mod body;
mod cluster;
mod condition;
mod copies;
mod data;
mod error;
pub(in crate::server) mod etag;
mod figures;
mod head;
mod hot_keys;
mod idempotency;
mod json;
mod keys;
mod keyspaces;
mod kv;
mod path;
mod query;
mod raw;
mod ring;
mod types;

use std::sync::Arc;

use annulus_causality::{RequestId, VersionVector};
use annulus_cluster::access::Right;
use annulus_cluster::coordinator::{Get, WriteRequest};
use annulus_proto::model::{Key, RequestError};
use annulus_replica::keyspace::Keyspace;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use bytes::Bytes;
use http::Method;
use tokio::time::Instant;

pub(in crate::server) use self::error::HttpError;
use self::error::unknown_method;
use self::path::{Form, PathError, Target};
use self::query::Parameters;
use self::raw::Raw;
use super::overview::Overview;
use super::{console, unserved};
use annulus_edge::answer_bytes::{AnswerRoom, largest_answer};
use annulus_edge::client_edge::{Admitted, ClientEdge};

/// Paths that exist, named in the answer to unknown ones. The wording differs from the answer for a missing key.
const SERVED: &str = "/kv/{key}, /v1/data/{key}, /v1/types/{key}, /v1/keyspaces/{keyspace}/kv|data|types/{key}, \
                      /v1/keyspaces/{keyspace}/keys, /v1/keyspaces, /v1/cluster, /v1/ring, /v1/hot-keys, /v1/figures \
                      and /v1/copies; gRPC has a port of its own";

/// Returns the router with everything that is served to clients over HTTP. `has_console` adds the pages for browsers.
pub(crate) fn router(edge: ClientEdge, overview: Overview, has_console: bool) -> Router {
    let keys: Router = Router::new().fallback(answer).with_state(edge.clone());
    let router = keys.merge(cluster::router(edge, overview));
    if has_console {
        router.merge(console::router(SERVED))
    } else {
        router
    }
}

/// Makes a router serve only requests for this machine's own names, for ports that only this machine can reach.
pub(crate) fn for_this_machine(router: Router) -> Router {
    async fn check(request: Request, next: Next) -> Response {
        match head::refuse_other_names(&request) {
            Some(refusal) => refusal,
            None => next.run(request).await,
        }
    }
    router.layer(middleware::from_fn(check))
}

/// A request for a key, with the parts that all forms of the API have in common.
struct Call {
    edge: ClientEdge,
    admitted: Admitted,
    keyspace: Arc<Keyspace>,
    key: Key,
    parameters: Parameters,
    raw: Raw,
    request_id: Option<RequestId>,
    body: Body,
}

async fn answer(State(edge): State<ClientEdge>, request: Request) -> Result<Response, HttpError> {
    let edge = edge.asked_in(request.headers(), request.extensions());
    let method = request.method().clone();
    if let Some(keyspace) = path::listed_keyspace(request.uri().path()) {
        if !reads(&method) {
            return Ok(unknown_method(&method, "GET, HEAD"));
        }
        return Ok(keys::list(edge, keyspace?, request).await?);
    }
    if let Some(keyspace) = path::keyspaces(request.uri().path()) {
        return Ok(keyspaces::answer(edge, keyspace, request).await?);
    }
    let target = match Target::parse(request.uri().path()) {
        Ok(target) => target,
        Err(PathError::Unknown) => return Ok(unserved::refuse(request.headers(), SERVED)),
        Err(PathError::Refused(refused)) => return Err(refused.into()),
    };
    let form = target.form;
    if let Some(refusal) = head::refuse(Some(form), &method, request.headers()) {
        return Ok(refusal);
    }
    // Typed values have other methods than the last arm below names.
    if form == Form::Types && !reads(&method) && !matches!(method, Method::POST | Method::DELETE) {
        return Ok(unknown_method(&method, "GET, HEAD, POST, DELETE"));
    }
    let call = Call::read(edge, target, request).await?;
    Ok(match (form, &method) {
        (Form::Kv, &Method::GET | &Method::HEAD) => kv::get(call).await?,
        (Form::Kv, &Method::PUT) => kv::put(call).await?,
        (Form::Kv, &Method::DELETE) => kv::delete(call).await?,
        (Form::Data, &Method::GET | &Method::HEAD) => data::get(call).await?,
        (Form::Data, &Method::PUT) => data::put(call).await?,
        (Form::Data, &Method::DELETE) => data::delete(call).await?,
        (Form::Types, &Method::GET | &Method::HEAD) => types::get(call).await?,
        (Form::Types, &Method::POST) => types::post(call).await?,
        (Form::Types, &Method::DELETE) => types::delete(call).await?,
        _ => unknown_method(&method, "GET, HEAD, PUT, DELETE"),
    })
}

fn reads(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// Returns a JSON answer whose bytes count as in memory until the client has it.
///
/// An answer that would never fit takes all that one answer may have.
fn counted(edge: &ClientEdge, body: &impl serde::Serialize) -> Result<Response, RequestError> {
    let text = json::line(body);
    let room = edge.room(text.len().min(largest_answer(edge.limits())))?;
    Ok(held(json::answer(text), room))
}

/// Attaches the reserved memory to an answer, until the client has it.
fn held(mut response: Response, room: AnswerRoom) -> Response {
    response.extensions_mut().insert(room);
    response
}

impl Call {
    async fn read(
        edge: ClientEdge,
        target: Target,
        request: Request,
    ) -> Result<Self, RequestError> {
        let admitted = edge.admit()?;
        let parameters = Parameters::parse(target.form, request.method(), request.uri())?;
        let raw = Raw::read(request.method(), request.headers())?;
        let right = if reads(request.method()) {
            Right::Read
        } else {
            Right::Write
        };
        let has_id = right == Right::Write && target.form != Form::Types;
        let request_id = has_id.then(|| idempotency::request_id(request.headers()));
        let request_id = request_id.transpose()?.flatten();
        let keyspace = edge.keyspace(&target.keyspace, right).await?;
        let body = request.into_body();
        Ok(Self {
            edge,
            admitted,
            keyspace,
            key: target.key,
            parameters,
            raw,
            request_id,
            body,
        })
    }

    async fn read_body(&mut self) -> Result<Bytes, RequestError> {
        let limit = body::limit_bytes(self.keyspace.max_value_bytes);
        let body = body::read(std::mem::take(&mut self.body), limit);
        let timeout = self.parameters.timeout;
        self.edge.receive(&mut self.admitted, timeout, body).await
    }

    /// Returns the request's deadline. The time runs from the request's arrival if it sets a timeout, or else from now.
    fn deadline(&self) -> Instant {
        self.edge.deadline(&self.admitted, self.parameters.timeout)
    }

    fn take_get(&mut self) -> Result<Get, RequestError> {
        let (contexts, demanded) = (self.edge.contexts(), self.parameters.min_context.take());
        let verify =
            |json| contexts.verify_readable(&self.keyspace, &self.key, "min_context", json);
        let min_context = demanded.map(verify).transpose()?;
        Ok(Get {
            keyspace: self.keyspace.name.clone(),
            key: self.key.clone(),
            read: self.parameters.read,
            min_context,
            deadline: self.deadline(),
        })
    }

    /// Returns the request to write this value; `None`: to delete the key.
    fn to_write(&self, value: Option<Bytes>) -> WriteRequest {
        WriteRequest {
            keyspace: self.keyspace.clone(),
            key: self.key.clone(),
            read: self.parameters.read.filter(|_| value.is_none()),
            value,
            context: VersionVector::new(),
            ttl: None,
            write: self.parameters.write,
            condition: None,
            request_id: self.request_id,
            tried_for: None,
            sloppy: self.parameters.sloppy,
            deadline: self.deadline(),
        }
    }
}
