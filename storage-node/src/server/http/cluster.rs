//! What this node knows of the cluster: `/v1/cluster`, its changes, `/v1/ring`, `/v1/hot-keys` and `/v1/figures`. It
//! answers from memory, even when there is no quorum. Only for `/v1/copies` it asks other nodes.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::RequestError;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router, middleware};
use futures::StreamExt as _;
use http::header::HeaderMap;
use http::{Method, StatusCode, Uri};
use tokio::sync::Semaphore;

use super::error::{HttpError, unknown_method};
use super::{copies, etag, figures, held, hot_keys, json, query, ring};
use crate::server::overview::{News, Overview};
use annulus_edge::client_edge::ClientEdge;

/// Interval at which an event stream without news sends a sign of life. Proxies close connections that are silent for
/// longer.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(10);

/// The sources of the answers.
#[derive(Clone)]
pub(super) struct Known {
    pub(super) edge: ClientEdge,
    pub(super) overview: Overview,
    /// Limit on concurrent requests for `/v1/copies`.
    pub(super) places: Arc<Semaphore>,
}

pub(super) fn router(edge: ClientEdge, overview: Overview) -> Router {
    let of_users = middleware::from_fn_with_state(edge.clone(), for_users);
    let known = Known {
        edge,
        overview,
        places: Arc::new(Semaphore::new(copies::MAX_AT_ONCE)),
    };
    Router::new()
        .route("/v1/cluster", get(cluster).fallback(refuse))
        .route("/v1/cluster/events", get(events).fallback(refuse))
        .route("/v1/ring", get(ring::get).fallback(refuse))
        .route("/v1/hot-keys", get(hot_keys::get).fallback(refuse))
        .route("/v1/figures", get(figures::get).fallback(refuse))
        .route("/v1/copies", get(copies::get).fallback(refuse))
        .with_state(known)
        .route_layer(of_users)
}

/// Refuses clients that are not known users, where clients must log in. Others' requests get their edge as an extension.
async fn for_users(State(edge): State<ClientEdge>, mut request: Request, next: Next) -> Response {
    let edge = edge.asked_in(request.headers(), request.extensions());
    let known = edge.know();
    request.extensions_mut().insert(edge);
    match known {
        Ok(()) => next.run(request).await,
        Err(error) => HttpError(error).into_response(),
    }
}

async fn refuse(method: Method) -> Response {
    unknown_method(&method, "GET, HEAD")
}

impl Known {
    /// Returns a JSON answer, or status 304 if the client already has the version with this `etag`. Its bytes count as
    /// in memory until the client has taken them.
    pub(super) fn answer(
        &self,
        headers: &HeaderMap,
        etag: &str,
        text: impl FnOnce() -> Vec<u8>,
    ) -> Result<Response, RequestError> {
        if etag::is_held(headers, etag) {
            return Ok(etag::tagged(StatusCode::NOT_MODIFIED, etag));
        }
        let text = text();
        let room = self.edge.room(text.len())?;
        Ok(held(etag::tagged(json::answer(text), etag), room))
    }
}

async fn cluster(
    State(known): State<Known>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    query::timeout(&uri)?;
    let edition = known.overview.edition().await;
    let text = || format!("{}\n", edition.text).into_bytes();
    Ok(known.answer(&headers, &edition.etag, text)?)
}

async fn events(
    State(known): State<Known>,
    Extension(edge): Extension<ClientEdge>,
    uri: Uri,
) -> Result<Response, HttpError> {
    query::timeout(&uri)?;
    let news = known.overview.watch()?;
    // The stream ends when its client is no longer a known user.
    let news = news.take_while(move |_| ready(edge.know().is_ok()));
    let news = news.map(|news| {
        Ok::<_, Infallible>(match news {
            News::Whole(edition) => Event::default().event("state").data(&edition.text),
            News::Change(edition) => Event::default().event("change").data(&edition.change),
        })
    });
    let signs = KeepAlive::new().interval(SIGN_OF_LIFE_EVERY);
    // Tells proxies not to buffer the answer, which some would otherwise do.
    let at_once = [("x-accel-buffering", "no")];
    Ok((at_once, Sse::new(news).keep_alive(signs)).into_response())
}
