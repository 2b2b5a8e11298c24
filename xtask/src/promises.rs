//! `cargo xtask promises`: runs the commands on which a release rests, and writes their figures and verdicts into its page.
//!
//! `xtask/promises.txt` lists the commands and what each must show. Together they take many hours, so the output of each
//! is kept, and the page is written from the latest ones. It names the commit of each, and keeps the figures of
//! commands that have not run on this machine.

mod list;
mod verdict;

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::list::Run;
use self::verdict::{Outcome, judge};
use crate::cache::{root, target};
use crate::rocksdb;
use crate::steps::{now, output};

const LIST: &str = "xtask/promises.txt";
const PAGE: &str = concat!("docs/release-", env!("CARGO_PKG_VERSION"), ".md");

/// Line of the page behind which everything is replaced.
const MARK: &str = "<!-- `cargo xtask promises --write` writes the rest of this page. -->\n";

/// Start of the section of a run.
const HEADING: &str = "\n### ";

/// Carries out the runs with these names, or `all`. Then writes the page, or else prints its tables.
pub(crate) fn run(names: &[String], write: bool) -> Result<()> {
    let text = fs::read_to_string(root().join(LIST)).with_context(|| format!("read {LIST}"))?;
    let runs = list::parse(&text).context(LIST)?;
    let known: Vec<&str> = runs.iter().map(|run| run.name).chain(["all"]).collect();
    for name in names {
        ensure!(
            known.contains(&name.as_str()),
            "there is no run `{name}`; choose from {}",
            known.join(", ")
        );
    }
    let is_asked = |run: &&Run<'_>| names.iter().any(|name| name == run.name || name == "all");
    runs.iter().filter(is_asked).try_for_each(carry_out)?;
    let page = fs::read_to_string(root().join(PAGE)).with_context(|| format!("read {PAGE}"))?;
    let (by_hand, written) = page
        .split_once(MARK)
        .with_context(|| format!("{PAGE} lacks the line {MARK}"))?;
    let tables = runs
        .iter()
        .map(|run| table(run, outcome(run).as_ref(), written));
    let tables = tables.collect::<Result<String>>()?;
    if !write {
        print!("{tables}");
        return Ok(());
    }
    fs::write(root().join(PAGE), [by_hand, MARK, &tables].concat())
        .with_context(|| format!("write {PAGE}"))
}

fn kept(run: &Run<'_>, extension: &str) -> PathBuf {
    target().join(format!("promises/{}.{extension}", run.name))
}

/// Runs a command, and keeps its output and how it ended. Its failure is a result, not an error.
fn carry_out(run: &Run<'_>) -> Result<()> {
    let git = |arguments: &[&str]| output(Command::new("git").args(arguments));
    let changed = git(&["status", "--porcelain", "--", &format!(":!{PAGE}")])?;
    ensure!(
        changed.is_empty(),
        "figures belong to a commit, so commit these first:\n{changed}"
    );
    let commit = git(&["rev-parse", "--short", "HEAD"])?;
    let (log, end) = (kept(run, "log"), kept(run, "end"));
    fs::create_dir_all(target().join("promises"))?;
    fs::write(&end, "")?; // a run that is interrupted has no outcome
    let file = File::create(&log).with_context(|| format!("create {}", log.display()))?;
    eprintln!("{}: its output goes to {}", run.command, log.display());
    let mut command = Command::new("sh");
    command.args(["-c", run.command]).current_dir(root());
    command.envs(rocksdb::environment());
    let began = now();
    let status = command.stdout(file.try_clone()?).stderr(file).status()?;
    let (commit, seconds) = (commit.trim(), began.elapsed().as_secs());
    eprintln!("{}: {status} after {seconds} s", run.command);
    fs::write(&end, format!("{commit} {seconds} {}", status.success()))
        .with_context(|| format!("write {}", end.display()))
}

/// Returns the latest outcome of a run; `None`: it has not run to its end on this machine.
fn outcome(run: &Run<'_>) -> Option<Outcome> {
    let end = fs::read_to_string(kept(run, "end")).ok()?;
    let mut words = end.split(' ');
    Some(Outcome {
        commit: words.next()?.to_owned(),
        seconds: words.next()?.parse().ok()?,
        passed: words.next()?.parse().ok()?,
        said: String::from_utf8_lossy(&fs::read(kept(run, "log")).ok()?).into_owned(),
    })
}

/// Returns the section of a run. Without an outcome, that is the one among the `written` ones, which names its commit.
fn table(run: &Run<'_>, outcome: Option<&Outcome>, written: &str) -> Result<String> {
    let head = format!("{}\n`{}` ", run.name, run.command);
    let mut sections = written.split(HEADING);
    if outcome.is_none()
        && let Some(earlier) = sections.find(|it| it.starts_with(&head))
    {
        return Ok([HEADING, earlier].concat());
    }
    let how = outcome.map_or("was not run".to_owned(), |it| {
        let ended = if it.passed { "ended" } else { "**failed**" };
        format!("{ended} after {} s, on commit {}", it.seconds, it.commit)
    });
    let mut text = format!("{HEADING}{head}{how}.\n\n");
    text += "| promise | figure | verdict |\n|---|---|---|\n";
    for promise in &run.promises {
        let (figures, verdict) = judge(promise, outcome);
        let figures = figures.join("<br>");
        writeln!(text, "| {} | {figures} | {verdict} |", promise.says)?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_keeps_its_figures_until_there_are_newer_ones() {
        let runs = ["one", "two"].map(|name| Run {
            name,
            command: "true",
            promises: Vec::new(),
        });
        let outcome = |commit: &str| Outcome {
            commit: commit.to_owned(),
            seconds: 1,
            passed: true,
            said: String::new(),
        };
        let page = |outcome: Option<&Outcome>, written: &str| -> String {
            let tables = runs.iter().map(|run| table(run, outcome, written).unwrap());
            tables.collect()
        };
        assert!(page(None, "").contains("was not run"));
        let written = page(Some(&outcome("old")), "");
        assert_eq!(page(None, &written), written);
        assert!(!page(Some(&outcome("new")), &written).contains("commit old"));
    }
}
