//! gRPC reflection: lists exactly the services of a port.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::map_request_with_state;
use futures::StreamExt as _;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_reflection::pb::{v1, v1alpha};
use tonic_reflection::server::Builder;

/// Largest message to a service that is open to everyone, in bytes: reflection or health checking. It holds the name of
/// a service or type. With larger ones, a few calls of strangers could take the memory that all such calls share.
pub(super) const MAX_OPEN_MESSAGE_BYTES: usize = 1 << 10;

/// Names of the reflection services; older tools know only `v1alpha`.
const OWN_NAMES: [&str; 2] = [
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];

/// Adds both versions of the reflection service. `services` are the full names of the port's other services.
pub(super) fn add(routes: Routes, services: &[&str]) -> Routes {
    const VALID: &str = "the descriptors were built with the program";
    let builder = || {
        let builder = Builder::configure()
            .include_reflection_service(false)
            .register_encoded_file_descriptor_set(annulus_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(v1alpha::FILE_DESCRIPTOR_SET);
        let names = services.iter().chain(&OWN_NAMES);
        names.fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let newer = builder().build_v1().expect(VALID);
    let older = builder().build_v1alpha().expect(VALID);
    routes
        .add_service(newer.max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES))
        .add_service(older.max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES))
}

/// Returns the reflection services alone. Their streams end when the node drains, which would otherwise wait for them.
pub(super) fn until_drain(services: &[&str], drain: CancellationToken) -> Routes {
    let router = add(Routes::default(), services).into_axum_router();
    Routes::from(router.layer(map_request_with_state(drain, cut_off)))
}

/// Wraps a call so that its body ends when the node drains.
async fn cut_off(State(drain): State<CancellationToken>, call: Request) -> Request {
    call.map(|body| Body::from_stream(body.into_data_stream().take_until(drain.cancelled_owned())))
}
