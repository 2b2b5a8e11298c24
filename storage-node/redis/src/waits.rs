//! Timeouts of a Redis connection, depending on what it waits for. No I/O.

use std::time::Duration;

use tokio::time::Instant;

use annulus_cluster::overload::GRACE;
use annulus_edge::Limits;

/// Shortest idle timeout. Clients keep connections in pools, and few expect them to be closed; Redis never does by
/// default, but here there is a limit.
const IDLE: Duration = Duration::from_secs(3_600);

/// Idle timeout of a client that listens to channels, which has nothing to send. It exists because some clients
/// disappear silently, which is not noticed while no message is sent to them.
const LISTENING: Duration = Duration::from_hours(24);

/// What a connection waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The client's next command.
    Command,
    /// The rest of a command.
    Rest,
    /// The client to take its answers.
    Taking,
    /// The node to finish a command.
    Node,
    /// A message from a channel that the client listens to.
    Message,
}

/// What a connection waits for, since when, and the timeouts.
#[derive(Debug)]
pub(super) struct Waits {
    wait: Wait,
    since: Instant,
    rest: Duration,
    taking: Duration,
    idle: Duration,
}

impl Waits {
    /// Returns how long a connection may be idle.
    pub(super) fn idle(limits: &Limits) -> Duration {
        limits.idle_timeout.max(IDLE)
    }

    pub(super) fn new(limits: &Limits, now: Instant) -> Self {
        Self {
            wait: Wait::Command,
            since: now,
            rest: limits.body_read_timeout,
            taking: limits.answer_timeout,
            idle: Self::idle(limits),
        }
    }

    /// Records what the connection waits for now. `is_new` restarts the time, because the client has done something.
    pub(super) fn go_on(&mut self, wait: Wait, is_new: bool, now: Instant) {
        if is_new || wait != self.wait {
            (self.wait, self.since) = (wait, now);
        }
    }

    /// Returns the time by which the client must act while memory is short; `None` if the connection holds none for it.
    pub(super) fn hurried_deadline(&self) -> Option<Instant> {
        matches!(self.wait, Wait::Rest | Wait::Taking).then_some(self.since + GRACE)
    }

    /// Returns the time by which the client must act; `None` while the node is working.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let wait = match self.wait {
            Wait::Command => self.idle,
            Wait::Rest => self.rest,
            Wait::Taking => self.taking,
            Wait::Message => LISTENING,
            Wait::Node => return None,
        };
        Some(self.since + wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_its_time_for_each_thing_that_it_does() {
        let limits = Limits::default();
        let begun = Instant::now();
        let later = |seconds| begun + Duration::from_secs(seconds);
        let mut waits = Waits::new(&limits, begun);
        assert_eq!(waits.deadline(), Some(begun + IDLE));
        waits.go_on(Wait::Rest, false, later(1));
        waits.go_on(Wait::Rest, false, later(5));
        assert_eq!(waits.deadline(), Some(later(1) + limits.body_read_timeout));
        waits.go_on(Wait::Rest, true, later(5));
        assert_eq!(waits.deadline(), Some(later(5) + limits.body_read_timeout));
        waits.go_on(Wait::Node, false, later(6));
        assert_eq!(waits.deadline(), None);
        waits.go_on(Wait::Taking, false, later(7));
        assert_eq!(waits.deadline(), Some(later(7) + limits.answer_timeout));
        waits.go_on(Wait::Message, false, later(8));
        assert_eq!(waits.deadline(), Some(later(8) + LISTENING));
    }
}
