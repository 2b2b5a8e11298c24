//! Runs tests with cargo-nextest. `.config/nextest.toml` has the tiers, the timeouts and what runs side by side.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::target;
use crate::steps::{cargo, output};
use crate::{rocksdb, tools};

/// Flags for jemalloc, whose own build ignores the profile, and takes minutes for `-O3 -g3`.
pub(crate) const ALLOCATOR_FLAGS: (&str, &str) = ("EXTRA_CFLAGS", "-O1 -g0");

/// Returns the command that runs the tests which these options of `cargo nextest run` select.
pub(crate) fn run(options: &[&str]) -> Result<Command> {
    let mut command = Command::new(tools::nextest()?);
    command.args(["nextest", "run", "--workspace", "--locked"]);
    command.args(options).envs(rocksdb::environment());
    Ok(command)
}

/// Builds all tests, and returns the command that runs them without cargo, which would wait for any other build.
pub(crate) fn run_prebuilt() -> Result<Command> {
    let mut list = Command::new(tools::nextest()?);
    list.args(["nextest", "list", "--workspace", "--locked"]);
    list.args(["--list-type", "binaries-only", "--message-format", "json"]);
    let programs = target().join("test-programs.json");
    fs::write(&programs, output(list.envs(rocksdb::environment()))?)?;
    let mut command = Command::new(tools::nextest()?);
    command
        .args(["nextest", "run", "--binaries-metadata"])
        .arg(programs);
    Ok(command)
}

/// Returns the command that builds all tests and programs, unoptimised.
pub(crate) fn build() -> Command {
    let mut command = cargo(&["test", "--workspace", "--locked", "--no-run"]);
    command.envs([ALLOCATOR_FLAGS]);
    command
}

/// Prints the line for a shell that makes `cargo nextest` work.
pub(crate) fn print_environment() -> Result<()> {
    let program = tools::nextest()?;
    let folder = program.parent().context("a program has a folder")?;
    println!("export PATH='{}':\"$PATH\"", folder.display());
    Ok(())
}
