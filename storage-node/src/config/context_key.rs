//! Reads the secret key that signs causal contexts from its file.

use annulus_causality::ContextKey;
use hex::FromHex as _;

use super::{Config, ConfigError};

const KEY_BYTES: usize = 32;

impl Config {
    /// Reads the keys for causal contexts from `context_key_file`.
    pub(crate) fn read_context_key(&self) -> Result<ContextKey, ConfigError> {
        let content =
            std::fs::read(&self.context_key_file).map_err(|source| ConfigError::Read {
                path: self.context_key_file.clone(),
                source,
            })?;
        let keys = parse_keys(&content).ok_or_else(|| {
            ConfigError::field(
                "context_key_file",
                "must hold 32 raw bytes or 64 hexadecimal digits, or twice 64 with a space between \
                 while the key is changed; \
                 make one with: head -c 32 /dev/urandom",
            )
        })?;
        Ok(match keys {
            (key, None) => ContextKey::new(key),
            (key, Some(other)) => ContextKey::new(key).and_takes(other),
        })
    }
}

type Key = [u8; KEY_BYTES];

/// Returns the key that signs, and a second key that is accepted as well, if there is one. Exactly 32 bytes are always
/// a raw key; anything else is parsed as hexadecimal text.
fn parse_keys(content: &[u8]) -> Option<(Key, Option<Key>)> {
    if let Ok(raw) = content.try_into() {
        return Some((raw, None));
    }
    let words = content.split(u8::is_ascii_whitespace);
    let mut words = words.filter(|word| !word.is_empty());
    let first = Key::from_hex(words.next()?).ok()?;
    let other = words.next().map(Key::from_hex).transpose().ok()?;
    words.next().is_none().then_some((first, other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_raw_or_hexadecimal() {
        let raw: [u8; KEY_BYTES] = std::array::from_fn(|n| u8::try_from(n * 8).unwrap());
        let hex = hex::encode(raw);
        assert_eq!(parse_keys(&raw), Some((raw, None)));
        assert_eq!(parse_keys(format!("{hex}\n").as_bytes()), Some((raw, None)));
        let other = "ab".repeat(KEY_BYTES);
        let both = Some((raw, Some([0xab; KEY_BYTES])));
        assert_eq!(parse_keys(format!("{hex} {other}\n").as_bytes()), both);
        for bad in [
            "",
            "abc",
            &"g".repeat(64),
            &hex[..62],
            &format!("{hex}00"),
            &format!("{hex} 00"),
            &format!("{hex} {other} {other}"),
        ] {
            assert_eq!(parse_keys(bad.as_bytes()), None, "{bad}");
        }
    }
}
