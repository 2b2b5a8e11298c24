//! Parses and writes numbers in Redis's forms. No I/O.

use std::str;

/// Smallest number that is written with an exponent because it is large.
const LARGE: f64 = 1e17;
/// Numbers below this are written with an exponent because they are small.
const SMALL: f64 = 1e-5;

/// Most decimal places of a sum, as in Redis.
const PLACES: usize = 17;
/// Number of units in 1, if a unit is 1 in the last of these places.
const UNITS: u128 = 100_000_000_000_000_000;

/// Parses an integer strictly: no plus sign, no spaces, no leading zeros.
pub(super) fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if text != b"0" && !matches!(digits, [b'1'..=b'9', ..]) {
        return None;
    }
    str::from_utf8(text).ok()?.parse().ok()
}

/// Parses an integer that can't be negative.
pub(super) fn count(text: &[u8]) -> Option<usize> {
    usize::try_from(integer(text)?).ok()
}

/// Parses a number, which may be `inf`, but neither NaN nor too large for 64 bits.
pub(super) fn float(text: &[u8]) -> Option<f64> {
    bound(text).filter(|number| number.is_finite() || !text.iter().any(u8::is_ascii_digit))
}

/// Parses the bound of a range like [`float`], but takes a number that is too large for an infinite one.
pub(super) fn bound(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

/// Writes a number with as few digits as identify it, and very large and very small ones with an exponent.
pub(super) fn write_float(number: f64) -> String {
    let size = number.abs();
    if size == 0.0 || (SMALL..LARGE).contains(&size) {
        return write_plain(number);
    }
    let text = format!("{number:e}"); // `inf` or `-inf` if it is infinite
    // Redis writes a positive exponent with its sign.
    match text.split_once('e') {
        Some((digits, power)) if !power.starts_with('-') => format!("{digits}e+{power}"),
        _ => text,
    }
}

/// Writes a number without an exponent, the form in which numbers are stored as values. There is no negative zero.
pub(super) fn write_plain(number: f64) -> String {
    let number = if number == 0.0 { 0.0 } else { number };
    number.to_string()
}

/// Adds two numbers in the decimal system, where 0.1 and 0.2 are 0.3. Further places than [`PLACES`] are dropped.
/// `None` if one of them is no number, or too large.
pub(super) fn add_decimals(one: &[u8], other: &[u8]) -> Option<String> {
    let sum = units(one)?.checked_add(units(other)?)?;
    let (whole, rest) = (sum.unsigned_abs() / UNITS, sum.unsigned_abs() % UNITS);
    let sign = if sum < 0 { "-" } else { "" };
    let text = format!("{sign}{whole}.{rest:0>PLACES$}");
    let text = text.trim_end_matches('0').trim_end_matches('.');
    Some(text.to_owned())
}

fn units(text: &[u8]) -> Option<i128> {
    let plain = || plain_units(&write_plain(float(text)?));
    plain_units(str::from_utf8(text).ok()?).or_else(plain)
}

/// Parses a number without an exponent.
fn plain_units(text: &str) -> Option<i128> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut all = whole.bytes().chain(fraction.bytes());
    if !all.all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction = fraction.get(..PLACES).unwrap_or(fraction);
    let units: i128 = format!("{whole}{fraction:0<PLACES$}").parse().ok()?;
    Some(sign * units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_those_of_the_decimal_system() {
        for (one, other, sum) in [
            ("0.1", "0.2", Some("0.3")),
            ("1", "-1.1", Some("-0.1")),
            ("-0.5", "+.5", Some("0")),
            ("5.0e3", "2e2", Some("5200")),
            ("0.00000000000000001", "10", Some("10.00000000000000001")),
            ("0.123456789012345678", "0", Some("0.12345678901234567")),
            ("1e30", "1", None),
            ("inf", "1", None),
            ("x", "1", None),
        ] {
            let found = add_decimals(one.as_bytes(), other.as_bytes());
            assert_eq!(found.as_deref(), sum, "{one} {other}");
        }
    }

    #[test]
    fn whole_numbers_have_one_form() {
        for number in [0, 1, -1, 10, i64::MAX, i64::MIN] {
            assert_eq!(integer(number.to_string().as_bytes()), Some(number));
        }
        for other in [
            "",
            "-",
            "+1",
            "-0",
            "01",
            "1 ",
            " 1",
            "1.0",
            "x",
            "9223372036854775808",
        ] {
            assert_eq!(integer(other.as_bytes()), None, "{other:?}");
        }
    }

    #[test]
    fn numbers_are_written_in_as_few_digits_as_give_them_back() {
        for (number, text) in [
            (3.0, "3"),
            (-0.0, "0"),
            (1.1, "1.1"),
            (17_179_869_185.5, "17179869185.5"),
            (1e21, "1e+21"),
            (1.5e-7, "1.5e-7"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(write_float(number), text);
            assert_eq!(float(text.as_bytes()), Some(number));
        }
        assert_eq!(float(b"nan"), None);
        assert_eq!(float(b" 1"), None);
        assert_eq!(float(b"1\x002"), None);
    }
}
