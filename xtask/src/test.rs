//! `make test`: runs the checks, the workspace's tests, and the scenarios on a real Kubernetes.
//!
//! The workspace is compiled once, with the tests' features, and all steps use the result. While that leaves a
//! processor idle (during one large crate or a download), Kubernetes is compiled. A cluster mostly waits, and so do
//! tests of whole processes; purely computing steps run at the same time.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::beside::Beside;
use crate::cache::target;
use crate::lab::Lab;
use crate::scenarios::{Scenarios, prepare};
use crate::steps::Steps;
use crate::test_programs::TestPrograms;
use crate::{console, failures, lab, redis_clients, simulate, tidy, up, verify};

/// Time for which applications with Redis clients run, in seconds.
const SECONDS_OF_CLIENTS: u64 = 20;

/// Time after which a step that takes up to ten minutes on two cores is taken to hang.
const LONG: Duration = Duration::from_mins(40);

/// Time after which a step that takes up to two minutes is taken to hang.
const SHORT: Duration = Duration::from_mins(15);

/// Runs all tests; `without_cluster` leaves out the scenarios that need a cluster.
pub(crate) fn run(without_cluster: bool) -> Result<()> {
    if !without_cluster {
        // Checked first, before an hour is spent on the rest.
        lab::requirements().context("leave the cluster tests out with `make test E2E=no`")?;
    }
    let tests = TestPrograms::find()?;
    let mut simulations = TestPrograms::simulations();
    simulate::ask_for_many(&mut simulations);
    let mut steps = Steps::new("test");
    steps.run("tidy", tidy::run)?;
    steps.command("format", &mut verify::format())?;
    let simulations = if without_cluster {
        steps.command("build", &mut TestPrograms::all())?;
        verify::run()?;
        println!("the tests on Kubernetes are left out, as asked");
        Beside::start("simulations", &simulations)?
    } else {
        let kubernetes = Beside::start("Kubernetes", &lab::kubernetes())?;
        steps.command("build", &mut TestPrograms::all())?;
        steps.run("Kubernetes, begun beside the build", || kubernetes.finish())?;
        on_kubernetes(&mut steps, &simulations)?
    };
    let computing = Beside::start("tests that compute", &tests.computing())?;
    let waiting = steps.within(LONG, "tests of processes", || {
        failures::run(&mut TestPrograms::waiting())
    });
    let computing = steps.within(LONG, "tests that compute, begun beside them", || {
        computing.finish()
    });
    let units = steps.within(LONG, "unit tests", || {
        failures::run(&mut TestPrograms::units())
    });
    let simulations = steps.within(LONG, "simulations, begun before", || simulations.finish());
    waiting?;
    computing?;
    units?;
    simulations?;
    // Nothing else runs at the same time, because this step expects nodes to answer within seconds.
    steps.within(SHORT, "console in a browser", console::in_browser)?;
    steps.within(
        SHORT,
        "queries of dashboard and alerts",
        console::ask_queries,
    )?;
    steps.within(SHORT, "applications with Redis clients", || {
        redis_clients::run(SECONDS_OF_CLIENTS)
    })?;
    steps.command(
        "examples in the documentation",
        &mut TestPrograms::examples(),
    )?;
    steps.finish();
    Ok(())
}

/// Runs the scenarios, with the checks and the simulations in the background. The simulations may continue afterwards.
fn on_kubernetes(steps: &mut Steps, simulations: &Command) -> Result<Beside> {
    let scenarios = Scenarios::find()?;
    steps.run("earlier clusters down", up::down)?; // an interrupted run may have left them broken
    steps.run("images", lab::build_images)?;
    steps.run("image for rollouts", lab::build_next_image)?;
    steps.within(SHORT, "cluster up", || prepare(Lab::FIRST))?;
    let measured = steps.within(SHORT, "scenario that measures", || scenarios.measured());
    // Not `current_exe`: another call of cargo may have replaced this program since its start.
    let xtask = target().join("debug/xtask");
    let checks = Beside::start("checks", Command::new(xtask).arg("verify"))?;
    // The checks come first: they lock cargo's directory, so no other tests can begin before they end.
    let simulations = checks.then("simulations", simulations)?;
    let sharing = steps.within(LONG, "scenarios that share it", || scenarios.sharing());
    let alone = steps.within(LONG, "scenarios on two clusters", || scenarios.alone());
    let ended = steps.within(SHORT, "clusters down", up::down);
    let checks = steps.run("checks, begun beside the scenarios", || checks.finish());
    measured?;
    sharing?;
    alone?;
    ended?;
    checks?;
    Ok(simulations)
}
