//! The admin port: gRPC for the operator and for backups, and `/metrics`, `/livez`, `/readyz`, `/v1/status`.
//!
//! Owns: what the node reports about itself, installing a placement from outside, and reading and writing copies for
//! backups.
//!
//! Leaves to others: whether a placement is accepted (`placement`), what the figures are (`replica`, `telemetry`).

mod copies;
mod guard;
mod probes;
mod service;
mod status;
mod withheld;

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::admin::v1::admin_server::AdminServer;
use annulus_proto::admin::v1::copies_server::CopiesServer;
use annulus_proto::kv::v1::keyspaces_server::KeyspacesServer;
use axum::{Router, middleware};
use tonic::service::Routes;

use self::copies::{CopiesService, MAX_STATES_BYTES};
use self::guard::Guard;
use self::service::AdminService;
pub(crate) use self::status::Sources;
pub(crate) use self::withheld::Withheld;
use super::grpc::KeyspacesService;
use super::{reflection, unserved};
use crate::config::Limits;
use annulus_edge::answer_bytes::AnswerPlaces;
use annulus_edge::request_bytes::RequestBytes;

/// Largest request in bytes. A placement of a thousand nodes and sixteen thousand partitions takes less than 1 MiB.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// Largest answer in bytes. It is larger than a request because of the list of all vnodes.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Most bytes of requests with copies of keys in memory, over all callers but the operator. The largest one must fit.
const MAX_COPIES_BYTES: usize = 2 * MAX_STATES_BYTES;

/// Most bytes of all other requests in memory. In clusters without certificates, nobody knows which of them are the
/// operator's, so they have room of their own beside those of restores.
const MAX_OTHER_BYTES: usize = 4 * MAX_REQUEST_BYTES;

/// Most answers with metrics, a status or the placement that are on their way to others than the operator.
const MAX_OPEN_ANSWERS: usize = 128;

/// Shortest timeout for the arrival of a request with copies. A restore sends a dozen large ones at a time, also over
/// slow lines, and waits as long for each answer.
const COPIES_READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the router with everything that is served on the admin port. Of the limits, it uses how long a request's
/// body may take, and when to retry.
pub(crate) fn router(sources: Arc<Sources>, limits: &Limits) -> Router {
    let service = AdminService {
        sources: sources.clone(),
    };
    let service = AdminServer::new(service)
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .max_encoding_message_size(MAX_ANSWER_BYTES);
    let copies = CopiesServer::new(CopiesService::new(sources.clone()))
        .max_decoding_message_size(MAX_STATES_BYTES)
        .max_encoding_message_size(MAX_STATES_BYTES);
    let keyspaces = KeyspacesServer::new(KeyspacesService::new(sources.agreement.clone()));
    let routes = Routes::new(service)
        .add_service(copies)
        .add_service(keyspaces);
    let services = [
        "annulus.admin.v1.Admin",
        "annulus.admin.v1.Copies",
        "annulus.kv.v1.Keyspaces",
    ];
    let grpc = reflection::add(routes, &services);
    let of_copies = Limits {
        body_read_timeout: limits.body_read_timeout.max(COPIES_READ_TIMEOUT),
        ..limits.clone()
    };
    let guard = Guard {
        copies: RequestBytes::unreported(&of_copies, MAX_COPIES_BYTES),
        others: RequestBytes::unreported(limits, MAX_OTHER_BYTES),
        open: AnswerPlaces::new(MAX_OPEN_ANSWERS),
        sources: sources.clone(),
    };
    let router = grpc
        .into_axum_router()
        .merge(probes::router(sources))
        .layer(middleware::from_fn_with_state(guard, guard::guard));
    unserved::refuse_others(router, "/livez, /readyz, /metrics, /v1/status and gRPC")
}
