//! A queue from many async callers to a few threads. It is bounded in items and in bytes, and callers never wait to
//! put an item in.
//!
//! Invariant: the content never exceeds either bound, except for a single item that is larger than the byte bound,
//! which may enter an empty queue.
//!
//! An item wakes the thread that began to wait last. So a pool uses only as many threads as its load needs, and those
//! find their stacks and their memory in the processor's caches.

use std::collections::VecDeque;
use std::thread::{self, Thread};

use parking_lot::{Mutex, MutexGuard};

/// Limits of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimit {
    /// Most items.
    pub items: usize,
    /// Most bytes, as given with each item.
    pub bytes: usize,
}

/// The reason why an item was not taken. It contains the item.
#[derive(Debug, PartialEq, Eq)]
pub enum NotQueued<T> {
    /// The queue is full. The caller should try again later.
    Full(T),
    /// The queue is closed for good.
    Closed(T),
}

/// A queue that is bounded in items and in bytes.
#[derive(Debug)]
pub struct BoundedQueue<T> {
    limit: QueueLimit,
    state: Mutex<State<T>>,
    #[cfg(feature = "simulation")]
    arrived: tokio::sync::Notify,
}

#[derive(Debug)]
struct State<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
    closed: bool,
    /// Threads that wait for an item, in the order in which they began.
    idle: Vec<Thread>,
}

impl<T> State<T> {
    fn pop(&mut self) -> Option<T> {
        let (item, bytes) = self.items.pop_front()?;
        self.bytes -= bytes;
        Some(item)
    }
}

impl<T> BoundedQueue<T> {
    /// Creates an empty queue.
    pub fn new(limit: QueueLimit) -> Self {
        let state = State {
            items: VecDeque::new(),
            bytes: 0,
            closed: false,
            idle: Vec::new(),
        };
        Self {
            limit,
            state: Mutex::new(state),
            #[cfg(feature = "simulation")]
            arrived: tokio::sync::Notify::new(),
        }
    }

    /// Adds an item at the end, if there is room. Never blocks for long.
    pub fn try_push(&self, item: T, bytes: usize) -> Result<(), NotQueued<T>> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(NotQueued::Closed(item));
        }
        let no_room = state.bytes.saturating_add(bytes) > self.limit.bytes;
        if state.items.len() >= self.limit.items || (no_room && !state.items.is_empty()) {
            return Err(NotQueued::Full(item));
        }
        state.items.push_back((item, bytes));
        state.bytes += bytes;
        let latest = state.idle.pop();
        drop(state);
        latest.iter().for_each(Thread::unpark);
        #[cfg(feature = "simulation")]
        self.arrived.notify_one();
        Ok(())
    }

    /// Returns whether at least half of either limit is used.
    pub fn is_half_full(&self) -> bool {
        let state = self.state.lock();
        state.items.len() * 2 >= self.limit.items || state.bytes >= self.limit.bytes / 2
    }

    /// Takes the first item, and waits for one if necessary. `None`: the queue is closed and empty.
    pub fn pop(&self) -> Option<T> {
        let mut state = self.state.lock();
        loop {
            if let Some(item) = state.pop() {
                return Some(item);
            }
            if state.closed {
                return None;
            }
            let this = thread::current();
            let id = this.id();
            state.idle.push(this);
            MutexGuard::unlocked(&mut state, thread::park);
            // A thread can also wake without a call, and is then still listed.
            state.idle.retain(|idle| idle.id() != id);
        }
    }

    /// Takes the first item like [`Self::pop`], for the only task that reads this queue when there are no threads.
    #[cfg(feature = "simulation")]
    pub async fn pop_in_task(&self) -> Option<T> {
        loop {
            let arrived = self.arrived.notified();
            {
                let mut state = self.state.lock();
                if let Some(item) = state.pop() {
                    return Some(item);
                }
                if state.closed {
                    return None;
                }
            }
            arrived.await;
        }
    }

    /// Takes items from the front without waiting, while `more` returns true for the next one.
    pub fn pop_while(&self, mut more: impl FnMut(&T) -> bool, mut take: impl FnMut(T)) {
        let mut state = self.state.lock();
        while state.items.front().is_some_and(|(item, _)| more(item)) {
            if let Some(item) = state.pop() {
                take(item);
            }
        }
    }

    /// Closes the queue for new items. Those inside can still be taken.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.idle.iter().for_each(Thread::unpark);
        drop(state);
        #[cfg(feature = "simulation")]
        self.arrived.notify_one();
    }

    /// Returns the number of items inside.
    pub fn len(&self) -> usize {
        self.state.lock().items.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const LIMIT: QueueLimit = QueueLimit {
        items: 3,
        bytes: 100,
    };

    #[test]
    fn both_bounds_hold() {
        let queue = BoundedQueue::new(LIMIT);
        queue.try_push(1, 60).unwrap();
        assert_eq!(queue.try_push(2, 41), Err(NotQueued::Full(2)));
        queue.try_push(3, 0).unwrap();
        queue.try_push(4, 40).unwrap();
        assert_eq!(queue.try_push(5, 0), Err(NotQueued::Full(5)));
        assert_eq!(queue.pop(), Some(1));
        queue.try_push(6, 60).unwrap();
    }

    #[test]
    fn an_item_over_the_byte_bound_passes_alone() {
        let queue = BoundedQueue::new(LIMIT);
        queue.try_push(1, 1000).unwrap();
        assert_eq!(queue.try_push(2, 1), Err(NotQueued::Full(2)));
    }

    #[test]
    fn what_was_taken_before_the_close_is_still_given_out() {
        let queue = Arc::new(BoundedQueue::new(LIMIT));
        #[expect(clippy::disallowed_methods, reason = "the queue is for threads")]
        let taker = thread::spawn({
            let queue = queue.clone();
            move || std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>()
        });
        queue.try_push(1, 0).unwrap();
        queue.try_push(2, 0).unwrap();
        queue.close();
        assert_eq!(queue.try_push(3, 0), Err(NotQueued::Closed(3)));
        assert_eq!(taker.join().unwrap(), [1, 2]);
    }

    #[test]
    fn an_item_wakes_the_thread_that_began_to_wait_last() {
        let queue = Arc::new(BoundedQueue::new(LIMIT));
        let takers = [1, 2, 3].map(|waiting| {
            let shared = queue.clone();
            #[expect(clippy::disallowed_methods, reason = "the queue is for threads")]
            let taker = thread::spawn(move || shared.pop());
            while queue.state.lock().idle.len() < waiting {
                thread::yield_now();
            }
            taker
        });
        queue.try_push("item", 0).unwrap();
        while !queue.is_empty() {
            thread::yield_now();
        }
        queue.close();
        let taken = takers.map(|taker| taker.join().unwrap());
        assert_eq!(taken, [None, None, Some("item")]);
    }

    #[test]
    fn a_run_is_taken_in_order_up_to_the_first_refused() {
        let queue = BoundedQueue::new(LIMIT);
        (1..=3).for_each(|item| queue.try_push(item, 1).unwrap());
        let mut taken = Vec::new();
        queue.pop_while(|item| *item < 3, |item| taken.push(item));
        assert_eq!(taken, [1, 2]);
        assert_eq!(queue.len(), 1);
    }
}
