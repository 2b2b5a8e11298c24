//! The Kubernetes cluster for tests, controlled by the `annulus-e2e` program and the scripts in `e2e/lab`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::{root, target};
use crate::rocksdb;
use crate::steps::{cargo, execute, output};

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

/// Builds images of this tree's programs, and what [`kubernetes`] builds.
pub(crate) fn build_images() -> Result<()> {
    execute(&mut kubernetes())?;
    execute(&mut script("image", &["--profile", "debug"]))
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

/// Starts a cluster of three nodes in three zones, unless it is already running.
pub(crate) fn up() -> Result<()> {
    execute(program().arg("up"))
}

/// Installs the operator by its chart.
pub(crate) fn install() -> Result<()> {
    execute(program().arg("install"))
}

/// Tag of a second image, for testing rollouts. The scenario `rolls_out` uses the same.
const NEXT: &str = "next";

/// Builds a second image of the storage node with the same files, and loads it onto every machine. Waits until all of
/// that is on disk: it would otherwise be written beside requests whose time is measured.
pub(crate) fn load_next_image() -> Result<()> {
    execute(&mut script("image", &["--next", NEXT]))?;
    load(NEXT)?;
    execute(&mut Command::new("sync"))
}

/// Builds an image with the storage node of an earlier version, and loads it onto every machine.
pub(crate) fn load_former_image(node: &Path) -> Result<()> {
    execute(script("image", &["--next", "former", "--node"]).arg(node))?;
    load("former")
}

fn load(tag: &str) -> Result<()> {
    let archive = target().join(format!("images/annulus-node-{tag}.tar"));
    execute(program().arg("load").arg(archive))
}

/// Applies the example KVCluster, writes a key through one of its nodes, and reads it through another.
pub(crate) fn example() -> Result<()> {
    execute(program().arg("example"))
}

/// Scenario that measures response times: nothing else may run at the same time.
const MEASURES: &str = "scales_under_load";

/// Scenario that needs the image of an earlier version, and so runs only when that is asked for.
const NEEDS_FORMER: &str = "there_and_back";

/// Scenario that waits until the namespaces of all others are gone.
const LAST: &str = "namespaces_end";

/// Scenarios that stop machines or the operator, which all others need.
const ALONE: [&str; 7] = [
    "changes_over",
    "guards_itself",
    "machines_drained",
    "nodes_can_be_lost",
    "operator_killed",
    "operator_upgraded",
    "survives_a_zone",
];

/// Scenarios under load that need only their own namespace.
const UNDER_LOAD: [&str; 4] = [
    "moves_survive_deaths",
    "replaces_a_lost_disk",
    "rolls_out",
    "two_sites",
];

/// Program with all scenarios. It is started without cargo, which would wait for checks that compile at the same time.
pub(crate) struct Scenarios {
    program: String,
}

impl Scenarios {
    /// Finds the program by asking cargo, which compiles it if necessary.
    pub(crate) fn find() -> Result<Self> {
        // Builds the whole workspace, because cargo would otherwise rebuild a hundred crates with other features.
        let artifacts = output(
            cargo(&["test", "--workspace", "--locked", "--no-run"])
                .args(["--test", "scenarios", "--message-format=json"])
                .envs(rocksdb::environment()),
        )?;
        let program = artifacts
            .lines()
            .find(|artifact| artifact.contains(r#""name":"scenarios""#))
            .and_then(|artifact| artifact.split_once(r#""executable":""#))
            .and_then(|(_, rest)| rest.split_once('"'))
            .context("cargo does not name the program of the scenarios")?;
        Ok(Self {
            program: program.0.to_owned(),
        })
    }

    /// Runs the scenario that measures response times.
    pub(crate) fn measured(&self) -> Result<()> {
        execute(&mut self.scenario(MEASURES))
    }

    /// Runs the scenario that begins and ends with the image of [`load_former_image`].
    pub(crate) fn there_and_back(&self) -> Result<()> {
        execute(&mut self.scenario(NEEDS_FORMER))
    }

    /// Runs every other scenario. One under load and one that mostly waits run at the same time, because two cores are
    /// soon busy. A failure does not stop the others.
    pub(crate) fn others(&self) -> Result<()> {
        let listing = output(Command::new(&self.program).args(["--ignored", "--list"]))?;
        let tests = listing.lines().filter_map(|line| line.split_once("::"));
        let mut names: Vec<&str> = tests.map(|(module, _)| module).collect();
        names.dedup();
        names.retain(|name| ![MEASURES, NEEDS_FORMER, LAST].contains(name));
        let (alone, others): (Vec<&str>, _) = names.iter().partition(|name| ALONE.contains(name));
        let (under_load, waiting): (Vec<&str>, _) =
            others.iter().partition(|name| UNDER_LOAD.contains(name));
        let mut failed = std::thread::scope(|threads| {
            let waiting = threads.spawn(|| self.run_all(&waiting));
            let mut failed = self.run_all(&under_load);
            failed.extend(
                waiting
                    .join()
                    .unwrap_or_else(|_| vec!["a thread".to_owned()]),
            );
            failed
        });
        failed.extend(self.run_all(&alone));
        failed.extend(self.run_all(&[LAST]));
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        Ok(())
    }

    /// Runs scenarios one after the other, and prints the output of each when it has ended. Returns the names of those
    /// that failed.
    fn run_all(&self, names: &[&str]) -> Vec<String> {
        let mut failed = Vec::new();
        for name in names {
            println!("{name} begins");
            let ended = self.scenario(name).output();
            let is_well = ended.as_ref().is_ok_and(|it| it.status.success());
            let said = ended.map_or_else(
                |error| error.to_string(),
                |it| {
                    [it.stdout, it.stderr]
                        .map(|text| String::from_utf8_lossy(&text).into_owned())
                        .concat()
                },
            );
            println!("{}", said.trim());
            if !is_well {
                failed.push((*name).to_owned());
            }
        }
        failed
    }

    /// Returns the command that runs the scenarios of one module in their own process.
    fn scenario(&self, name: &str) -> Command {
        let only = format!("{name}::");
        let mut command = program();
        command.args(["run", &self.program, &only]).args([
            "--ignored",
            "--test-threads=1",
            "--nocapture",
        ]);
        command.current_dir(root());
        command
    }
}

/// Stops the cluster. If the program was not built, stops the lab directly.
pub(crate) fn down() -> Result<()> {
    if target().join("debug/annulus-e2e").exists() {
        execute(program().arg("down"))
    } else {
        execute(&mut script("lab", &["down"]))
    }
}

/// Lints and renders the charts, and tests the result. The scenarios test whether the API server accepts it.
pub(crate) fn check_charts() -> Result<()> {
    execute(&mut script("charts", &[]))
}

// Passes on where the prebuilt RocksDB is, because the scripts call cargo themselves.

fn script(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(root().join("e2e/lab").join(name));
    command.args(arguments).envs(rocksdb::environment());
    command
}

fn program() -> Command {
    let mut command = Command::new(target().join("debug").join("annulus-e2e"));
    command.envs(rocksdb::environment());
    // The backtrace of an error shows only the runtime, and pushes the reason out of sight.
    command.env("RUST_LIB_BACKTRACE", "0");
    command
}
