//! Holds the messages of pub/sub that wait for one client, until it can take them.
//!
//! As with Redis, a client that is too slow for what it listens to is disconnected.
//!
//! Limits: [`MOST_WAITING`] for each connection, [`MOST_OF_ALL`] for all together.
//!
//! Leaves to others: who listens to what (`channels`), and sending the messages (`connection`).

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annulus_cluster::coordinator::Said;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::reply::Reply;

/// Approximate limit on the bytes that wait for one client. A client without waiting messages gets the next one,
/// however large it is.
pub(super) const MOST_WAITING: usize = 8 << 20;

/// Approximate limit on the bytes of all subscriptions and waiting messages at a node.
pub(super) const MOST_OF_ALL: usize = 256 << 20;

/// Bytes that a message takes in addition to its text.
const MESSAGE_BYTES: usize = 256;

/// Number of messages for which an empty inbox keeps memory.
const KEPT_MESSAGES: usize = 256;

/// Messages that wait for one client.
#[derive(Debug)]
pub(super) struct Inbox {
    waiting: Mutex<Waiting>,
    came: Notify,
    /// Counter of the bytes held for all listeners.
    held: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct Waiting {
    messages: VecDeque<(Reply, usize)>,
    bytes: usize,
    is_over: bool,
}

impl Inbox {
    pub(super) fn new(held: &Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            came: Notify::new(),
            held: held.clone(),
        })
    }

    pub(super) fn put(&self, message: Reply, said: &Said) {
        let bytes = MESSAGE_BYTES + said.channel.len() + said.message.len();
        let mut waiting = self.waiting.lock();
        if waiting.is_over {
            return;
        }
        let of_all = self.held.load(Ordering::Relaxed);
        let is_full = waiting.bytes + bytes > MOST_WAITING || of_all + bytes > MOST_OF_ALL;
        if is_full && waiting.bytes > 0 {
            drop(waiting);
            return self.end();
        }
        self.held.fetch_add(bytes, Ordering::Relaxed);
        waiting.bytes += bytes;
        waiting.messages.push_back((message, bytes));
        drop(waiting);
        self.came.notify_one();
    }

    /// Drops the waiting messages, and has the client disconnected.
    pub(super) fn end(&self) {
        let over = Waiting {
            is_over: true,
            ..Waiting::default()
        };
        let dropped = mem::replace(&mut *self.waiting.lock(), over);
        self.held.fetch_sub(dropped.bytes, Ordering::Relaxed);
        self.came.notify_one();
    }

    pub(super) fn take(&self) -> Option<Result<Reply, TooSlow>> {
        let mut waiting = self.waiting.lock();
        if waiting.is_over {
            return Some(Err(TooSlow));
        }
        let (message, bytes) = waiting.messages.pop_front()?;
        if waiting.messages.is_empty() {
            waiting.messages.shrink_to(KEPT_MESSAGES);
        }
        waiting.bytes -= bytes;
        self.held.fetch_sub(bytes, Ordering::Relaxed);
        Some(Ok(message))
    }

    /// Waits for the next message. May be cancelled without losing one.
    pub(super) async fn next(&self) -> Result<Reply, TooSlow> {
        loop {
            if let Some(message) = self.take() {
                return message;
            }
            self.came.notified().await;
        }
    }

    /// Waits like [`Self::next`] if the client can take a message, and otherwise until it is too slow.
    pub(super) async fn next_if(&self, can_take: bool) -> Result<Reply, TooSlow> {
        while !can_take && !self.waiting.lock().is_over {
            self.came.notified().await;
        }
        self.next().await
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let waiting = self.waiting.get_mut().bytes;
        self.held.fetch_sub(waiting, Ordering::Relaxed);
    }
}

/// Error: more messages arrived than the client has taken, or one of its patterns took too long to compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TooSlow;

#[cfg(test)]
mod tests {
    use annulus_proto::model::KeyspaceName;

    use super::*;

    #[test]
    fn an_inbox_does_not_keep_the_memory_of_its_longest_queue() {
        let inbox = Inbox::new(&Arc::default());
        let said = Said {
            keyspace: KeyspaceName::types(),
            channel: "news".into(),
            message: "a".into(),
        };
        for _ in 0..10_000 {
            inbox.put(Reply::word("a"), &said);
        }
        for _ in 0..10_000 {
            assert_eq!(inbox.take(), Some(Ok(Reply::word("a"))));
        }
        assert!(inbox.waiting.lock().messages.capacity() < 1000);
    }
}
