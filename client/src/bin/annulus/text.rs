//! Parses and formats values on the command line: durations, sizes, contexts.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_causality::{Actor, Context as Clock};
use annulus_client::{Context, FieldRefused, Key, TimeToLive};
use annulus_proto::model::{MAX_DURATION, MAX_TTL_SECONDS, parse_duration};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserialize;

/// Longest time to live, and the length of `10y` when leap years are counted, which is accepted as the same. Both in
/// seconds.
const LONGEST_TTL_SECONDS: i64 = MAX_TTL_SECONDS.cast_signed();
const TEN_YEARS_SECONDS: i64 = 315_576_000;

/// Parses a key.
pub(crate) fn key(text: &str) -> Result<Key, FieldRefused> {
    Key::new(text.to_owned())
}

/// Parses a duration such as `500ms` or `2s`, longer than zero; a bare number is seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let duration = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string()),
        Err(_) => parse_duration(text),
    };
    match duration {
        Ok(Duration::ZERO) => Err("must be greater than zero".into()),
        Ok(duration) if duration > MAX_DURATION => Err("must be a hundred years at most".into()),
        Ok(duration) => Ok(duration),
        Err(error) => Err(format!("{error}; write it as 500ms, 2s or 1m")),
    }
}

/// Parses a time to live such as `60s` or `2h`; a bare number is seconds.
pub(crate) fn ttl(text: &str) -> Result<TimeToLive, String> {
    let seconds = if let Ok(seconds) = text.parse::<i64>() {
        seconds
    } else {
        let duration = duration(text)?;
        if duration.subsec_nanos() != 0 {
            return Err("must be whole seconds".into());
        }
        i64::try_from(duration.as_secs()).map_err(|_| "is too long".to_owned())?
    };
    let seconds = match seconds {
        LONGEST_TTL_SECONDS..=TEN_YEARS_SECONDS => LONGEST_TTL_SECONDS,
        seconds => seconds,
    };
    TimeToLive::from_seconds(seconds).map_err(|refused| refused.reason)
}

/// Causal context given on the command line; `None` inside for a key that was never written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen(pub(crate) Option<Context>);

/// Causal context in the form that the HTTP interface shows.
#[derive(Debug, Deserialize)]
struct Readable {
    vector_clock: BTreeMap<String, u64>,
    tag: Option<String>,
}

/// Parses a context as `get -o json` or the HTTP interface prints it. Both print `null` for a key that was never
/// written.
pub(crate) fn seen(text: &str) -> Result<Seen, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err("is empty; where the key was never read, leave --context out".to_owned());
    }
    let bytes = match serde_json::from_str(text) {
        Ok(serde_json::Value::Null) => Some(Vec::new()),
        Ok(serde_json::Value::String(text)) => BASE64.decode(text).ok(),
        Ok(json @ serde_json::Value::Object(_)) => {
            let readable = serde_json::from_value(json).ok();
            readable.and_then(|readable| opaque(&readable))
        }
        _ => BASE64.decode(text).ok(),
    };
    let bytes = bytes.ok_or_else(|| {
        "is not a context; take it from `annulus get -o json`, from HTTP, or from the answer of a write"
            .to_owned()
    })?;
    Ok(Seen(Context::from_wire(bytes.into())))
}

/// Converts a readable context into the opaque form that gRPC takes.
fn opaque(readable: &Readable) -> Option<Vec<u8>> {
    let clock = readable.vector_clock.iter();
    let clock = clock.map(|(actor, counter)| Some((actor.parse::<Actor>().ok()?, *counter)));
    let tag = match &readable.tag {
        Some(text) => Some(hex::FromHex::from_hex(text).ok()?),
        None => None,
    };
    let clock: Vec<_> = clock.collect::<Option<_>>()?;
    Some(Clock::from_parts(clock, tag).ok()?.encode())
}

/// Formats a context in the form that `--context` takes.
pub(crate) fn show_context(context: &Context) -> String {
    BASE64.encode(context.as_bytes())
}

/// Encodes bytes as base64.
pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64.encode(bytes)
}

/// Parses a size such as `1KiB`, `64k`, `1MiB` or a bare number of bytes. Units are powers of 1024.
pub(crate) fn bytes(text: &str) -> Result<usize, String> {
    let unit_at = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let factor: usize = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        _ => return Err("is not a size; write it as 100, 1KiB or 1MiB".into()),
    };
    let number: usize = number
        .parse()
        .map_err(|_| "is not a size; write it as 1KiB".to_owned())?;
    number
        .checked_mul(factor)
        .ok_or_else(|| "is too large".to_owned())
}

/// Formats a number of bytes with a binary unit, and one decimal below 10.
pub(crate) fn show_bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let power = (bytes.ilog2() / 10) as usize;
    let amount = bytes as f64 / (1u64 << (10 * power)) as f64;
    let digits = usize::from(amount < 10.0);
    format!("{amount:.digits$} {}", UNITS[power - 1])
}

/// Formats a number with a comma between thousands; an estimate is marked as such.
pub(crate) fn show_count(count: u64, is_counted: bool) -> String {
    let digits = count.to_string();
    let mut text = String::from(if is_counted { "" } else { "~" });
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a fraction as a percentage.
pub(crate) fn show_percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_in_powers_of_1024() {
        assert_eq!(bytes("1KiB"), Ok(1024));
        assert_eq!(bytes("64k"), Ok(65_536));
        assert_eq!(bytes("100"), Ok(100));
        for bad in [
            "",
            "KiB",
            "1.5k",
            "9x",
            "-1",
            "99999999999999999999k",
            "18446744073709551615k",
        ] {
            assert!(bytes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_are_shown_with_a_fitting_unit() {
        assert_eq!(show_bytes(0), "0 B");
        assert_eq!(show_bytes(1536), "1.5 KiB");
        assert_eq!(show_bytes(10 << 30), "10 GiB");
        assert_eq!(show_bytes(u64::MAX), "16 EiB");
    }

    #[test]
    fn an_estimate_is_marked_and_thousands_are_told_apart() {
        let shown = [0, 999, 40_016, 1_234_567].map(|count| show_count(count, true));
        assert_eq!(shown, ["0", "999", "40,016", "1,234,567"]);
        assert_eq!(show_count(40_016, false), "~40,016");
    }

    #[test]
    fn a_time_without_a_unit_is_seconds() {
        assert_eq!(duration("5"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        for bad in ["0", "-1", "nan", "inf", "1e99", "5 apples", ""] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_to_live_is_whole_seconds_within_ten_years() {
        assert_eq!(ttl("10y").unwrap().seconds(), 315_360_000);
        assert_eq!(ttl("60s").unwrap().seconds(), 60);
        assert_eq!(ttl("90").unwrap().seconds(), 90);
        for bad in ["0", "0s", "-1", "500ms", "11y", "soon"] {
            assert!(ttl(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_context_is_read_as_it_is_shown() {
        for text in ["AAEC", "\"AAEC\"", " AAEC\n"] {
            let shown = seen(text).unwrap().0.unwrap();
            assert_eq!(show_context(&shown), "AAEC");
        }
        for bad in [
            "",
            "no context!",
            "[]",
            "{}",
            r#"{"vector_clock": {"x": 1}}"#,
        ] {
            assert!(seen(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_context_of_an_absent_key_says_that_nothing_was_seen() {
        for text in ["null", r#"{"vector_clock": {}}"#] {
            assert_eq!(seen(text), Ok(Seen(None)), "{text}");
        }
    }

    #[test]
    fn a_context_from_http_is_the_same_as_that_from_grpc() {
        use annulus_causality::{ContextKey, KeyEpoch, VnodeId};
        let actor = Actor::new(VnodeId(7), KeyEpoch(2));
        let clock = [(actor, 3)].into_iter().collect();
        let issued = Clock::issue(&ContextKey::new([7; 32]), "kv", b"x", clock);
        let tag = u128::from_be_bytes(issued.to_parts().1);
        let http = format!(r#"{{"vector_clock": {{"{actor}": 3}}, "tag": "{tag:032x}"}}"#);
        let context = seen(&http).unwrap().0.unwrap();
        assert_eq!(context.as_bytes(), issued.encode());
    }
}
