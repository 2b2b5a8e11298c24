//! Measures the cost of encryption and authentication: the same load alternately on two local rings, one of which has
//! both.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::bench::{OTHER_BASE_PORT, OTHER_PORT_OF_NODE_1, empty, start, stop};
use crate::in_turns::{Side, compare};

/// Smallest accepted throughput of the secure ring, as a fraction of the plain one's.
const LEAST: f64 = 0.85;

/// Starts a secure ring next to the plain one, measures both, and prints a table. Fails if the target is missed.
pub(crate) fn run(annulus: &Path, endpoint: &str) -> Result<()> {
    let state = empty("bench-secure")?;
    let mut ring = Command::new(annulus);
    ring.env("XDG_STATE_HOME", &state);
    ring.args(["dev", "--nodes", "3", "--secure"]);
    let mut ring = start(ring.args(["--base-port", OTHER_BASE_PORT]))?;
    let plain = Side {
        name: "plain",
        annulus,
        endpoint,
        // Each call has its login checked, which a batch needs only once.
        arguments: &["--no-batching"],
        state: None,
    };
    let secure = Side {
        name: "secure",
        endpoint: OTHER_PORT_OF_NODE_1,
        state: Some(&state),
        ..plain
    };
    let least = compare([plain, secure], "64");
    stop(&mut ring)?;
    let least = least?;
    ensure!(
        least >= LEAST,
        "{least:.2} of the operations are left, and {LEAST} at least should be"
    );
    Ok(())
}
