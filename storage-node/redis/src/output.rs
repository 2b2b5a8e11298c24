//! The bytes that a client has still to take, and the memory that is reserved for them.
//!
//! Invariant: an answer's memory stays reserved until its last byte is sent.
//!
//! Leaves to others: the order of answers, and how long a client may take (`connection`).

use std::collections::VecDeque;
use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use super::reply::Reply;
use super::running::Answer;
use super::session::Session;
use annulus_edge::answer_bytes::AnswerRoom;

/// Bytes of answers that a client has not taken yet from which it gets no further ones.
pub(super) const UNTAKEN_BYTES: usize = 64 << 10;

/// A connection's output buffer.
#[derive(Default)]
pub(super) struct Output {
    /// Bytes of answers that are still to be sent.
    bytes: BytesMut,
    /// Bytes of a large answer that has reserved no memory. It repeats its command, so it counts as a request.
    repeated: usize,
    /// Rest of the text of the message that `bytes` ends with. While there is one, the buffer is full.
    text: Option<Bytes>,
    /// Whether some of the sent bytes may still be in a buffer of the stream.
    is_unflushed: bool,
    /// Total bytes sent so far.
    sent: usize,
    /// Memory reserved for answers that are being sent, each with the value of `sent` at which it is released.
    rooms: VecDeque<(usize, Vec<AnswerRoom>)>,
}

impl Output {
    /// Whether the client must take some bytes before more are written.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= UNTAKEN_BYTES
    }

    /// Whether all bytes so far are sent and flushed.
    pub(super) fn is_all_taken(&self) -> bool {
        self.bytes.is_empty() && !self.is_unflushed
    }

    /// Returns the bytes that count as a request, because they repeat one.
    pub(super) fn repeated(&self) -> usize {
        self.repeated
    }

    /// Writes an answer, and keeps its memory reserved. The buffer must not be full.
    pub(super) fn write_answer(&mut self, answer: Answer, session: &mut Session) {
        let reserved: usize = answer.rooms.iter().map(AnswerRoom::bytes).sum();
        let covered = self.bytes.len() + reserved;
        session.write(&answer.reply, &mut self.bytes);
        let beyond = self.bytes.len().saturating_sub(covered);
        // The memory of `GET`s that were read together is with the last of their answers.
        if beyond > UNTAKEN_BYTES && !matches!(answer.reply, Reply::Bytes(_)) {
            self.repeated = self.repeated.max(beyond);
        }
        if !answer.rooms.is_empty() {
            let end = self.sent + self.bytes.len();
            self.rooms.push_back((end, answer.rooms));
        }
    }

    /// Writes a channel's message. The buffer must not be full.
    pub(super) fn write_message(&mut self, message: &Reply, session: &Session) {
        self.text = session.pass_on(message, &mut self.bytes);
        self.write_text();
    }

    /// Writes a message's text as far as the client takes it. Copies of all of it would take memory for each listener.
    fn write_text(&mut self) {
        let Some(mut text) = self.text.take() else {
            return;
        };
        let free = UNTAKEN_BYTES.saturating_sub(self.bytes.len());
        let part = text.split_to(free.min(text.len()));
        self.bytes.extend_from_slice(&part);
        if text.is_empty() {
            self.bytes.extend_from_slice(b"\r\n");
        } else {
            self.text = Some(text);
        }
    }

    /// Sends the next bytes, or flushes the stream if none are left. May be cancelled without losing data.
    pub(super) async fn send(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let sent = if self.bytes.is_empty() {
            // Encryption buffers data, so it must be flushed.
            writer.flush().await?;
            0
        } else {
            match writer.write_buf(&mut self.bytes).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => sent,
            }
        };
        self.is_unflushed = sent > 0;
        self.sent += sent;
        self.release();
        self.write_text();
        Ok(())
    }

    /// Releases the memory of what was sent.
    fn release(&mut self) {
        while self.rooms.front().is_some_and(|(end, _)| *end <= self.sent) {
            self.rooms.pop_front();
        }
        if self.bytes.is_empty() {
            self.repeated = 0;
        }
        // `capacity` would leave out the bytes that were taken from the buffer.
        if self.bytes.is_empty() && self.bytes.try_reclaim(UNTAKEN_BYTES + 1) {
            self.bytes = BytesMut::new();
        }
    }
}
