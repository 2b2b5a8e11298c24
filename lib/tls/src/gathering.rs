//! Gathers the frames that HTTP/2 writes in one go into one write, and so into one TLS record.
//!
//! HTTP/2 writes and flushes each message of more than 256 bytes by itself, and the trailers that follow it again. Each
//! of these is encrypted, sent, received and decrypted alone, which costs more than its bytes do.
//!
//! Invariant: bytes that were flushed are sent before the connection's task sleeps.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Most bytes that are gathered: what fits into one record.
const MOST_BYTES: usize = 16 << 10;

/// A stream that puts off the flush after a message until the next flush, or until there is nothing to read.
///
/// HTTP/2 writes a message as two slices, its frame's head and its bytes, and flushes again once it has no more frames.
#[derive(Debug)]
pub struct Gathering<S> {
    stream: S,
    /// Whether it gathers at all. Other protocols don't flush again.
    is_on: bool,
    gathered: Vec<u8>,
    /// How many of the gathered bytes the stream has taken, once they are being sent.
    sent: Option<usize>,
    /// Whether the last thing written was a message.
    expects_more: bool,
    /// Whether a flush was put off.
    owes_flush: bool,
}

impl<S> Gathering<S> {
    /// Wraps a stream. One that does not carry HTTP/2 is flushed whenever that is asked for.
    pub fn new(stream: S, is_http2: bool) -> Self {
        Self {
            stream,
            is_on: is_http2,
            gathered: Vec::new(),
            sent: None,
            expects_more: false,
            owes_flush: false,
        }
    }

    /// Returns the stream below.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncWrite + Unpin> Gathering<S> {
    /// Hands all gathered bytes to the stream.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let sent = self.sent.get_or_insert(0);
        while let rest @ [_, ..] = &self.gathered[*sent..] {
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => *sent += written,
            }
        }
        self.gathered.clear();
        self.sent = None;
        Poll::Ready(Ok(()))
    }

    fn poll_flush_now(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.owes_flush = false;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let read = Pin::new(&mut this.stream).poll_read(context, buffer);
        if read.is_pending() && this.owes_flush {
            ready!(this.poll_flush_now(context))?;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        // A stream that is stuck takes no more, so that timeouts for writing see it.
        if this.sent.is_some() || this.gathered.len() + bytes > MOST_BYTES {
            ready!(this.poll_send(context))?;
        }
        this.expects_more = this.is_on && slices.len() > 1 && bytes <= MOST_BYTES;
        if !this.expects_more && this.gathered.is_empty() {
            return Pin::new(&mut this.stream).poll_write_vectored(context, slices);
        }
        for slice in slices {
            this.gathered.extend_from_slice(slice);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !std::mem::take(&mut this.expects_more) {
            return this.poll_flush_now(context);
        }
        // If no further flush follows, the task runs again, and reads.
        if !std::mem::replace(&mut this.owes_flush, true) {
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(context))?;
        Pin::new(&mut this.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    async fn send_message(near: &mut Gathering<DuplexStream>, bytes: &[u8]) {
        let slices = [IoSlice::new(b"h"), IoSlice::new(bytes)];
        assert_eq!(near.write_vectored(&slices).await.unwrap(), 1 + bytes.len());
        near.flush().await.unwrap();
    }

    fn arrived(far: &mut DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(4 * MOST_BYTES);
        far.read_buf(&mut bytes).now_or_never();
        bytes
    }

    #[tokio::test]
    async fn messages_wait_for_the_next_flush_read_or_end_and_no_longer() {
        let (near, mut far) = duplex(4 * MOST_BYTES);
        let mut near = Gathering::new(near, true);
        send_message(&mut near, b"1").await;
        send_message(&mut near, b"2").await;
        assert_eq!(arrived(&mut far), b"");
        near.write_all(b"t").await.unwrap();
        near.flush().await.unwrap();
        assert_eq!(arrived(&mut far), b"h1h2t");
        send_message(&mut near, b"3").await;
        assert!(near.read_u8().now_or_never().is_none());
        assert_eq!(arrived(&mut far), b"h3");
        send_message(&mut near, b"4").await;
        send_message(&mut near, &[b'5'; MOST_BYTES]).await;
        assert_eq!(arrived(&mut far).len(), 3 + MOST_BYTES);
        send_message(&mut near, b"6").await;
        near.shutdown().await.unwrap();
        assert_eq!(arrived(&mut far), b"h6");
    }

    #[tokio::test]
    async fn a_stream_that_is_stuck_takes_no_more_and_loses_nothing() {
        let (near, mut far) = duplex(2);
        let mut near = Gathering::new(near, true);
        send_message(&mut near, b"abc").await;
        assert!(near.flush().now_or_never().is_none());
        assert!(near.write(b"d").now_or_never().is_none());
        let mut all = Vec::new();
        let writing = async {
            near.write_all(b"d").await.unwrap();
            near.shutdown().await.unwrap();
        };
        tokio::join!(writing, far.read_to_end(&mut all)).1.unwrap();
        assert_eq!(all, b"habcd");
    }

    #[tokio::test]
    async fn other_protocols_are_flushed_at_once() {
        let (near, mut far) = duplex(MOST_BYTES);
        send_message(&mut Gathering::new(near, false), b"1").await;
        assert_eq!(arrived(&mut far), b"h1");
    }
}
