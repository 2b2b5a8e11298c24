//! Rate limits that delay their caller.

use std::sync::Arc;

use annulus_replica::clock::Clock;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{BackgroundClass, Overload, RateLimiter};

/// A rate limit on bytes that delays its caller.
pub trait Throttle: Sync {
    /// Counts bytes that were transferred, or are about to be. Returns once the rate permits them.
    fn spend(&self, bytes: usize) -> impl Future<Output = ()> + Send;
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
    async fn spend(&self, bytes: usize) {
        let (share, now) = (self.overload.share(self.class), self.clock.now());
        let owed = {
            let mut limiter = self.limiter.lock();
            limiter.spend(bytes as u64, share, now);
            limiter.owed(now)
        };
        if !owed.is_zero() {
            sleep(owed).await; // paced: the rate of background work
        }
    }
}
