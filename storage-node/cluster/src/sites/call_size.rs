//! Chooses how many bytes of states a call to another site carries. Pure.
//!
//! All links of all nodes share one line, and states that take too long on it are sent in vain. With calls of one size,
//! a backlog could keep a narrow line full of calls of which none arrives in time.

use std::time::Duration;

use crate::site_notes::STATE_LIFETIME;

/// Most bytes of states in one call, unless a single state is larger.
pub(super) const MOST_BYTES: usize = 1 << 20;

/// Bytes of states that a call may always carry.
pub(super) const LEAST_BYTES: usize = 16 << 10;

/// Number of bytes from which a call takes no further state.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallSize(usize);

impl CallSize {
    pub(super) const FULL: Self = Self(MOST_BYTES);

    pub(super) fn bytes(self) -> usize {
        self.0
    }

    /// Shrinks to a quarter of a call that was late, or has failed. A small one says nothing about the line.
    pub(super) fn failed(&mut self, sent_bytes: usize) {
        if sent_bytes > LEAST_BYTES {
            self.0 = (sent_bytes.min(self.0) / 4).max(LEAST_BYTES);
        }
    }

    /// Doubles after a call that was at least half full, if one of twice its size would still have had time to spare.
    pub(super) fn arrived(&mut self, sent_bytes: usize, took: Duration) {
        if sent_bytes >= self.0 / 2 && took < STATE_LIFETIME / 8 {
            self.0 = (2 * self.0).min(MOST_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 50 full calls are late on a line of this many bytes a second, and the last size.
    fn late_calls(mut size: CallSize, rate: u32) -> (usize, CallSize) {
        let mut late = 0;
        for _ in 0..50 {
            let took = Duration::from_secs(size.bytes() as u64) / rate;
            if took > STATE_LIFETIME {
                late += 1;
                size.failed(size.bytes());
            } else {
                size.arrived(size.bytes(), took);
            }
        }
        (late, size)
    }

    #[test]
    fn calls_shrink_until_they_are_in_time_and_grow_when_the_line_has_room_again() {
        let (late, narrow) = late_calls(CallSize::FULL, 10_000);
        assert_eq!((late, narrow.bytes()), (2, 64 << 10));
        let (late, wide) = late_calls(narrow, 10_000_000);
        assert_eq!((late, wide.bytes()), (0, MOST_BYTES));
    }

    #[test]
    fn a_small_call_changes_nothing() {
        let mut size = CallSize(MOST_BYTES / 4);
        size.failed(100);
        size.arrived(100, Duration::ZERO);
        assert_eq!(size.bytes(), MOST_BYTES / 4);
    }
}
