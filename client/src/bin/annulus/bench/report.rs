//! Results of a benchmark. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_client::ClientError;
use anyhow::{Context as _, ensure};
use itertools::Itertools as _;
use serde::Serialize;

use super::Bench;
use super::worker::{Latencies, Tally};
use crate::output;

/// Results of all runs.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// What was measured, separated by commas.
    mix: String,
    /// Size of the values; 0 if writes add to numbers.
    value_bytes: usize,
    keys: u32,
    /// Time that the longest run took.
    duration_seconds: f64,
    /// Requests sent per second; null: workers send the next request as soon as one is answered.
    rate: Option<u32>,
    read_consistency: Option<String>,
    write_consistency: Option<String>,
    runs: Vec<Run>,
}

/// Results for one kind of request in one run.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    concurrency: u16,
    operation: &'static str,
    /// Number of requests that succeeded.
    operations: u64,
    errors: BTreeMap<&'static str, u64>,
    /// One of the failures.
    #[serde(skip)]
    failure: Option<ClientError>,
    /// Time that the run took, without its warm-up.
    duration_seconds: f64,
    operations_per_second: f64,
    /// Median latency of the requests that succeeded. This and the next three are null if none did.
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    p999_ms: Option<f64>,
    max_ms: Option<f64>,
    /// CPU time of all nodes per request of the run, whether read or write, in microseconds; null if a node does not
    /// report it, or reports less than before.
    server_cpu_us_per_operation: Option<f64>,
}

/// Returns the results of one run: a row for each kind of request that it had.
pub(crate) fn runs(
    concurrency: u16,
    tally: &Tally,
    took: Duration,
    cpu_seconds: Option<f64>,
) -> Vec<Run> {
    let all = tally.gets.micros.len() + tally.puts.micros.len();
    let cpu = cpu_seconds
        .filter(|_| all > 0)
        .map(|seconds| seconds * 1e6 / all as f64);
    [("get", &tally.gets), ("put", &tally.puts)]
        .into_iter()
        .filter(|(_, latencies)| !latencies.micros.is_empty() || !latencies.errors.is_empty())
        .map(|(operation, latencies)| run(concurrency, operation, latencies, took, cpu))
        .collect()
}

fn run(
    concurrency: u16,
    operation: &'static str,
    latencies: &Latencies,
    took: Duration,
    cpu: Option<f64>,
) -> Run {
    let micros = &latencies.micros;
    let millis = |value: u64| (!micros.is_empty()).then_some(value as f64 / 1e3);
    let quantile = |quantile| millis(micros.value_at_quantile(quantile));
    Run {
        concurrency,
        operation,
        operations: micros.len(),
        errors: latencies.errors.clone(),
        failure: latencies.failure.clone(),
        duration_seconds: took.as_secs_f64(),
        operations_per_second: micros.len() as f64 / took.as_secs_f64().max(f64::MIN_POSITIVE),
        p50_ms: quantile(0.5),
        p99_ms: quantile(0.99),
        p999_ms: quantile(0.999),
        max_ms: millis(micros.max()),
        server_cpu_us_per_operation: cpu,
    }
}

impl Report {
    /// Creates a report without runs.
    pub(crate) fn new(command: &Bench) -> Self {
        Self {
            mix: command.mix.iter().join(","),
            value_bytes: if command.add { 0 } else { command.value_size },
            keys: command.key_count(),
            duration_seconds: 0.0,
            rate: command.rate,
            read_consistency: command.read_consistency.map(|level| level.to_string()),
            write_consistency: command.write_consistency.map(|level| level.to_string()),
            runs: Vec::new(),
        }
    }

    /// Adds the results of one run.
    pub(crate) fn record(&mut self, runs: Vec<Run>) {
        for run in runs {
            self.duration_seconds = self.duration_seconds.max(run.duration_seconds);
            self.runs.push(run);
        }
    }

    /// Fails if nothing was measured, or if reads or writes were sent and none of them succeeded in any run.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            !self.runs.is_empty(),
            "no request was sent in that time: give a longer --duration"
        );
        for run in &self.runs {
            let mut alike = self.runs.iter().filter(|it| it.operation == run.operation);
            if let Some(failure) = &run.failure
                && alike.all(|it| it.operations == 0)
            {
                return Err(failure.clone()).context(format!("no {} succeeded", run.operation));
            }
        }
        Ok(())
    }

    /// Formats the report as a table for people.
    pub(crate) fn table(&self) -> String {
        let header = [
            "concurrency",
            "op",
            "ops/s",
            "p50 ms",
            "p99 ms",
            "p99.9 ms",
            "max ms",
            "server cpu us/op",
            "errors",
        ];
        output::table(
            header,
            &[0, 2, 3, 4, 5, 6, 7],
            self.runs.iter().map(Run::row),
        )
    }
}

impl Run {
    fn row(&self) -> [String; 9] {
        let errors = self.errors.iter();
        let mut errors = errors.map(|(code, count)| format!("{count} {code}"));
        let millis = |ms: Option<f64>| ms.map_or_else(|| "n/a".to_owned(), |ms| format!("{ms:.2}"));
        [
            self.concurrency.to_string(),
            self.operation.to_owned(),
            format!("{:.0}", self.operations_per_second),
            millis(self.p50_ms),
            millis(self.p99_ms),
            millis(self.p999_ms),
            millis(self.max_ms),
            self.server_cpu_us_per_operation
                .map_or_else(|| "n/a".to_owned(), |micros| format!("{micros:.0}")),
            if self.errors.is_empty() {
                "0".to_owned()
            } else {
                errors.join(", ")
            },
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_per_second_and_per_operation() {
        let mut tally = Tally::default();
        for micros in 1..=1000 {
            tally.puts.micros.record(micros * 10).unwrap();
        }
        tally.puts.errors.insert("timeout", 2);
        let runs = runs(8, &tally, Duration::from_secs(2), Some(0.1));
        let [run] = &runs[..] else {
            panic!("only puts ran: {runs:?}")
        };
        assert_eq!(
            (run.operation, run.operations, run.concurrency),
            ("put", 1000, 8)
        );
        assert!((run.operations_per_second - 500.0).abs() < 0.1);
        assert!((run.p50_ms.unwrap() - 5.0).abs() < 0.05, "{run:?}");
        assert!((run.p99_ms.unwrap() - 9.9).abs() < 0.05, "{run:?}");
        assert!((run.server_cpu_us_per_operation.unwrap() - 100.0).abs() < 0.1);
        assert_eq!(run.row()[8], "2 timeout");
    }

    #[test]
    fn a_run_without_cpu_figures_says_so() {
        let mut tally = Tally::default();
        tally.gets.micros.record(1).unwrap();
        assert_eq!(
            runs(1, &tally, Duration::from_secs(1), None)[0].row()[7],
            "n/a"
        );
    }
}
