//! Matches names against patterns with `*`, `?`, `[a-z]`, `[^a]`, and `\` before a literal character. No I/O.

use super::failure::Failure;

/// Most bytes of the patterns in a command. They are compared with many names, while other clients wait.
const LONGEST: usize = 1 << 10;

/// Fails if the patterns of a command have more bytes than allowed; called before they are matched.
pub(super) fn check_length(bytes: usize) -> Result<(), Failure> {
    if bytes <= LONGEST {
        return Ok(());
    }
    let message = format!("patterns can have {LONGEST} bytes at most");
    Err(Failure::new(&message))
}

/// Most steps for comparing one page of names with a pattern: a tenth of a second, or so.
const MOST_STEPS: usize = 1 << 26;

/// Removes the items whose names don't match a pattern. Fails if that takes more than [`MOST_STEPS`].
pub(super) fn keep_fitting<T>(
    pattern: &[u8],
    items: &mut Vec<T>,
    name_of: impl Fn(&T) -> &[u8],
) -> Result<(), Failure> {
    let mut steps = MOST_STEPS;
    items.retain(|item| fits_within(pattern, name_of(item), &mut steps));
    let too_long =
        "ERR comparing this pattern takes too long; use a simpler one, or a smaller COUNT";
    (steps > 0).then_some(()).ok_or(Failure::known(too_long))
}

/// Whether a text matches a pattern. The number of steps is at most the product of both lengths.
pub(super) fn fits(pattern: &[u8], text: &[u8]) -> bool {
    fits_within(pattern, text, &mut { usize::MAX })
}

/// Matches like [`fits`], and counts down `steps`; `None` if they run out.
pub(super) fn try_fits(pattern: &[u8], text: &[u8], steps: &mut usize) -> Option<bool> {
    let fits = fits_within(pattern, text, steps);
    (fits || *steps > 0).then_some(fits)
}

/// Matches like [`fits`], and counts down `steps`. Nothing matches once they are spent.
fn fits_within(pattern: &[u8], text: &[u8], steps: &mut usize) -> bool {
    let (mut pattern, mut text) = (pattern, text);
    // The pattern after the last star, and the text that the star has not matched yet.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        *steps = steps.saturating_sub(1);
        if *steps == 0 {
            return false;
        }
        if let [b'*', rest @ ..] = pattern {
            if rest.is_empty() {
                return true;
            }
            (pattern, star) = (rest, Some((rest, text)));
            continue;
        }
        match (text, pattern) {
            ([], []) => return true,
            ([byte, later @ ..], [_, ..]) => {
                let (is_fit, rest) = one(pattern, *byte);
                *steps = steps.saturating_sub(pattern.len() - rest.len() - 1);
                if is_fit {
                    (pattern, text) = (rest, later);
                    continue;
                }
            }
            _ => {}
        }
        // Lets the last star match one more byte.
        match star {
            Some((behind, [_, later @ ..])) => {
                (pattern, text, star) = (behind, later, Some((behind, later)));
            }
            _ => return false,
        }
    }
}

/// Returns the prefix that all matching texts share; empty if the pattern begins with a special character.
pub(super) fn prefix(pattern: &[u8]) -> &[u8] {
    let special = |byte: &u8| matches!(byte, b'*' | b'?' | b'[' | b'\\');
    let end = pattern.iter().position(special);
    &pattern[..end.unwrap_or(pattern.len())]
}

/// Whether a byte matches the first element of a pattern, and the rest of the pattern after it. The pattern must not be
/// empty.
fn one(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [b'?', rest @ ..] => (true, rest),
        [b'[', rest @ ..] => class(rest, byte),
        [b'\\', own, rest @ ..] | [own, rest @ ..] => (*own == byte, rest),
        [] => (false, pattern),
    }
}

/// Matches a byte against a class, after its `[`. Without a `]`, the class extends to the pattern's end.
fn class(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    let (is_not, mut pattern) = match pattern {
        [b'^', rest @ ..] => (true, rest),
        _ => (false, pattern),
    };
    let mut is_in = false;
    loop {
        let (fits, rest) = match pattern {
            [] => return (is_in != is_not, pattern),
            [b']', rest @ ..] => return (is_in != is_not, rest),
            [b'\\', own, rest @ ..] => (*own == byte, rest),
            [from, b'-', to, rest @ ..] => {
                let (low, high) = (from.min(to), from.max(to));
                ((*low..=*high).contains(&byte), rest)
            }
            [own, rest @ ..] => (*own == byte, rest),
        };
        is_in |= fits;
        pattern = rest;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_redis() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            (r"h\*llo", "h*llo", true),
            (r"h\*llo", "hello", false),
            (r"a[\]]b", "a]b", true),
            ("key:1??", "key:123", true),
            ("*a*b", "xaxxb", true),
            ("*a*b", "xaxxbc", false),
            ("[", "a", false),
            ("", "a", false),
        ] {
            assert_eq!(
                fits(pattern.as_bytes(), text.as_bytes()),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn many_stars_take_no_longer_than_few() {
        let pattern = "a*".repeat(100) + "b";
        assert!(!fits(pattern.as_bytes(), "a".repeat(10_000).as_bytes()));
    }

    #[test]
    fn a_page_is_compared_for_a_limited_time() {
        let mut names = vec!["a".repeat(1 << 20), "b".to_owned()];
        let costly = format!("*[{}]b", "a".repeat(1000));
        assert!(keep_fitting(costly.as_bytes(), &mut names.clone(), String::as_bytes).is_err());
        assert!(keep_fitting(b"*b", &mut names, String::as_bytes).is_ok());
        assert_eq!(names, ["b"]);
    }

    #[test]
    fn patterns_have_a_longest_length() {
        assert!(check_length(LONGEST).is_ok() && check_length(LONGEST + 1).is_err());
    }

    #[test]
    fn the_prefix_ends_at_the_first_special_sign() {
        assert_eq!(prefix(b"user:*"), b"user:");
        assert_eq!(prefix(b"user"), b"user");
        assert_eq!(prefix(b"?"), b"");
    }

    proptest! {
        #[test]
        fn any_pattern_ends(pattern: Vec<u8>, text: Vec<u8>) {
            let fits_all = fits(&pattern, &text);
            let begins = text.starts_with(prefix(&pattern));
            prop_assert!(begins || !fits_all);
        }

        #[test]
        fn a_text_with_its_signs_masked_fits_itself_alone(text: Vec<u8>, other: Vec<u8>) {
            let masked: Vec<u8> = text.iter().flat_map(|byte| [b'\\', *byte]).collect();
            prop_assert!(fits(&masked, &text));
            prop_assert_eq!(fits(&masked, &other), text == other);
        }
    }
}
