//! Effect of the nodes' clocks on the measured age of messages.
//!
//! The simulation knows how long a message was on its way. A real node calculates it from its own clock and the
//! sender's, which may run at different rates (`server/frame_age.rs`). This module uses the same calculation to
//! find out how much older a message seems to the receiver.

use std::time::Duration;

use annulus_replica::clock::milliseconds;
use tokio::time::Instant;

use crate::server::frame_age::FrameAges;
use crate::simulation::sim_clock::SimClock;

/// A connection over which one node sends requests to another.
pub(super) struct Session {
    began: Instant,
    /// Clocks of sender and receiver at the beginning of the connection.
    showed: (Duration, Duration),
    ages: FrameAges,
}

impl Session {
    pub(super) fn begin(writer: &SimClock, reader: &SimClock) -> Self {
        let began = Instant::now();
        Self {
            began,
            showed: (writer.shown(), reader.shown()),
            ages: FrameAges::new(began),
        }
    }

    /// Returns how much older a message that is sent now seems to its receiver.
    pub(super) fn seems_older(&mut self, writer: &SimClock, reader: &SimClock) -> Duration {
        let written = writer.shown().saturating_sub(self.showed.0);
        let read = reader.shown().saturating_sub(self.showed.1);
        self.ages.age(milliseconds(written), self.began + read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::timeline::Timeline;

    #[test]
    fn what_a_slow_clock_sends_seems_a_little_older_and_never_much() {
        let time = Timeline::driven();
        let (writer, reader) = (SimClock::new(time.clone()), SimClock::new(time.clone()));
        writer.set_rate_ppm(-10_000);
        let mut session = Session::begin(&writer, &reader);
        let mut most = Duration::ZERO;
        for second in 1..=300 {
            time.set(Duration::from_secs(second));
            most = most.max(session.seems_older(&writer, &reader));
        }
        assert!((100..=250).contains(&most.as_millis()), "{most:?}");
    }
}
