//! Checks the project's dependencies for known vulnerabilities, and lists them for each release.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{root, target};
use crate::steps::{execute, output};
use crate::tools;

/// Folders of the packages that are released, with the packages' names.
pub(crate) const SHIPPED: [(&str, &str); 3] = [
    ("storage-node", "annulus-node"),
    ("operator", "annulus-operator"),
    ("client", "annulus-client"),
];

/// Compares all dependencies with the RustSec advisories, which are downloaded from GitHub. With `offline`, uses those
/// that were downloaded last.
pub(crate) fn advisories(offline: bool) -> Result<()> {
    let mut deny = Command::new(tools::cargo_deny()?);
    deny.args(["--locked", "--all-features"]);
    if offline {
        deny.arg("--offline");
    }
    execute(deny.args(["check", "advisories"]))
}

/// Writes a software bill of materials for each released program to `target/sbom`.
pub(crate) fn bill_of_materials() -> Result<()> {
    let tool = tools::cargo_cyclonedx()?;
    // With build dependencies: the sources of the Lua interpreter come as one.
    execute(Command::new(tool).args([
        "cyclonedx",
        "--format",
        "json",
        "--spec-version",
        "1.5",
        "--all",
    ]))?;
    let folder = target().join("sbom");
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    // The tool writes a file next to each Cargo.toml.
    for (member, package) in SHIPPED {
        let name = format!("{package}.cdx.json");
        let kept = folder.join(&name);
        fs::copy(root().join(member).join(name), &kept)
            .with_context(|| format!("write {}", kept.display()))?;
        println!("{}", kept.display());
    }
    let manifests = output(Command::new("git").args(["ls-files", "*/Cargo.toml"]))?;
    for manifest in manifests.lines() {
        for file in fs::read_dir(root().join(manifest).with_file_name(""))? {
            let file = file?.path();
            if file.to_string_lossy().ends_with(".cdx.json") {
                fs::remove_file(file)?;
            }
        }
    }
    Ok(())
}
