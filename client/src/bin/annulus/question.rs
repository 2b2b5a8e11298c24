//! Confirmation at the terminal before something is deleted.

use std::fmt::Display;
use std::io::IsTerminal as _;

use anyhow::Context as _;

use crate::exit::UsageError;
use crate::output::say;

/// Fails if there is no terminal to ask at. `what` needs the confirmation, such as `a key is deleted`.
pub(crate) fn check_terminal(what: &str) -> Result<(), UsageError> {
    if std::io::stdin().is_terminal() {
        return Ok(());
    }
    let message = format!("{what} only after confirmation; give --yes where nobody can answer");
    Err(UsageError(message))
}

/// Asks a question. Returns whether the answer was yes.
pub(crate) fn agrees(question: impl Display) -> anyhow::Result<bool> {
    say!("{question}");
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.context("read the answer")?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
