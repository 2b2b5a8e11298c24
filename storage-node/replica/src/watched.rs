//! A value whose changes can be awaited.
//!
//! Like `tokio::sync::watch`, which wakes waiting tasks in a random order; here they are woken in the order in which
//! they came, so that a simulation can be repeated.

use std::pin::pin;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A value whose changes can be awaited.
#[derive(Debug)]
pub struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Copy> Watched<T> {
    pub fn new(value: T) -> Self {
        Self {
            value: Mutex::new(value),
            changed: Notify::new(),
        }
    }

    /// Returns the current value.
    pub fn get(&self) -> T {
        *self.value.lock()
    }

    /// Sets the value and wakes all waiting tasks.
    pub fn set(&self, value: T) {
        self.change(|_| value);
    }

    /// Raises the value to at least this one, and wakes all waiting tasks.
    pub fn raise(&self, value: T)
    where
        T: Ord,
    {
        self.change(|held| held.max(value));
    }

    /// Changes the value and wakes all waiting tasks.
    pub fn change(&self, change: impl FnOnce(T) -> T) {
        let mut held = self.value.lock();
        *held = change(*held);
        drop(held);
        self.changed.notify_waiters();
    }

    /// Waits until the value meets the condition, and returns it. Values in between may be missed.
    pub async fn wait_for(&self, wanted: impl Fn(T) -> bool) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            // After this, no change is missed.
            changed.as_mut().enable();
            let value = self.get();
            if wanted(value) {
                return value;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn who_waits_is_woken_in_the_order_of_coming() {
        let watched = Arc::new(Watched::new(0));
        let woken = Arc::new(Mutex::new(Vec::new()));
        let waiters: Vec<_> = (0..20)
            .map(|number| {
                let (watched, woken) = (watched.clone(), woken.clone());
                tokio::spawn(async move {
                    let value = watched.wait_for(|value| value > 1).await;
                    woken.lock().push((number, value));
                })
            })
            .collect();
        tokio::task::yield_now().await;
        watched.set(1);
        tokio::task::yield_now().await;
        assert!(woken.lock().is_empty());
        watched.set(2);
        for waiter in waiters {
            waiter.await.unwrap();
        }
        let expected: Vec<_> = (0..20).map(|number| (number, 2)).collect();
        assert_eq!(*woken.lock(), expected);
        assert_eq!(watched.wait_for(|value| value == 2).await, 2);
    }
}
