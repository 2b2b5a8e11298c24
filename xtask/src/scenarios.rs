//! Runs the scenarios on Kubernetes. They wait much, so two run at a time; four are too many for two cores.

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;

use anyhow::{Context, Result, anyhow, ensure};

use crate::lab::{self, Lab, NEXT};
use crate::steps::{cargo, execute, output, tail};

/// Scenario that prints response times.
const MEASURES: &str = "scales_under_load";

/// Scenario that needs the image of an earlier version, and so runs only when that is asked for.
const NEEDS_FORMER: &str = "there_and_back";

/// Scenario that waits until the namespaces of all others are gone.
const LAST: &str = "namespaces_end";

/// Scenarios that stop machines or the operator, and so need a cluster to themselves; the longest first.
const ALONE: [&str; 5] = [
    "changes_over",
    "machines_drained",
    MEASURES,
    "operator_upgraded",
    "survives_a_zone",
];

/// Scenario that stops the API server. The first cluster may be kind's, which can't do that.
const ON_SECOND: &str = "guards_itself";

/// Scenarios under load that need only their own namespace.
const UNDER_LOAD: [&str; 4] = [
    "moves_survive_deaths",
    "replaces_a_lost_disk",
    "rolls_out",
    "two_sites",
];

/// Starts a cluster with all that scenarios need.
pub(crate) fn prepare(lab: Lab) -> Result<()> {
    lab.up()?;
    lab.install()?;
    lab.load(NEXT)
}

/// Scales a cluster under load while nothing else runs, and prints the response times.
pub(crate) fn measure_scaling() -> Result<()> {
    lab::requirements()?;
    lab::build_images()?;
    let scenarios = Scenarios::find()?;
    Lab::FIRST.up()?;
    Lab::FIRST.install()?;
    // Images would otherwise be written beside the requests.
    execute(&mut Command::new("sync"))?;
    let measured = execute(&mut scenarios.scenario(Lab::FIRST, MEASURES));
    measured.and(Lab::FIRST.down())
}

/// Program with all scenarios. It is started without cargo, because there is no network inside a cluster.
pub(crate) struct Scenarios {
    program: String,
}

impl Scenarios {
    /// Finds the program by asking cargo, which compiles it if necessary.
    pub(crate) fn find() -> Result<Self> {
        // Builds the whole workspace, because cargo would otherwise rebuild a hundred crates with other features.
        let artifacts = output(
            cargo(&["test", "--workspace", "--locked", "--no-run"]).args([
                "--test",
                "scenarios",
                "--message-format=json",
            ]),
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

    /// Runs the scenario that begins and ends with the image of an earlier version, on the first cluster.
    pub(crate) fn there_and_back(&self) -> Result<()> {
        execute(&mut self.scenario(Lab::FIRST, NEEDS_FORMER))
    }

    /// Runs the scenarios that can share the first cluster: one under load beside one that mostly waits. A failure does
    /// not stop the others.
    pub(crate) fn sharing(&self) -> Result<()> {
        let listing = output(Command::new(&self.program).args(["--ignored", "--list"]))?;
        let tests = listing.lines().filter_map(|line| line.split_once("::"));
        let mut waiting: Vec<&str> = tests.map(|(module, _)| module).collect();
        waiting.dedup();
        let placed = [&ALONE[..], &UNDER_LOAD, &[NEEDS_FORMER, ON_SECOND, LAST]].concat();
        for name in placed {
            let at = waiting.iter().position(|it| *it == name);
            waiting.remove(at.with_context(|| format!("there is no scenario `{name}`"))?);
        }
        side_by_side([&waiting[..], &UNDER_LOAD], |names| {
            self.run_all(Lab::FIRST, names)
        })
    }

    /// Starts the second cluster, and runs each scenario that needs one to itself on whichever is free. A failure does not
    /// stop the others.
    pub(crate) fn alone(&self) -> Result<()> {
        let taken = AtomicUsize::new(0);
        side_by_side([Lab::FIRST, Lab::SECOND], |lab| {
            let own: &[&str] = if lab == Lab::SECOND {
                prepare(lab)?;
                &[ON_SECOND]
            } else {
                &[]
            };
            let names = std::iter::from_fn(|| ALONE.get(taken.fetch_add(1, Ordering::Relaxed)));
            self.run_all(lab, own.iter().chain(names).chain([&LAST]))
        })
    }

    /// Runs scenarios one after the other, and prints the output of each when it has ended.
    fn run_all<'a>(&self, lab: Lab, names: impl IntoIterator<Item = &'a &'a str>) -> Result<()> {
        all_of(names.into_iter().map(|name| {
            println!("{name} begins in {lab}");
            let ended = self.scenario(lab, name).output();
            let ended = ended.with_context(|| format!("start {name}"))?;
            let said = [ended.stdout, ended.stderr].concat();
            let said = String::from_utf8_lossy(&said);
            println!("{}", said.trim());
            ensure!(
                ended.status.success(),
                "{name} failed in {lab}:\n{}\n",
                tail(&said)
            );
            Ok(())
        }))
    }

    /// Returns the command that runs the scenarios of one module in their own process.
    fn scenario(&self, lab: Lab, name: &str) -> Command {
        let mut command = lab.inside(&self.program);
        command.arg(format!("{name}::"));
        command.args(["--ignored", "--test-threads=1", "--nocapture"]);
        command
    }
}

/// Works on all items at once. Fails like [`all_of`].
fn side_by_side<T: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    std::thread::scope(|threads| {
        let running = items.into_iter().map(|item| threads.spawn(|| work(item)));
        let ended = running
            .collect::<Vec<_>>()
            .into_iter()
            .map(ScopedJoinHandle::join);
        all_of(ended.map(|it| it.unwrap_or_else(|_| Err(anyhow!("a thread panicked")))))
    })
}

/// Takes all results, and fails with all of their errors.
fn all_of(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let errors = results.into_iter().filter_map(Result::err);
    let errors: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn work_runs_at_once_and_no_failure_is_lost() {
        let all_run = Barrier::new(3);
        let ended = side_by_side(1..=3, |number| {
            all_run.wait();
            ensure!(number == 2, "{number} failed");
            Ok(())
        });
        assert_eq!(ended.unwrap_err().to_string(), "1 failed; 3 failed");
    }
}
