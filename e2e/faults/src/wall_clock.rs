//! Wrong wall clocks: a small library, preloaded into each node, adds an offset to the time, which can change while the
//! node runs.
//!
//! The machine's clock and monotonic time are not affected. (libfaketime does not work: with the node's allocator, the
//! process never reaches `main`.)

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::command::run;

const SOURCE: &str = include_str!("wall_clock.c");

/// The compiled library for wrong clocks.
#[derive(Debug, Clone)]
pub(crate) struct WallClocks {
    library: PathBuf,
}

impl WallClocks {
    /// Compiles the library in `dir`.
    pub(crate) fn build(dir: &Path) -> Result<Self> {
        let (source, library) = (dir.join("wall_clock.c"), dir.join("wall_clock.so"));
        std::fs::write(&source, SOURCE).context("write the clock's source")?;
        let [from, to] = [&source, &library].map(|path| path.display().to_string());
        run(
            "cc",
            &[
                "-std=c23", "-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o", &to, &from,
            ],
        )?;
        Ok(Self { library })
    }

    /// Returns the environment variables for a node whose clock offset is in `file`.
    pub(crate) fn environment(&self, file: &Path) -> [(&'static str, PathBuf); 2] {
        [
            ("LD_PRELOAD", self.library.clone()),
            ("ANNULUS_FAULTS_CLOCK", file.to_owned()),
        ]
    }
}

/// Sets the offset of a node's clock, in milliseconds.
pub(crate) fn set_offset(file: &Path, ms: i64) -> Result<()> {
    let open = || {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(file)?;
        file.write_all_at(&ms.to_ne_bytes(), 0)
    };
    open().with_context(|| format!("set the clock in {}", file.display()))
}
