//! Rate limits that delay their caller.

use std::sync::Arc;

use annulus_replica::clock::Clock;
use parking_lot::Mutex;

use super::{BackgroundClass, Overload, RateLimiter};

/// Size of a page at nearly the whole share, in bytes.
const WHOLE_PAGE_BYTES: f64 = (1 << 20) as f64;

/// Size of a page at the smallest shares, in bytes. Each page costs a round trip and an fsync of its own.
const SMALLEST_PAGE_BYTES: u64 = 128 << 10;

/// A rate limit on bytes that delays its caller.
pub trait Throttle: Sync {
    /// Counts bytes that were transferred, or are about to be. Returns once the rate permits them.
    fn spend(&self, bytes: usize) -> impl Future<Output = ()> + Send;

    /// Returns the share of its rate that the work may use now; below 1, it gives way to clients.
    fn share(&self) -> f64 {
        1.0
    }

    /// Returns the size limit for the next page in bytes, `most` at most.
    ///
    /// A request that meets a page waits for all of it, on the connection and in the log. Longer pauses between the pages
    /// make that rarer, but no shorter. So pages shrink with the share.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a share is between 0 and 1"
    )]
    fn page_bytes(&self, most: u64) -> u64 {
        let share = self.share();
        if share >= 1.0 {
            return most;
        }
        most.min(SMALLEST_PAGE_BYTES.max((WHOLE_PAGE_BYTES * share) as u64))
    }
}

/// Paces one kind of background work: to its rate, less what clients' requests need.
#[derive(Debug)]
pub struct Pacer {
    pub(crate) class: BackgroundClass,
    pub(crate) limiter: Mutex<RateLimiter>,
    pub(crate) overload: Overload,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Throttle for Pacer {
    fn share(&self) -> f64 {
        self.overload.share(self.class)
    }

    async fn spend(&self, bytes: usize) {
        let (share, now) = (self.share(), self.clock.now());
        let owed = {
            let mut limiter = self.limiter.lock();
            limiter.spend(bytes as u64, share, now);
            limiter.owed(now)
        };
        if !owed.is_zero() {
            self.overload.pause(self.class, owed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Share(f64);

    impl Throttle for Share {
        async fn spend(&self, _: usize) {}

        fn share(&self) -> f64 {
            self.0
        }
    }

    #[test]
    fn pages_shrink_with_the_share_and_never_grow() {
        let pages = [1.0, 0.5, 0.05].map(|share| Share(share).page_bytes(4 << 20));
        assert_eq!(pages, [4 << 20, 512 << 10, 128 << 10]);
        assert_eq!(Share(0.5).page_bytes(512 << 10), 512 << 10, "at both ends");
        assert_eq!([0, 300].map(|most| Share(0.05).page_bytes(most)), [0, 300]);
    }
}
