//! Measures how the cost of a request grows with keys, nodes, the size of values and connections, and draws it.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::agreed::{NO_ERRORS, figure};
use crate::bench::{PORT_OF_NODE_1, empty, pids, start, stop};
use crate::cache::root;
use crate::in_turns::Spread;
use crate::steps::{execute, output};

/// The figures and their picture, which `docs/performance.md` shows.
const TABLE: &str = "docs/growth.csv";
const PICTURE: &str = "docs/growth.svg";

/// Name of the ring's directory.
const DATA: &str = "bench-growth";

/// The runs on each ring.
const MIXES: &str = "get,put,get,put,get,put";

/// A ring and its load.
#[derive(Clone, Copy)]
struct Shape {
    keys: u32,
    nodes: u32,
    value_bytes: u32,
    /// Connections of the client to each node.
    connections: u32,
}

/// Each series begins with this shape, so the differences between their first points show how the machine drifts.
const SMALLEST: Shape = Shape {
    keys: 10_000,
    nodes: 3,
    value_bytes: 100,
    connections: 1,
};

/// A quantity that grows while the others stay: its name, its amounts, and the shape for an amount.
type Series = (&'static str, [u32; 4], fn(u32) -> Shape);

const SERIES: [Series; 4] = [
    ("nodes", [3, 5, 7, 9], |nodes| Shape { nodes, ..SMALLEST }),
    ("bytes", [100, 1_000, 10_000, 100_000], |value_bytes| {
        Shape {
            value_bytes,
            ..SMALLEST
        }
    }),
    ("keys", [10_000, 100_000, 1_000_000, 10_000_000], |keys| {
        Shape { keys, ..SMALLEST }
    }),
    ("connections", [1, 4, 16, 64], |connections| Shape {
        connections,
        ..SMALLEST
    }),
];

/// Measures all series, each point on a new ring. Writes the table and the picture.
pub(crate) fn run(annulus: &Path) -> Result<()> {
    let mut table = "series,amount,operation,cpu_us,least_cpu_us,most_cpu_us,\
                     per_second,p99_ms,runs_with_errors,peak_mib_of_a_node\n"
        .to_owned();
    for (name, amounts, shape) in SERIES {
        for amount in amounts {
            let (report, mebibytes) = on_a_new_ring(annulus, shape(amount))?;
            for operation in ["get", "put"] {
                let figures = sum_up(&report, operation)?;
                let row = format!("{name},{amount},{operation},{figures},{mebibytes}");
                println!("{row}");
                writeln!(table, "{row}")?;
            }
        }
    }
    std::fs::write(root().join(TABLE), table).with_context(|| format!("write {TABLE}"))?;
    let files = format!("table = '{TABLE}'; picture = '{PICTURE}'");
    execute(Command::new("gnuplot").args(["-e", &files, "xtask/growth.gnuplot"]))
}

/// Returns the report of the runs, and the most memory that a node has had, in MiB.
fn on_a_new_ring(annulus: &Path, shape: Shape) -> Result<(String, u64)> {
    let data = empty(DATA)?;
    let mut ring = Command::new(annulus);
    ring.args(["dev", "--nodes", &shape.nodes.to_string(), "--data-dir"]);
    let mut ring = start(ring.arg(&data))?;
    let report = output(&mut load(annulus, shape));
    let memory = peak_mebibytes(&data, shape.nodes);
    stop(&mut ring)?;
    empty(DATA)?;
    Ok((report?, memory?))
}

fn load(annulus: &Path, shape: Shape) -> Command {
    let mut bench = Command::new(annulus);
    bench
        .args(["--endpoint", PORT_OF_NODE_1, "-o", "json", "bench"])
        .args(["--mix", MIXES, "--duration", "3s", "--concurrency", "128"])
        // Whether requests share a stream would depend on the number of nodes.
        .args(["--no-batching", "--timeout", "30s", "--cleanup=false"])
        .args(["--keys", &shape.keys.to_string()])
        .args(["--value-size", &shape.value_bytes.to_string()])
        .args(["--connections", &shape.connections.to_string()]);
    bench
}

fn peak_mebibytes(data: &Path, nodes: u32) -> Result<u64> {
    let mut most = 0;
    for pid in pids(data, nodes)? {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.context("the kernel does not tell a node's peak memory")?;
        most = most.max(peak.trim_end_matches("kB").trim().parse()?);
    }
    Ok(most / 1024)
}

/// Returns the cells of the table for all runs of this operation in a report.
fn sum_up(report: &str, operation: &str) -> Result<String> {
    let is_wanted = |run: &&str| run.starts_with(&format!("\"{operation}\""));
    let runs: Vec<_> = report.split("\"operation\": ").filter(is_wanted).collect();
    ensure!(!runs.is_empty(), "no run of {operation} in: {report}");
    let spread = |name| {
        let figures = runs.iter().map(|run| figure(run, name));
        figures.collect::<Result<_>>().map(Spread::of)
    };
    let cpu = spread("server_cpu_us_per_operation")?;
    let rate = spread("operations_per_second")?.median;
    let p99 = spread("p99_ms")?.median;
    let failed = runs.iter().filter(|run| !run.contains(NO_ERRORS)).count();
    Ok(format!(
        "{:.0},{:.0},{:.0},{rate:.0},{p99:.1},{failed}",
        cpu.median, cpu.lowest, cpu.highest
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_runs_of_one_operation_are_summed_up() {
        let run = |(operation, cpu, errors)| {
            format!(
                "\"operation\": \"{operation}\",\n\"errors\": {{{errors}}},\n\"operations_per_second\": 9.0,\n\
                 \"p99_ms\": 2.0,\n\"server_cpu_us_per_operation\": {cpu}\n"
            )
        };
        let runs = [
            ("get", 50, ""),
            ("put", 300, ""),
            ("get", 70, "\"timeout\": 1"),
            ("get", 40, ""),
        ];
        let report = runs.map(run).concat();
        assert_eq!(sum_up(&report, "get").unwrap(), "50,40,70,9,2.0,1");
        assert!(sum_up(&report, "delete").is_err());
    }
}
