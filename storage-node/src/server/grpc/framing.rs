//! Reads and writes the messages of a gRPC stream ("gRPC over HTTP2", length-prefixed messages).
//!
//! tonic does this with two buffers for each stream, which never shrink: an idle stream would keep its largest request
//! and its largest answer in memory, outside of every limit.
//!
//! Invariants: between messages, a stream holds at most the rest of one frame of HTTP/2; a large message is read only
//! once there is room for it; a message that has begun must arrive in time.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use annulus_proto::write_status;
use axum::body::{Body, BodyDataStream};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tonic::{Code, Status};

use annulus_edge::request_bytes::{RequestBytes, Room};

/// Size of what gRPC puts before a message: a flag, and the message's length in four bytes.
pub(in crate::server) const PREFIX_BYTES: usize = 5;

/// Largest message that needs no room while it arrives, in bytes: one frame of HTTP/2.
const NEGLIGIBLE_BYTES: usize = 16 << 10;

/// Size in bytes from which a frame is sent although more messages are ready.
const FULL_FRAME_BYTES: usize = 32 << 10;

/// Reads from a whole prefix whether its message is compressed, and the message's length.
pub(in crate::server) fn read_prefix(mut prefix: &[u8]) -> (bool, usize) {
    (prefix.get_u8() != 0, prefix.get_u32() as usize)
}

/// A message that has been read.
pub(super) struct Arrived<M> {
    pub(super) message: M,
    /// Length on the wire in bytes. Any field of the message may keep all of them in memory, unknown fields included.
    pub(super) length: usize,
    /// Memory that was reserved while it arrived. It must be kept until the message is counted elsewhere.
    pub(super) room: Option<Room>,
}

/// Returns the messages in the body of a request. An error is the last item; so is a message above `most_bytes`.
/// Messages count towards `unfinished` while they arrive.
pub(super) fn messages<M: Message + Default>(
    body: Body,
    most_bytes: usize,
    unfinished: RequestBytes,
) -> impl Stream<Item = Result<Arrived<M>, Status>> {
    let reader = Reader {
        frames: body.into_data_stream(),
        rest: Bytes::new(),
        unfinished,
    };
    stream::try_unfold(reader, move |mut reader| async move {
        match reader.message(most_bytes).await {
            // The client has left. Requests that were read are finished as at any other end.
            Err(status) if status.code() == Code::Cancelled => Ok(None),
            read => Ok(read?.map(|message| (message, reader))),
        }
    })
}

struct Reader {
    frames: BodyDataStream,
    /// Bytes of the last frame that no message has taken yet.
    rest: Bytes,
    unfinished: RequestBytes,
}

impl Reader {
    async fn message<M: Message + Default>(
        &mut self,
        most: usize,
    ) -> Result<Option<Arrived<M>>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let (is_compressed, length) = read_prefix(&self.take(PREFIX_BYTES).await?.0);
        if is_compressed {
            return Err(Status::internal("a message is marked as compressed"));
        }
        if length > most {
            let refusal = format!("a message has {length} bytes; at most {most} are allowed");
            return Err(Status::out_of_range(refusal));
        }
        let (bytes, room) = self.take(length).await?;
        let message = M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Some(Arrived {
            message,
            length,
            room,
        }))
    }

    /// Waits for the next byte. Returns false if the body ends instead.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() {
            let Some(frame) = self.frames.next().await else {
                return Ok(false);
            };
            self.rest = frame.map_err(|error| Status::from_error(error.into_inner()))?;
        }
        Ok(true)
    }

    /// Returns the next bytes. If some have yet to arrive, they need room, and must do so in time.
    async fn take(&mut self, length: usize) -> Result<(Bytes, Option<Room>), Status> {
        if self.rest.len() >= length {
            return Ok((self.rest.split_to(length), None));
        }
        let room = if length > NEGLIGIBLE_BYTES {
            Some(self.unfinished.budget().take(length).await)
        } else {
            None
        };
        let arrived = AtomicUsize::new(0);
        let overdue = self.unfinished.overdue(|| arrived.load(Ordering::Relaxed));
        tokio::select! {
            biased;
            gathered = self.gather(length, &arrived) => Ok((gathered?, room)),
            error = overdue => Err(write_status(&error)),
        }
    }

    async fn gather(&mut self, length: usize, arrived: &AtomicUsize) -> Result<Bytes, Status> {
        let mut taken = BytesMut::with_capacity(length);
        while taken.len() < length {
            if !self.has_more().await? {
                return Err(Status::internal("the stream ends within a message"));
            }
            let part = self.rest.len().min(length - taken.len());
            taken.put(self.rest.split_to(part));
            arrived.store(taken.len(), Ordering::Relaxed);
        }
        Ok(taken.freeze())
    }
}

/// Returns the body of an answer: these messages up to the first error, and then the status. Messages that are ready
/// together share a frame.
pub(super) fn body<M: Message + 'static>(messages: BoxStream<'static, Result<M, Status>>) -> Body {
    let mut writer = Writer {
        messages: Some(messages),
        status: None,
    };
    let frames = stream::poll_fn(move |context| writer.poll_frame(context));
    Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>)))
}

struct Writer<M> {
    /// Messages that are still to be written; `None` once they have ended.
    messages: Option<BoxStream<'static, Result<M, Status>>>,
    /// Status with which the messages have ended, until it is sent.
    status: Option<Status>,
}

impl<M: Message> Writer<M> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let mut frame = Vec::new();
        while frame.len() < FULL_FRAME_BYTES
            && let Some(messages) = &mut self.messages
            && let Poll::Ready(next) = messages.poll_next_unpin(context)
        {
            let next = next.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = next.and_then(|message| append(&message, &mut frame)) {
                (self.messages, self.status) = (None, Some(status));
            }
        }
        if !frame.is_empty() {
            Poll::Ready(Some(Frame::data(frame.into())))
        } else if self.messages.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(self.status.take().map(|status| trailers(&status)))
        }
    }
}

fn append(message: &impl Message, frame: &mut Vec<u8>) -> Result<(), Status> {
    let length = message.encoded_len();
    let said = u32::try_from(length).map_err(|_| Status::internal("an answer exceeds 4 GiB"))?;
    frame.reserve(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(said);
    message.encode(frame).expect("a vector grows");
    Ok(())
}

fn trailers(status: &Status) -> Frame<Bytes> {
    let mut headers = HeaderMap::new();
    let added = status.add_header(&mut headers);
    added.expect("a status is encoded to fit headers");
    Frame::trailers(headers)
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use http_body_util::BodyExt as _;
    use proptest::prelude::*;
    use tokio::runtime::Builder;
    use tokio::time::Instant;

    use super::*;
    use crate::config::Limits;
    use crate::telemetry::Metrics;

    /// Returns a limit with room for one message of 1 MiB.
    fn unfinished() -> RequestBytes {
        let metrics = Metrics::complete(Metrics::registry(), ".".as_ref()).requests;
        let limits = Limits::default();
        RequestBytes::new(&limits, &metrics).apart(&limits, 1 << 20)
    }

    fn read(sent: &[u8], piece: usize) -> Vec<Result<Bytes, Code>> {
        let pieces: Vec<_> = sent.chunks(piece).map(Bytes::copy_from_slice).collect();
        let body = Body::from_stream(stream::iter(pieces).map(Ok::<_, Infallible>));
        let read = messages::<Bytes>(body, 100, unfinished());
        let read = read.map(|read| read.map(|it| it.message).map_err(|status| status.code()));
        let runtime = Builder::new_current_thread().enable_time().build();
        runtime.unwrap().block_on(read.collect())
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_wherever_it_is_cut(
            values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..8),
            piece in 1..30_usize,
        ) {
            let values: Vec<_> = values.into_iter().map(Bytes::from).collect();
            let written = body(stream::iter(values.clone()).map(Ok).boxed());
            let written = block_on(written.collect()).unwrap();
            prop_assert_eq!(&written.trailers().unwrap()["grpc-status"], "0");
            let values: Vec<_> = values.into_iter().map(Ok).collect();
            prop_assert_eq!(read(&written.to_bytes(), piece), values);
        }
    }

    #[test]
    fn a_bad_message_ends_the_stream_with_its_reason() {
        let cases: [(&[u8], _); 5] = [
            (&[1, 0, 0, 0, 0], Code::Internal),
            (&[0, 0, 0, 0, 101], Code::OutOfRange),
            (&[0, 0, 0, 0, 1, 255], Code::Internal),
            (&[0, 0, 0, 0, 9, 1], Code::Internal),
            (&[0, 0], Code::Internal),
        ];
        for (bad, code) in cases {
            let sent = [&[0; PREFIX_BYTES], bad].concat();
            assert_eq!(read(&sent, 3), [Ok(Bytes::new()), Err(code)], "{bad:?}");
        }
    }

    #[test]
    fn answers_before_an_error_are_sent_and_none_after_it() {
        let items = [Ok(1_u32), Err(Status::aborted("why\n")), Ok(2)];
        let written = block_on(body(stream::iter(items).boxed()).collect()).unwrap();
        let status = Status::from_header_map(written.trailers().unwrap()).unwrap();
        assert_eq!((status.code(), status.message()), (Code::Aborted, "why\n"));
        assert_eq!(written.to_bytes(), [0, 0, 0, 0, 2, 8, 1][..]);
    }

    #[tokio::test]
    async fn a_stream_that_stays_open_keeps_nothing_of_a_large_message() {
        let large = stream::iter([Ok(Bytes::from(vec![7; 1 << 20]))]);
        let mut written = body(large.chain(stream::pending()).boxed());
        let frame = written.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(frame.is_unique());

        // It comes in two frames, and the next message has begun.
        let rest = Bytes::from([&frame[1000..], &[0, 0]].concat());
        let frames = stream::iter([frame.slice(..1000), rest]).chain(stream::pending());
        let sent = Body::from_stream(frames.map(Ok::<_, Infallible>));
        let mut read = Box::pin(messages::<Bytes>(sent, usize::MAX, unfinished()));
        let message = read.next().await.unwrap().unwrap().message;
        assert!(message.len() == 1 << 20 && message.is_unique());
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_that_keeps_arriving_is_read_although_memory_is_short() {
        let mut frame = Vec::new();
        append(&vec![7_u8; 800 << 10], &mut frame).unwrap();
        let parts: Vec<_> = frame.chunks(100 << 10).map(<[u8]>::to_vec).collect();
        let slowly = stream::iter(parts).then(async |part| {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            std::io::Result::Ok(part)
        });
        let read = messages::<Vec<u8>>(Body::from_stream(slowly), 1 << 20, unfinished());
        let arrived = Box::pin(read).next().await.unwrap().unwrap();
        assert_eq!(arrived.message.len(), 800 << 10);
    }

    #[tokio::test(start_paused = true)]
    async fn messages_without_their_last_byte_take_turns_and_are_given_up() {
        let (bytes, began) = (unfinished(), Instant::now());
        let given_up_after = async || {
            let begun = Bytes::from_static(&[0, 0, 0x10, 0, 0, 7]); // of 1 MiB
            let body = stream::iter([Ok::<_, Infallible>(begun)]).chain(stream::pending());
            let read = messages::<Bytes>(Body::from_stream(body), usize::MAX, bytes.clone());
            assert!(Box::pin(read).next().await.unwrap().is_err());
            began.elapsed()
        };
        let (first, second) = tokio::join!(biased; given_up_after(), given_up_after());
        let within = annulus_cluster::overload::GRACE;
        assert_eq!((first, second), (within, 2 * within));
    }
}
