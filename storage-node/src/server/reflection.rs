//! gRPC reflection: lists exactly the services of a port.

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::middleware::map_request_with_state;
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::service::Routes;
use tonic_reflection::pb::{v1, v1alpha};
use tonic_reflection::server::Builder;

/// Largest message to a service that is open to everyone, in bytes: reflection or health checking. It holds the name of
/// a service or type. With larger ones, a few calls of strangers could take the memory that all such calls share.
pub(super) const MAX_OPEN_MESSAGE_BYTES: usize = 1 << 10;

/// Largest size of the pieces in which a stream's requests wait for the service, in bytes.
const PIECE_BYTES: usize = 256;

/// Most pieces that wait on one stream.
const MOST_PIECES: usize = 1024;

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

/// Wraps a call so that its body is read as it arrives, and ends with an error if too much of it waits.
///
/// The service stops reading while its client takes no answers. Each unread frame would keep its whole receive buffer,
/// and anybody may call.
pub(super) fn read_ahead(call: Request) -> Request {
    call.map(|body| {
        let (pieces, mut waiting) = mpsc::channel(MOST_PIECES);
        tokio::spawn(async move {
            let read = tokio::select! {
                read = copy(body, &pieces) => read,
                () = pieces.closed() => return,
            };
            if let Err(failure) = read {
                let _ = pieces.send(Err(failure)).await; // the stream may have ended
            }
        });
        Body::from_stream(stream::poll_fn(move |context| waiting.poll_recv(context)))
    })
}

async fn copy(body: Body, pieces: &mpsc::Sender<Result<Bytes, Status>>) -> Result<(), Status> {
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        for piece in frame.chunks(PIECE_BYTES) {
            if pieces.try_send(Ok(Bytes::copy_from_slice(piece))).is_err() {
                let refusal = "too many requests wait on this stream; take their answers first";
                return Err(Status::resource_exhausted(refusal));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sender of a body, and that body as the service gets it.
    fn stream_of_a_client() -> (mpsc::Sender<Result<Bytes, Status>>, Body) {
        let (client, mut sent) = mpsc::channel(1);
        let body = Body::from_stream(stream::poll_fn(move |context| sent.poll_recv(context)));
        (client, read_ahead(Request::new(body)).into_body())
    }

    #[tokio::test]
    async fn requests_that_the_service_does_not_read_end_their_stream() {
        let (client, body) = stream_of_a_client();
        let mut sent = 0;
        while client.send(Ok(Bytes::from_static(b"x"))).await.is_ok() {
            sent += 1;
            assert!(sent < 2 * MOST_PIECES, "no end");
        }
        let read: Vec<_> = body.into_data_stream().collect().await;
        assert_eq!(read.len(), MOST_PIECES + 1);
        let failure = read[MOST_PIECES].as_ref().unwrap_err().to_string();
        assert!(failure.contains("take their answers"), "{failure}");
    }

    #[tokio::test]
    async fn a_body_is_given_up_when_the_service_is_done_with_it() {
        let (client, body) = stream_of_a_client();
        drop(body);
        client.closed().await;
    }
}
