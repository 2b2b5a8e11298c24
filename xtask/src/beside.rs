//! Runs a command in the background of a task's steps, at the lowest priority, so that it uses only idle processors.
//! Its output is kept and printed when it is waited for.
//!
//! Linux distributes processor time among sessions before it considers niceness (autogroups, sched(7)), and a cluster
//! under test has its own sessions. So the command gets its own session, too, with the lowest weight. It ends together
//! with the process that started it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};

use crate::cache::{root, target};
use crate::steps::tail;

/// Shell script that sets the priority, and passes the signal of its parent's death on to all processes of the command. On
/// systems without autogroups the first line has no effect.
const IN_ITS_OWN_SESSION: &str = r#"echo 19 2>/dev/null >/proc/self/autogroup
trap 'trap - TERM; kill -TERM 0' TERM
env --default-signal=INT,QUIT nice -n 19 "$@" &
wait $!"#;

/// A running background command. If this is dropped before the command ends, the command and its child processes are
/// terminated.
pub(crate) struct Beside {
    child: Child,
    log: PathBuf,
}

impl Beside {
    /// Starts the command; its output goes to a file with this name.
    pub(crate) fn start(name: &str, command: &Command) -> Result<Self> {
        let log = target().join(format!("{name}.log"));
        let file = File::create(&log).with_context(|| format!("create {}", log.display()))?;
        let mut nice = Command::new("setsid");
        nice.args(["setpriv", "--pdeathsig", "TERM", "sh", "-c"]);
        nice.args([IN_ITS_OWN_SESSION, "sh"]);
        nice.arg(command.get_program());
        nice.args(command.get_args()).current_dir(root());
        for (key, value) in command.get_envs() {
            if let Some(value) = value {
                nice.env(key, value);
            }
        }
        nice.stdout(file.try_clone()?).stderr(file);
        let child = nice.spawn().with_context(|| format!("start {nice:?}"))?;
        Ok(Self { child, log })
    }

    /// Waits for the command and prints its output. Fails if the command failed.
    pub(crate) fn finish(mut self) -> Result<()> {
        let status = self.child.wait().context("wait for it")?;
        let said = fs::read_to_string(&self.log)
            .with_context(|| format!("read {}", self.log.display()))?;
        println!("{}", said.trim_end());
        ensure!(status.success(), "it ended with {status}\n{}", tail(&said));
        Ok(())
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        if let Ok(Some(_)) = self.child.try_wait() {
            return; // it was waited for before
        }
        // The first process of a session also leads a process group.
        let end_group = format!("kill -TERM -{}", self.child.id());
        let _ = Command::new("sh").args(["-c", &end_group]).status();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::Stdio;

    use super::*;

    #[test]
    fn the_signal_to_a_command_also_ends_what_it_has_started() {
        let script = "(echo runs; sleep 30; echo survived) & wait";
        let mut command = Command::new("setsid");
        command.args(["sh", "-c", IN_ITS_OWN_SESSION, "sh", "sh", "-c", script]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut said = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(said.next().unwrap().unwrap(), "runs");
        let kill = format!("kill -TERM {}", child.id());
        Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(!child.wait().unwrap().success());
        assert_eq!(said.next().map(Result::unwrap), None);
    }
}
