//! Checks the project's dependencies for known vulnerabilities, and lists them for each release.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cache::{root, target};
use crate::steps::execute;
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
    let written = execute(Command::new(tool).args([
        "cyclonedx",
        "--format",
        "json",
        "--spec-version",
        "1.5",
        "--all",
    ]));
    let folder = target().join("sbom");
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    // The tool writes a file next to each Cargo.toml.
    for entry in fs::read_dir(root())? {
        let member = entry?.path();
        let Ok(files) = fs::read_dir(&member) else {
            continue;
        };
        for file in files {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            let Some(package) = name.strip_suffix(".cdx.json") else {
                continue;
            };
            if SHIPPED
                .iter()
                .any(|(at, it)| *it == package && member.ends_with(at))
            {
                let kept = folder.join(&name);
                fs::copy(file.path(), &kept)
                    .with_context(|| format!("write {}", kept.display()))?;
                println!("{}", kept.display());
            }
            fs::remove_file(file.path())?;
        }
    }
    written
}
