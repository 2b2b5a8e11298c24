//! Checks that files which repeat the project's version agree with `Cargo.toml`, the one place that decides it.

use std::path::Path;

use super::{Finding, Source};

/// Beginnings of the lines with the version, by the names of files.
const REPEATED: [(&str, &[&str]); 2] = [
    ("Chart.yaml", &["version: ", "appVersion: "]),
    ("openapi.yaml", &["  version: "]),
];

pub(super) fn check(source: &Source) -> Vec<Finding> {
    differing(source, env!("CARGO_PKG_VERSION"))
}

fn differing(source: &Source, version: &str) -> Vec<Finding> {
    let is_named = |name: &str| source.path.ends_with(Path::new(name));
    let Some((_, starts)) = REPEATED.iter().find(|(name, _)| is_named(name)) else {
        return Vec::new();
    };
    let lines = (1..).zip(source.text.lines());
    let said = lines.filter_map(|(number, line)| {
        let said = starts.iter().find_map(|start| line.strip_prefix(start))?;
        Some((number, said))
    });
    said.filter(|(_, said)| *said != version)
        .map(|(number, said)| {
            source.finding(number, format!("says {said}; Cargo.toml has {version}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_that_stayed_behind_is_found() {
        let chart = Source {
            path: "charts/a/Chart.yaml".into(),
            text: "apiVersion: v2\nversion: 1.2.0\nappVersion: 1.1.0\n".to_owned(),
        };
        let lines: Vec<_> = differing(&chart, "1.2.0")
            .iter()
            .map(|it| it.line)
            .collect();
        assert_eq!(lines, [3]);
    }
}
