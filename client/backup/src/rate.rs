//! Rate limit in bytes per second, shared by everything that a command does concurrently.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::clock;

/// Number of pieces in which the bytes of one second are transferred, within these sizes in bytes.
const PIECES_A_SECOND: u64 = 200;
const SMALLEST_PIECE: u64 = 16 << 10;
const LARGEST_PIECE: u64 = 1 << 20;

/// A rate limiter.
#[derive(Debug)]
pub struct Rate {
    /// Allowed bytes per second; `None`: no limit.
    per_second: Option<u64>,
    /// Time until which the bytes transferred so far use up the limit.
    paid_until: Mutex<Instant>,
}

impl Rate {
    /// Creates a limit of `per_second` bytes a second, which must be more than 0; `None`: no limit.
    pub fn new(per_second: Option<u64>) -> Self {
        Self {
            per_second,
            paid_until: Mutex::new(clock::now()),
        }
    }

    /// Returns how many bytes to transfer at a time: so few that the rate also holds over a small part of a second.
    pub(crate) fn piece_bytes(&self) -> u64 {
        let piece = self.per_second.map(|rate| rate / PIECES_A_SECOND);
        piece.map_or(LARGEST_PIECE, |it| it.clamp(SMALLEST_PIECE, LARGEST_PIECE))
    }

    /// Accounts for transferred bytes, and waits until more may follow.
    pub(crate) async fn spend(&self, bytes: usize) {
        let Some(rate) = self.per_second else {
            return;
        };
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let until = {
            let mut paid_until = self.paid_until.lock();
            *paid_until = (*paid_until).max(clock::now()) + cost;
            *paid_until
        };
        sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_more_passes_than_the_rate_lets() {
        let (rate, began) = (Rate::new(Some(1000)), clock::now());
        futures::join!(rate.spend(500), rate.spend(1000));
        rate.spend(500).await;
        assert_eq!(began.elapsed().as_secs(), 2);
        Rate::new(None).spend(usize::MAX).await;
        assert_eq!(began.elapsed().as_secs(), 2);
    }
}
