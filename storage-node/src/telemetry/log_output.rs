//! Writes the log to standard error, and drops lines while nobody reads it.
//!
//! Standard error is usually a pipe, which fills up while the container runtime hangs or restarts. Every thread that logs
//! would then wait, and with a few workers the whole node.
//!
//! Invariant: a reader that has stopped holds up the node once, for [`PATIENCE_MS`]. Lines are lost until it reads again.

use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use prometheus_client::metrics::counter::Counter;

/// Longest wait for room in a full pipe, in milliseconds.
const PATIENCE_MS: u16 = 500;

/// Bytes that a pipe with any room takes without a wait.
const PART_BYTES: usize = nix::libc::PIPE_BUF;

/// Number of lines that were lost in whole or in part.
pub(super) static LOST_LINES: LazyLock<Counter> = LazyLock::new(Counter::default);

/// Whether the last look found no room.
static IS_STALLED: AtomicBool = AtomicBool::new(false);

/// Whether the output ends within a line, whose rest is lost.
static IS_CUT: AtomicBool = AtomicBool::new(false);

/// Writes lines to standard error, unless nobody reads it. Each write must be a whole line.
#[derive(Debug, Clone, Copy)]
pub struct LogOutput;

impl LogOutput {
    /// Returns whether standard error takes more. It waits only for a reader that has kept up so far.
    pub fn has_room() -> bool {
        let is_stalled = IS_STALLED.load(Ordering::Relaxed);
        let wait_ms = if is_stalled { 0 } else { PATIENCE_MS };
        let stderr = io::stderr();
        let mut wanted = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
        // A signal interrupts only a wait that has found no room. Other errors are left to the write.
        let has_room = !matches!(poll(&mut wanted, wait_ms), Ok(0) | Err(Errno::EINTR));
        IS_STALLED.store(!has_room, Ordering::Relaxed);
        has_room
    }
}

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut stderr = io::stderr().lock();
        let end_of_cut = IS_CUT.load(Ordering::Relaxed).then_some(&b"\n"[..]);
        for part in end_of_cut.into_iter().chain(line.chunks(PART_BYTES)) {
            if !Self::has_room() || stderr.write_all(part).is_err() {
                LOST_LINES.inc();
                break;
            }
            IS_CUT.store(!part.ends_with(b"\n"), Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
