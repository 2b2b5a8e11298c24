//! Ends work that hangs, and names the processes that it was waiting for.

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Result, bail};

use crate::steps::output;

/// Pause between two killings of the same work, which may go on to start more processes.
const KILLS_EVERY: Duration = Duration::from_secs(1);

/// Runs work that waits for child processes. After `limit` all descendants of this process are killed, and it fails.
pub(crate) fn within(limit: Duration, work: impl FnOnce() -> Result<()>) -> Result<()> {
    watch(limit, || kill_below(std::process::id()), work)
}

fn watch(
    limit: Duration,
    kill: impl Fn() -> String + Send,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    std::thread::scope(|threads| {
        let (working, ended) = mpsc::channel::<()>();
        let watchdog = threads.spawn(move || {
            let outlasts = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            let hung = outlasts(limit).then(&kill)?;
            while outlasts(KILLS_EVERY) {
                kill();
            }
            Some(hung)
        });
        let result = work();
        drop(working);
        if let Ok(Some(hung)) = watchdog.join() {
            bail!("it has not ended within {limit:?}; these processes still ran:\n{hung}");
        }
        result
    })
}

/// Kills all descendants of a process, and returns their command lines, one in each line.
fn kill_below(ancestor: u32) -> String {
    let all = output(Command::new("ps").args(["-eo", "pid=,ppid=,args="])).unwrap_or_default();
    let (mut pids, mut commands) = (vec![ancestor.to_string()], Vec::new());
    let mut next = 0;
    while let Some(parent) = pids.get(next).cloned() {
        for line in all.lines() {
            let words: Vec<_> = line.split_whitespace().collect();
            if words.get(1) == Some(&parent.as_str()) {
                pids.push(words[0].to_owned());
                commands.push(words[2..].join(" "));
            }
        }
        next += 1;
    }
    // Some have ended since they were listed, `ps` among them.
    let kill = format!("kill -KILL {}", pids[1..].join(" "));
    let _ = Command::new("sh").args(["-c", &kill]).output();
    commands.join("\n")
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::Stdio;

    use super::*;

    #[test]
    fn work_that_hangs_ends_with_all_that_it_has_started() {
        let mut shell = Command::new("sh");
        shell.args(["-c", "(sleep 600 & echo runs; wait) & wait"]);
        let mut shell = shell.stdout(Stdio::piped()).spawn().unwrap();
        let mut said = BufReader::new(shell.stdout.take().unwrap()).lines();
        assert_eq!(said.next().unwrap().unwrap(), "runs");
        let until_all_have_ended = || {
            assert!(said.next().is_none());
            Ok(())
        };
        let pid = shell.id();
        let hung = watch(Duration::ZERO, || kill_below(pid), until_all_have_ended);
        let hung = hung.unwrap_err().to_string();
        assert!(hung.contains("sleep 600"), "{hung}");
        shell.wait().unwrap();
    }

    #[test]
    fn work_that_ends_in_time_keeps_its_result() {
        let ended = watch(Duration::MAX, || unreachable!(), || bail!("its own"));
        assert_eq!(ended.unwrap_err().to_string(), "its own");
    }
}
