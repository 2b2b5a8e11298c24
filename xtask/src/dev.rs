//! `make dev`: starts a local ring, even from a fresh clone.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{root, target};
use crate::steps::{cargo, execute};

/// Profile that compiles fastest, and the folder of its programs.
const PROFILE: &str = "quick";

/// Builds the node and the command, then replaces this process by a local ring of three nodes. Returns only on failure.
pub(crate) fn run() -> Result<()> {
    let annulus = target().join(PROFILE).join("annulus");
    if !annulus.exists() {
        println!(
            "compiling the storage node and the `annulus` command: some minutes the first time"
        );
    }
    let mut build = cargo(&["build", "--workspace", "--locked", "--profile", PROFILE]);
    build.arg("--no-default-features"); // the system's allocator
    execute(build.args(["--bin", "annulus", "--bin", "annulus-node"]))?;
    println!("these programs are not optimised; `make bench` measures those that are");
    let failed = Command::new(&annulus).arg("dev").current_dir(root()).exec();
    Err(failed).with_context(|| format!("start {}", annulus.display()))
}
