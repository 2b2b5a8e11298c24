//! The time. No other file reads the system clock.
//!
//! The operator compares it with times that Kubernetes has written, and dates certificates by it. So it goes by the API
//! server's clock, which every answer shows, whatever that of its own machine says.

use std::sync::OnceLock;
use std::time::Duration;

use http::HeaderMap;
use http::header::DATE;
use jiff::fmt::rfc2822::DateTimeParser;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Largest difference that is not corrected. An answer's date has whole seconds, and is a little old when it arrives.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(3);

/// Time by which the API server's clock is ahead of this machine's.
static OFFSET: Mutex<SignedDuration> = Mutex::new(SignedDuration::ZERO);

/// Returns the current time, by the API server's clock.
pub(crate) fn now() -> Timestamp {
    Timestamp::now() + *OFFSET.lock()
}

/// Sets the clock by an answer of the API server.
pub(crate) fn follow(headers: &HeaderMap) {
    let mut offset = OFFSET.lock();
    *offset = corrected(*offset, headers, Timestamp::now());
}

/// Returns the offset after an answer that has arrived at this time of the machine's clock.
fn corrected(offset: SignedDuration, headers: &HeaderMap, arrived: Timestamp) -> SignedDuration {
    let date = headers
        .get(DATE)
        .and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
    match date.map(|date| date.duration_since(arrived)) {
        Some(shown) if shown.abs() <= TOLERANCE => SignedDuration::ZERO,
        Some(shown) if (shown - offset).abs() > TOLERANCE => shown,
        _ => offset,
    }
}

/// Returns the time that has passed since the first call. Unlike the current time, nobody can set it.
pub(crate) fn passed() -> Duration {
    static FIRST_CALL: OnceLock<Instant> = OnceLock::new();
    FIRST_CALL.get_or_init(Instant::now).elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_years_off_follows_the_api_server_and_does_not_jitter() {
        let real: Timestamp = "2027-01-10T08:00:00Z".parse().unwrap();
        let answer =
            HeaderMap::from_iter([(DATE, "Sun, 10 Jan 2027 08:00:00 GMT".parse().unwrap())]);
        let (none, second) = (SignedDuration::ZERO, SignedDuration::from_secs(1));
        for wrong in [-730, 730].map(|days| SignedDuration::from_hours(24 * days)) {
            let offset = corrected(none, &answer, real + wrong);
            assert_eq!(real + wrong + offset, real);
            assert_eq!(corrected(offset, &answer, real + wrong + second), offset);
            assert_eq!(corrected(offset, &HeaderMap::new(), real), offset);
            assert_eq!(corrected(offset, &answer, real + second), none);
        }
    }
}
