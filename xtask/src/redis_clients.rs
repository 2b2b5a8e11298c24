//! `cargo xtask redis-clients`: runs applications with real Redis clients, of three languages, against a local ring whose
//! nodes are killed one after the other. A language that this machine lacks is left out.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::cache::{root, target};
use crate::optimized;
use crate::steps::{execute, now};
use crate::{bench, tools};

const NODES: u16 = 3;

/// Base port of the ring. A developer's own ring may run at the same time.
const BASE_PORT: u16 = 10_600;

/// Ports of a node for plain and for cluster clients, above its first port.
const PLAIN: u16 = 4;
const CLUSTER: u16 = 5;

/// Time between two kills. A node is back after three seconds.
const KILL_EVERY: Duration = Duration::from_secs(5);

/// Time that the applications may need to finish, in seconds, before they are given up.
const PATIENCE: u64 = 90;

/// Builds the ring's programs, and runs the applications.
pub(crate) fn build_and_run(seconds: u64) -> Result<()> {
    execute(&mut optimized::build())?;
    run(seconds)
}

/// Runs all applications at the same time. Fails if one of them found a broken promise.
pub(crate) fn run(seconds: u64) -> Result<()> {
    let programs = programs()?;
    if programs.is_empty() {
        println!("left out: there is neither Python with pip, nor npm, nor Go here");
        return Ok(());
    }
    let data = bench::empty("redis-clients")?;
    let mut ring = bench::dev(&optimized::program("annulus"));
    ring.arg(&data)
        .args(["--respawn", "--base-port", &BASE_PORT.to_string()]);
    let mut ring = bench::start(&mut ring)?;
    let done = run_all(programs, seconds, &data);
    bench::stop(&mut ring)?;
    done
}

fn run_all(programs: Vec<Command>, seconds: u64, data: &Path) -> Result<()> {
    let mut running = Vec::new();
    for program in programs {
        let mut bounded = Command::new("timeout");
        bounded.arg((seconds + PATIENCE).to_string());
        bounded.arg(program.get_program()).args(program.get_args());
        let own = program.get_envs();
        bounded.envs(own.filter_map(|(name, value)| Some((name, value?))));
        bounded
            .env("NODES", addresses(PLAIN))
            .env("CLUSTER_NODES", addresses(CLUSTER))
            .env("SECONDS", seconds.to_string())
            .current_dir(folder());
        running.push(
            bounded
                .spawn()
                .with_context(|| format!("start {program:?}"))?,
        );
    }
    let killed = kill_nodes(seconds, data);
    let failed = running.into_iter().map(has_failed);
    let failed = failed.collect::<Result<Vec<bool>>>()?;
    println!("{} nodes were killed meanwhile", killed?);
    if failed.contains(&true) {
        bail!("an application has found a broken promise");
    }
    Ok(())
}

fn has_failed(mut program: Child) -> Result<bool> {
    Ok(!program.wait()?.success())
}

/// Kills one node after the other until the applications end. Returns how many.
fn kill_nodes(seconds: u64, data: &Path) -> Result<u16> {
    let started = now();
    let mut killed = 0;
    while started.elapsed() + KILL_EVERY < Duration::from_secs(seconds) {
        sleep(KILL_EVERY);
        let node = killed % NODES + 1;
        let file = data.join(format!("node-{node}/pid"));
        let pid = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
        execute(Command::new("kill").args(["-KILL", pid.trim()]))?;
        killed += 1;
    }
    Ok(killed)
}

fn addresses(port: u16) -> String {
    let node = |node| format!("127.0.0.1:{}", BASE_PORT + 100 * node + port);
    (1..=NODES).map(node).collect::<Vec<_>>().join(",")
}

fn folder() -> PathBuf {
    root().join("storage-node/tests/redis-clients")
}

/// Returns the programs whose language this machine has; fetches their libraries if necessary.
fn programs() -> Result<Vec<Command>> {
    let mut programs = Vec::new();
    if let Some(library) = tools::redis_py()? {
        let mut python = Command::new("python3");
        python.arg("applications.py").env("PYTHONPATH", library);
        programs.push(python);
    }
    if let Some(library) = tools::ioredis()? {
        let mut node = Command::new("node");
        node.arg("applications.mjs").env("IOREDIS", library);
        programs.push(node);
    }
    if Command::new("go").arg("version").output().is_ok() {
        let built = target().join("redis-clients-go");
        let mut build = Command::new("go");
        // With the options of the lab's programs, so that Go's own library is not compiled again.
        build
            .env("CGO_ENABLED", "0")
            .args(["build", "-trimpath", "-gcflags=all=-dwarf=false", "-o"])
            .arg(&built)
            .arg("applications.go");
        execute(build.current_dir(folder()))?;
        programs.push(Command::new(built));
    }
    Ok(programs)
}
