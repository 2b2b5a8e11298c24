//! Durations as people write them, such as `500ms` or `1m 30s`.

use std::time::Duration;

/// Longest duration: a hundred years. Longer ones could overflow when they are added to a time.
pub const MAX_DURATION: Duration = Duration::from_hours(36_525 * 24);

/// Most bytes of a duration's text, and most digits in a row. The parser panics at a sum of exactly 2^64 seconds, which
/// texts within these limits can't reach.
const MAX_BYTES: usize = 64;
const MAX_DIGITS: usize = 10;

/// Parses a duration of at most [`MAX_DURATION`]. The error says why the text is none.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let too_long = || "it is too long".to_owned();
    let mut numbers = text.split(|sign: char| !sign.is_ascii_digit() && !sign.is_whitespace());
    let has_many_digits =
        |number: &str| number.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS;
    if text.len() > MAX_BYTES || numbers.any(has_many_digits) {
        return Err(too_long());
    }
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    (duration <= MAX_DURATION)
        .then_some(duration)
        .ok_or_else(too_long)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_overflow_is_refused() {
        assert_eq!(parse_duration("1m 30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("100y"), Ok(MAX_DURATION));
        for text in [
            "18446744073709551615s1000ms",
            "1844674407 3709551615s1000ms",
            "9999999999y",
            "101y",
        ] {
            assert_eq!(
                parse_duration(text),
                Err("it is too long".to_owned()),
                "{text}"
            );
        }
    }
}
