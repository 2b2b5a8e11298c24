//! The one way in which this command prints: answers on stdout, as a table for people or as JSON and
//! YAML for programs, and everything else for people on stderr.
//!
//! Invariant: a stream that is closed or full never ends the program. `println!` and `eprintln!` panic
//! there, so they are lint errors here.

use std::fmt::Display;
use std::io::{self, Write};

use clap::ValueEnum;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use itertools::Itertools as _;
use serde::Serialize;

/// How answers are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// For people; its form may change.
    #[default]
    Table,
    /// For programs.
    Json,
    /// For programs and people.
    Yaml,
}

/// Prints a line for people to stderr, as `eprintln!` does. Errors are ignored.
macro_rules! say {
    ($($line:tt)*) => {
        $crate::output::write_line(format_args!($($line)*))
    };
}
pub(crate) use say;

/// Does the work of [`say!`].
pub(crate) fn write_line(line: impl Display) {
    // Written in one piece, so that lines of several programs don't mix.
    let _ = io::stderr()
        .lock()
        .write_all(format!("{line}\n").as_bytes());
}

/// Prints an answer to stdout: as `format` says, or as the text that `table` returns. Returns what [`write()`] does.
pub(crate) fn print<T: Serialize>(
    format: Format,
    answer: &T,
    table: impl FnOnce(&T) -> String,
) -> anyhow::Result<bool> {
    let text = match format {
        Format::Table => table(answer),
        Format::Json => serde_json::to_string_pretty(answer)?,
        Format::Yaml => yaml(answer)?,
    };
    write(format!("{}\n", text.trim_end()).as_bytes())
}

/// Prints an answer like [`print()`], for a command that has done its work: if printing fails, this is reported but the
/// command does not fail.
pub(crate) fn print_done<T: Serialize>(
    format: Format,
    answer: &T,
    table: impl FnOnce(&T) -> String,
) {
    if let Err(error) = print(format, answer, table) {
        say!("hint: the answer could not be printed: {error:#}");
    }
}

/// Tells what a command has done: to people by a line on stderr, to programs by the answer, as [`print_done`] does.
pub(crate) fn confirm(format: Format, answer: &impl Serialize, line: &str) {
    match format {
        Format::Table => say!("{line}"),
        format => print_done(format, answer, |_| String::new()),
    }
}

/// Writes to stdout. Returns whether somebody still reads: a reader that has seen enough (`| head`) is not an error.
pub(crate) fn write(bytes: &[u8]) -> anyhow::Result<bool> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
        Ok(()) => Ok(true),
    }
}

/// Formats as YAML that parsers of version 1.1 read alike: `yes`, `12:30:45`, `=` and dates are quoted.
pub(crate) fn yaml<T: Serialize>(answer: &T) -> anyhow::Result<String> {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    Ok(serde_saphyr::to_string_with_options(answer, options)?)
}

/// Formats rows under a header, aligned with spaces, like kubectl.
pub(crate) fn table<const COLUMNS: usize>(
    header: [&str; COLUMNS],
    right_aligned: &[usize],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(header.map(str::to_uppercase));
    table.add_rows(rows);
    for (at, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        if right_aligned.contains(&at) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let mut lines = table.lines().map(|line| line.trim_end().to_owned());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_quotes_texts_that_some_parsers_take_for_something_else() {
        let texts = [
            "yes",
            "No",
            "on",
            "y",
            "~",
            "null",
            "=",
            "<<",
            "2024-01-01",
            "12:30:45",
            "1_000",
            "0x1f",
            "1e3",
            "",
        ];
        for text in texts {
            let written = yaml(&std::collections::BTreeMap::from([("text", text)])).unwrap();
            let value = written.trim().strip_prefix("text: ").unwrap_or_default();
            let is_quoted = value.starts_with(['"', '\'']) && value.len() == text.len() + 2;
            assert!(is_quoted, "{text:?}: {written}");
        }
        let plain = yaml(&["hello"]).unwrap();
        assert_eq!(plain.trim(), "- hello");
    }

    #[test]
    fn columns_align_and_lines_have_no_trailing_space() {
        let rows = [["node-0", "1"], ["n", "100"]].map(|row| row.map(str::to_owned));
        let text = table(["name", "keys"], &[1], rows);
        assert_eq!(text, "NAME    KEYS\nnode-0     1\nn        100");
    }
}
