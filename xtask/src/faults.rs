//! `cargo xtask faults`: runs real nodes under real faults.

use std::process::Command;

use anyhow::Result;

use crate::cache::{root, target};
use crate::optimized;
use crate::steps::execute;

/// Builds the programs and runs them. Prints a table and the verdict; fails if any promise was broken.
pub(crate) fn run(seed: u64, minutes: u64, nodes: u64, increments: bool) -> Result<()> {
    let (option, lasts) = if increments {
        (" --increments", "--increments")
    } else {
        ("", "--seconds")
    };
    println!("cargo xtask faults --seed {seed} --minutes {minutes} --nodes {nodes}{option}");
    build()?;
    let mut faults = program();
    faults
        .args(["--seed", &seed.to_string()])
        .args([lasts, &(60 * minutes).to_string()])
        .args(["--nodes", &nodes.to_string()]);
    execute(&mut faults)
}

/// Tests a long outage of one node of five: it must get what it missed from hints or, where none are kept, by
/// anti-entropy.
pub(crate) fn outage(minutes: u64) -> Result<()> {
    build()?;
    for hints in [&[][..], &["--without-hints"]] {
        println!(
            "a node is away for {minutes} min {}",
            hints.first().unwrap_or(&"")
        );
        let mut outage = program();
        outage
            .args(["--outage", &(60 * minutes).to_string()])
            .args(hints);
        execute(&mut outage)?;
    }
    Ok(())
}

fn build() -> Result<()> {
    execute(&mut optimized::build())
}

fn program() -> Command {
    let mut faults = Command::new(optimized::program("annulus-faults"));
    faults
        .arg("--dir")
        .arg(target().join("faults"))
        .current_dir(root());
    faults
}
