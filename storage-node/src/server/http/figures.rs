//! `/v1/figures`: statistics of this node's client requests in the last ten minutes.

use annulus_replica::clock::milliseconds;
use axum::extract::State;
use axum::response::Response;
use http::Uri;
use serde::Serialize;

use super::cluster::Known;
use super::error::HttpError;
use super::{counted, query};
use annulus_edge::{ROW_TIME, Row};

#[derive(Debug, Serialize)]
struct Body {
    /// Time span that each row covers, in milliseconds.
    every_ms: u64,
    /// Rows of statistics, the latest last.
    rows: Vec<Row>,
}

pub(super) async fn get(State(known): State<Known>, uri: Uri) -> Result<Response, HttpError> {
    query::timeout(&uri)?;
    let body = Body {
        every_ms: milliseconds(ROW_TIME),
        rows: known.edge.metrics().lately().rows(),
    };
    Ok(counted(&known.edge, &body)?)
}
