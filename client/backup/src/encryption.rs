//! Encrypts the files of backups, and opens them again. Pure.
//!
//! ```text
//! "ANBK" | format (1 byte) | the key's fingerprint (8) | salt (32) | AES-256-GCM of the content, with its tag (16)
//! ```
//! Each file has a key of its own, which BLAKE3 derives from the user's key and the file's random salt. So the nonce can
//! be constant. The file's path is authenticated with its content: no file can be passed off as another.
//!
//! Invariant: with a key, a file without encryption is only read if the user allows it. Otherwise whoever can write to
//! the place could plant a backup.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use crate::format::{Object, ObjectName};

/// Environment variable with the keys.
pub const VARIABLE: &str = "ANNULUS_BACKUP_KEY";

/// Where keys are given, for messages.
const GIVEN_IN: &str = "--key-file, or without that to ANNULUS_BACKUP_KEY";

/// First bytes of an encrypted file. No other file of a backup begins with them.
const MAGIC: &[u8] = b"ANBK";

/// Version of the encrypted files' format.
const FORMAT: u8 = 1;

/// Word that stands for files without encryption in a list of keys.
const NONE: &str = "none";

type Fingerprint = [u8; 8];

/// Random bytes that make the key of one file.
pub(crate) type Salt = [u8; 32];

const HEAD_BYTES: usize = MAGIC.len() + 1 + size_of::<Fingerprint>() + size_of::<Salt>();
const TAG_BYTES: usize = 16;

/// The keys of a place. The first one encrypts new files, and all of them open files. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Keys(Arc<[Option<Key>]>);

/// A key holds the fingerprint and the two secrets that are derived from one key of the user.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("Key({})", show(*fingerprint))]
struct Key {
    fingerprint: Fingerprint,
    for_files: [u8; 32],
    for_names: [u8; 32],
}

/// The content of a file.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) content: Bytes,
    /// Whether the file is encrypted as new files are.
    pub(crate) is_current: bool,
    key: Option<Key>,
}

/// Why a file can't be opened. The messages follow the file's path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Closed {
    #[error("is damaged: it is not what was encrypted")]
    Damaged,
    #[error("is encrypted with the key whose fingerprint is {}: add that key to {GIVEN_IN}", show(*.0))]
    OtherKey(Fingerprint),
    #[error(
        "is not encrypted, so anybody may have written it: if it is a backup of yours, add `,{NONE}` to {GIVEN_IN}"
    )]
    Unencrypted,
    #[error("was encrypted by a newer program (format {0}; this one reads up to {FORMAT})")]
    Newer(u8),
}

impl Default for Keys {
    /// Returns the keys of a place without encryption.
    fn default() -> Self {
        Self(Arc::new([None]))
    }
}

impl Keys {
    /// Parses keys that are separated by commas or white space. Each is 32 bytes in base64, or `none`. Errors repeat
    /// nothing of the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words = text.split(|letter: char| letter == ',' || letter.is_whitespace());
        let words = words.filter(|word| !word.is_empty());
        let keys = (1..).zip(words).map(|(number, word)| {
            let secret = STANDARD.decode(word).ok();
            match secret.and_then(|secret| secret.try_into().ok()) {
                Some(secret) => Ok(Some(Key::derive(&secret))),
                None if word == NONE => Ok(None),
                None => Err(format!("key {number} is not 32 bytes in base64")),
            }
        });
        let keys: Arc<[_]> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Err("has no key".to_owned());
        }
        Ok(Self(keys))
    }

    /// Returns the fingerprint of the key that new files are encrypted with; `None`: they are not encrypted.
    pub fn fingerprint(&self) -> Option<String> {
        self.0[0].map(|key| show(key.fingerprint))
    }

    /// Returns an object with the name and the size that its file has.
    pub(crate) fn stored(&self, object: Object) -> Object {
        match self.0[0] {
            Some(key) => Object {
                name: object.name.keyed(&key.for_names),
                bytes: object.bytes + (HEAD_BYTES + TAG_BYTES) as u64,
                ..object
            },
            None => object,
        }
    }

    /// Returns the file for a content. The salt must never be used again.
    pub(crate) fn encrypt(&self, path: &str, content: Bytes, salt: &Salt) -> Bytes {
        let Some(key) = self.0[0] else {
            return content;
        };
        let room = [0; TAG_BYTES];
        let mut file = [MAGIC, &[FORMAT], &key.fingerprint, salt, &content, &room].concat();
        let (text, room) = file[HEAD_BYTES..].split_at_mut(content.len());
        let cipher = key.cipher(salt);
        let tag = cipher.seal_in_place_separate_tag(nonce(), Aad::from(path), text);
        room.copy_from_slice(tag.expect("GCM takes up to 64 GiB").as_ref());
        file.into()
    }

    /// Returns the content of a file.
    pub(crate) fn open(&self, path: &str, file: Bytes) -> Result<Opened, Closed> {
        let head = read_head(&file)?;
        let wanted = head.map(|(fingerprint, _)| fingerprint);
        let mut keys = self.0.iter();
        let place = keys.position(|key| key.map(|key| key.fingerprint) == wanted);
        let place = place.ok_or_else(|| self.why_closed(path, &file, head))?;
        let key = self.0[place];
        let content = match key.zip(head) {
            Some((key, (_, salt))) => key.decrypt(path, &salt, file.slice(HEAD_BYTES..))?,
            None => file,
        };
        Ok(Opened {
            content,
            is_current: place == 0,
            key,
        })
    }

    /// Tells a file for which a key is missing from one whose beginning is damaged.
    fn why_closed(&self, path: &str, file: &Bytes, head: Option<(Fingerprint, Salt)>) -> Closed {
        let Some((fingerprint, salt)) = head else {
            let is_json = file.starts_with(b"{");
            return if is_json {
                Closed::Unencrypted
            } else {
                Closed::Damaged
            };
        };
        let opens = |key: &Key| key.decrypt(path, &salt, file.slice(HEAD_BYTES..)).is_ok();
        if self.0.iter().flatten().any(opens) {
            Closed::Damaged
        } else {
            Closed::OtherKey(fingerprint)
        }
    }
}

impl Opened {
    /// Returns the fingerprint of the file's key; `None`: it is not encrypted.
    pub(crate) fn fingerprint(&self) -> Option<String> {
        self.key.map(|key| show(key.fingerprint))
    }

    /// Returns the name that an object with this content has.
    pub(crate) fn name(&self) -> ObjectName {
        let name = ObjectName::of(&self.content);
        self.key.map_or(name, |key| name.keyed(&key.for_names))
    }
}

impl Key {
    fn derive(secret: &[u8; 32]) -> Self {
        let derive = |purpose| blake3::derive_key(purpose, secret);
        let long = derive("annulus backup 1 fingerprint");
        Self {
            fingerprint: std::array::from_fn(|at| long[at]),
            for_files: derive("annulus backup 1 files"),
            for_names: derive("annulus backup 1 names"),
        }
    }

    fn cipher(&self, salt: &Salt) -> LessSafeKey {
        let own = blake3::keyed_hash(&self.for_files, salt);
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, own.as_bytes()).expect("32 bytes"))
    }

    fn decrypt(&self, path: &str, salt: &Salt, encrypted: Bytes) -> Result<Bytes, Closed> {
        let (cipher, mut text) = (self.cipher(salt), Vec::from(encrypted));
        let opened = cipher.open_in_place(nonce(), Aad::from(path), &mut text);
        let bytes = opened.map_err(|_| Closed::Damaged)?.len();
        text.truncate(bytes);
        Ok(text.into())
    }
}

/// Reads what stands before the encrypted content; `None`: the file is not encrypted.
fn read_head(file: &[u8]) -> Result<Option<(Fingerprint, Salt)>, Closed> {
    let Some(rest) = file.strip_prefix(MAGIC) else {
        return Ok(None);
    };
    let rest = match rest {
        [FORMAT, rest @ ..] => rest,
        [format, ..] if *format > FORMAT => return Err(Closed::Newer(*format)),
        _ => return Err(Closed::Damaged),
    };
    let (fingerprint, rest) = rest.split_first_chunk().ok_or(Closed::Damaged)?;
    let salt = rest.first_chunk().ok_or(Closed::Damaged)?;
    Ok(Some((*fingerprint, *salt)))
}

/// Returns the nonce of all files: each has a key of its own.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

fn show(fingerprint: Fingerprint) -> String {
    format!("{:016x}", u64::from_be_bytes(fingerprint))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns keys: each is 32 times the same byte, and 0 stands for none.
    fn keys(bytes: &[u8]) -> Keys {
        let word = |byte: &u8| match byte {
            0 => NONE.to_owned(),
            _ => STANDARD.encode([*byte; 32]),
        };
        Keys::parse(&bytes.iter().map(word).collect::<Vec<_>>().join(",\n")).unwrap()
    }

    fn file(keys: &Keys) -> Bytes {
        keys.encrypt("a/b", "secret".into(), &[9; 32])
    }

    /// Backups are kept for years. The expected bytes come from other implementations of BLAKE3 and AES-GCM.
    #[test]
    fn encrypted_files_are_a_stored_format() {
        let expected = "QU5CSwHyQNQDKhR+NAkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJ3mr3gQVKqoY3ucojMh8/WwltczYLlA==";
        assert_eq!(STANDARD.encode(file(&keys(&[1]))), expected);
    }

    #[test]
    fn the_first_key_encrypts_and_all_open() {
        for (writes, is_current) in [(2, true), (1, false), (0, false)] {
            let opened = keys(&[2, 1, 0]).open("a/b", file(&keys(&[writes, 3])));
            let opened = opened.unwrap();
            assert_eq!(opened.content, "secret");
            assert_eq!(opened.is_current, is_current);
        }
    }

    #[test]
    fn a_missing_key_is_no_damage_and_no_reason_to_believe_a_file() {
        for others in [keys(&[2]), Keys::default()] {
            let said = others.open("a/b", file(&keys(&[1]))).unwrap_err();
            let wanted = keys(&[1]).fingerprint().unwrap();
            assert!(said.to_string().contains(&wanted), "{said}");
        }
        let planted = keys(&[1]).open("a/b", "{}".into());
        assert_eq!(planted.unwrap_err(), Closed::Unencrypted);
        let newer = keys(&[1]).open("a/b", "ANBK\x02".into());
        assert_eq!(newer.unwrap_err(), Closed::Newer(2));
    }

    #[test]
    fn any_flipped_bit_lost_end_or_other_path_is_seen() {
        let keys = keys(&[1]);
        let file = file(&keys);
        for bit in 0..file.len() * 8 {
            let mut damaged = file.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let said = keys.open("a/b", damaged.into()).unwrap_err();
            assert!(
                said == Closed::Damaged || bit / 8 == MAGIC.len(),
                "{bit}: {said}"
            );
            let said = keys.open("a/b", file.slice(..bit / 8)).unwrap_err();
            assert_eq!(said, Closed::Damaged, "{bit}");
        }
        assert_eq!(keys.open("a/c", file).unwrap_err(), Closed::Damaged);
    }

    #[test]
    fn the_name_of_an_object_depends_on_the_key() {
        let plain = Object {
            name: ObjectName::of(b"secret"),
            bytes: 6,
            records: 1,
        };
        let names = [0, 1, 2].map(|byte| {
            let keys = keys(&[byte]);
            let stored = keys.stored(plain.clone());
            assert_eq!(stored.bytes, file(&keys).len() as u64);
            assert_eq!(keys.open("a/b", file(&keys)).unwrap().name(), stored.name);
            stored.name
        });
        assert!(names[0] == plain.name && names[1] != plain.name && names[1] != names[2]);
    }

    #[test]
    fn what_is_no_key_is_refused_and_not_repeated() {
        for bad in ["", " ,", "hunter2", "aHVudGVyMg==", "none,hunter2"] {
            let said = Keys::parse(bad).unwrap_err();
            assert!(
                !said.contains("hunter2") && !said.contains("aHVu"),
                "{said}"
            );
        }
    }
}
