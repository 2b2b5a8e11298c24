//! Tests of the console, including its pictures, and of the dashboard. They need Node.js, and those in a browser also
//! Debian's Chromium.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::cache::{root, target};
use crate::optimized;
use crate::steps::execute;
use crate::tools;

/// Runs the tests that need no browser.
pub(crate) fn test() -> Result<()> {
    let folder = root().join("storage-node/console/tests");
    let entries = fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))?;
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        // The tests in subfolders run in a browser and need a ring; see `in_browser`.
        if path.is_file() {
            files.push(path);
        }
    }
    let ran = Command::new("node").arg("--test").args(files).output()?;
    if !ran.status.success() {
        println!("{}", String::from_utf8_lossy(&ran.stdout));
        bail!("what the console's pages compute is wrong");
    }
    Ok(())
}

/// Runs the tests of the pages in a real browser, one file after the other, because they expect nodes to answer within
/// seconds.
pub(crate) fn in_browser() -> Result<()> {
    let axe = tools::axe()?;
    for file in ["look.test.mjs", "pages.test.mjs"] {
        let file = Path::new("storage-node/console/tests/browser").join(file);
        let mut tests = node();
        tests.arg("--test").arg(file);
        // Without axe, the test that needs it reports that.
        if let Some(axe) = &axe {
            tests.env("AXE", axe);
        }
        execute(&mut tests)?;
    }
    Ok(())
}

/// Prints how soon the pages show the largest ring, and their longest tasks.
pub(crate) fn measure() -> Result<()> {
    execute(node().arg("storage-node/console/tests/browser/speed.mjs"))
}

/// Runs all queries of the dashboard and the alerts on a Prometheus that watches a local ring.
pub(crate) fn ask_queries() -> Result<()> {
    execute(
        node()
            .args(["--test", "charts/annulus-operator/tests/queries.test.mjs"])
            .env("PROMETHEUS", tools::prometheus()?),
    )
}

/// Takes pictures of all pages into `target/pictures`, and updates those in the README.
pub(crate) fn take_pictures() -> Result<()> {
    execute(&mut optimized::build())?;
    let all = target().join("pictures");
    execute(
        node()
            .arg("storage-node/console/tests/browser/pictures.mjs")
            .arg(&all)
            .arg("docs/console.png"),
    )
}

/// Returns the command for Node.js, for scripts that start a local ring.
fn node() -> Command {
    let mut command = Command::new("node");
    command
        .current_dir(root())
        .env("ANNULUS", optimized::program("annulus"));
    command
}
