//! Parses the list of promises, whose first lines explain its form. Pure.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail};

/// A command, and the promises that its output shows.
pub(super) struct Run<'a> {
    pub(super) name: &'a str,
    pub(super) command: &'a str,
    pub(super) promises: Vec<Promise<'a>>,
}

/// A row of the release's page.
pub(super) struct Promise<'a> {
    pub(super) says: &'a str,
    pub(super) evidence: Vec<Evidence<'a>>,
}

/// Something that a command's output must have.
pub(super) enum Evidence<'a> {
    /// Tests whose names begin with one of these texts have run, at least one for each.
    Tests(Vec<&'a str>),
    /// Lines with these texts follow each other. The last one is the figure.
    Line(Vec<&'a str>),
    /// The number at this place of the previous figure, counted from 0, is in the range.
    Number(usize, RangeInclusive<f64>),
}

/// Returns the runs in their order. An error names the line.
pub(super) fn parse(text: &str) -> Result<Vec<Run<'_>>> {
    let mut runs = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if !line.is_empty() && !line.starts_with('#') {
            add(&mut runs, line).with_context(|| format!("line {number}"))?;
        }
    }
    Ok(runs)
}

fn add<'a>(runs: &mut Vec<Run<'a>>, line: &'a str) -> Result<()> {
    let (what, rest) = line.split_once(": ").context("it has no colon")?;
    if let Some(name) = what.strip_prefix("run ") {
        let (command, promises) = (rest, Vec::new());
        runs.push(Run {
            name,
            command,
            promises,
        });
        return Ok(());
    }
    let promises = &mut runs.last_mut().context("no run is before it")?.promises;
    if what == "promise" {
        let (says, evidence) = (rest, Vec::new());
        promises.push(Promise { says, evidence });
        return Ok(());
    }
    let promise = promises.last_mut().context("no promise is before it")?;
    promise.evidence.push(evidence(what, rest)?);
    Ok(())
}

fn evidence<'a>(what: &str, rest: &'a str) -> Result<Evidence<'a>> {
    Ok(match what.split(' ').collect::<Vec<_>>()[..] {
        ["tests"] => Evidence::Tests(rest.split(' ').collect()),
        ["line"] => Evidence::Line(rest.split(" >> ").collect()),
        ["number", place, "at", "most"] => {
            Evidence::Number(place.parse()?, f64::MIN..=rest.parse()?)
        }
        ["number", place, "at", "least"] => {
            Evidence::Number(place.parse()?, rest.parse()?..=f64::MAX)
        }
        _ => bail!("`{what}` is no kind of evidence"),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_promise_of_the_project_asks_for_evidence() {
        let runs = super::parse(include_str!("../../promises.txt")).unwrap();
        for promise in runs.iter().flat_map(|run| &run.promises) {
            assert!(!promise.evidence.is_empty(), "{}", promise.says);
        }
    }
}
