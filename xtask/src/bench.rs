//! `make bench`: runs the libraries' benchmarks, then puts load on local rings of three nodes, then measures how
//! background work slows down clients. Results are ratios from one run on one machine; `docs/benchmarks.md` has a dated
//! set.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;

use crate::cache::target;
use crate::steps::{Steps, cargo, execute};
use crate::test_programs::TestPrograms;
use crate::{agreed, collections, hot, redis_bench, secured, viewers};

pub(crate) const PORT_OF_NODE_1: &str = "127.0.0.1:9700";
/// Port of the first node for Redis clients.
pub(crate) const REDIS_OF_NODE_1: &str = "9704";
const HTTP_OF_NODE_1: &str = "127.0.0.1:9701";
const MIXES: [&str; 3] = ["put", "get", "mixed"];

/// What can be measured by itself.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Part {
    /// The libraries' own benchmarks
    Libraries,
    /// Puts and gets on a local ring
    Requests,
    /// Keys whose owners agree, beside others
    Agreed,
    /// Requests beside 20 viewers of the console, and without
    Viewers,
    /// Requests with encryption and users, and without
    Security,
    /// One hot key, and a full cache, beside other keys
    Hot,
    /// Redis's own benchmark, on a ring and on a single Redis
    Redis,
    /// A set with a million members, and ten minutes of a queue
    Collections,
    /// Two and three sites under load, cuts and losses
    Sites,
    /// Large backups under load, and backups that fail; needs `minio`
    Backups,
    /// What clients notice of moves, comparisons and hints
    Background,
}

/// Runs these parts, or all if the list is empty. With `test_build`, measures the programs that tests use, and not a
/// release build.
pub(crate) fn run(parts: &[Part], test_build: bool) -> Result<()> {
    let mut steps = Steps::new("bench");
    let all = Part::value_variants();
    let parts = if parts.is_empty() { all } else { parts };
    let (mut build, folder) = if test_build {
        (TestPrograms::programs(), "debug")
    } else {
        let mut build = cargo(&["build", "--release", "--workspace", "--locked"]);
        build.args(["--bin", "annulus", "--bin", "annulus-node"]);
        if parts.contains(&Part::Background) {
            build.args(["--bin", "annulus-faults"]);
        }
        (build, "release")
    };
    steps.command("build", &mut build)?;
    let annulus = target().join(folder).join("annulus");
    for part in parts {
        match part {
            Part::Libraries => steps.command(
                "libraries",
                &mut cargo(&["bench", "--workspace", "--locked"]),
            ),
            Part::Requests => steps.run("requests on three nodes", || {
                on_a_ring(&annulus, || requests(&annulus))
            }),
            Part::Agreed => steps.run("keys whose owners agree, beside others", || {
                on_a_ring(&annulus, || agreed::run(&annulus, PORT_OF_NODE_1))
            }),
            Part::Viewers => steps.run("requests beside viewers of the console", || {
                let measure = || viewers::run(&annulus, PORT_OF_NODE_1, HTTP_OF_NODE_1);
                on_a_ring(&annulus, measure)
            }),
            Part::Security => steps.run("encryption and users", || {
                on_a_ring(&annulus, || secured::run(&annulus, PORT_OF_NODE_1))
            }),
            Part::Hot => steps.run("hot keys and caches", || {
                on_a_ring(&annulus, || hot::run(&annulus))
            }),
            Part::Redis => steps.run("Redis's own benchmark", || {
                on_a_ring(&annulus, || redis_bench::run(&annulus))
            }),
            Part::Collections => steps.run("large collections and queues", || {
                collections::run(&annulus)
            }),
            Part::Sites => steps.command("sites", &mut at_scale(&annulus, "sites::")),
            Part::Backups => steps.command("backups", &mut at_scale(&annulus, "backups::")),
            Part::Background => {
                beside_clients(&mut steps, &annulus.with_file_name("annulus-faults"))
            }
        }?;
    }
    steps.finish();
    Ok(())
}

/// Returns the command that runs these tests of `client/tests/at_scale` one after the other, on the measured programs.
fn at_scale(annulus: &Path, which: &str) -> Command {
    let mut tests = cargo(&[
        "test",
        "--workspace",
        "--locked",
        "--test",
        "at_scale",
        "--",
    ]);
    tests.args([which, "--ignored", "--test-threads=1", "--nocapture"]);
    tests.env("ANNULUS_BIN", annulus);
    tests
}

fn requests(annulus: &Path) -> Result<()> {
    for mix in MIXES {
        execute(Command::new(annulus).args(["--endpoint", PORT_OF_NODE_1, "bench", "--mix", mix]))?;
    }
    Ok(())
}

/// Measures how the nodes' background work slows down clients.
fn beside_clients(steps: &mut Steps, faults: &Path) -> Result<()> {
    steps.command(
        "background work beside clients",
        Command::new(faults)
            .args(["--beside", "20", "--rate", "400", "--dir"])
            .arg(target().join("bench-beside")),
    )?;
    steps.command(
        "limits of moves, seen from outside",
        Command::new(faults)
            .args(["--throttle", "--dir"])
            .arg(target().join("bench-throttle")),
    )
}

/// Runs a measurement on a new ring of three nodes without data, then stops the ring.
fn on_a_ring(annulus: &Path, measure: impl FnOnce() -> Result<()>) -> Result<()> {
    let data = empty("bench-data")?;
    let mut ring = start(dev(annulus).arg(data))?;
    let measured = measure();
    stop(&mut ring)?;
    measured
}

/// Returns an empty data directory; deletes what an earlier run left there.
pub(crate) fn empty(name: &str) -> Result<PathBuf> {
    let data = std::path::absolute(target().join(name))?;
    if data.exists() {
        std::fs::remove_dir_all(&data).context("remove an earlier run's data")?;
    }
    Ok(data)
}

/// Returns the command for a local ring of three nodes; only the directory must be added.
pub(crate) fn dev(annulus: &Path) -> Command {
    let mut ring = Command::new(annulus);
    ring.args(["dev", "--nodes", "3", "--data-dir"]);
    ring
}

/// Starts a local ring and waits until it is ready.
pub(crate) fn start(ring: &mut Command) -> Result<Child> {
    let ring = ring.stdout(Stdio::piped());
    let mut ring = ring.spawn().context("start `annulus dev`")?;
    let output = ring.stdout.take().context("`annulus dev` has no output")?;
    for line in BufReader::new(output).lines() {
        if line?.trim() == "ready" {
            return Ok(ring);
        }
    }
    bail!("`annulus dev` ended before it was ready: {}", ring.wait()?)
}

/// Asks the ring to stop (SIGTERM), so that its nodes drain, and waits for it.
pub(crate) fn stop(ring: &mut Child) -> Result<()> {
    execute(Command::new("kill").args(["-TERM", &ring.id().to_string()]))?;
    ring.wait().context("wait for `annulus dev`")?;
    Ok(())
}
