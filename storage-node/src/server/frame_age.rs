//! Computes how long a frame was delayed on its way, without I/O.
//!
//! A request contains its remaining time, not its deadline, because two nodes' clocks may differ. But a frame may stay
//! in a socket's buffer while its reader is paused. A write that is carried out after that, when its caller has long
//! given up on it, could win over later ones. So each frame contains the time when it was written, on its writer's
//! clock, counted from the start of the session. The fastest of the recent frames shows the offset between the two
//! clocks; the extra time that another frame took is its age.
//!
//! Only recent frames are compared, because the two clocks may drift apart: the clock of a virtual machine stops while
//! it is paused, and each clock has its own error. After a jump between them, all frames seem to be delayed, for
//! [`REMEMBERED_MS`] to twice that.
//!
//! An age may be too low by the time that the fastest recent frame took. So a delay that all frames have, as on a line
//! that stays full, does not count. An age is too high only after such a jump.

use std::time::Duration;

use tokio::time::Instant;

/// Length of the window in which the fastest frame is looked for, in milliseconds of the writer's time. A connection
/// whose reader is paused ends after 5 seconds, so frames that are late for this reason arrive within one window.
const REMEMBERED_MS: u64 = 10_000;

/// Tracks the delay of the frames of one session.
#[derive(Debug)]
pub(crate) struct FrameAges {
    began: Instant,
    /// Length of a window, in milliseconds.
    remembered_ms: u64,
    /// The current window and its fastest frame.
    present: Option<Look>,
    /// Delay of the fastest frame in the previous window, however long ago that was.
    before: Option<i128>,
}

/// A window of [`REMEMBERED_MS`], with its fastest frame.
#[derive(Debug, Clone, Copy)]
struct Look {
    /// When the window's first frame was written, in the writer's time.
    since_ms: u64,
    /// Smallest difference between the time of reading and the time of writing, in milliseconds; it includes the offset
    /// of the two clocks.
    quickest: i128,
}

impl FrameAges {
    /// Creates the tracker for a session that starts now, at its reader.
    pub(crate) fn new(now: Instant) -> Self {
        Self::remembering(REMEMBERED_MS, now)
    }

    /// Creates a tracker with longer windows, for a session whose frames may wait for longer.
    pub(crate) fn remembering(remembered_ms: u64, now: Instant) -> Self {
        Self {
            began: now,
            remembered_ms,
            present: None,
            before: None,
        }
    }

    /// Returns the delay of a frame that is read now and was written at `written_ms`, in its writer's time.
    pub(crate) fn age(&mut self, written_ms: u64, now: Instant) -> Duration {
        let read_ms = now.saturating_duration_since(self.began).as_millis();
        let took = i128::try_from(read_ms).unwrap_or(i128::MAX) - i128::from(written_ms);
        let window_ms = self.remembered_ms;
        let is_over = |look: &Look| written_ms.saturating_sub(look.since_ms) >= window_ms;
        if let Some(ended) = self.present.take_if(|look| is_over(look)) {
            self.before = Some(ended.quickest);
        }
        let present = self.present.get_or_insert(Look {
            since_ms: written_ms,
            quickest: took,
        });
        present.quickest = present.quickest.min(took);
        let quickest = self
            .before
            .map_or(present.quickest, |before| before.min(present.quickest));
        Duration::from_millis(u64::try_from(took - quickest).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_frame_is_as_old_as_it_took_longer_than_the_quickest() {
        let began = Instant::now();
        let mut ages = FrameAges::new(began);
        assert_eq!(
            ages.age(700, began),
            Duration::ZERO,
            "the first is no guide"
        );
        assert_eq!(ages.age(800, began + 90 * MS), Duration::ZERO, "quicker");
        assert_eq!(ages.age(900, began + 190 * MS), Duration::ZERO);
        assert_eq!(ages.age(1000, began + 3290 * MS), 3000 * MS);
        assert_eq!(ages.age(4100, began + 3390 * MS), Duration::ZERO);
    }

    /// The writer's clock was stopped while it was paused, and afterwards its frames are as fast as before.
    #[test]
    fn a_writer_that_was_paused_is_not_late_for_ever() {
        let began = Instant::now();
        let mut ages = FrameAges::new(began);
        let pause = 3_000;
        ages.age(0, began);
        let after = |ages: &mut FrameAges, written_ms: u32| {
            ages.age(written_ms.into(), began + (written_ms + pause) * MS)
        };
        assert_eq!(after(&mut ages, 1_000), 3_000 * MS);
        let late = (2..120).filter(|second| after(&mut ages, second * 1_000) > Duration::ZERO);
        assert_eq!(late.last(), Some(19), "for two looks at most");
    }

    #[test]
    fn what_waited_for_a_reader_that_stood_still_is_late_after_any_silence() {
        let began = Instant::now();
        let mut ages = FrameAges::new(began);
        for minute in [0_u32, 1, 2, 30] {
            let written_ms = 60_000 * minute;
            assert_eq!(
                ages.age(written_ms.into(), began + written_ms * MS),
                Duration::ZERO
            );
            // All of this is read at once.
            let read = began + (written_ms + 5_000) * MS;
            for waited in [5_000, 2_500, 100] {
                let written_ms = u64::from(written_ms + 5_000 - waited);
                assert_eq!(ages.age(written_ms, read), waited * MS);
            }
        }
        let silent_for = 10_000_000;
        assert_eq!(
            ages.age(silent_for.into(), began + (silent_for + 4_000) * MS),
            4_000 * MS
        );
    }

    #[test]
    fn absurd_times_are_taken() {
        let began = Instant::now();
        let mut ages = FrameAges::new(began);
        assert_eq!(ages.age(u64::MAX, began), Duration::ZERO);
        assert_eq!(ages.age(0, began), Duration::from_millis(u64::MAX));
    }
}
