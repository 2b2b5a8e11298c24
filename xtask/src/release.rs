//! `make release`: builds all files of a release for this machine's architecture, into `target/release-files`.
//!
//! Publishes nothing and signs nothing: see `docs/operations/images.md`.

use std::env::consts::ARCH;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::{root, target};
use crate::steps::{Steps, cargo, execute, output};
use crate::{lab, rocksdb, supply};

/// Version of the release: that of the workspace.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Programs for machines without Kubernetes. `annulus dev` looks for the node beside itself.
const PROGRAMS: [&str; 2] = ["annulus", "annulus-node"];

const CHECKSUMS: &str = "SHA256SUMS";

/// Builds the release. `prebuilt_rocksdb`: links the library that tests use, which the archive of programs lacks.
pub(crate) fn run(prebuilt_rocksdb: bool) -> Result<()> {
    let changes = output(Command::new("git").args(["status", "--porcelain"]))?;
    ensure!(
        changes.is_empty(),
        "a release is built from a commit; commit or remove these changes:\n{changes}"
    );
    let folder = target().join("release-files");
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("empty {}", folder.display()))?;
    }
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    let mut steps = Steps::new("release");
    // What needs tools of its own comes first, so that a missing one does not show only after the long build.
    lab::check_image_builder()?;
    steps.run("charts", || lab::package_charts(&folder))?;
    steps.run("bills of materials", || copy_bills(&folder))?;
    steps.command("build", &mut build(prebuilt_rocksdb))?;
    steps.run("programs", || pack_programs(&folder))?;
    steps.run("images", || copy_images(&folder))?;
    steps.run("checksums", || write_checksums(&folder))?;
    steps.finish();
    println!("the files of {VERSION} are in {}", folder.display());
    Ok(())
}

fn build(prebuilt_rocksdb: bool) -> Command {
    let mut build = cargo(&["build", "--release", "--workspace", "--locked"]);
    build.args(["--bin", "annulus-operator"]);
    build.args(PROGRAMS.iter().flat_map(|program| ["--bin", program]));
    if !prebuilt_rocksdb {
        build.env_remove(rocksdb::LIB_DIR);
    }
    build
}

/// Packs the programs without their debug information, their licence, and those of the code of others in them.
fn pack_programs(folder: &Path) -> Result<()> {
    let name = format!("annulus-{VERSION}-{ARCH}-linux");
    let packed = folder.join(&name);
    fs::create_dir(&packed)?;
    for program in PROGRAMS {
        let mut strip = Command::new("strip");
        strip
            .args(["--strip-debug", "-o"])
            .arg(packed.join(program));
        execute(strip.arg(target().join("release").join(program)))?;
    }
    copy(&root().join("LICENSE"), &packed.join("LICENSE"))?;
    let licences = fs::File::create(packed.join("THIRD-PARTY.txt"))?;
    execute(Command::new(root().join("xtask/licences")).stdout(licences))?;
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sort=name", "-czf"]);
    execute(
        tar.args([&format!("{name}.tar.gz"), &name])
            .current_dir(folder),
    )?;
    Ok(fs::remove_dir_all(&packed)?)
}

/// Builds both images, and copies them with their bills of materials.
fn copy_images(folder: &Path) -> Result<()> {
    lab::build_release_images(VERSION)?;
    for image in ["annulus-node", "annulus-operator"] {
        for kind in ["tar", "cdx.json"] {
            let built = target().join(format!("images/{image}-{VERSION}.{kind}"));
            let name = format!("{image}-{VERSION}-{ARCH}-image.{kind}");
            copy(&built, &folder.join(name))?;
        }
    }
    Ok(())
}

/// Writes and copies the bills of materials of the programs.
fn copy_bills(folder: &Path) -> Result<()> {
    supply::bill_of_materials()?;
    for (_, package) in supply::SHIPPED {
        let written = target().join(format!("sbom/{package}.cdx.json"));
        let name = format!("{package}-{VERSION}-crates.cdx.json");
        copy(&written, &folder.join(name))?;
    }
    Ok(())
}

/// Writes the checksums of all files, as `sha256sum --check` reads them.
fn write_checksums(folder: &Path) -> Result<()> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<Result<Vec<_>>>()?;
    names.sort();
    let sums = fs::File::create(folder.join(CHECKSUMS))?;
    let mut sum = Command::new("sha256sum");
    execute(sum.args(names).current_dir(folder).stdout(sums))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = fs::copy(from, to).with_context(|| format!("copy {}", from.display()));
    copied.map(drop)
}
