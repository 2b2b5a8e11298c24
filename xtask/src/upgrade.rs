//! `cargo xtask upgrade`: takes rings under load from the node of an earlier commit to that of this tree, and back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{cache, target};
use crate::lab::{self, Lab};
use crate::nextest;
use crate::scenarios::Scenarios;
use crate::steps::{Steps, cargo, execute, output};

/// The oldest commit whose nodes work together with those of this tree.
pub(crate) const OLDEST: &str = "69987a2e77517ea2cc2d3d1f858c349415619ec5";

/// Crates of the node for which earlier commits set a level of their own.
const UNOPTIMISED: [&str; 3] = ["node", "cluster", "replica"];

/// Upgrades a local ring from the commit `from`, and sets it back; then a cluster on Kubernetes, unless that is left out.
pub(crate) fn run(from: &str, without_cluster: bool) -> Result<()> {
    let former = program_of(from)?;
    let mut steps = Steps::new("upgrade");
    if !former.exists() {
        steps.run("former node", || build(from, &former))?;
    }
    steps.command(
        "local ring",
        nextest::run(&["--run-ignored", "only", "--no-capture", "two_versions::"])?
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
            .args(UNOPTIMISED.iter().flat_map(|it| {
                [
                    "--config".to_owned(),
                    format!("profile.dev.package.annulus-{it}.opt-level=0"),
                ]
            }))
            .args(["--target-dir", "target"])
            .current_dir(&tree),
    )?;
    fs::rename(tree.join("target/debug/annulus-node"), program).context("keep the program")?;
    fs::remove_dir_all(&tree).with_context(|| format!("remove {}", tree.display()))
}
