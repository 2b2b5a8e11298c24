//! Answers for paths under which a port serves nothing.

use annulus_proto::model::{ErrorCode, RequestError};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::HeaderMap;
use tonic::Status;

use super::http::HttpError;
use annulus_edge::headers::is_grpc;

/// Makes a router refuse all other paths. `served` tells humans what the port does serve.
pub(super) fn refuse_others(router: Router, served: &'static str) -> Router {
    router.fallback(async move |request: Request| refuse(request.headers(), served))
}

/// Returns the answer for an unknown path: status 404, or `UNIMPLEMENTED` for gRPC clients, which would take a 404 for
/// a broken server.
pub(super) fn refuse(headers: &HeaderMap, served: &str) -> Response {
    let reason = format!("path: nothing is served here; there are {served}");
    if is_grpc(headers) {
        return Status::unimplemented(reason)
            .into_http::<Body>()
            .into_response();
    }
    HttpError(RequestError::rejected(ErrorCode::NotFound, reason)).into_response()
}
