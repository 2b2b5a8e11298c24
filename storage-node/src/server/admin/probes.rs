//! HTTP on the admin port: `/metrics`, `/livez`, `/readyz`, `/v1/status`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::Sources;
use crate::telemetry::OPENMETRICS;
use annulus_edge::phase::Phase;

pub(super) fn router(sources: Arc<Sources>) -> Router {
    Router::new()
        .route("/metrics", get(scrape))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/v1/status", get(tell))
        .with_state(sources)
}

async fn scrape(State(sources): State<Arc<Sources>>) -> Response {
    let keyspaces = &sources.node.keyspaces;
    sources.metrics.requests.forget_deleted(keyspaces);
    match sources.metrics.encode() {
        Ok(text) => ([(CONTENT_TYPE, OPENMETRICS)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "encode the metrics");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// Answers `/readyz`: a node is ready while it serves.
///
/// A node is not ready while it drains, its clock is wrong, its disk hangs, or it is cut off from nodes that serve.
/// `/livez` needs no check: a node whose storage failed has ended.
async fn ready(State(sources): State<Arc<Sources>>) -> Response {
    let not_ready =
        |why: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response();
    if sources.node.replica.disk_hangs() {
        return not_ready("the disk does not answer");
    }
    let peers = sources.transport.peers();
    let connected = peers.into_iter().map(|(_, connected)| connected);
    if sources.withheld.applies(connected, sources.now()) {
        return not_ready("this node reaches no other, and others serve");
    }
    match (sources.phase(), sources.clock_problem()) {
        (Phase::Serving, None) => "ok\n".into_response(),
        (Phase::Serving, Some(doubt)) => not_ready(&doubt.to_string()),
        (phase, _) => not_ready(phase.as_str()),
    }
}

async fn tell(State(sources): State<Arc<Sources>>) -> Response {
    Json(sources.to_json().await).into_response()
}
