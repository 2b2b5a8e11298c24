//! The optimised build, for simulations, test images and runs under faults.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::target;
use crate::nextest::ALLOCATOR_FLAGS;
use crate::steps::cargo;

/// Options of cargo and nextest that choose this build.
pub(crate) const OPTIONS: [&str; 2] = ["--config", ".cargo/optimized.toml"];

/// Folder of the programs, in the target directory.
pub(crate) const FOLDER: &str = "optimized/debug";

/// Returns the command that builds the programs.
pub(crate) fn build() -> Command {
    let mut command = cargo(&["build", "--workspace", "--locked"]);
    command.args(OPTIONS);
    for program in [
        "annulus",
        "annulus-node",
        "annulus-operator",
        "annulus-faults",
    ] {
        command.args(["--bin", program]);
    }
    // With any test, libraries get the features that they have in all tests, and so are compiled once.
    command.args(["--test", "charts"]);
    // The programs don't replace those of other tests, but all that goes into them is shared.
    command.arg("--target-dir").arg(target().join("optimized"));
    command.env("CARGO_BUILD_BUILD_DIR", target());
    command.envs([ALLOCATOR_FLAGS]);
    command
}

/// Returns the path of a program that [`build`] builds.
pub(crate) fn program(name: &str) -> PathBuf {
    target().join(FOLDER).join(name)
}
