//! Parses the quantities of a spec. Pure.

use std::time::Duration;

/// Parses a number of bytes, such as `50Mi` or `1.5G`.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    // The API server writes a size such as `1.2Ti`, which is no whole number of bytes, in thousandths.
    if let Some(thousandths) = text.strip_suffix('m') {
        let bytes = u64::try_from(thousandths.parse::<u128>().ok()? / 1000).ok();
        return bytes.filter(|bytes| *bytes > 0);
    }
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u64 = match &text[digits.len()..] {
        "" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "P" => 1_000_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        "Pi" => 1 << 50,
        _ => return None,
    };
    let (whole, part) = digits.split_once('.').unwrap_or((digits, "0"));
    let whole: u64 = whole.parse().ok()?;
    if !part.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // More than nine decimal places are ignored.
    let part = &part[..part.len().min(9)];
    let scale = 10_u64.pow(u32::try_from(part.len()).ok()?);
    let part = u128::from(part.parse::<u64>().ok()?) * u128::from(unit) / u128::from(scale);
    whole
        .checked_mul(unit)?
        .checked_add(u64::try_from(part).ok()?)
}

/// Parses any quantity, such as `500m` or `8Gi`.
pub(crate) fn amount(text: &str) -> Option<f64> {
    if let Some(thousandths) = text.strip_suffix('m') {
        return Some(thousandths.parse::<f64>().ok()? / 1000.0);
    }
    let plain = text.parse().ok();
    plain.or_else(|| bytes(text).map(|bytes| bytes as f64))
}

/// Parses a duration, such as `90s`, `15m`, `2h` or `1d`.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    let unit = match text.chars().last()? {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => 86_400,
        _ => return None,
    };
    let number: u64 = text[..text.len() - 1].parse().ok()?;
    number.checked_mul(unit).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_written_as_kubernetes_writes_them() {
        assert_eq!(bytes("50Mi"), Some(50 << 20));
        assert_eq!(bytes("1.5G"), Some(1_500_000_000));
        assert_eq!(bytes("0.5Ki"), Some(512));
        assert_eq!(bytes("7"), Some(7));
        assert_eq!(bytes("1319413953331200m"), bytes("1.2Ti"));
        for wrong in ["", "Mi", "1.Mi", "-1", "5 M", "5m", "99999999999Ti", "ä"] {
            assert_eq!(bytes(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn processors_may_be_written_in_thousandths() {
        assert_eq!(amount("500m"), amount("0.5"));
        assert_eq!(amount("1Ki"), Some(1024.0));
        assert_eq!(amount("much"), None);
    }

    #[test]
    fn times_have_one_unit() {
        assert_eq!(duration("90s"), Some(Duration::from_secs(90)));
        assert_eq!(duration("15m"), Some(Duration::from_mins(15)));
        assert_eq!(duration("1d"), Some(Duration::from_hours(24)));
        for wrong in ["", "m", "15", "1h30m", "-1s", "15ä"] {
            assert_eq!(duration(wrong), None, "{wrong:?}");
        }
    }
}
