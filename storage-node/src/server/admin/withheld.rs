//! The readiness that a node withholds while it is cut off from all others.
//!
//! A node can't tell whether it is cut off or the last one alive, so the operator tells it. That counts only for a
//! time, and only while the node has no connection. So no node needs the operator to become ready again.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The moment until which other nodes can take this one's clients.
#[derive(Debug, Default)]
pub(crate) struct Withheld(Mutex<Option<Instant>>);

impl Withheld {
    /// Notes for how long other nodes can take the clients, in place of what was noted before.
    pub(super) fn set(&self, time: Duration, now: Instant) {
        *self.0.lock() = now.checked_add(time);
    }

    /// Returns whether clients should use another node now.
    ///
    /// `connected` says of each other member whether this node is connected to it.
    pub(super) fn applies(&self, connected: impl IntoIterator<Item = bool>, now: Instant) -> bool {
        let is_in_force = self.0.lock().is_some_and(|until| now < until);
        // A node without other members is not cut off.
        is_in_force && connected.into_iter().max() == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;

    #[test]
    fn readiness_is_withheld_only_for_a_time_and_without_any_connection() {
        let (withheld, now) = (Withheld::default(), SystemClock.now());
        let time = Duration::from_secs(120);
        assert!(!withheld.applies([false, false], now));
        withheld.set(time, now);
        assert!(withheld.applies([false, false], now + time / 2));
        assert!(!withheld.applies([false, false], now + time));
        assert!(!withheld.applies([false, true], now));
        assert!(!withheld.applies([false; 0], now));
        withheld.set(Duration::ZERO, now);
        assert!(!withheld.applies([false, false], now));
    }
}
