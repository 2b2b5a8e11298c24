//! The two tiers of tests: `make test`, and what `make test-all` adds.
//!
//! The second tier runs the cheapest steps first. Tests in a browser and on Kubernetes mostly wait, so the
//! simulations run beside them at the lowest priority.

use anyhow::{Context, Result};

use crate::beside::Beside;
use crate::lab::Lab;
use crate::scenarios::{Scenarios, prepare};
use crate::steps::{Steps, cargo};
use crate::{console, lab, nextest, optimized, redis_clients, simulate, tidy, up, verify};

/// Time for which applications with Redis clients run, in seconds.
const SECONDS_OF_CLIENTS: u64 = 20;

/// Runs the quick tier, which needs neither root nor any toolchain but those of the build.
pub(crate) fn quick() -> Result<()> {
    let mut steps = Steps::new("test");
    steps.run("tidy", tidy::run)?;
    steps.command("format", &mut verify::format())?;
    steps.command("build", &mut nextest::build())?;
    steps.command("tests", &mut nextest::run(&["--profile", "quick"])?)?;
    steps.command("lints", &mut verify::lints())?;
    steps.finish();
    Ok(())
}

/// Runs all that [`quick`] leaves out; `without_cluster` leaves out the scenarios on Kubernetes, too.
pub(crate) fn rest(without_cluster: bool) -> Result<()> {
    if !without_cluster {
        lab::requirements().context("leave Kubernetes out with `make test-all E2E=no`")?;
    }
    let mut steps = Steps::new("test-all");
    steps.command(
        "examples in the documentation",
        &mut cargo(&["test", "--workspace", "--locked", "--doc"]),
    )?;
    verify::with_other_tools(&mut steps)?;
    // After the checks, which fetch Helm into the same place.
    let kubernetes = (!without_cluster)
        .then(|| Beside::start("Kubernetes", &lab::kubernetes()))
        .transpose()?;
    let slow = nextest::slow_programs();
    let select = |name| ["--test", name];
    steps.command(
        "optimised build",
        optimized::build().args(slow.clone().flat_map(select)),
    )?;
    let mut processes = nextest::run(&["--profile", "quick", "--ignore-default-filter"])?;
    optimized::choose(&mut processes)
        .args(slow.filter(|name| *name != "simulation").flat_map(select))
        // Tests that don't link the node are not compiled again, and know only the path of the unoptimised one.
        .env("ANNULUS_NODE_BIN", optimized::program("annulus-node"));
    processes.args(["--filterset", "not default()", "--test-threads", "4"]);
    steps.command("tests of processes", &mut processes)?;
    let simulations = Beside::start("simulations", &simulate::all()?)?;
    steps.run("console in a browser", console::in_browser)?;
    steps.run("queries of dashboard and alerts", console::ask_queries)?;
    steps.run("applications with Redis clients", || {
        redis_clients::run(SECONDS_OF_CLIENTS)
    })?;
    let scenarios = kubernetes.map_or(Ok(()), |built| on_kubernetes(&mut steps, built));
    steps.run("simulations, begun before", || simulations.finish())?;
    scenarios?;
    steps.finish();
    Ok(())
}

/// Runs the scenarios. One that fails does not stop the others.
fn on_kubernetes(steps: &mut Steps, kubernetes: Beside) -> Result<()> {
    steps.run("Kubernetes, begun before", || kubernetes.finish())?;
    let scenarios = Scenarios::find()?;
    steps.run("earlier clusters down", up::down)?; // an interrupted run may have left them broken
    steps.run("images", lab::build_images)?;
    steps.run("image for rollouts", lab::build_next_image)?;
    steps.run("cluster up", || prepare(Lab::FIRST))?;
    let sharing = steps.run("scenarios that share it", || scenarios.sharing());
    let alone = steps.run("scenarios on two clusters", || scenarios.alone());
    let ended = steps.run("clusters down", up::down);
    sharing.and(alone).and(ended)
}
