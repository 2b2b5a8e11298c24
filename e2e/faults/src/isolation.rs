//! Runs in Linux namespaces of its own for mounts, network and processes, which are entered before anything else is
//! done.
//!
//! Everything that a run creates (network namespaces, a bridge, mounts, node processes) lives inside them, so the
//! kernel removes it with the run's first process, however that ends. Nothing outside is touched: no name, address or
//! mount is shared with the machine.
//!
//! If that is not permitted, a run takes place on loopback instead, without the kinds of faults that need namespaces,
//! and prints a clear warning.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

/// Environment variable that marks the process inside the namespaces.
const INSIDE: &str = "ANNULUS_FAULTS_INSIDE";

/// Environment in which a run takes place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Isolation {
    /// In its own namespaces.
    Namespaces,
    /// On the machine's loopback interface.
    Loopback {
        /// Reason why there are no namespaces.
        why: String,
    },
}

/// Enters namespaces by starting this program again inside them, with the same arguments. Returns only if it is already
/// inside, or if namespaces are not available.
pub fn enter() -> Result<Isolation> {
    if std::env::var_os(INSIDE).is_some() {
        return Ok(Isolation::Namespaces);
    }
    let mut refusals = Vec::new();
    for way in [&[][..], &["--map-root-user"]] {
        match probe(way) {
            Ok(()) => {
                let mut inside = unshare(way);
                inside
                    .arg(std::env::current_exe()?)
                    .args(std::env::args_os().skip(1).collect::<Vec<OsString>>())
                    .env(INSIDE, "1");
                // `exec` returns only if it fails.
                bail!("start inside of namespaces: {}", inside.exec());
            }
            Err(why) => refusals.push(why),
        }
    }
    Ok(Isolation::Loopback {
        why: refusals.join("; "),
    })
}

/// Returns the command that starts a program in new namespaces. `kill-child`: if this process is killed, the first
/// process of the namespaces is killed, too, and with it all others.
fn unshare(way: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    command
        .args(way)
        .args(["--mount", "--net", "--pid", "--fork", "--kill-child=KILL"])
        .args(["--mount-proc", "--"]);
    command
}

/// Tests whether everything that a run needs is permitted.
fn probe(way: &[&str]) -> Result<(), String> {
    let script = "ip link set lo up && mount -t tmpfs tmpfs /mnt && nft add table inet probe && ip link add br0 type bridge";
    let output = unshare(way)
        .args(["sh", "-c", script])
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("unshare: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("unshare {}: {}", way.join(" "), said.trim()))
}
