//! `cargo xtask upgrade`: takes rings under load from the node of an earlier commit to that of this tree, and back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{cache, target};
use crate::lab::{self, Lab};
use crate::scenarios::Scenarios;
use crate::steps::{Steps, cargo, execute, output};

/// The first commit whose nodes write their data format into their directory.
pub(crate) const OLDEST: &str = "c2c6c698179dc453c1b598b9d2409e213732d1e9";

/// Upgrades a local ring from the commit `from`, and sets it back; then a cluster on Kubernetes, unless that is left out.
pub(crate) fn run(from: &str, without_cluster: bool) -> Result<()> {
    let former = program_of(from)?;
    let mut steps = Steps::new("upgrade");
    if !former.exists() {
        steps.run("former node", || build(from, &former))?;
    }
    steps.command("build", &mut programs(without_cluster))?;
    steps.command(
        "local ring",
        cargo(&["test", "--workspace", "--locked", "--test", "two_versions"])
            .args(["--", "--ignored", "--nocapture"])
            .env("ANNULUS_FORMER_NODE", &former),
    )?;
    if !without_cluster {
        lab::requirements().context("leave Kubernetes out with --without-cluster")?;
        let scenarios = Scenarios::find()?;
        steps.run("images", lab::build_images)?;
        steps.run("cluster up", || Lab::FIRST.up())?;
        steps.run("operator installed", || Lab::FIRST.install())?;
        steps.run("former image", || {
            lab::build_former_image(&former)?;
            Lab::FIRST.load(lab::FORMER)
        })?;
        let tried = steps.run("on Kubernetes", || scenarios.there_and_back());
        steps.run("cluster down", || Lab::FIRST.down())?;
        tried?;
    }
    steps.finish();
    Ok(())
}

/// Returns the command that builds the tests and programs that this task needs. Cargo builds the programs of each package
/// whose tests are asked for: `crash_recovery` stands for the node, and `charts` for the operator.
fn programs(without_cluster: bool) -> Command {
    let mut command = cargo(&["test", "--workspace", "--locked", "--no-run"]);
    command.args(["--test", "two_versions", "--test", "crash_recovery"]);
    if !without_cluster {
        command.args(["--test", "scenarios", "--test", "charts"]);
    }
    command
}

/// Returns where the cache keeps the node of a commit.
fn program_of(commit: &str) -> Result<PathBuf> {
    let named = format!("{commit}^{{commit}}");
    let hash = output(Command::new("git").args(["rev-parse", "--verify", &named]))
        .with_context(|| format!("find {commit}; a shallow clone needs `git fetch --unshallow`"))?;
    Ok(cache()?.join(format!("former-nodes/{}", hash.trim())))
}

/// Compiles the node of a commit into `program`. It is not optimised, since it serves only a light load.
fn build(commit: &str, program: &Path) -> Result<()> {
    // Outside this tree, whose settings for cargo are not those of that commit.
    let tree = program.with_extension("tree");
    fs::create_dir_all(&tree).with_context(|| format!("make {}", tree.display()))?;
    let archive = target().join("former.tar");
    execute(
        Command::new("git")
            .args(["archive", commit, "--output"])
            .arg(&archive),
    )?;
    execute(
        Command::new("tar")
            .arg("-xf")
            .arg(&archive)
            .current_dir(&tree),
    )?;
    execute(
        cargo(&["build", "--locked", "--package", "annulus-node"])
            .args(["--config", "profile.dev.opt-level=0"])
            .args(["--config", "profile.dev.debug=false"])
            .args(["--target-dir", "target"])
            .current_dir(&tree),
    )?;
    fs::rename(tree.join("target/debug/annulus-node"), program).context("keep the program")?;
    fs::remove_dir_all(&tree).with_context(|| format!("remove {}", tree.display()))
}
