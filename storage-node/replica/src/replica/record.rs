//! The stored form of a key's state: `format (1) | crc32c (4, little-endian) | state (causality's encoding)`.
//!
//! The checksum covers the stored key and the state. So the next read detects bytes that were damaged anywhere
//! between this process and the disk, and a record that is stored under a wrong key, whether or not the engine's own
//! checksums detect it.
//!
//! Every later format must keep this header, and must include the format itself at the beginning of the data that the
//! checksum covers. So a record of a newer program can be told from a damaged one.

use annulus_causality::{CodecError, KeyState};
use bytes::Bytes;

use crate::storage::key_encoding::{self, DecodedKey};
use crate::storage::{EngineError, Entry};

/// Name of the operation in error messages.
const READING: &str = "read a record";

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 5;

/// An encoded state, ready to be stored.
#[derive(Debug, Clone)]
pub(super) struct Record {
    bytes: Bytes,
}

impl Record {
    pub(super) fn of(stored_key: &[u8], state: &KeyState) -> Self {
        let mut bytes = state.encode_after(&[FORMAT, 0, 0, 0, 0]);
        let (header, encoded) = bytes.split_at_mut(HEADER_BYTES);
        header[1..].copy_from_slice(&checksum(stored_key, encoded).to_le_bytes());
        Self {
            bytes: bytes.into(),
        }
    }

    /// Returns the record in the form that the engine stores.
    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns only the state, in the form that is sent to other nodes. It shares the record's memory.
    pub(super) fn state(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }
}

/// Decodes a record. An error means that it is damaged, or that a newer program wrote it.
pub fn decode(stored_key: &[u8], record: &Bytes) -> Result<KeyState, EngineError> {
    let encoded = intact_state(stored_key, record)?;
    KeyState::decode(&encoded).map_err(|error| match error {
        CodecError::UnknownFormat { .. } => newer(error.to_string()),
        error => damaged(error.to_string()),
    })
}

/// Decodes the key and the state of a scanned record. `operation` names the scan in the error for a damaged key.
pub(super) fn decode_entry(
    entry: &Entry,
    operation: &'static str,
) -> Result<(DecodedKey, KeyState), EngineError> {
    let key = key_encoding::decode(&entry.key).ok_or_else(|| EngineError::Corruption {
        operation,
        detail: format!("{:?} is not a key", entry.key),
    })?;
    Ok((key, decode(&entry.key, &entry.value)?))
}

/// Returns the encoded state in a record, in the form that is sent to other nodes, after checking the checksum.
pub(super) fn intact_state(stored_key: &[u8], record: &Bytes) -> Result<Bytes, EngineError> {
    let Some((&[format, ref crc @ ..], encoded)) = record.split_first_chunk::<HEADER_BYTES>()
    else {
        let detail = format!("a record of {} bytes has no header", record.len());
        return Err(damaged(detail));
    };
    let stated = u32::from_le_bytes(*crc);
    if format != FORMAT {
        let detail = format!("unknown record format {format}");
        let is_intact = stated == checksum_of_later_format(format, stored_key, encoded);
        return Err(if is_intact {
            newer(detail)
        } else {
            damaged(detail)
        });
    }
    let actual = checksum(stored_key, encoded);
    if stated != actual {
        let detail = format!("checksum is {actual:08x}, the record states {stated:08x}");
        return Err(damaged(detail));
    }
    Ok(record.slice_ref(encoded))
}

fn damaged(detail: String) -> EngineError {
    EngineError::Corruption {
        operation: READING,
        detail,
    }
}

fn newer(detail: String) -> EngineError {
    EngineError::Newer {
        operation: READING,
        detail,
    }
}

fn checksum_of_later_format(format: u8, stored_key: &[u8], encoded: &[u8]) -> u32 {
    let begun = crc32c::crc32c_append(crc32c::crc32c(&[format]), stored_key);
    crc32c::crc32c_append(begun, encoded)
}

fn checksum(stored_key: &[u8], encoded: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(stored_key), encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"\x00\x01key";

    fn is_damage(read: &Result<KeyState, EngineError>) -> bool {
        matches!(read, Err(EngineError::Corruption { .. }))
    }

    #[test]
    fn a_newer_programs_record_is_no_damage() {
        let crc = checksum_of_later_format(2, KEY, b"whatever").to_le_bytes();
        let later = [&[2][..], &crc, b"whatever"].concat();
        let newer_state = [&checksum(KEY, b"\x09").to_le_bytes()[..], b"\x09"].concat();
        for record in [later, [&[FORMAT][..], &newer_state].concat()] {
            let read = decode(KEY, &record.into());
            assert!(matches!(read, Err(EngineError::Newer { .. })), "{read:?}");
        }
    }

    #[test]
    fn any_flipped_bit_and_any_cut_is_seen() {
        let whole = Record::of(KEY, &KeyState::new()).bytes().clone();
        assert_eq!(decode(KEY, &whole), Ok(KeyState::new()));
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(is_damage(&decode(KEY, &damaged.into())), "bit {bit}");
        }
        for end in 0..whole.len() {
            assert!(is_damage(&decode(KEY, &whole.slice(..end))), "{end} bytes");
        }
    }

    #[test]
    fn a_record_under_a_wrong_key_is_damage() {
        let record = Record::of(KEY, &KeyState::new());
        assert!(is_damage(&decode(b"other", record.bytes())));
    }
}
