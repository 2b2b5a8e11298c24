//! `make dev`: starts a local ring, even from a fresh clone.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{root, target};
use crate::steps::{cargo, execute};

/// The packages that tests optimise for the sake of simulations. That takes minutes, again after each change, and a ring
/// for trying things out can do without.
const UNOPTIMISED: [&str; 3] = ["annulus-replica", "annulus-cluster", "annulus-node"];

/// Builds the node and the command, then replaces this process by a local ring of three nodes. Returns only on failure.
pub(crate) fn run() -> Result<()> {
    let annulus = target().join("debug/annulus");
    if !annulus.exists() {
        println!(
            "compiling the storage node and the `annulus` command: some minutes the first time"
        );
    }
    execute(&mut build())?;
    println!("these nodes are not optimised; `make bench` measures the real ones");
    let failed = Command::new(&annulus).arg("dev").current_dir(root()).exec();
    Err(failed).with_context(|| format!("start {}", annulus.display()))
}

/// Returns the command that builds the programs of a local ring.
fn build() -> Command {
    let mut command = cargo(&["build", "--workspace", "--locked"]);
    command.args(["--bin", "annulus", "--bin", "annulus-node"]);
    for package in UNOPTIMISED {
        command.arg(format!(
            "--config=profile.dev.package.{package}.opt-level=0"
        ));
    }
    command
}
