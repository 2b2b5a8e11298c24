//! Puts the messages of failed tests into the error of their step. That is printed last, where people look, and not
//! thousands of lines earlier.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cache::root;

/// Most lines that are repeated of one panic.
const LINES_OF_ONE: usize = 8;

/// Most lines that are repeated in all.
const LINES: usize = 40;

/// Longest wait for more output after the end: a process that a test left behind may keep the pipe open.
const LAST_OUTPUT_WITHIN: Duration = Duration::from_secs(1);

/// Runs `cargo test`, and passes its output on as it comes. Fails like [`judge`].
pub(crate) fn run(tests: &mut Command) -> Result<()> {
    let child = tests.current_dir(root()).stdout(Stdio::piped()).spawn();
    let mut child = child.with_context(|| format!("start {tests:?}"))?;
    let output = BufReader::new(child.stdout.take().expect("it is piped"));
    let (keep, kept) = mpsc::channel();
    std::thread::spawn(move || {
        output
            .split(b'\n')
            .map_while(Result::ok)
            .try_for_each(|line| {
                let line = String::from_utf8_lossy(&line).into_owned();
                println!("{line}");
                keep.send(line)
            })
    });
    let status = child.wait().context("wait for the tests")?;
    let said: Vec<_> = std::iter::from_fn(|| kept.recv_timeout(LAST_OUTPUT_WITHIN).ok()).collect();
    judge(status, &said.join("\n"))
}

/// Fails unless a command has succeeded. The error repeats the panics in its output, without their backtraces.
pub(crate) fn judge(status: ExitStatus, said: &str) -> Result<()> {
    let panics = said.match_indices("thread '").flat_map(|(start, _)| {
        let lines = said[start..].lines().take(LINES_OF_ONE);
        lines.take_while(|line| !line.is_empty() && *line != "stack backtrace:")
    });
    ensure!(
        status.success(),
        "it ended with {status}\n{}",
        panics.take(LINES).collect::<Vec<_>>().join("\n")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_repeats_why_a_test_has_failed() {
        let said = "before\nthread 'one' at a.rs:1:\nwhy\nstack backtrace:\n 0: main";
        let ending =
            |code| run(Command::new("sh").args(["-c", "echo \"$0\"; exit $1", said, code]));
        assert_eq!(
            ending("3").unwrap_err().to_string(),
            "it ended with exit status: 3\nthread 'one' at a.rs:1:\nwhy"
        );
        ending("0").unwrap();
    }
}
