//! Checks that links between the project's own documents lead to existing files and headings, and that code
//! which they name is there.

use std::path::Path;

use super::{Finding, Source};
use crate::cache::root;

pub(super) fn check(source: &Source) -> Vec<Finding> {
    if !source.has_extension("md") {
        return Vec::new();
    }
    let page = root().join(&source.path);
    let mut findings = Vec::new();
    let mut is_code = false;
    for (at, line) in source.text.lines().enumerate() {
        is_code ^= line.trim_start().starts_with("```");
        if is_code {
            continue; // `Name[Type](argument)` is a call
        }
        let problems = links(line).filter_map(|(text, target)| problem(&page, text, target));
        findings.extend(problems.map(|problem| source.finding(at + 1, problem)));
    }
    findings
}

fn problem(page: &Path, text: &str, target: &str) -> Option<String> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    if path.contains("://") || path.starts_with("mailto:") {
        return None;
    }
    let file = if path.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name("").join(path)
    };
    if !file.exists() {
        return Some(format!("the link to `{target}` leads nowhere"));
    }
    if !anchor.is_empty() && file.extension().is_some_and(|kind| kind == "md") {
        let page = std::fs::read_to_string(&file).unwrap_or_default();
        let is_there = page.lines().filter_map(anchor_of).any(|it| it == anchor);
        return (!is_there).then(|| format!("the link to `{target}` leads to no heading"));
    }
    let name = item(text).filter(|_| file.extension().is_some_and(|kind| kind == "rs"))?;
    let code = std::fs::read_to_string(file).unwrap_or_default();
    let is_there = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split(|letter| !is_in_names(letter)))
        .any(|word| word == name);
    (!is_there).then(|| format!("`{name}` is not in {path}"))
}

/// Returns the anchor that GitHub gives a heading; `None` if the line is none.
fn anchor_of(line: &str) -> Option<String> {
    let heading = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let words = heading.to_lowercase().replace(' ', "-");
    Some(words.replace(|letter| !is_in_names(letter) && letter != '-', ""))
}

/// Returns the name of the item that a link's text is: `put` for `` `Edge::put` ``. `None`: it is other text.
fn item(text: &str) -> Option<&str> {
    let code = text.strip_prefix('`')?.strip_suffix('`')?;
    code.rsplit("::")
        .next()
        .filter(|name| name.chars().all(is_in_names))
}

fn is_in_names(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the text and the target of all links `[text](target)` in a line.
fn links(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let pieces = line.split("](");
    pieces
        .clone()
        .zip(pieces.skip(1))
        .filter_map(|(before, after)| Some((before.rsplit('[').next()?, after.split(')').next()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_names_code_needs_it_in_the_file() {
        let line =
            "[`Source::finding`](tidy.rs), [`findin`](tidy.rs), [findin](tidy.rs), [a](no.md)";
        let page = root().join("xtask/src/page.md");
        let found = links(line).filter_map(|(text, target)| problem(&page, text, target));
        let expected = [
            "`findin` is not in tidy.rs",
            "the link to `no.md` leads nowhere",
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_word_in_a_comment_is_no_code() {
        let found = problem(&root().join("xtask/src/page.md"), "`violation`", "tidy.rs");
        assert_eq!(found.as_deref(), Some("`violation` is not in tidy.rs"));
    }

    #[test]
    fn a_link_leads_to_a_heading() {
        let source = Source {
            path: "CONTRIBUTING.md".into(),
            text: "[a](#contributing), [b](README.md#annulus), [c](README.md#no-such-heading)"
                .into(),
        };
        let found: Vec<_> = check(&source).into_iter().map(|it| it.what).collect();
        assert_eq!(
            found,
            ["the link to `README.md#no-such-heading` leads to no heading"]
        );
        assert_eq!(anchor_of("## `R + W`, twice?").unwrap(), "r--w-twice");
    }
}
