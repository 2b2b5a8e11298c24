//! Faults for a node's process by preloaded libraries: wrong clocks, a hanging disk, and a bad sector.

use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCES: [&str; 3] = [
    concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../e2e/faults/src/wall_clock.c"
    ),
    concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../e2e/faults/src/hanging_disk.c"
    ),
    concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../e2e/faults/src/bad_sector.c"
    ),
];

/// Offsets that a process adds to the machine's clocks, in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Off {
    pub(crate) wall_ms: i64,
    pub(crate) monotonic_ms: i64,
}

impl Off {
    /// Returns offsets for a wrong wall clock and a correct monotonic one.
    pub(crate) fn wall(wall_ms: i64) -> Self {
        Self {
            wall_ms,
            monotonic_ms: 0,
        }
    }
}

/// Returns the path of the file whose existence makes the disk hang, for the process with the clock file `clocks`.
pub(crate) fn hanging_disk(clocks: &Path) -> PathBuf {
    clocks.with_extension("hangs")
}

/// Returns the path of a hard link to the file with a bad sector, for the process with the clock file `clocks`.
pub(crate) fn bad_sector(clocks: &Path) -> PathBuf {
    clocks.with_extension("bad")
}

/// The compiled library for these faults.
pub(crate) struct Clocks(tempfile::TempDir);

impl Clocks {
    pub(crate) fn build() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let built = Command::new("cc")
            .args([
                "-std=c23", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o",
            ])
            .arg(dir.path().join("clocks.so"))
            .args(SOURCES)
            .status();
        assert!(built.unwrap().success());
        Self(dir)
    }

    /// Returns the environment variables for a process with the clock file `file`; its disk hangs while the file for
    /// that exists.
    pub(crate) fn environment(&self, file: &Path) -> Vec<(&'static str, PathBuf)> {
        Self::set(file, Off::default());
        let library = self.0.path().join("clocks.so");
        vec![
            ("LD_PRELOAD", library),
            ("ANNULUS_FAULTS_CLOCK", file.to_owned()),
            ("ANNULUS_FAULTS_HANGING_DISK", hanging_disk(file)),
            ("ANNULUS_FAULTS_BAD_SECTOR", bad_sector(file)),
        ]
    }

    /// Sets the clocks, even of a running process. The file is overwritten in place because the process has mapped it.
    pub(crate) fn set(file: &Path, off: Off) {
        use std::os::unix::fs::FileExt as _;
        let mut options = std::fs::OpenOptions::new();
        let open = options.write(true).create(true).truncate(false).open(file);
        let both = [off.wall_ms, off.monotonic_ms].map(i64::to_ne_bytes);
        open.unwrap().write_all_at(both.as_flattened(), 0).unwrap();
    }
}
