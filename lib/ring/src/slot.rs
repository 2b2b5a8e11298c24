//! Hash slots: keyspaces in which keys with the same name in braces are stored together, as clients of Redis know it.
//!
//! The slot is the token's top 14 bits, so a partition is a range of slots, and the keys of one slot have the same
//! owners. It is part of the stored format: a keyspace has slots from its first key on, or never.

/// Number of hash slots. It is also the largest number of partitions that a ring may have.
pub const SLOTS: u16 = 1 << SLOT_BITS;

/// Number of bits in a slot's number.
pub(crate) const SLOT_BITS: u32 = 14;

/// Last letter of the internal name of keyspaces that have slots, in the part behind the dot. So the name alone says
/// where keys are stored.
pub const SLOTTED: char = 's';

/// The one keyspace that has slots without saying so in its name.
const TYPES: &str = "types";

/// Whether a keyspace places its keys by hash slots: `types` does, and every keyspace whose internal name says so, as
/// `tags.8s` does.
pub fn has_slots(keyspace: &str) -> bool {
    let (given, noted) = keyspace.split_once('.').unwrap_or((keyspace, ""));
    given == TYPES || noted.ends_with(SLOTTED)
}

/// Returns the slot of a key, below [`SLOTS`]: the CRC16 of the text between its first `{` and the next `}`, or of the
/// whole key if there is no such text.
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(tag_of(key).unwrap_or(key)) % SLOTS
}

fn tag_of(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let rest = &key[open + 1..];
    let close = rest.iter().position(|byte| *byte == b'}')?;
    (close > 0).then(|| &rest[..close])
}

/// Returns the CRC16 checksum in the variant XMODEM: polynomial 0x1021, initial value 0.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc: u16, byte| {
        (0..8).fold(crc ^ (u16::from(*byte) << 8), |crc, _| {
            let carry = if crc & 0x8000 == 0 { 0 } else { 0x1021 };
            (crc << 1) ^ carry
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_which_keyspaces_have_slots() {
        for slotted in ["types", "types.5s", "tags.8s"] {
            assert!(has_slots(slotted), "{slotted}");
        }
        for hashed in ["kv", "tags", "tags.8", "types-2"] {
            assert!(!has_slots(hashed), "{hashed}");
        }
    }

    /// The expected slots are those that Redis's CLUSTER KEYSLOT returns.
    #[test]
    fn keys_have_redis_slots() {
        for (key, slot) in [
            ("foo", 12_182),
            ("bar", 5_061),
            ("foo{hash_tag}", 2_515),
            ("bar{hash_tag}", 2_515),
            ("foo{}{bar}", 8_363),
            ("foo{{bar}}zap", 4_015),
            ("foo{bar}{zap}", 5_061),
            ("{user1000}.following", 3_443),
            ("user1000", 3_443),
        ] {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
        assert_eq!(crc16(b"123456789"), 0x31c3);
    }
}
