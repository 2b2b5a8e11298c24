//! The only place of this library that reads the clock or draws random numbers.

use tokio::time::Instant;

/// Returns the current time of the runtime's clock (which a test may pause).
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns a random number that is not 0.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where randomness enters this library"
)]
pub(crate) fn random_id() -> u64 {
    use rand::RngExt;
    rand::rng().random_range(1..=u64::MAX)
}

/// Returns a random number in [0, 1).
#[expect(
    clippy::disallowed_methods,
    reason = "the place where randomness enters this library"
)]
pub(crate) fn random_unit() -> f64 {
    use rand::RngExt;
    rand::rng().random()
}
