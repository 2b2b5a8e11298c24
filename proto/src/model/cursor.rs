//! The text of the cursors that listings give out: `token:` and 16 hexadecimal digits.

use annulus_ring::Token;

/// What a token begins with as text. A key of just that form is taken for a token.
const PREFIX: &str = "token:";

/// Returns the cursor from which a listing goes on after all keys that have this token.
pub fn write_cursor(token: Token) -> String {
    format!("{PREFIX}{token}")
}

/// Returns the token of a cursor; `None` for any text that [`write_cursor`] does not write.
pub fn read_cursor(text: &[u8]) -> Option<Token> {
    let digits = std::str::from_utf8(text).ok()?.strip_prefix(PREFIX)?;
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_token = digits.len() == 16 && digits.bytes().all(is_digit);
    let token = u64::from_str_radix(digits, 16).ok()?;
    is_token.then_some(Token(token))
}
