//! A connection's byte stream, which reports its reads and writes to the connection's timeouts (`patience`).
//!
//! Invariant: what was written reaches a client that is still sending. If bytes from a client are left unread, the
//! operating system discards what is on its way to that client. So they are read and thrown away.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use annulus_cluster::net::Connection;
use annulus_cluster::overload::{Budget, GRACE};
use annulus_tls::Gathering;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::patience::{Patience, Waits};
use crate::server::backlog::Backlog;

/// Interval at which the timeouts of a connection are checked while none is running.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// Size of the buffer for bytes that are read and thrown away.
const DISCARDED_AT_ONCE: usize = 8 << 10;

/// Pause of a connection whose backlog finds no room.
const ROOM_EVERY: Duration = Duration::from_millis(20);

/// Timeouts of a connection, shared by its socket, its requests and their answers.
#[derive(Debug, Clone)]
pub(super) struct SharedPatience(Arc<Mutex<Patience>>);

impl SharedPatience {
    pub(super) fn new(waits: Waits) -> Self {
        let patience = Patience::new(waits, Instant::now());
        Self(Arc::new(Mutex::new(patience)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Patience> {
        self.0.lock()
    }

    /// Waits until the client has taken no answer for a while, although it `holds` some of a share that is short.
    pub(super) async fn hoards(&self, share: Option<&Budget>, holds: impl Fn() -> bool) {
        let Some(share) = share else {
            return std::future::pending().await;
        };
        let mut held = false;
        loop {
            share.runs_short().await;
            // While it had no room it was not read, and could take nothing.
            let has_held = std::mem::replace(&mut held, holds());
            let (untaken, now) = (self.lock().untaken_since(), Instant::now());
            let untaken = untaken.filter(|_| has_held && held);
            let due = untaken.unwrap_or(now) + GRACE;
            if due <= now {
                return;
            }
            sleep(due - now).await;
        }
    }

    /// Resolves once the client has exceeded a timeout. Must be polled by the task that drives the connection, after
    /// the connection itself.
    pub(super) async fn overdue(&self) {
        let mut look = std::pin::pin!(sleep(LOOK_EVERY));
        std::future::poll_fn(|context| {
            loop {
                if let Some(deadline) = self.lock().deadline()
                    && deadline < look.deadline()
                {
                    look.as_mut().reset(deadline);
                }
                ready!(look.as_mut().poll(context));
                let now = Instant::now();
                match self.lock().deadline() {
                    Some(deadline) if deadline <= now => return Poll::Ready(()),
                    later => look.as_mut().reset(later.unwrap_or(now + LOOK_EVERY)),
                }
            }
        })
        .await;
    }
}

/// A connection's byte stream, which reports its reads and writes to the connection's timeouts.
pub(super) struct Socket {
    stream: Gathering<Connection>,
    patience: SharedPatience,
    backlog: Option<Backlog>,
    /// Ends when the connection looks for room for its backlog again; `None`: it has enough.
    pause: Option<Pin<Box<Sleep>>>,
    is_blocked: bool,
    end: End,
}

/// How far the closing of a connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    NotYet,
    /// Nothing more is written; received bytes are thrown away.
    Farewell,
    Ended,
}

impl Socket {
    /// Wraps a connection. `gathers`: it carries HTTP/2, whose frames are not gathered yet. It is not read while
    /// `backlog` finds no room.
    pub(super) fn new(
        stream: Connection,
        patience: SharedPatience,
        backlog: Option<Backlog>,
        gathers: bool,
    ) -> Self {
        Self {
            stream: Gathering::new(stream, gathers),
            patience,
            backlog,
            pause: None,
            is_blocked: false,
            end: End::NotYet,
        }
    }

    fn note<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if written.is_pending() != self.is_blocked {
            self.is_blocked = written.is_pending();
            let since = self.is_blocked.then(Instant::now);
            self.patience.lock().block(since);
        }
        written
    }

    fn count_backlog(&mut self, bytes: usize) {
        let has_room = self.backlog.as_ref().is_none_or(|it| it.receive(bytes));
        self.pause = (!has_room).then(|| Box::pin(sleep(ROOM_EVERY)));
    }

    /// Reads and throws away bytes until the client closes its side, or reading fails.
    fn poll_discard(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut bytes = [0; DISCARDED_AT_ONCE];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(pause) = &mut this.pause {
            ready!(pause.as_mut().poll(context));
            this.count_backlog(0);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
        let new = &buffer.filled()[before..];
        if !new.is_empty() {
            this.patience.lock().receive(new, Instant::now());
            this.count_backlog(new.len());
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(context, bytes);
        this.note(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        this.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.end == End::NotYet {
            ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
            let still_sends = this.patience.lock().end(Instant::now());
            this.end = if still_sends {
                End::Farewell
            } else {
                End::Ended
            };
        }
        if this.end == End::Farewell {
            ready!(this.poll_discard(context));
            this.end = End::Ended;
        }
        Poll::Ready(Ok(()))
    }
}
