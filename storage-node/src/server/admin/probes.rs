//! HTTP on the admin port: `/metrics`, `/livez`, `/readyz`, `/v1/status`.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::status::StatusSource;
use super::withheld::Withheld;
use crate::server::phase::Phase;
use crate::telemetry::{Metrics, OPENMETRICS};

#[derive(Clone)]
struct Probed {
    status: StatusSource,
    metrics: Metrics,
    withheld: Withheld,
}

pub(super) fn router(status: StatusSource, metrics: Metrics, withheld: Withheld) -> Router {
    Router::new()
        .route("/metrics", get(scrape))
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/v1/status", get(tell))
        .with_state(Probed {
            status,
            metrics,
            withheld,
        })
}

async fn scrape(State(probed): State<Probed>) -> Response {
    let keyspaces = probed.status.keyspaces();
    probed.metrics.requests.forget_deleted(keyspaces);
    match probed.metrics.encode() {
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
async fn ready(State(probed): State<Probed>) -> Response {
    let not_ready = |why: String| (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"));
    if probed.status.replica().disk_hangs() {
        return not_ready("the disk does not answer".to_owned()).into_response();
    }
    let peers = probed.status.sources().transport.peers();
    let connected = peers.into_iter().map(|(_, connected)| connected);
    if probed.withheld.applies(connected, probed.status.now()) {
        return not_ready("this node reaches no other, and others serve".to_owned())
            .into_response();
    }
    match (probed.status.phase(), probed.status.clock_problem()) {
        (Phase::Serving, None) => "ok\n".into_response(),
        (Phase::Serving, Some(doubt)) => not_ready(doubt.to_string()).into_response(),
        (phase, _) => not_ready(phase.as_str().to_owned()).into_response(),
    }
}

async fn tell(State(probed): State<Probed>) -> Response {
    Json(probed.status.to_json().await).into_response()
}
