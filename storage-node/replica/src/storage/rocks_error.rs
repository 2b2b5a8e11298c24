//! The meaning of RocksDB's errors, which tell their causes only as text.
//!
//! Not here: what follows from damage (`replica`, [`super::lost_database`]).

use std::path::Path;

use rocksdb::ErrorKind;

use super::engine::EngineError;

/// Returns whether a file is unreadable because of a bad sector: part of a table or blob file, or a log or manifest
/// while the database is opened. Nobody writes these, so this means damage, although RocksDB reports a failing disk.
fn is_unreadable(detail: &str) -> bool {
    let is_data = [".sst", ".blob"].iter().any(|kind| detail.contains(kind));
    let is_read = (is_data && detail.contains("While pread"))
        || detail.contains("While reading file sequentially");
    is_read && detail.contains("Input/output error")
}

/// RocksDB's descriptions of opening a file to read it, before the file's path.
const OPENED_TO_READ: [&str; 2] = [
    "While open a file for random read: ",
    "While opening a file for sequentially reading: ",
];

/// Returns the table, blob file or manifest that RocksDB could not read because it does not exist.
fn missing_file(detail: &str) -> Option<&Path> {
    let mut opened = OPENED_TO_READ.iter();
    let (_, file) = opened.find_map(|operation| detail.split_once(*operation))?;
    let (file, _) = file.split_once(": No such file")?;
    let file = Path::new(file);
    let name = file.file_name()?.to_str()?;
    let mut kinds = [".sst", ".blob", "MANIFEST-"].iter();
    kinds.any(|kind| name.contains(kind)).then_some(file)
}

/// Returns whether a file was lost, for example because a check of the file system moved it away. If the database's
/// `CURRENT` is gone too, the disk was unmounted or the directory was moved, which loses nothing.
fn is_lost(detail: &str) -> bool {
    missing_file(detail).is_some_and(|file| file.with_file_name("CURRENT").exists())
}

/// Repeats a failed read once if the cause may be a bad sector.
pub(super) fn again_if_unreadable<T>(
    error: rocksdb::Error,
    read: impl FnOnce() -> Result<T, rocksdb::Error>,
) -> Result<T, rocksdb::Error> {
    if is_unreadable(error.as_ref()) {
        read()
    } else {
        Err(error)
    }
}

/// Returns whether RocksDB has refused a gap in the log that an ordinary crash can leave. `marked`: the high-water mark.
pub(super) fn is_gap_of_a_crash(detail: &str, marked: Option<u64>) -> bool {
    // A new log file may reach the disk before the unsynced end of the one before it.
    let last_change = || -> Option<u64> {
        let (_, rest) = detail.split_once("Mismatched last sequence number")?;
        let (_, rest) = rest.split_once("Recorded ")?;
        rest.split_once('.')?.0.parse().ok()
    };
    let was_unsynced = last_change()
        .zip(marked)
        .is_some_and(|(last, marked)| last > marked);
    // The manifest and the mark judge the other two: a shorter file with the same last change, and a first start that
    // ended before it had a log.
    was_unsynced
        || detail.contains("Mismatched size of the WAL")
        || detail.contains("Opening an existing DB with no WAL files")
}

/// Parts of RocksDB's messages about files that a later version wrote. RocksDB itself calls them corrupt.
const OF_A_NEWER_ROCKSDB: [&str; 5] = [
    "unsupported format_version",
    "unsupported checksum type",
    "unknown tag",
    "Unknown header version",
    "Unknown Footer version",
];

/// Converts an error of RocksDB. An unknown cause counts as a failing disk.
pub(super) fn failed(operation: &'static str, error: &rocksdb::Error) -> EngineError {
    let detail = error.to_string();
    // On CephFS and ZFS, the size of a volume is a quota.
    if detail.contains("No space left") || detail.contains("Disk quota exceeded") {
        return EngineError::NoSpace { operation, detail };
    }
    if detail.contains("lock hold by current process") || detail.contains("While lock file") {
        return EngineError::InUse { operation, detail };
    }
    if OF_A_NEWER_ROCKSDB.iter().any(|said| detail.contains(said)) {
        return EngineError::Newer { operation, detail };
    }
    match error.kind() {
        _ if is_unreadable(&detail) || is_lost(&detail) => {
            EngineError::Corruption { operation, detail }
        }
        ErrorKind::Corruption => EngineError::Corruption { operation, detail },
        _ => EngineError::Io { operation, detail },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_sector_is_damage_of_a_table_and_not_of_the_log() {
        let failed = |file| {
            format!(
                "IO error: While pread offset 4096 len 16384: /d/rocksdb/{file}: Input/output error"
            )
        };
        assert!(is_unreadable(&failed("000048.sst")));
        assert!(is_unreadable(&failed("000051.blob")));
        assert!(!is_unreadable(&failed("000049.log")));
        assert!(!is_unreadable(
            "IO error: While fsync: /d/000048.sst: Input/output error"
        ));
    }

    #[test]
    fn a_file_is_missing_if_it_was_to_be_read() {
        let (read, written) = ("open a file for random read", "open a file for appending");
        let read_at_start = "opening a file for sequentially reading";
        let failed = |operation, file| {
            let why = "No such file or directory";
            format!("IO error: {why}: While {operation}: /d/rocksdb/{file}: {why}")
        };
        for (operation, file) in [
            (read, "000048.sst"),
            (read, "000051.blob"),
            (read_at_start, "MANIFEST-000005"),
        ] {
            let path = Path::new("/d/rocksdb").join(file);
            assert_eq!(missing_file(&failed(operation, file)), Some(&*path));
        }
        assert_eq!(missing_file(&failed(read_at_start, "000049.log")), None);
        assert_eq!(missing_file(&failed(written, "000048.sst")), None);
    }
}
