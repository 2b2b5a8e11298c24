//! Reports progress to people: every second at a terminal, every 30 seconds where output is logged.

use std::io::IsTerminal as _;
use std::time::Duration;

use annulus_backup::Watcher;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::output::say;
use crate::{clock, text};

/// Progress of a command over partitions and bytes; `None` inside until it begins.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<Option<State>>);

#[derive(Debug)]
struct State {
    /// Verb for a finished partition, such as `read`.
    how: &'static str,
    all: usize,
    done: usize,
    bytes: u64,
    every: Duration,
    told: Instant,
}

impl Progress {
    fn note(&self, partitions: usize, bytes: usize) {
        let Some(state) = &mut *self.0.lock() else {
            return;
        };
        state.done += partitions;
        state.bytes += bytes as u64;
        if state.told.elapsed() >= state.every {
            state.told = clock::now();
            let State { how, all, done, .. } = state;
            let bytes = text::show_bytes(state.bytes);
            say!("{done} of {all} partitions {how}, {bytes}");
        }
    }
}

impl Watcher for Progress {
    fn begin(&self, how: &'static str, all: usize) {
        let is_watched = std::io::stderr().is_terminal();
        *self.0.lock() = Some(State {
            how,
            all,
            done: 0,
            bytes: 0,
            every: Duration::from_secs(if is_watched { 1 } else { 30 }),
            told: clock::now(),
        });
    }

    fn passed(&self, bytes: usize) {
        self.note(0, bytes);
    }

    fn partition_done(&self) {
        self.note(1, 0);
    }

    fn say(&self, line: &str) {
        say!("{line}");
    }
}
