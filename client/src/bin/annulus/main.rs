//! The `annulus` command: reads, writes and administers a cluster from a terminal. As `kubectl-annulus` it is also a
//! plugin of kubectl, `kubectl annulus`.
//!
//! Data goes to stdout, messages for people to stderr. Exit codes: `exit.rs`.
#![forbid(unsafe_code)]
#![warn(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "they panic where the stream is closed or full; print with `output`"
)]

mod accept_loss;
mod admin;
mod args;
mod backup;
mod bench;
mod clock;
mod completion;
mod delete;
mod dev;
mod disk;
mod endpoint;
mod exit;
mod get;
mod health;
mod hot;
mod keyspace;
mod list;
mod lock;
mod moves;
mod node;
mod output;
mod pages;
mod port;
mod put;
mod question;
mod ring;
mod secret;
mod signals;
mod status;
mod text;
mod typed;
mod unused;
mod versions;
mod waiting;
mod when;

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{CommandFactory, FromArgMatches};
use tokio::runtime::Runtime;
use tracing_subscriber::EnvFilter;

use crate::args::{Args, Command};
use crate::exit::Exit;

fn main() -> ExitCode {
    let command = Args::command().bin_name(usage_name(std::env::args_os().next().as_deref()));
    let matches = command.try_get_matches().and_then(unused::refuse);
    let args = match matches.and_then(|matches| Args::from_arg_matches(&matches)) {
        Ok(args) => args,
        Err(error) => unless_glued(error, std::env::args_os()).exit(),
    };
    start_logging();
    let result = Runtime::new().context("can't start").and_then(|runtime| {
        let result = runtime.block_on(run(args));
        runtime.shutdown_background();
        result
    });
    result.unwrap_or_else(|error| exit::report(&error)).into()
}

/// Turns help into a usage error if a word like `-hello` has led to it: a script would take the help for a success.
fn unless_glued(
    error: clap::Error,
    mut words: impl Iterator<Item = std::ffi::OsString>,
) -> clap::Error {
    match words.find(|word| matches!(word.as_encoded_bytes(), [b'-', b'h' | b'V', _, ..])) {
        Some(word) if !error.use_stderr() => clap::Error::raw(
            clap::error::ErrorKind::UnknownArgument,
            format!(
                "{} is not an option; put `--` before it to use it as text\n",
                word.display()
            ),
        ),
        _ => error,
    }
}

/// Starts logging to stderr, in colours only if it is a terminal.
fn start_logging() {
    // Retries at a bucket may take minutes, so people are told of them.
    let usual = "error,object_store::client::retry=info";
    let lines = tracing_subscriber::fmt()
        // Lines that can't be written are dropped: reporting the failure would panic.
        .log_internal_errors(false)
        .with_writer(std::io::stderr)
        .with_env_filter(EnvFilter::try_from_env("ANNULUS_LOG").unwrap_or_else(|_| usual.into()));
    if std::io::stderr().is_terminal() {
        lines.init();
    } else {
        lines.with_ansi(false).init();
    }
}

async fn run(args: Args) -> anyhow::Result<Exit> {
    let (connection, output) = (args.connection, args.output);
    let ended = match args.command {
        Command::Get(command) => get::run(&connection, output, command).await,
        Command::Put(command) => put::run(&connection, output, command).await,
        Command::Delete(command) => delete::run(&connection, output, command).await,
        Command::List(command) => list::run(&connection, output, command).await,
        Command::Lock(command) => lock::run(&connection, &command).await,
        Command::Keyspace(command) => keyspace::run(&connection, output, command).await,
        Command::Status(command) => status::run(&connection, output, &command).await,
        Command::Hot(command) => hot::run(&connection, output, &command).await,
        Command::Ring(command) => ring::run(&connection, output, command).await,
        Command::Node(command) => node::run(&connection, output, command).await,
        Command::Backup(command) => backup::run(&connection, output, command).await,
        Command::AcceptLoss(command) => accept_loss::run(&connection, output, &command).await,
        Command::Bench(command) => bench::run(&connection, output, command).await,
        Command::Completion(command) => completion::run(&command),
        Command::Dev(command) => dev::run(command).await,
        Command::Drain(command) => dev::drain(command).await,
        Command::Move(command) => dev::change_moves(command).await,
    };
    match ended {
        Err(error) => Err(port::explain(&connection, error).await),
        done => done,
    }
}

/// Returns the program's name for usage texts: `kubectl annulus` if it was started as a plugin of kubectl.
fn usage_name(started_as: Option<&std::ffi::OsStr>) -> &'static str {
    let plugin = started_as
        .and_then(|path| Path::new(path).file_stem())
        .is_some_and(|name| name == "kubectl-annulus");
    if plugin { "kubectl annulus" } else { "annulus" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_names_the_plugin_when_it_was_started_as_one() {
        assert_eq!(
            usage_name(Some("/usr/bin/kubectl-annulus".as_ref())),
            "kubectl annulus"
        );
        assert_eq!(usage_name(Some("./annulus".as_ref())), "annulus");
        assert_eq!(usage_name(None), "annulus");
    }

    #[test]
    fn the_arguments_are_well_formed() {
        Args::command().debug_assert();
    }
}
