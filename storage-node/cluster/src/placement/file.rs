//! Stores the placement on disk: `placement.json` in the data directory, replaced as a whole.

use std::path::{Path, PathBuf};

use annulus_replica::storage::{FileError, mirrored_file};
use annulus_ring::{FINGERPRINT_FORMAT, Placement, PlacementDocument, PlacementError};
use serde::{Deserialize, Serialize};

const FILE: &str = "placement.json";

/// Version of the file format that this program reads and writes.
const FORMAT_VERSION: u32 = 1;

/// Why the stored placement can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum PlacementFileError {
    /// The file system reported an error.
    #[error(transparent)]
    Io(#[from] FileError),
    /// The file is not a placement file. Once it is removed, the operator sends the node its placement again.
    #[error("{} is damaged: {reason}; remove it, the node is then told its placement", path.display())]
    Damaged {
        /// Path of the file.
        path: PathBuf,
        /// Description of what is wrong with the file.
        reason: String,
    },
    /// A newer program wrote the file.
    #[error("{} has format {found}, this program reads {FORMAT_VERSION}", path.display())]
    Format {
        /// Path of the file.
        path: PathBuf,
        /// Version of the file's format.
        found: u32,
    },
    /// The file contains a placement in a format that only a newer program can read.
    #[error("{} can't be read: its {error}; nothing was changed: start the newer program again", path.display())]
    Newer {
        /// Path of the file.
        path: PathBuf,
        /// The error, which names the placement's format.
        error: PlacementError,
    },
    /// The placement in the file is inconsistent.
    #[error("{} holds no valid placement: {error}; remove it, the node is then told its placement", path.display())]
    Invalid {
        /// Path of the file.
        path: PathBuf,
        /// The rule that the placement violates.
        error: PlacementError,
    },
}

/// Returns whether the stored placement gives each partition more than one owner, so that data that this node loses can
/// be restored from others.
pub fn has_other_owners(directory: &Path) -> bool {
    let held = read(directory).ok().flatten();
    held.is_some_and(|placement| placement.fewest_owners() > 1)
}

#[derive(Deserialize)]
struct Header {
    format_version: u32,
}

/// The part of the file that every placement has, whatever its format.
#[derive(Deserialize)]
struct Written {
    placement: WrittenIn,
}

#[derive(Deserialize)]
struct WrittenIn {
    #[serde(default)]
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Content {
    format_version: u32,
    placement: PlacementDocument,
}

/// Reads the placement from a data directory; `None`: there is none yet. Blocks.
pub fn read(directory: &Path) -> Result<Option<Placement>, PlacementFileError> {
    let path = directory.join(FILE);
    let damaged = |error: serde_json::Error| PlacementFileError::Damaged {
        path: path.clone(),
        reason: error.to_string(),
    };
    mirrored_file::load(&path, damaged, |bytes| {
        let path = path.clone();
        let Header { format_version } = serde_json::from_slice(bytes).map_err(damaged)?;
        if format_version != FORMAT_VERSION {
            return Err(PlacementFileError::Format {
                path,
                found: format_version,
            });
        }
        let written: Written = serde_json::from_slice(bytes).map_err(damaged)?;
        let format = written.placement.format;
        if format > FINGERPRINT_FORMAT {
            let error = PlacementError::Format(format);
            return Err(PlacementFileError::Newer { path, error });
        }
        let content: Content = serde_json::from_slice(bytes).map_err(damaged)?;
        Placement::try_from(content.placement)
            .map_err(|error| PlacementFileError::Invalid { path, error })
    })
}

/// Stores a placement in a data directory. It is durable when this returns. Blocks.
pub fn write(directory: &Path, placement: &Placement) -> Result<(), PlacementFileError> {
    let path = directory.join(FILE);
    let content = Content {
        format_version: FORMAT_VERSION,
        placement: placement.into(),
    };
    let bytes = serde_json::to_vec(&content).expect("plain fields become JSON");
    mirrored_file::replace(&path, &bytes).map_err(FileError::of("write", &path))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::examples::placement_of;

    #[test]
    fn what_was_written_is_read() {
        let directory = tempfile::tempdir().unwrap();
        assert!(read(directory.path()).unwrap().is_none());
        for epoch in [4, 5] {
            let placement = placement_of(3, epoch);
            write(directory.path(), &placement).unwrap();
            assert_eq!(read(directory.path()).unwrap(), Some(placement));
        }
    }

    #[test]
    fn copies_that_are_still_to_be_made_are_no_other_owners() {
        let directory = tempfile::tempdir().unwrap();
        let mut document = crate::placement::examples::document_of(3, 4);
        document.owners[1..3].fill(annulus_ring::NodeIndex::VACANT);
        write(directory.path(), &document.try_into().unwrap()).unwrap();
        assert!(!has_other_owners(directory.path()));
    }

    #[test]
    fn damaged_and_newer_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &placement_of(3, 4)).unwrap();
        let path = directory.path().join(FILE);
        let text = String::from_utf8(mirrored_file::read(&path).unwrap().unwrap()).unwrap();
        let refusal = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read(directory.path()).unwrap_err()
        };
        let half = refusal(&text[..text.len() / 2]);
        assert!(matches!(half, PlacementFileError::Damaged { .. }), "{half}");
        let newer = refusal(r#"{"format_version": 2, "anything": 1}"#);
        assert!(
            matches!(newer, PlacementFileError::Format { found: 2, .. }),
            "{newer}"
        );
        let edited = refusal(&text.replace("node-1", "node-9"));
        assert!(
            matches!(edited, PlacementFileError::Invalid { .. }),
            "{edited}"
        );
        let later = text.replace("\"format\":1", "\"format\":2");
        for later in [later.replace("\"owners\":", "\"rows\":"), later] {
            let refused = refusal(&later).to_string();
            let advice = "format 2 is of a newer program";
            assert!(refused.contains(advice), "{refused}");
        }
    }
}
