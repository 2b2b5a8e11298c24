//! The optimised build, for simulations, test images and runs under faults.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::target;
use crate::nextest::ALLOCATOR_FLAGS;
use crate::steps::cargo;

/// Folder of the programs, in the target directory.
pub(crate) const FOLDER: &str = "optimized/debug";

/// Makes a command of cargo or nextest use this build. Its programs don't replace the unoptimised ones, but the
/// libraries are shared.
pub(crate) fn choose(command: &mut Command) -> &mut Command {
    command.args(["--config", ".cargo/optimized.toml"]);
    command.arg("--target-dir").arg(target().join("optimized"));
    command
        .env("CARGO_BUILD_BUILD_DIR", target())
        .envs([ALLOCATOR_FLAGS])
}

/// Returns the command that builds the programs.
pub(crate) fn build() -> Command {
    let mut command = cargo(&["build", "--workspace", "--locked"]);
    choose(&mut command);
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
    command
}

/// Returns the path of a program that [`build`] builds.
pub(crate) fn program(name: &str) -> PathBuf {
    target().join(FOLDER).join(name)
}
