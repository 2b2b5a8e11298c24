//! `make bench`: runs the libraries' benchmarks, then puts load on local rings of three nodes, then measures how
//! background work slows down clients. Results are ratios from one run on one machine; `docs/performance.md` has the current
//! ones.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use crate::cache::target;
use crate::in_turns::{Side, compare};
use crate::optimized;
use crate::steps::{Steps, cargo, execute};
use crate::{
    agreed, collections, console, growth, hot, redis_bench, scenarios, secured, tools, viewers,
};

pub(crate) const PORT_OF_NODE_1: &str = "127.0.0.1:9700";
/// Port of the first node for Redis clients.
pub(crate) const REDIS_OF_NODE_1: &str = "9704";
const HTTP_OF_NODE_1: &str = "127.0.0.1:9701";
/// Ports of a second ring that is compared with the first.
pub(crate) const OTHER_BASE_PORT: &str = "14600";
pub(crate) const OTHER_PORT_OF_NODE_1: &str = "127.0.0.1:14700";
/// Name of the first ring's directory.
const DATA: &str = "bench-data";
const MIXES: [&str; 3] = ["put", "get", "mixed"];

/// What can be measured by itself.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Part {
    /// The libraries' own benchmarks
    Libraries,
    /// Puts and gets on a local ring
    Requests,
    /// Requests that share streams, and in a call each
    Batching,
    /// Where the nodes spend their time in puts and gets; needs `perf`, and runs only if it is named
    Profile,
    /// Cost of a request by keys, nodes, value size and connections; needs `gnuplot`, and runs only if it is named
    Growth,
    /// Keys whose owners agree, beside others
    Agreed,
    /// Requests beside 20 viewers of the console, and without
    Viewers,
    /// Requests with encryption and users, and without
    Security,
    /// One hot key, and a full cache, beside other keys
    Hot,
    /// Redis's own benchmark, on a ring and on a single Redis; needs `redis-benchmark`
    Redis,
    /// A set with a million members, and ten minutes of a queue; needs `redis-benchmark`
    Collections,
    /// Two and three sites under load, cuts and losses
    Sites,
    /// Large backups under load, and backups that fail; needs `minio`
    Backups,
    /// What clients notice of moves, comparisons and hints
    Background,
    /// How soon the console shows a thousand nodes; needs Node.js and Chromium
    Console,
    /// What clients notice while a cluster on Kubernetes is scaled; needs root, and runs only if it is named
    Scaling,
}

impl Part {
    /// Fails if a program is missing that this part needs, and says where to get it.
    fn check_tool(self) -> Result<()> {
        let (program, source) = match self {
            Self::Redis | Self::Collections => {
                ("redis-benchmark", "Debian's package `redis-tools`")
            }
            Self::Console => ("chromium-headless-shell", "Debian's package of that name"),
            Self::Profile => ("perf", "Debian's package `linux-perf`"),
            Self::Growth => ("gnuplot", "Debian's package `gnuplot-nox`"),
            Self::Backups => ("minio", "conda-forge's package `minio-server`"),
            _ => return Ok(()),
        };
        ensure!(
            tools::in_path(program).is_some(),
            "`{program}` is not in PATH: install {source}, or name only parts that do without it"
        );
        Ok(())
    }
}

/// Runs these parts, or all if the list is empty. With `test_build`, measures the programs that tests use, and not a
/// release build. With `against`, only compares them with that other build of `annulus`.
pub(crate) fn run(parts: &[Part], test_build: bool, against: Option<&Path>) -> Result<()> {
    let mut steps = Steps::new("bench");
    let mut parts = parts.to_vec();
    if parts.is_empty() && against.is_none() {
        parts.extend(Part::value_variants());
        parts.retain(|part| ![Part::Profile, Part::Growth, Part::Scaling].contains(part));
    }
    parts.iter().try_for_each(|part| part.check_tool())?;
    let (mut build, folder) = if test_build {
        (optimized::build(), optimized::FOLDER)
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
    if let Some(other) = against {
        steps.run("this build against another", || {
            on_a_ring(&annulus, || builds(&annulus, other))
        })?;
    }
    for part in parts {
        match part {
            Part::Libraries => steps.command(
                "libraries",
                &mut cargo(&["bench", "--workspace", "--locked"]),
            ),
            Part::Requests => steps.run("requests on three nodes", || {
                on_a_ring(&annulus, || requests(&annulus))
            }),
            Part::Batching => steps.run("requests that share streams", || {
                on_a_ring(&annulus, || batching(&annulus))
            }),
            Part::Profile => steps.run("profiles", || on_a_ring(&annulus, || profile(&annulus))),
            Part::Growth => steps.run("growth", || growth::run(&annulus)),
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
            Part::Sites => steps.command("sites", &mut at_scale(&annulus, "at_scale::sites::")),
            Part::Backups => steps.command("backups", &mut at_scale(&annulus, "backups::")),
            Part::Console => steps.run("console", console::measure),
            Part::Scaling => steps.run("scaling on Kubernetes", scenarios::measure_scaling),
            Part::Background => {
                beside_clients(&mut steps, &annulus.with_file_name("annulus-faults"))
            }
        }?;
    }
    steps.finish();
    Ok(())
}

/// Returns the command that runs these tests of `client/tests/programs/at_scale` one after the other, on the measured programs.
fn at_scale(annulus: &Path, which: &str) -> Command {
    let mut tests = cargo(&[
        "test",
        "--workspace",
        "--locked",
        "--test",
        "programs",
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

/// Returns the usual load on the first ring.
fn usual<'a>(name: &'a str, annulus: &'a Path) -> Side<'a> {
    Side {
        name,
        annulus,
        endpoint: PORT_OF_NODE_1,
        arguments: &[],
        state: None,
    }
}

/// Compares requests that share streams with those in calls of their own.
fn batching(annulus: &Path) -> Result<()> {
    let calls = Side {
        arguments: &["--no-batching"],
        ..usual("calls", annulus)
    };
    compare([calls, usual("batches", annulus)], "256").map(drop)
}

/// Compares this build with another one. Each has a ring, and uses its own client.
fn builds(annulus: &Path, other: &Path) -> Result<()> {
    let mut ring = dev(other);
    ring.arg(empty("bench-other")?);
    let mut ring = start(ring.args(["--base-port", OTHER_BASE_PORT]))?;
    let other = Side {
        endpoint: OTHER_PORT_OF_NODE_1,
        ..usual("other", other)
    };
    let compared = compare([other, usual("this", annulus)], "256");
    stop(&mut ring)?;
    compared.map(drop)
}

/// Prints where the nodes spend their time, and keeps the samples for `perf report`.
fn profile(annulus: &Path) -> Result<()> {
    let pids = pids(&target().join(DATA), 3)?.join(",");
    for mix in ["put", "get"] {
        let samples = target().join(format!("{mix}.perf"));
        let mut record = Command::new("perf");
        record.args(["record", "--event", "cpu-clock", "--pid", &pids, "--output"]);
        record.arg(&samples).arg("--").arg(annulus);
        record.args(["--endpoint", PORT_OF_NODE_1, "bench", "--mix", mix]);
        // Few keys, so that writing them first takes few of the samples of gets.
        execute(record.args(["--concurrency", "256", "--keys", "2000", "--cleanup=false"]))?;
        for order in ["comm,dso", "symbol"] {
            let mut report = Command::new("perf");
            report.args(["report", "--stdio", "--quiet", "--percent-limit", "0.5"]);
            execute(report.args(["--sort", order, "--input"]).arg(&samples))?;
        }
    }
    Ok(())
}

/// Measures how the nodes' background work slows down clients.
fn beside_clients(steps: &mut Steps, faults: &Path) -> Result<()> {
    steps.command(
        "background work beside clients",
        Command::new(faults)
            .args(["--beside", "20", "--rate", "400", "--dir"])
            .arg(empty("bench-beside")?),
    )?;
    steps.command(
        "limits of moves, seen from outside",
        Command::new(faults)
            .args(["--throttle", "--dir"])
            .arg(empty("bench-throttle")?),
    )
}

/// Runs a measurement on a new ring of three nodes without data, then stops the ring.
fn on_a_ring(annulus: &Path, measure: impl FnOnce() -> Result<()>) -> Result<()> {
    let data = empty(DATA)?;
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

/// Returns the process ids of the nodes of the local ring in this directory.
pub(crate) fn pids(data: &Path, nodes: u32) -> Result<Vec<String>> {
    let pid = |node| std::fs::read_to_string(data.join(format!("node-{node}/pid")));
    let pids = (1..=nodes).map(|node| Ok(pid(node)?.trim().to_owned()));
    pids.collect()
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
