//! Reads the secret key that signs causal contexts from its file.

use std::path::Path;

use annulus_causality::ContextKey;
use hex::FromHex as _;

use super::{Config, ConfigError};

const KEY_BYTES: usize = 32;

impl Config {
    /// Reads the keys for causal contexts from `context_key_file`.
    pub(crate) fn read_context_key(&self) -> Result<ContextKey, ConfigError> {
        let path = &self.context_key_file;
        let content = std::fs::read(path).map_err(|source| unread(path, source))?;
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

/// Describes why the file can't be read, without quoting a key that was given in place of its path.
fn unread(path: &Path, source: std::io::Error) -> ConfigError {
    let text = path.as_os_str().as_encoded_bytes();
    if text.len() > KEY_BYTES && parse_keys(text).is_some() {
        return ConfigError::field("context_key_file", "must be a path, not the key itself");
    }
    let path = path.to_owned();
    ConfigError::Read { path, source }
}

type Key = [u8; KEY_BYTES];

/// Returns the key that signs, and a second key that is accepted as well, if there is one. Exactly 32 bytes are always
/// a raw key; anything else is parsed as hexadecimal text.
fn parse_keys(content: &[u8]) -> Option<(Key, Option<Key>)> {
    if let Ok(raw) = content.try_into() {
        return Some((raw, None));
    }
    let text = annulus_tls::text_of(content);
    let mut words = text.split_ascii_whitespace();
    let first = Key::from_hex(words.next()?).ok()?;
    let other = words.next().map(Key::from_hex).transpose().ok()?;
    words.next().is_none().then_some((first, other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_place_of_its_path_is_not_quoted() {
        for (path, is_quoted) in [("ab".repeat(KEY_BYTES), false), ("/a".repeat(16), true)] {
            let error = unread(Path::new(&path), std::io::ErrorKind::NotFound.into());
            assert_eq!(error.to_string().contains(&path), is_quoted, "{error}");
        }
    }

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
