//! Limit on the memory that the unread frames of batch streams keep, for all of a port's connections together.
//!
//! Flow control does not bound that memory: h2 keeps the whole receive buffer of each unread frame, even of one with a
//! single byte. Nor would it help to copy the frames as they arrive: hyper opens the window for all that is read, so
//! nothing would slow a fast client down.
//!
//! But those buffers hold only bytes that the connection has received since its oldest unread frame. These bytes are
//! its backlog. A little of it is free for each stream. For the rest, the connection needs room in the node's budget,
//! and is not read while it finds none.
//!
//! Leaves to others: the number of streams (`grpc`), and ending a connection whose client stalls (`connections`).

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use axum::body::Body;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use annulus_cluster::overload::{Budget, Permit};

/// Flow-control window of one HTTP/2 stream: bytes that may arrive before they are read.
pub(super) const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Flow-control window of one stream, as a size in memory.
const WINDOW: usize = STREAM_WINDOW_BYTES as usize;
/// Backlog in bytes that each stream may have without room, so that it goes on while others have taken all.
const FREE_BYTES: usize = 64 << 10;

/// Least room that a connection takes: a window, and the headers of the frames in it. With less, many connections could
/// each hold a part, and all wait for more, with the frames unread that would let their answers leave.
const LEAST_ROOM_BYTES: usize = WINDOW + WINDOW / 4;

/// Bytes of a stream that are read between two of its marks.
const MARK_EVERY_BYTES: usize = 64 << 10;

/// The backlog of one connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct Backlog(Arc<Mutex<Account>>);

struct Account {
    room: Permit,
    /// Bytes that the connection has received.
    received: usize,
    streams: Vec<Watched>,
}

/// What a connection knows about the age of a stream's unread frames.
struct Watched {
    watch: Weak<Watch>,
    /// Least number of other bytes that the connection has received before the first unread byte of the stream.
    others: usize,
    marks: VecDeque<Mark>,
}

/// Says that the connection had received at least `others` other bytes before the stream's byte number `at`.
struct Mark {
    at: usize,
    others: usize,
}

/// Follows how far a stream is read, for as long as its body exists.
#[derive(Default)]
struct Watch(Mutex<Progress>);

/// The waker of a stream's body, which learns when a frame arrives. h2 may keep it for longer than the body.
struct Arrival(Weak<Watch>);

#[derive(Default)]
struct Progress {
    /// Bytes that were read.
    read: usize,
    reader: Reader,
}

/// What the reader of a stream does.
#[derive(Default)]
enum Reader {
    /// Frames may wait for the reader.
    #[default]
    Behind,
    /// The reader asks for a frame right now.
    Asking,
    /// The reader has read all frames.
    Waiting(Waker),
}

impl Wake for Arrival {
    fn wake(self: Arc<Self>) {
        let Some(watch) = self.0.upgrade() else {
            return;
        };
        let reader = std::mem::take(&mut watch.0.lock().reader);
        if let Reader::Waiting(waker) = reader {
            waker.wake();
        }
    }
}

impl Backlog {
    /// Creates the backlog of a new connection, which shares `limit` with others.
    pub(super) fn new(limit: &Budget) -> Self {
        Self(Arc::new(Mutex::new(Account {
            room: limit.nothing(),
            received: 0,
            streams: Vec::new(),
        })))
    }

    /// Wraps the body of a stream so that its unread frames count. Frames are neither copied nor delayed.
    pub(super) fn watch(&self, body: Body) -> Body {
        let watch = Arc::new(Watch::default());
        let mut account = self.0.lock();
        let others = account.received;
        account.streams.push(Watched {
            watch: Arc::downgrade(&watch),
            others,
            marks: VecDeque::new(),
        });
        let waker = Waker::from(Arc::new(Arrival(Arc::downgrade(&watch))));
        let backlog = self.clone();
        let mut frames = body.into_data_stream().map_err(axum::Error::into_inner);
        Body::from_stream(stream::poll_fn(move |context| {
            // The lock is not held meanwhile: h2 wakes under a lock of its own.
            watch.0.lock().reader = Reader::Asking;
            let frame = frames.poll_next_unpin(&mut Context::from_waker(&waker));
            let mut progress = watch.0.lock();
            let was_woken = matches!(std::mem::take(&mut progress.reader), Reader::Behind);
            match &frame {
                Poll::Ready(Some(Ok(bytes))) => progress.read += bytes.len(),
                Poll::Ready(_) => {}
                Poll::Pending if was_woken => context.waker().wake_by_ref(),
                Poll::Pending => progress.reader = Reader::Waiting(context.waker().clone()),
            }
            drop(progress);
            if frame.is_pending() && backlog.holds_room() {
                backlog.receive(0); // a client that has nothing more to send must not keep the room
            }
            frame
        }))
    }

    /// Counts bytes that the connection has received, and adjusts its room. Returns whether there is enough.
    pub(super) fn receive(&self, bytes: usize) -> bool {
        let mut guard = self.0.lock();
        let account = &mut *guard;
        let received = account.received;
        let mut oldest = received;
        account.streams.retain_mut(|stream| {
            let since = stream.unread_since(received);
            oldest = oldest.min(since.unwrap_or(received));
            since.is_some()
        });
        account.received += bytes;
        let free = account.streams.len().max(1) * FREE_BYTES;
        let excess = (account.received - oldest).saturating_sub(free);
        let room = if excess > 0 {
            excess.max(LEAST_ROOM_BYTES)
        } else {
            0
        };
        account.room.try_resize(room)
    }

    /// Whether the connection has room of the budget.
    pub(super) fn holds_room(&self) -> bool {
        self.0.lock().room.bytes() > 0
    }
}

impl Watched {
    /// Returns how much of `received` has surely come before the first unread byte; `None` if the stream is gone.
    fn unread_since(&mut self, received: usize) -> Option<usize> {
        let watch = self.watch.upgrade()?;
        let progress = watch.0.lock();
        let read = progress.read;
        if matches!(progress.reader, Reader::Waiting(_)) {
            self.others = received.saturating_sub(read);
        }
        // Flow control has let nothing arrive yet that is a window ahead.
        let at = read + WINDOW;
        let last = self.marks.back();
        if last.is_none_or(|mark| mark.at + MARK_EVERY_BYTES <= at) {
            let others = received.saturating_sub(at);
            self.marks.push_back(Mark { at, others });
        }
        while let Some(mark) = self.marks.front()
            && mark.at <= read
        {
            self.others = self.others.max(mark.others);
            self.marks.pop_front();
        }
        Some(read + self.others)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::body::BodyDataStream;
    use bytes::Bytes;
    use futures::FutureExt as _;
    use futures::channel::mpsc::{UnboundedSender, unbounded};

    use super::*;

    /// Backlog that fits into the share of these tests, in bytes.
    const LIMIT: usize = 3 << 20;

    fn limit() -> Budget {
        Budget::for_large(LIMIT)
    }

    /// A connection with one stream.
    struct Connection {
        backlog: Backlog,
        client: UnboundedSender<io::Result<Bytes>>,
        frames: BodyDataStream,
    }

    impl Connection {
        fn new(limit: &Budget) -> Self {
            let (backlog, (client, sent)) = (Backlog::new(limit), unbounded());
            let frames = backlog.watch(Body::from_stream(sent)).into_data_stream();
            Self {
                backlog,
                client,
                frames,
            }
        }

        fn send(&self, bytes: usize) {
            assert!(self.backlog.receive(bytes));
            let frame = Bytes::from(vec![0; bytes]);
            self.client.unbounded_send(Ok(frame)).unwrap();
        }

        /// Reads a frame; false if there is none.
        fn read(&mut self) -> bool {
            self.frames.next().now_or_never().is_some()
        }
    }

    #[test]
    fn a_stream_may_be_a_window_behind_for_good() {
        const FRAME: usize = 16 << 10;
        let mut connection = Connection::new(&limit());
        for _ in 0..WINDOW / FRAME {
            connection.send(FRAME);
        }
        // The other bytes add up to more than the limit.
        for _ in 0..8 * WINDOW / FRAME {
            assert!(connection.read());
            connection.send(FRAME);
            assert!(connection.backlog.receive(FRAME / 4));
        }
    }

    /// h2 keeps the waker of a dropped body until the answer is sent, which the client can put off.
    #[test]
    fn a_dropped_body_adds_nothing_to_what_is_free() {
        let mut connection = Connection::new(&limit());
        let kept = Arc::new(Mutex::new(None));
        let keeps = Arc::clone(&kept);
        let silent = stream::poll_fn(move |context| {
            *keeps.lock() = Some(context.waker().clone());
            Poll::<Option<io::Result<Bytes>>>::Pending
        });
        let body = connection.backlog.watch(Body::from_stream(silent));
        assert!(body.into_data_stream().next().now_or_never().is_none());
        assert!(kept.lock().is_some() && !connection.read());

        connection.send(1);
        assert!(!connection.backlog.receive(FREE_BYTES + LIMIT));
    }

    #[test]
    fn an_idle_stream_has_no_backlog_until_a_frame_waits() {
        let mut connection = Connection::new(&limit());
        assert!(!connection.read());
        for _ in 0..10 {
            assert!(connection.backlog.receive(WINDOW));
        }
        connection.send(1);
        assert!(!connection.backlog.receive(FREE_BYTES + LIMIT));
    }

    #[test]
    fn connections_share_the_limit_until_their_frames_are_read_or_dropped() {
        let limit = limit();
        let (mut first, second) = (Connection::new(&limit), Connection::new(&limit));
        first.send(1);
        assert!(first.backlog.receive(FREE_BYTES + LIMIT - 1));
        second.send(FREE_BYTES);
        assert!(!second.backlog.receive(LIMIT));

        assert!(first.read() && !first.read());
        assert!(first.backlog.receive(1) && second.backlog.receive(0));
        assert!(limit.is_short());
        drop(second.frames);
        assert!(second.backlog.receive(1));
        assert_eq!(limit.free_for_large(), LIMIT);
    }
}
