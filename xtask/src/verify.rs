//! `make verify`: the read-only checks that every change must pass. CI runs the same.

use std::process::Command;

use anyhow::Result;

use crate::cache::root;
use crate::steps::{Steps, cargo};
use crate::{console, generated, lab, tidy, tools};

/// Runs all checks, the ones that fail fastest first.
pub(crate) fn run() -> Result<()> {
    let mut steps = Steps::new("verify");
    steps.run("tidy", tidy::run)?;
    steps.command("format", &mut format())?;
    steps.command("lints", &mut lints())?;
    with_other_tools(&mut steps)?;
    steps.finish();
    Ok(())
}

/// Runs the checks that the quick tier leaves out, most of which need more tools than Rust's.
pub(crate) fn with_other_tools(steps: &mut Steps) -> Result<()> {
    steps.run("console", console::test)?;
    steps.command(
        "documentation",
        cargo(&[
            "doc",
            "--workspace",
            "--no-deps",
            "--document-private-items",
            "--locked",
        ])
        .env(
            "RUSTDOCFLAGS",
            "-D warnings -A rustdoc::private-intra-doc-links",
        ),
    )?;
    steps.run("generated files", generated::check)?;
    steps.run("licences and imports", || {
        let deny = tools::cargo_deny()?;
        crate::steps::execute(Command::new(deny).args([
            "--locked",
            "--all-features",
            "check",
            "bans",
            "licenses",
            "sources",
        ]))
    })?;
    steps.run("protobuf", || {
        let buf = tools::buf()?;
        crate::steps::execute(
            Command::new(buf)
                .arg("lint")
                .current_dir(root().join("proto")),
        )
    })?;
    steps.run("charts", lab::check_charts)?;
    steps.run("alerts", || {
        let promtool = tools::promtool()?;
        crate::steps::execute(Command::new(promtool).args([
            "test",
            "rules",
            "charts/annulus-operator/tests/alerts.yaml",
        ]))
    })
}

/// Returns the command that fails if clippy finds anything.
pub(crate) fn lints() -> Command {
    let mut clippy = cargo(&["clippy", "--workspace", "--all-targets", "--locked"]);
    clippy.args(["--", "-D", "warnings"]);
    clippy
}

/// Returns the command that fails if a file is not formatted.
pub(crate) fn format() -> Command {
    cargo(&["fmt", "--all", "--check"])
}
