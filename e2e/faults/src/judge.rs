//! Checks a recording by the checker's rules.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use annulus_checker::{
    History, Record, Report, StrongOperation, Tolerance, Verdict, check_all, json_lines,
};
use anyhow::{Context as _, Result, ensure};

use crate::plan::CLOCK_LEAP_MS;

/// Tolerances for real processes under these faults.
///
/// Clocks: two nodes' clocks may differ by 0.6 s, and stamps run ahead of a clock by up to 0.5 s. Deadlines: a request
/// may wait in a stopped process or in a network queue until the segment of faults ends.
pub const TOLERANCE: Tolerance = Tolerance {
    clock_skew_us: 1_500_000,
    deadline_us: 30_000_000,
    lost_answers: true,
    reap_age_us: 24 * 3_600 * 1_000_000,
    order_us: 1_000_000,
};

/// Result of checking a recording.
#[derive(Debug)]
pub struct Judgement {
    /// Report for people: violations with their operations, then counts.
    pub report: String,
    /// Number of violations.
    pub violations: usize,
}

/// Checks a recording in a file. `clocks_leaped`: whether clocks [leaped](crate::fault::Kind::ClockLeap) in the run.
pub fn judge_file(path: &Path, clocks_leaped: bool) -> Result<Judgement> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    let records = json_lines::read(BufReader::new(file))
        .with_context(|| format!("read {}", path.display()))?;
    let mut tolerance = TOLERANCE;
    if clocks_leaped {
        tolerance.clock_skew_us += 1_000 * CLOCK_LEAP_MS.unsigned_abs();
    }
    judge(records, tolerance)
}

/// Checks a recording. Fails if no operation succeeded, because such a recording proves nothing.
pub fn judge(records: Vec<Record>, tolerance: Tolerance) -> Result<Judgement> {
    let history = History::new(records, tolerance).context("the recording is no history")?;
    let mut operations = history.operations().iter();
    let is_told = |operation: &StrongOperation| operation.completed_at_us.is_some();
    ensure!(
        operations.any(|operation| operation.verdict() == Verdict::Ok)
            || history.strong_operations().iter().any(is_told),
        "no operation succeeded"
    );
    let violations = check_all(&history);
    Ok(Judgement {
        report: Report::new(&history, &violations).to_string(),
        violations: violations.len(),
    })
}
