//! Limits on messages of batch streams that have begun to arrive. No handler sees them before their last byte.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Frame;
use tokio::time::{Sleep, sleep};

use super::{BodyRefused, RequestBytes, Room, too_late};

/// Size of what gRPC puts before a message: a flag, and the message's length in four bytes.
pub(in crate::server) const PREFIX_BYTES: usize = 5;

/// Largest message that needs no room while it arrives, in bytes: one frame of HTTP/2.
const NEGLIGIBLE_BYTES: usize = 16 << 10;

/// How much of a stream's present message has arrived.
#[derive(Debug, Default)]
struct Progress {
    prefix: [u8; PREFIX_BYTES],
    /// Bytes so far, including those of the prefix.
    arrived: usize,
}

impl Progress {
    /// Returns the length of the present message; `None` before its prefix is complete.
    fn length(&self) -> Option<usize> {
        let [_, length @ ..] = self.prefix;
        (self.arrived >= PREFIX_BYTES).then(|| u32::from_be_bytes(length) as usize)
    }

    /// Follows the next bytes of the stream. Returns whether a message ends in them.
    fn follow(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_ended = false;
        while let [first, ..] = bytes {
            let taken = if let Some(length) = self.length() {
                bytes.len().min(PREFIX_BYTES + length - self.arrived)
            } else {
                self.prefix[self.arrived] = *first;
                1
            };
            (self.arrived, bytes) = (self.arrived + taken, &bytes[taken..]);
            if self
                .length()
                .is_some_and(|length| self.arrived == PREFIX_BYTES + length)
            {
                (self.arrived, has_ended) = (0, true);
            }
        }
        has_ended
    }
}

/// Body of a batch stream. A large message is read only once there is room for it, and each must arrive in time.
pub(super) struct Messages {
    body: Body,
    bytes: RequestBytes,
    within: Duration,
    progress: Progress,
    waiting: Option<BoxFuture<'static, Option<Room>>>,
    room: Option<Room>,
    /// Timeout for the present message, which starts when its rest is first waited for.
    late: Option<Pin<Box<Sleep>>>,
}

impl Messages {
    pub(super) fn new(body: Body, bytes: RequestBytes, within: Duration) -> Self {
        Self {
            body,
            bytes,
            within,
            progress: Progress::default(),
            waiting: None,
            room: None,
            late: None,
        }
    }

    fn follow(&mut self, data: &[u8]) {
        if self.progress.follow(data) {
            (self.room, self.late) = (None, None);
        }
        let large = self
            .progress
            .length()
            .filter(|length| *length > NEGLIGIBLE_BYTES);
        if let Some(length) = large.filter(|_| self.room.is_none()) {
            let bytes = self.bytes.clone();
            self.waiting = Some(async move { bytes.wait_for(length).await }.boxed());
            self.late = None;
        }
    }
}

impl HttpBody for Messages {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Some(waiting) = &mut this.waiting {
            this.room = ready!(waiting.poll_unpin(context));
            this.waiting = None;
        }
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            if this.progress.arrived == 0 {
                return Poll::Pending;
            }
            let late = this
                .late
                .get_or_insert_with(|| Box::pin(sleep(this.within)));
            ready!(late.as_mut().poll(context));
            return Poll::Ready(Some(Err(BodyRefused::from(too_late()).into())));
        };
        if let Some(data) = frame.iter().flatten().find_map(Frame::data_ref) {
            this.follow(data);
        }
        Poll::Ready(frame.map(|frame| frame.map_err(axum::Error::into_inner)))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt as _, stream};
    use http_body_util::BodyExt as _;
    use proptest::prelude::*;
    use tokio::time::Instant;

    use super::*;
    use crate::config::Limits;
    use crate::telemetry::Metrics;

    fn message(length: usize) -> Vec<u8> {
        let prefix = u32::try_from(length).unwrap().to_be_bytes();
        [&[0][..], &prefix, &vec![7; length]].concat()
    }

    proptest! {
        #[test]
        fn ends_of_messages_are_found_wherever_the_stream_is_cut(
            lengths in prop::collection::vec(0..20_usize, 1..8),
            piece in 1..30_usize,
        ) {
            let (mut all, mut ends) = (Vec::new(), Vec::new());
            for length in lengths {
                all.extend(message(length));
                ends.push(all.len());
            }
            let (mut progress, mut at) = (Progress::default(), 0);
            for bytes in all.chunks(piece) {
                let has_end = ends.iter().any(|end| (at + 1..=at + bytes.len()).contains(end));
                at += bytes.len();
                prop_assert_eq!(progress.follow(bytes), has_end);
                prop_assert_eq!(progress.arrived == 0, ends.contains(&at));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_without_their_last_byte_take_turns_and_are_given_up() {
        const WITHIN: Duration = Duration::from_secs(10);
        let metrics = Metrics::complete(Metrics::registry(), ".".as_ref()).requests;
        let bytes = RequestBytes::new(&Limits::default(), &metrics).apart(1 << 20);
        let began = Instant::now();
        let given_up_after = async || {
            let begun = Bytes::from(message(1 << 20)).slice(..1000);
            let body = stream::iter([Ok::<_, Infallible>(begun)]).chain(stream::pending());
            let body = Messages::new(Body::from_stream(body), bytes.clone(), WITHIN);
            assert!(body.collect().await.is_err());
            began.elapsed()
        };
        let (first, second) = tokio::join!(biased; given_up_after(), given_up_after());
        assert_eq!((first, second), (WITHIN, 2 * WITHIN));
    }
}
