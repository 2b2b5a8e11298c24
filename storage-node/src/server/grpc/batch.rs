//! The batch stream: independent requests with ids, answered in any order.
//!
//! Flow control: `max_batch_requests_in_flight` requests of a stream are worked on at once. The stream is not read
//! further until the client has taken one of their answers, nor until there is room for the bytes of the next request.
//! A request that has a timeout does not wait for room: it is refused, as a call would be.

use std::time::Duration;

use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::batch_request::Request;
use annulus_proto::kv::v1::batch_response::Response;
use annulus_proto::model::{ErrorCode, FieldRefused, RequestError};
use annulus_proto::write_status;
use annulus_replica::clock::milliseconds;
use futures::TryStreamExt as _;
use futures::future::join;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use prost::Message as _;
use tokio::time::{Instant, sleep};

use crate::server::frame_age::FrameAges;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::framing::Arrived;
use super::key_value::{delete, get, put};
use annulus_edge::answer_bytes::{AnswerRoom, StreamRooms};
use annulus_edge::client_edge::ClientEdge;
use annulus_edge::request_bytes::{RequestBytes, Room};

/// Largest answer in bytes: the default limit of gRPC clients. A larger answer would end the whole stream at the
/// client.
const MAX_ANSWER_BYTES: usize = 4 << 20;
/// Bytes reserved for the id and the fields around the answer.
const BESIDE_ANSWER_BYTES: usize = 32;
/// Age up to which a stream is read although the node drains. The client library ends its streams before that, so it
/// leaves no request unread.
const YOUNG: Duration = Duration::from_millis(1500);
/// Time between two checks that a stream's client is still a user. Each request is checked by itself, too.
const LOGIN_CHECKED_EVERY: Duration = Duration::from_secs(5);

/// Returns the answers to a stream of requests. After `drain`, a stream that is not [`YOUNG`] is read no further, and
/// ends once the requests already read are answered. So does the stream of a client that is no user any more, but with
/// an error. The memory of each answer goes to `rooms`.
pub(super) fn answers(
    edge: ClientEdge,
    requests: impl Stream<Item = Result<Arrived<pb::BatchRequest>, Status>> + Send + 'static,
    drain: CancellationToken,
    rooms: StreamRooms,
) -> BoxStream<'static, Result<pb::BatchResponse, Status>> {
    let at_once = edge.limits().max_batch_requests_in_flight;
    let bytes = edge.request_bytes().clone();
    let client = edge.clone();
    let last_word = stream::once(async move { client.know().err() });
    // A stream may go unread for as long as its client may take no answers.
    let longest_ms = milliseconds(edge.limits().answer_timeout);
    let mut ages = FrameAges::remembering(2 * longest_ms, Instant::now());
    requests
        .take_until(join(drain.cancelled_owned(), sleep(YOUNG)))
        .take_until(until_unknown(edge.clone()))
        .map_ok(move |mut request| {
            deduct_age(&mut request.message, &mut ages, Instant::now());
            request
        })
        .then(move |request| find_room(bytes.clone(), request))
        .map(move |request| begin(edge.clone(), request))
        .buffer_unordered(at_once)
        .map(move |answered| {
            let (response, room) = answered?;
            rooms.keep(room);
            Ok(response)
        })
        .chain(last_word.filter_map(async |error| Some(Err(write_status(&error?)))))
        .boxed()
}

/// Takes the time that a request has waited unread from its timeout. A millisecond is left, because 0 means the default.
fn deduct_age(request: &mut pb::BatchRequest, ages: &mut FrameAges, now: Instant) {
    if request.sent_ms > 0 && request.timeout_ms > 0 {
        let age = u32::try_from(ages.age(request.sent_ms, now).as_millis()).unwrap_or(u32::MAX);
        request.timeout_ms = request.timeout_ms.saturating_sub(age).max(1);
    }
}

/// Waits until the client is no user any more. It could keep its stream's place then, and hold up others' messages.
async fn until_unknown(edge: ClientEdge) {
    loop {
        sleep(LOGIN_CHECKED_EVERY).await;
        if !edge.is_known() {
            return;
        }
    }
}

/// A request, and the memory reserved for its bytes or the reason why there is none.
type Taken = (pb::BatchRequest, Result<Room, RequestError>);

/// Reserves room for a request's bytes. The stream is not read further while this waits.
async fn find_room(
    bytes: RequestBytes,
    request: Result<Arrived<pb::BatchRequest>, Status>,
) -> Result<Taken, Status> {
    let Arrived {
        message: request,
        length,
        room: arriving,
    } = request?;
    let room = if request.timeout_ms == 0 {
        Ok(bytes.budget().take(length).await)
    } else {
        let taken = bytes.take(length);
        taken.map_err(|body| body.refused)
    };
    drop(arriving);
    Ok((request, room))
}

/// An answer, and the memory reserved for its values until the client has it.
type Answered = (pb::BatchResponse, Option<AnswerRoom>);

/// Starts a request in a task of its own, which continues while its client is slow to take answers.
fn begin(
    edge: ClientEdge,
    request: Result<Taken, Status>,
) -> impl Future<Output = Result<Answered, Status>> {
    let tasks = edge.requests().clone();
    let task = request.map(|(request, room)| {
        tasks.spawn(async move {
            match room {
                Ok(_room) => answer(edge, request).await,
                Err(refused) => (respond(request.id, Err(refused)), None),
            }
        })
    });
    async move {
        task?.await.map_err(|error| {
            tracing::error!(%error, "a request's task failed");
            Status::internal("a request's task failed")
        })
    }
}

async fn answer(edge: ClientEdge, message: pb::BatchRequest) -> Answered {
    let timeout =
        (message.timeout_ms > 0).then(|| Duration::from_millis(message.timeout_ms.into()));
    let mut room = None;
    let response = match message.request {
        Some(_) if message.sent_ms > 0 && message.timeout_ms == 1 => {
            let message = "the request has waited unread in its stream until its timeout";
            Err(RequestError::rejected(ErrorCode::Timeout, message))
        }
        Some(Request::Get(message)) => {
            get(&edge, message, timeout)
                .await
                .and_then(|(answer, its)| {
                    room = Some(its);
                    found(answer)
                })
        }
        Some(Request::Put(message)) => put(&edge, message, timeout).await.map(Response::Put),
        Some(Request::Delete(message)) => {
            delete(&edge, message, timeout).await.map(Response::Delete)
        }
        None => Err(FieldRefused::invalid("request", "is missing or of a newer kind").into()),
    };
    (respond(message.id, response), room)
}

fn respond(id: u64, result: Result<Response, RequestError>) -> pb::BatchResponse {
    let response = result.unwrap_or_else(|error| Response::Error(error.into()));
    let response = Some(response);
    pb::BatchResponse { id, response }
}

/// Returns the answer to a read, or an error if it is too large for a batch. That happens when owners wrote many
/// siblings at the same time, or in a keyspace of large values.
fn found(answer: pb::GetResponse) -> Result<Response, RequestError> {
    let bytes = answer.encoded_len() + BESIDE_ANSWER_BYTES;
    if bytes <= MAX_ANSWER_BYTES {
        return Ok(Response::Get(answer));
    }
    let message = format!(
        "the key's values take {bytes} bytes, more than the {MAX_ANSWER_BYTES} of an answer in a batch; \
         read it with a call of its own, by a client that takes as much"
    );
    Err(RequestError::rejected(ErrorCode::TooLarge, message))
}

#[cfg(test)]
mod tests {
    use annulus_causality::context::MAX_CONTEXT_ACTORS;
    use annulus_causality::{Actor, Context, ContextKey, KeyEpoch, VersionVector, VnodeId};
    use annulus_causality::{KEY_BYTES_MAX, SIBLINGS_MAX};
    use axum::body::Body;
    use prost::encoding;
    use tokio::time::timeout;

    use super::*;
    use crate::config::Limits;
    use crate::server::grpc::framing::messages;

    /// Size of the limits in these tests, in bytes.
    const LIMIT: usize = 1 << 20;

    fn limit() -> RequestBytes {
        RequestBytes::unreported(&Limits::default(), LIMIT)
    }

    /// Reads a request that has nothing but a large unknown field, and finds room for it.
    async fn take_padded(bytes: &RequestBytes, unfinished: &RequestBytes) -> Taken {
        let mut message = Vec::new();
        encoding::bytes::encode(1_000, &vec![0_u8; LIMIT / 2], &mut message);
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let frames = [vec![0], length.to_vec(), vec![message.remove(0)], message];
        let body = Body::from_stream(stream::iter(frames.map(std::io::Result::Ok)));
        let mut requests = Box::pin(messages(body, LIMIT, unfinished.clone()));
        let request = requests.next().await.unwrap();
        find_room(bytes.clone(), request).await.unwrap()
    }

    /// The key of a request keeps its whole message in memory.
    #[tokio::test]
    async fn a_request_counts_with_all_that_was_sent() {
        let (bytes, unfinished) = (limit(), limit());
        let _taken = take_padded(&bytes, &unfinished).await;
        assert!(!bytes.is_half_free());
        assert!(unfinished.is_half_free());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_waits_for_room_still_counts_as_arriving() {
        let (bytes, unfinished) = (limit(), limit());
        let _all = bytes.take(LIMIT / 2).unwrap();
        let mut taking = Box::pin(take_padded(&bytes, &unfinished));
        assert!(timeout(Duration::from_secs(1), &mut taking).await.is_err());
        assert!(!unfinished.is_half_free());
    }

    #[test]
    fn a_request_has_less_time_the_longer_it_has_waited_unread() {
        let began = Instant::now();
        let mut ages = FrameAges::new(began);
        let left =
            [(5_000, 0), (5_010, 310), (5_020, 9_000), (0, 9_000)].map(|(sent_ms, read_ms)| {
                let mut request = pb::BatchRequest {
                    timeout_ms: 2_000,
                    sent_ms,
                    ..pb::BatchRequest::default()
                };
                deduct_age(
                    &mut request,
                    &mut ages,
                    began + Duration::from_millis(read_ms),
                );
                request.timeout_ms
            });
        assert_eq!(left, [2_000, 1_700, 1, 2_000]);
    }

    /// The longest opaque context with this many actors.
    fn context(actors: u64) -> bytes::Bytes {
        let actor = |at| Actor::new(VnodeId(u64::MAX - at), KeyEpoch(u32::MAX));
        let mut clock = VersionVector::new();
        (0..actors).for_each(|at| clock.insert(actor(at).dot(u64::MAX)));
        let secret = ContextKey::new([0; 32]);
        Context::issue(&secret, "kv", b"k", clock).encode().into()
    }

    #[test]
    fn all_that_writes_can_build_up_fits_an_answer() {
        let value = pb::Value {
            value: vec![0; KEY_BYTES_MAX / SIBLINGS_MAX].into(),
            context: context(1),
            ttl: Some(i64::MAX),
        };
        let answer = pb::GetResponse {
            values: vec![value; SIBLINGS_MAX],
            context: context(MAX_CONTEXT_ACTORS as u64),
            version: u64::MAX,
        };
        let response = pb::BatchResponse {
            id: u64::MAX,
            response: Some(Response::Get(answer.clone())),
        };
        assert!(response.encoded_len() <= MAX_ANSWER_BYTES);
        assert!(found(answer).is_ok());
    }

    #[test]
    fn an_answer_that_is_too_long_is_an_error_of_its_own_request() {
        let value = pb::Value {
            value: vec![0; MAX_ANSWER_BYTES].into(),
            ..pb::Value::default()
        };
        let answer = pb::GetResponse {
            values: vec![value],
            ..pb::GetResponse::default()
        };
        assert_eq!(found(answer).unwrap_err().code, ErrorCode::TooLarge);
    }
}
