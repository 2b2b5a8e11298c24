//! Metrics of the process, under the standard names that most programs use: processor time, memory, open files, start.

use std::fmt;
use std::fs;

use annulus_replica::metrics::{report, report_gauge};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::unistd::{SysconfVar, sysconf};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;

/// Metrics of the process. All but its start are determined at every scrape.
#[derive(Debug)]
pub(super) struct ProcessCollector {
    /// Start of the process in Unix time, in seconds.
    ///
    /// The time is read once: the kernel moves it whenever the clock is set, and alerts take each change for a restart.
    started: Option<f64>,
}

impl ProcessCollector {
    pub(super) fn new() -> Self {
        Self { started: started() }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        if let Some(seconds) = cpu_seconds().map(ConstCounter::new) {
            let help = "Processor time of the process, user and system";
            report(&mut encoder, "process_cpu_seconds", help, &seconds)?;
        }
        if let Some(seconds) = self.started {
            let help = "Unix time of the process's start";
            report_gauge(&mut encoder, "process_start_time_seconds", help, seconds)?;
        }
        if let Some(bytes) = resident_bytes() {
            let help = "Resident memory";
            report_gauge(&mut encoder, "process_resident_memory_bytes", help, bytes)?;
        }
        if let Some(files) = open_files() {
            let help = "Open file descriptors";
            report_gauge(&mut encoder, "process_open_fds", help, files)?;
        }
        Ok(())
    }
}

fn cpu_seconds() -> Option<f64> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).ok()?;
    let microseconds =
        usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Some(microseconds as f64 / 1e6)
}

/// Returns the resident memory in bytes: the second field of `/proc/self/statm`, which is in pages.
fn resident_bytes() -> Option<i64> {
    let text = fs::read_to_string("/proc/self/statm").ok()?;
    let pages: i64 = text.split_ascii_whitespace().nth(1)?.parse().ok()?;
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok()??;
    pages.checked_mul(page_bytes)
}

/// Returns the start of the process in Unix time, in seconds: the machine's start, plus the clock ticks in field 22 of
/// `/proc/self/stat`.
fn started() -> Option<f64> {
    let machine = fs::read_to_string("/proc/stat").ok()?;
    let machine = machine
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?;
    let machine: f64 = machine.trim().parse().ok()?;
    let process = fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is the program's name in brackets, which may have spaces.
    let (_, process) = process.rsplit_once(") ")?;
    let ticks: f64 = process.split_ascii_whitespace().nth(19)?.parse().ok()?;
    let ticks_per_second = sysconf(SysconfVar::CLK_TCK).ok()??;
    Some(machine + ticks / ticks_per_second as f64)
}

fn open_files() -> Option<i64> {
    let count = fs::read_dir("/proc/self/fd").ok()?.count();
    i64::try_from(count).ok()
}
