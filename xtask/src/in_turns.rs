//! Compares two ways of putting load on local rings. They take turns, so that other load on the machine affects both.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::agreed::{NO_ERRORS, figure};
use crate::steps::output;

/// How often each side is measured, and for how long.
const ROUNDS: usize = 8;
const DURATION: &str = "5s";

/// The figures that are compared: their names in the table, and in a report. The first is the throughput.
const FIGURES: [(&str, &str); 3] = [
    ("op/s", "operations_per_second"),
    ("p99 ms", "p99_ms"),
    ("CPU µs", "server_cpu_us_per_operation"),
];

/// One of the two things that are compared.
#[derive(Clone, Copy)]
pub(crate) struct Side<'a> {
    pub(crate) name: &'a str,
    pub(crate) annulus: &'a Path,
    pub(crate) endpoint: &'a str,
    /// Further arguments of `annulus bench`.
    pub(crate) arguments: &'a [&'a str],
    /// Where the command finds the authority and the user of a secure ring.
    pub(crate) state: Option<&'a Path>,
}

impl Side<'_> {
    fn measure(&self, mix: &str, concurrency: &str) -> Result<Vec<f64>> {
        let mut bench = Command::new(self.annulus);
        bench
            .envs(self.state.map(|state| ("XDG_STATE_HOME", state)))
            .args(["--endpoint", self.endpoint, "-o", "json", "bench"])
            .args(["--mix", mix, "--concurrency", concurrency])
            .args(["--duration", DURATION])
            .args(self.arguments);
        let report = output(&mut bench)?;
        ensure!(report.contains(NO_ERRORS), "requests failed: {report}");
        let figures = FIGURES.iter().map(|(_, name)| figure(&report, name));
        figures.collect()
    }
}

/// Measures puts, then gets, and prints all runs. Returns the second side's throughput as a fraction of the first
/// one's, for the kind of request for which that is less. Fails if any request does.
pub(crate) fn compare(sides: [Side<'_>; 2], concurrency: &str) -> Result<f64> {
    let mut least = f64::INFINITY;
    for mix in ["put", "get"] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let [first, second] = sides.map(|side| side.measure(mix, concurrency));
            rounds.push([first?, second?]);
        }
        for (at, (what, _)) in FIGURES.into_iter().enumerate() {
            let [first, second] = [0, 1].map(|side| {
                let runs: Vec<f64> = rounds.iter().map(|round| round[side][at]).collect();
                let cells: Vec<_> = runs.iter().map(|run| format!("{run:9.1}")).collect();
                println!("{mix}, {what:7}{:8}{}", sides[side].name, cells.concat());
                Spread::of(runs)
            });
            let ratio = second.median / first.median;
            let [lowest, highest] = [first.lowest, first.highest].map(|it| it / first.median);
            println!(
                "  ratio of the medians: {ratio:.2}; the runs of `{}` are {lowest:.2} to {highest:.2} of theirs",
                sides[0].name
            );
            if at == 0 {
                least = least.min(ratio);
            }
        }
    }
    Ok(least)
}

/// What several runs of the same kind gave.
pub(crate) struct Spread {
    pub(crate) lowest: f64,
    pub(crate) median: f64,
    pub(crate) highest: f64,
}

impl Spread {
    /// Sums up one run or more.
    pub(crate) fn of(mut runs: Vec<f64>) -> Self {
        runs.sort_by(f64::total_cmp);
        let last = runs.len() - 1;
        Self {
            lowest: runs[0],
            median: f64::midpoint(runs[last / 2], runs[runs.len() / 2]),
            highest: runs[last],
        }
    }
}
