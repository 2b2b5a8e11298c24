//! Runs tests with cargo-nextest. `.config/nextest.toml` has the tiers, the timeouts and what runs side by side.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result};

use crate::steps::cargo;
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

/// Returns the test programs of which the quick tier runs only a part: those that its filter names.
pub(crate) fn slow_programs() -> impl Iterator<Item = &'static str> + Clone {
    let settings = include_str!("../../.config/nextest.toml");
    let named = settings.split("binary(").skip(1);
    let names = named.filter_map(|rest| Some(rest.split_once(')')?.0));
    Vec::from_iter(names.collect::<BTreeSet<_>>()).into_iter()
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
