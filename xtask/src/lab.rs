//! The Kubernetes clusters for tests, controlled by the `annulus-e2e` program and the scripts in `e2e/lab`.

use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cache::{root, target};
use crate::steps::execute;
use crate::{nextest, optimized, rocksdb};

/// The program that controls clusters, in the target directory.
const PROGRAM: &str = "debug/annulus-e2e";

/// Time after which that program, or a scenario that it runs, is taken to hang.
const HANGS_AFTER: &str = "15m";

/// Environment variable that tells program and scripts which cluster is meant.
const NUMBER: &str = "ANNULUS_LAB_NUMBER";

/// Installs what the lab needs. Fails with the reasons if no cluster can run here.
pub(crate) fn requirements() -> Result<()> {
    execute(&mut script("lab", &["deps"]))?;
    execute(&mut script("lab", &["check"]))
}

/// Returns the command that builds Kubernetes and its own images, unless they are in the cache. It needs nothing that
/// cargo builds.
pub(crate) fn kubernetes() -> Command {
    script("lab", &["build"])
}

/// Builds images of this tree's programs, the program that controls clusters, and what [`kubernetes`] builds.
pub(crate) fn build_images() -> Result<()> {
    execute(&mut optimized::build())?;
    // Cargo builds the programs of each package whose tests are asked for.
    execute(nextest::build().args(["--test", "scenarios"]))?;
    execute(&mut kubernetes())?;
    execute(&mut script("image", &["--profile", optimized::FOLDER]))
}

/// Fails with the reason if this machine can't build images.
pub(crate) fn check_image_builder() -> Result<()> {
    execute(&mut script("image", &["--check"]))
}

/// Builds images of the release build, under this tag.
pub(crate) fn build_release_images(tag: &str) -> Result<()> {
    execute(&mut script(
        "image",
        &["--profile", "release", "--tag", tag],
    ))
}

/// Writes the charts into a folder as packages.
pub(crate) fn package_charts(folder: &Path) -> Result<()> {
    execute(script("charts", &["--package"]).arg(folder))
}

/// Tag of a second image, for testing rollouts. The scenario `rolls_out` uses the same.
pub(crate) const NEXT: &str = "next";

/// Tag of the image with the storage node of an earlier version.
pub(crate) const FORMER: &str = "former";

/// Builds the image [`NEXT`], with the same files as the first.
pub(crate) fn build_next_image() -> Result<()> {
    execute(&mut script("image", &["--next", NEXT]))
}

/// Builds the image [`FORMER`], with this program.
pub(crate) fn build_former_image(node: &Path) -> Result<()> {
    execute(script("image", &["--next", FORMER, "--node"]).arg(node))
}

/// One of the clusters that run side by side, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lab(&'static str);

impl Lab {
    /// The cluster of all tasks that need only one.
    pub(crate) const FIRST: Self = Self("1");

    /// Another cluster for scenarios that need one to themselves.
    pub(crate) const SECOND: Self = Self("2");

    /// Starts three nodes in three zones, unless they are already running.
    pub(crate) fn up(self) -> Result<()> {
        execute(self.program().arg("up"))
    }

    /// Installs the operator by its chart.
    pub(crate) fn install(self) -> Result<()> {
        execute(self.program().arg("install"))
    }

    /// Loads the storage node's image with this tag onto every machine.
    pub(crate) fn load(self, tag: &str) -> Result<()> {
        let archive = target().join(format!("images/annulus-node-{tag}.tar"));
        execute(self.program().arg("load").arg(archive))
    }

    /// Applies the example KVCluster, writes a key through one of its nodes, and reads it through another.
    pub(crate) fn example(self) -> Result<()> {
        execute(self.program().arg("example"))
    }

    /// Returns the command that runs a program in the cluster's network.
    pub(crate) fn inside(self, program: &str) -> Command {
        let mut command = self.program();
        command.args(["run", program]).current_dir(root());
        command
    }

    /// Stops the cluster. Only the first may be kind's, and only if the program was built.
    pub(crate) fn down(self) -> Result<()> {
        if self == Self::FIRST && target().join(PROGRAM).exists() {
            execute(self.program().arg("down"))
        } else {
            execute(script("lab", &["down"]).env(NUMBER, self.0))
        }
    }

    fn program(self) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--verbose", HANGS_AFTER]);
        command.arg(target().join(PROGRAM));
        command.envs(rocksdb::environment()).env(NUMBER, self.0);
        // The backtrace of an error shows only the runtime, and pushes the reason out of sight.
        command.env("RUST_LIB_BACKTRACE", "0");
        command
    }
}

impl fmt::Display for Lab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lab {}", self.0)
    }
}

/// Lints and renders the charts, and tests the result. The scenarios test whether the API server accepts it.
pub(crate) fn check_charts() -> Result<()> {
    execute(&mut script("charts", &[]))
}

/// Passes on where the prebuilt RocksDB is, because the scripts call cargo themselves.
fn script(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(root().join("e2e/lab").join(name));
    command.args(arguments).envs(rocksdb::environment());
    command
}
