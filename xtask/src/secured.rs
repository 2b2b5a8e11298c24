//! Measures the cost of encryption and authentication: the same load alternately on two local rings, one of which has
//! both.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::agreed::{NO_ERRORS, figure, rate};
use crate::bench::{empty, start, stop};
use crate::steps::output;

/// Smallest accepted throughput of the secure ring, as a fraction of the plain one's.
const LEAST: f64 = 0.85;

/// Base port of the secure ring, away from the plain ring's.
const BASE_PORT: &str = "14600";
const PORT_OF_NODE_1: &str = "127.0.0.1:14700";

/// How often each ring is measured, and for how long. They alternate, so that other load on the machine affects both.
const ROUNDS: usize = 8;
const DURATION: &str = "5s";

#[derive(Clone, Copy)]
enum Ring {
    Plain,
    Secure,
}

/// Starts a secure ring next to the plain one, measures both, and prints a table. Fails if the target is missed.
pub(crate) fn run(annulus: &Path, plain: &str) -> Result<()> {
    let state = empty("bench-secure")?;
    let mut secure = command(annulus, &state);
    secure.args(["dev", "--nodes", "3", "--base-port", BASE_PORT, "--secure"]);
    let mut secure = start(&mut secure)?;
    let measured = measure(annulus, plain, &state);
    stop(&mut secure)?;
    measured
}

/// Returns the `annulus` command with the ring in this directory as its default, so that it finds the certificate
/// authority and the user.
fn command(annulus: &Path, state: &Path) -> Command {
    let mut command = Command::new(annulus);
    command.env("XDG_STATE_HOME", state);
    command
}

fn measure(annulus: &Path, plain: &str, state: &Path) -> Result<()> {
    let bench = |ring: Ring, mix: &str| {
        let endpoint = match ring {
            Ring::Plain => plain,
            Ring::Secure => PORT_OF_NODE_1,
        };
        let mut bench = command(annulus, state);
        bench
            .args(["--endpoint", endpoint, "-o", "json", "bench"])
            .args(["--mix", mix, "--concurrency", "64"])
            .args(["--duration", DURATION]);
        let report = output(&mut bench)?;
        ensure!(report.contains(NO_ERRORS), "requests failed: {report}");
        anyhow::Ok([rate(&report)?, figure(&report, "p99_ms")?])
    };
    let mut least = f64::INFINITY;
    for mix in ["put", "get"] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push([bench(Ring::Plain, mix)?, bench(Ring::Secure, mix)?]);
        }
        let row = |name: &str, at: usize| {
            let [plain, secure] = [0, 1].map(|ring| {
                let mut runs: Vec<f64> = rounds.iter().map(|runs| runs[ring][at]).collect();
                let cells = runs.iter().map(|run| format!("{run:9.1}"));
                let cells = cells.collect::<Vec<_>>().concat();
                println!("{mix}, {name:7}{:7}{cells}", ["plain", "secure"][ring]);
                runs.sort_by(f64::total_cmp);
                let median = f64::midpoint(runs[(ROUNDS - 1) / 2], runs[ROUNDS / 2]);
                (median, runs[0] / median, runs[ROUNDS - 1] / median)
            });
            let (ratio, (_, lowest, highest)) = (secure.0 / plain.0, plain);
            println!(
                "  ratio of the medians: {ratio:.2}; the plain runs are {lowest:.2} to {highest:.2} of theirs"
            );
            ratio
        };
        least = least.min(row("op/s", 0));
        row("p99 ms", 1);
    }
    ensure!(
        least >= LEAST,
        "{least:.2} of the operations are left, and {LEAST} at least should be"
    );
    Ok(())
}
