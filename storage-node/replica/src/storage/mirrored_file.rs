//! Small JSON files that hold their content twice, each time with a checksum, so that damage is noticed and mended.
//!
//! ```text
//! {"checksum":"1a2b3c4d",FIELDS,"copy":   4 KiB of spaces   {"checksum":"1a2b3c4d",FIELDS}}
//! ```
//! The spaces keep the copies in different sectors. Directories without a format mark hold plain objects, so a file
//! without a checksum is taken as it is, and then written in this form.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::atomic_file::{self, FileError};

/// The beginning of each copy, which the CRC-32C of the object follows in hexadecimal.
const OPENING: &str = r#"{"checksum":""#;

/// Bytes of a copy before its fields.
const HEADER_BYTES: usize = OPENING.len() + r#"1a2b3c4d","#.len();

const BETWEEN: &[u8] = br#","copy":"#;
const SPACES: &[u8] = &[b' '; 4096];
const END: &[u8] = b"}}";

/// Replaces the content of `path` like [`atomic_file::replace`]. `object` is a JSON object with at least one field.
pub fn replace(path: &Path, object: &[u8]) -> io::Result<()> {
    atomic_file::replace(path, &encode(object)?)
}

/// Returns what `parse` makes of the object, or `None` if there is no such file. The file is mended only if `parse`
/// accepts it. `damaged` is told if no copy is sound.
pub fn load<T, E: From<FileError>>(
    path: &Path,
    damaged: impl FnOnce(serde_json::Error) -> E,
    parse: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, E> {
    let object = read(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => damaged(serde::de::Error::custom(error)),
        _ => E::from(FileError::of("read", path)(error)),
    })?;
    let parsed = object.map(|object| parse(&object).inspect(|_| mend(path, &object)));
    parsed.transpose()
}

/// Returns the object from a sound copy, or `None` if there is no such file.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    let gap = BETWEEN.len() + SPACES.len();
    let mut copy = vec![0; length.saturating_sub(gap + END.len()) / 2];
    for start in [0, copy.len() + gap] {
        // Each is read by itself, because a bad sector fails the whole read.
        if file.read_exact_at(&mut copy, start as u64).is_ok()
            && let Some(object) = decode(&copy)
        {
            return Ok(Some(object));
        }
    }
    let whole = fs::read(path)?;
    if whole.starts_with(OPENING.as_bytes()) || copy.starts_with(OPENING.as_bytes()) {
        let why = "both copies in it are damaged, or it was cut or edited";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(Some(whole))
}

/// Writes the file anew unless it holds two sound copies of `object`, which was read from it and is understood. A
/// failure is only logged.
fn mend(path: &Path, object: &[u8]) {
    if fs::read(path).ok() == encode(object).ok() {
        return;
    }
    let file = path.display();
    match replace(path, object) {
        Ok(()) => tracing::info!(%file, "a file without two intact copies was rewritten"),
        Err(error) => tracing::warn!(%file, %error, "a file stays without a second intact copy"),
    }
}

fn encode(object: &[u8]) -> io::Result<Vec<u8>> {
    let object @ [b'{', fields @ .., b'}'] = object.trim_ascii() else {
        return Err(io::Error::other("the content is not a JSON object"));
    };
    let copy = &[header(object).as_bytes(), fields].concat()[..];
    Ok([copy, BETWEEN, SPACES, copy, END].concat())
}

fn decode(copy: &[u8]) -> Option<Vec<u8>> {
    let (stated, fields) = copy.split_at_checked(HEADER_BYTES)?;
    let object = [b"{", fields, b"}"].concat();
    (stated == header(&object).as_bytes()).then_some(object)
}

fn header(object: &[u8]) -> String {
    format!("{OPENING}{:08x}\",", crc32c::crc32c(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &[u8] = br#"{"name":"orders","made":2}"#;

    fn read_from(content: &[u8]) -> io::Result<Vec<u8>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all_at(content, 0).unwrap();
        read(file.path()).map(Option::unwrap)
    }

    #[test]
    fn no_flipped_bit_and_no_zeroed_sector_changes_what_is_read() {
        let sound = encode(OBJECT).unwrap();
        for at in (0..sound.len()).filter(|at| sound[*at] != b' ') {
            let mut damaged = sound.clone();
            damaged[at] ^= 1 << (at % 8);
            assert_eq!(read_from(&damaged).unwrap(), OBJECT, "byte {at}");
            damaged[at..sound.len().min(at + 4096)].fill(0);
            assert_eq!(read_from(&damaged).unwrap(), OBJECT, "from byte {at}");
        }
    }

    #[test]
    fn damage_in_both_copies_is_refused() {
        let sound = String::from_utf8(encode(OBJECT).unwrap()).unwrap();
        let both = sound.replace("orders", "osders");
        for damaged in [
            &both,
            &both.replacen("checksum", "checksun", 1),
            &sound[..60],
        ] {
            let refused = read_from(damaged.as_bytes()).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
        }
    }

    #[test]
    fn a_plain_file_is_read_and_gets_a_second_copy() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        assert_eq!(read(&path).unwrap(), None);
        fs::write(&path, OBJECT).unwrap();
        assert_eq!(read(&path).unwrap().unwrap(), OBJECT);
        mend(&path, OBJECT);
        let plain: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!([&plain["name"], &plain["copy"]["name"]], ["orders"; 2]);
    }
}
