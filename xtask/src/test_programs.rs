//! Runs the workspace's tests in groups that can run at the same time: tests of whole processes, which mostly wait and
//! have deadlines; simulations; unit tests, some of which have deadlines, too; and all others, which only compute.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::cache::root;
use crate::steps::cargo;

/// Names of test programs that start processes and wait for them.
const OF_PROCESSES: [&str; 11] = [
    "attempts",
    "backup",
    "command_line",
    "crash_recovery",
    "dev_ring",
    "locks",
    "node",
    "readme",
    "secure_ring",
    "short_run",
    "two_versions",
];

/// Names of test programs that simulate whole clusters. These need most of the computing time; their time is simulated,
/// so it does not matter how long they take.
const SIMULATIONS: [&str; 2] = ["simulation", "turmoil"];

/// Names of the integration tests of all packages.
pub(crate) struct TestPrograms {
    computing: Vec<String>,
}

impl TestPrograms {
    /// Finds the tests in the tree like cargo does: `tests/*.rs` and `tests/*/main.rs` of each package.
    pub(crate) fn find() -> Result<Self> {
        let mut names = Vec::new();
        for package in fs::read_dir(root()).context("read the project's folder")? {
            let tests = package?.path().join("tests");
            if tests.is_dir() {
                names.extend(names_in(&tests)?);
            }
        }
        names.sort();
        names.dedup();
        let mut listed = OF_PROCESSES.iter().chain(&SIMULATIONS);
        if let Some(gone) = listed.find(|name| !names.iter().any(|found| found == *name)) {
            bail!(
                "there is no test program `{gone}`: take it off the list in xtask/src/test_programs.rs"
            );
        }
        names.retain(|name| {
            !OF_PROCESSES.contains(&name.as_str()) && !SIMULATIONS.contains(&name.as_str())
        });
        Ok(Self { computing: names })
    }

    /// Returns the command that runs the tests of whole processes, four at a time, because each mostly waits.
    pub(crate) fn waiting() -> Command {
        let mut command = test(OF_PROCESSES.into_iter());
        command.env("RUST_TEST_THREADS", "4");
        command
    }

    /// Returns the command that builds all tests and programs.
    pub(crate) fn all() -> Command {
        let mut command = cargo(&["test", "--workspace", "--locked", "--no-run"]);
        // The allocator's own build ignores the profile, and takes minutes for `-O3 -g3`.
        command.env("EXTRA_CFLAGS", "-O1 -g0");
        command
    }

    /// Returns the command that builds the project's programs as tests use them. After `make test` it has nothing to do.
    pub(crate) fn programs() -> Command {
        // Cargo builds the programs of each package whose tests are asked for.
        let mut command = test(["node", "dev_ring", "short_run"].into_iter());
        command.arg("--no-run");
        command
    }

    /// Returns the command that runs the simulations.
    pub(crate) fn simulations() -> Command {
        test(SIMULATIONS.into_iter())
    }

    /// Returns the command that runs the examples in the documentation. Libraries without any have `doctest = false`.
    pub(crate) fn examples() -> Command {
        cargo(&["test", "--workspace", "--locked", "--doc"])
    }

    /// Returns the command that runs the tests in libraries and programs. Some have deadlines by the real clock, so they
    /// must not run at a low priority.
    pub(crate) fn units() -> Command {
        let mut command = test([].into_iter());
        command.args(["--lib", "--bins"]);
        command
    }

    /// Returns the command that runs all other integration tests.
    pub(crate) fn computing(&self) -> Command {
        test(self.computing.iter().map(String::as_str))
    }
}

fn test<'a>(names: impl Iterator<Item = &'a str>) -> Command {
    let mut command = cargo(&["test", "--workspace", "--locked", "--no-fail-fast"]);
    command.args(names.flat_map(|name| ["--test", name]));
    command
}

fn names_in(tests: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(tests).with_context(|| format!("read {}", tests.display()))? {
        let path = entry?.path();
        let is_program = path.extension().is_some_and(|extension| extension == "rs")
            || path.join("main.rs").is_file();
        let name = path.file_stem().and_then(|stem| stem.to_str());
        names.extend(name.filter(|_| is_program).map(str::to_owned));
    }
    Ok(names)
}
