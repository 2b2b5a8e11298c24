//! The build with the profile `optimized`, for simulations, test images and runs under faults.

use std::path::PathBuf;
use std::process::Command;

use crate::cache::target;
use crate::steps::cargo;

/// Name of the profile, and of its folder.
pub(crate) const PROFILE: &str = "optimized";

/// Returns the command that builds the programs.
pub(crate) fn build() -> Command {
    let mut command = cargo(&["build", "--workspace", "--locked", "--profile", PROFILE]);
    for program in [
        "annulus",
        "annulus-node",
        "annulus-operator",
        "annulus-faults",
    ] {
        command.args(["--bin", program]);
    }
    // With any test, libraries get the features that they have in the simulation, and so are compiled once for both.
    command.args(["--test", "charts"]);
    command.env("EXTRA_CFLAGS", "-O1 -g0"); // for the allocator, whose own build ignores the profile
    command
}

/// Returns the path of a program that [`build`] builds.
pub(crate) fn program(name: &str) -> PathBuf {
    target().join(PROFILE).join(name)
}
