//! `/v1/hot-keys`: keys that this node's clients request far more often than others.

use annulus_cluster::coordinator::HotKey;
use axum::Extension;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use serde::Serialize;

use super::error::HttpError;
use super::{json, query};
use annulus_edge::client_edge::ClientEdge;

#[derive(Debug, Serialize)]
struct Body {
    /// Hot keys, the most requested first.
    hot_keys: Vec<Hot>,
}

#[derive(Debug, Serialize)]
struct Hot {
    keyspace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key as base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// `read` or `write`.
    kind: &'static str,
    per_second: f64,
    times_average: f64,
}

impl From<HotKey> for Hot {
    fn from(hot: HotKey) -> Self {
        let bytes = hot.key.as_bytes();
        let key = std::str::from_utf8(bytes).ok().map(str::to_owned);
        Self {
            keyspace: hot.keyspace.given().to_owned(),
            key_base64: key.is_none().then(|| STANDARD.encode(bytes)),
            key,
            kind: hot.used.as_str(),
            per_second: hot.per_second.round(),
            times_average: hot.times_average.round(),
        }
    }
}

/// Answers with the hot keys that the client may read.
pub(super) async fn get(
    Extension(edge): Extension<ClientEdge>,
    uri: Uri,
) -> Result<Response, HttpError> {
    query::timeout(&uri)?;
    let hot = edge.hot_keys();
    let hot_keys = hot.into_iter().map(Hot::from).collect();
    Ok(json::of(&Body { hot_keys }))
}
