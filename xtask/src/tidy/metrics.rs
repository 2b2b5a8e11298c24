//! Checks that alerts, dashboard and documentation name only existing metrics, and that each alert has a test and a
//! section in the documentation that says what to do.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Finding, Source};

/// Prefixes of metric names, with the files in which the metrics are registered.
const KINDS: [(&str, &[&str]); 2] = [
    ("annulus_node_", &["storage-node"]),
    ("annulus_operator_", &["operator/src"]),
];

/// Suffixes of a metric's name: those of the series of a counter, histogram or info and, before these, of units.
const SERIES: [&str; 6] = ["", "_total", "_count", "_sum", "_bucket", "_info"];
const UNITS: [&str; 3] = ["", "_seconds", "_bytes"];

const ALERTS: &str = "charts/annulus-operator/files/monitoring/alerts.yaml";
const TESTS: &str = "charts/annulus-operator/tests/alerts.yaml";
const RUNBOOKS: &str = "docs/operations/alerts.md";

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let mut findings = alerts(sources);
    for (prefix, folders) in KINDS {
        let is_code = |source: &&Source| folders.iter().any(|it| source.path.starts_with(it));
        let code = sources.iter().filter(is_code);
        let literals: BTreeSet<&str> = code.flat_map(|source| source.text.split('"')).collect();
        for source in sources {
            if !source.path.starts_with("docs") && !source.path.starts_with("charts") {
                continue;
            }
            for (line, name) in named(&source.text, prefix) {
                if !is_registered(name, &literals) {
                    findings
                        .push(source.finding(line, format!("there is no metric `{prefix}{name}`")));
                }
            }
        }
    }
    findings
}

/// Returns the metrics that a text names, without their prefix, each with its line. In tables whose heading has the
/// prefix, the rows leave it out.
fn named<'a>(text: &'a str, prefix: &str) -> Vec<(usize, &'a str)> {
    let heading = format!("| `{prefix}…`");
    let mut found = Vec::new();
    let mut is_in_table = false;
    for (at, line) in text.lines().enumerate() {
        if line.starts_with(&heading) {
            is_in_table = true;
            continue;
        }
        is_in_table &= line.starts_with('|');
        if is_in_table {
            let column = line.split('|').nth(1).unwrap_or_default();
            let quoted = column.split('`').skip(1).step_by(2);
            found.extend(quoted.map(|name| (at + 1, word(name))));
        }
        found.extend(line.split(prefix).skip(1).map(|rest| (at + 1, word(rest))));
    }
    // `annulus_node_gossip_*` stands for all metrics that begin like this.
    found.retain(|(_, name)| !name.is_empty() && !name.ends_with('_'));
    found
}

fn word(text: &str) -> &str {
    let is_other = |letter: char| !matches!(letter, 'a'..='z' | '0'..='9' | '_');
    text.split(is_other).next().unwrap_or_default()
}

fn is_registered(name: &str, literals: &BTreeSet<&str>) -> bool {
    SERIES
        .iter()
        .filter_map(|series| name.strip_suffix(*series))
        .flat_map(|name| {
            UNITS
                .iter()
                .filter_map(move |unit| name.strip_suffix(*unit))
        })
        .any(|name| literals.contains(name))
}

fn alerts(sources: &[Source]) -> Vec<Finding> {
    let source = |path: &str| sources.iter().find(|source| source.path == Path::new(path));
    let text = |path: &str| source(path).map_or("", |source| source.text.as_str());
    let Some(rules) = source(ALERTS) else {
        return Vec::new();
    };
    let (tests, runbooks) = (text(TESTS), text(RUNBOOKS));
    let mut findings = Vec::new();
    for (at, line) in rules.text.lines().enumerate() {
        let Some(alert) = line.trim().strip_prefix("- alert: ") else {
            continue;
        };
        if !runbooks
            .lines()
            .any(|line| line.strip_prefix("## ") == Some(alert))
        {
            findings.push(rules.finding(at + 1, format!("{RUNBOOKS} has no heading `{alert}`")));
        }
        if !tests.contains(&format!("alertname=\"{alert}\"")) {
            findings.push(rules.finding(at + 1, format!("{TESTS} has no test of `{alert}`")));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_found_in_queries_and_in_tables() {
        let text = "rate(annulus_node_a_total{x=\"y\"}[5m]), `annulus_node_b_*`\n\
                    | `annulus_node_…` | |\n|---|---|\n| `c{kind}`, `d_seconds` | as `e` |\n\n| `f` | |";
        let found = named(text, "annulus_node_");
        assert_eq!(found, [(1, "a_total"), (4, "c"), (4, "d_seconds")]);
    }

    #[test]
    fn series_and_units_are_no_part_of_a_registered_name() {
        let literals = BTreeSet::from(["log_sync", "keys"]);
        assert!(is_registered("log_sync_seconds_bucket", &literals));
        assert!(is_registered("keys", &literals));
        assert!(!is_registered("log", &literals));
    }
}
