//! The only place of this crate that reads the clock or draws random numbers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::RngExt as _;
use tokio::time::Instant;

/// Last time that has a year of four digits, in milliseconds since 1970.
pub(crate) const LAST_DATE_MS: u64 = 253_402_300_799_000;

/// Returns the current time of the runtime's clock.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the current time of the wall clock, in milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where time enters this crate"
)]
pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Returns random bytes that are safe to use as a secret.
#[expect(
    clippy::disallowed_methods,
    reason = "the place where randomness enters this crate"
)]
pub(crate) fn random<const BYTES: usize>() -> [u8; BYTES] {
    rand::rng().random()
}

/// Formats a wall clock time, in milliseconds since 1970, as UTC.
pub fn text_of_ms(since_1970: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(since_1970.min(LAST_DATE_MS));
    humantime::format_rfc3339_seconds(time).to_string()
}
