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

/// Answers `/readyz`. `/livez` needs no check: a node whose storage failed has ended.
async fn ready(State(sources): State<Arc<Sources>>) -> Response {
    match sources.why_not_ready() {
        None => "ok\n".into_response(),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

impl Sources {
    /// Returns why clients should use another node; `None` if this one is ready. `/readyz` and gRPC's health service
    /// both say this.
    pub(crate) fn why_not_ready(&self) -> Option<String> {
        if self.node.replica.disk_hangs() {
            return Some("the disk does not answer".to_owned());
        }
        let peers = self.transport.peers();
        let connected = peers.into_iter().map(|(_, connected)| connected);
        if self.withheld.applies(connected, self.now()) {
            return Some("this node reaches no other, and others serve".to_owned());
        }
        match self.phase() {
            Phase::Serving => self.clock_problem().map(|doubt| doubt.to_string()),
            phase => Some(phase.as_str().to_owned()),
        }
    }
}

async fn tell(State(sources): State<Arc<Sources>>) -> Response {
    Json(sources.to_json().await).into_response()
}
