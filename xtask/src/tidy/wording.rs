//! Checks the tree for unfinished work, paths of a single machine, and file names and comments that say nothing.

use super::{Finding, Source};

/// File names that say nothing about the content.
const EMPTY_NAMES: [&str; 5] = ["util", "utils", "common", "helpers", "misc"];

/// Beginnings that make a doc comment lean on the item before it, or on the one around it.
const LEANING_BEGINNINGS: [&str; 12] = [
    "It",
    "Its",
    "Of",
    "Otherwise",
    "So",
    "Such",
    "That",
    "The same",
    "Their",
    "These",
    "They",
    "Those",
];

/// Phrases that stand for a number without naming it.
const UNNAMED_NUMBERS: [&str; 3] = ["so many", "so much", "so long"];

pub(super) fn check(source: &Source) -> Vec<Finding> {
    let mut findings = marks(source);
    findings.extend(first_lines(source));
    let stem = source
        .path
        .file_stem()
        .and_then(|stem| stem.to_str())
        .unwrap_or_default();
    if EMPTY_NAMES.contains(&stem) {
        findings.push(source.finding(
            1,
            format!("`{stem}` says nothing: name the file after what it holds"),
        ));
    }
    findings
}

fn marks(source: &Source) -> Vec<Finding> {
    if source
        .path
        .file_name()
        .is_some_and(|name| name == "wording.rs")
    {
        return Vec::new();
    }
    let unfinished = ["TODO", "FIXME", "XXX:", "unimplemented!(", "todo!("];
    let of_one_machine = ["/root/", "/home/"];
    let mut findings = Vec::new();
    for (at, line) in source.text.lines().enumerate() {
        if let Some(mark) = unfinished.iter().find(|mark| line.contains(**mark)) {
            findings.push(source.finding(at + 1, format!("`{mark}`: finish it, or leave it out")));
        }
        if line.trim_start().starts_with("///") && line.contains("ee the module") {
            findings
                .push(source.finding(at + 1, "a doc comment stands alone: say what the item is"));
        }
        if let Some(path) = of_one_machine.iter().find(|path| line.contains(**path)) {
            findings.push(source.finding(at + 1, format!("`{path}…` exists on one machine only")));
        }
    }
    findings
}

/// Checks that the first line of each doc comment stands alone.
fn first_lines(source: &Source) -> Vec<Finding> {
    if !source.has_extension("rs") {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut is_in_comment = false;
    for (at, line) in source.text.lines().enumerate() {
        let comment = line.trim_start().strip_prefix("///");
        if !is_in_comment && let Some(what) = comment.and_then(problem) {
            findings.push(source.finding(at + 1, what));
        }
        is_in_comment = comment.is_some();
    }
    findings
}

/// Returns why the first line of a doc comment does not stand alone; `None` if it does.
fn problem(first_line: &str) -> Option<String> {
    // A space at each side of each word, so that only whole words match.
    let words = first_line.trim().replace([',', '.', ':', ';', '\''], " ");
    let words = format!(" {words} ");
    let begins_with = |phrase: &&str| words.starts_with(&format!(" {phrase} "));
    if let Some(beginning) = LEANING_BEGINNINGS.into_iter().find(begins_with) {
        return Some(format!(
            "`{beginning} …`: a doc comment stands alone, so name what it speaks of"
        ));
    }
    let phrase = UNNAMED_NUMBERS
        .into_iter()
        .find(|phrase| words.contains(&format!(" {phrase} ")))?;
    Some(format!(
        "`{phrase}`: name the number or the parameter, or say `enough`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of the lines that are refused in a file.
    fn refused(path: &str, lines: &[&str]) -> Vec<usize> {
        let source = Source {
            path: path.into(),
            text: lines.join("\n"),
        };
        check(&source).iter().map(|it| it.line).collect()
    }

    #[test]
    fn a_first_line_that_leans_on_another_item_or_names_no_number_is_refused() {
        for line in [
            "/// Its name.",
            "    /// It's kept.",
            "/// The same, for writes.",
            "/// Reads so many members.",
            "/// Waits for so long.",
        ] {
            assert_eq!(refused("a.rs", &["/// A key.", "struct Key;", line]), [3]);
        }
    }

    #[test]
    fn later_lines_parts_of_words_and_other_files_are_not_refused() {
        let none: [usize; 0] = [];
        let lines = [
            "/// Items, and also many offsets.",
            "/// It has so many.",
            "struct Items;",
            "// It is no doc comment.",
        ];
        assert_eq!(refused("a.rs", &lines), none);
        assert_eq!(refused("a.md", &["/// Its name."]), none);
    }
}
