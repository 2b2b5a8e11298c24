//! Parses commands written as lines of text, for humans and scripts without a client: words separated by spaces,
//! optionally in quotes. No I/O.

use bytes::Bytes;
use hex::FromHex as _;

/// Splits a line into words; `None` if its quotes are not balanced.
pub(super) fn split(mut line: &[u8]) -> Option<Vec<Bytes>> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Some(words);
        }
        let mut word = Vec::new();
        line = take_word(line, &mut word)?;
        words.push(word.into());
    }
}

/// Reads a word, and returns the rest of the line.
fn take_word<'line>(mut line: &'line [u8], word: &mut Vec<u8>) -> Option<&'line [u8]> {
    loop {
        match line {
            [] => return Some(line),
            [quote @ (b'"' | b'\''), rest @ ..] => return take_quoted(*quote, rest, word),
            [byte, ..] if byte.is_ascii_whitespace() => return Some(line),
            [byte, rest @ ..] => {
                word.push(*byte);
                line = rest;
            }
        }
    }
}

/// Reads the part of a word after a quote, up to the closing quote, which must end the word.
fn take_quoted<'line>(quote: u8, mut line: &'line [u8], word: &mut Vec<u8>) -> Option<&'line [u8]> {
    let masks = quote == b'"';
    loop {
        let (byte, rest) = match line {
            [] => return None,
            [byte, rest @ ..] if *byte == quote => {
                let ends = rest.first().is_none_or(u8::is_ascii_whitespace);
                return ends.then_some(rest);
            }
            [b'\\', b'x', high, low, rest @ ..]
                if masks && let Ok([byte]) = <[u8; 1]>::from_hex([*high, *low]) =>
            {
                (byte, rest)
            }
            [b'\\', byte, rest @ ..] if masks => (unmasked(*byte), rest),
            [b'\\', b'\'', rest @ ..] => (b'\'', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        line = rest;
    }
}

/// Returns the byte that a letter stands for after `\`.
fn unmasked(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 8,
        b'a' => 7,
        itself => itself,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_told_apart_by_spaces_and_quotes() {
        for (line, words) in [
            ("", vec![]),
            ("  set  k\tv ", vec!["set", "k", "v"]),
            (r#"set "a b" 'c d'"#, vec!["set", "a b", "c d"]),
            (r#""\x41\n\"" '\n\''"#, vec!["A\n\"", r"\n'"]),
            (r#"a"b c""#, vec!["ab c"]),
            (r#""" x"#, vec!["", "x"]),
        ] {
            assert_eq!(split(line.as_bytes()).unwrap(), words, "{line}");
        }
    }

    #[test]
    fn quotes_must_be_balanced() {
        for line in [r#""a"#, "'a", r#""a"b"#, r#"set """k""" v"#] {
            assert_eq!(split(line.as_bytes()), None, "{line}");
        }
    }
}
