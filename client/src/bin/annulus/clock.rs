//! The only place of this command that reads the clock or draws random numbers.

use std::time::{SystemTime, UNIX_EPOCH};

use rand::Rng;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

/// Returns the current time of the runtime's clock.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the current time of the wall clock.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where time enters this command"
)]
pub(crate) fn wall() -> SystemTime {
    SystemTime::now()
}

/// Returns the current time of the wall clock, in milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    let since = wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a random number generator with a random seed.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where randomness enters this command"
)]
pub(crate) fn random() -> StdRng {
    StdRng::seed_from_u64(rand::rng().next_u64())
}

/// Returns random bytes that are safe to use as a secret.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where randomness enters this command"
)]
pub(crate) fn random_secret() -> [u8; 32] {
    let mut bytes = [0; 32];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}
