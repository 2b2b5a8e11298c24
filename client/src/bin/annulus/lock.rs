//! `annulus lock`: runs a command while it holds a lock, and ends it when the lock is lost.

use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use annulus_client::{
    Client, ClientError, ErrorCode, GetOptions, Key, KeyspaceName, Lock, LockLost, LockOptions,
    TimeToLive,
};
use anyhow::Context as _;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde::Deserialize;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout_at};

use crate::args::Connection;
use crate::exit::{self, Exit};
use crate::output::say;
use crate::signals::Signals;
use crate::{clock, port, text};

/// Exit code when the command was ended because its lock was lost; `timeout` uses the same when time is up.
const LOST: u8 = 124;
/// Exit code when this program failed before or while it ran the command.
const FAILED: u8 = 125;
/// Exit code when the command can't be run.
const NOT_RUNNABLE: u8 = 126;
/// Exit code when the command does not exist.
const NO_COMMAND: u8 = 127;
/// Exit code when a signal has ended the command: this plus the signal's number.
const BY_SIGNAL: u8 = 128;

/// Pause between two checks whether any process of the command's group is left.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Environment variable in which the command finds its fencing token.
const TOKEN: &str = "ANNULUS_LOCK_TOKEN";

/// Runs a command while it holds a lock.
///
/// A lock has one holder at a time. It is renewed while the command runs, and released at the end. Where it
/// can't be renewed the command is told to end (SIGTERM), and killed before others get the lock.
///
/// The command finds a fencing token in $ANNULUS_LOCK_TOKEN that is larger than those of all earlier
/// holders. What it writes to should refuse smaller ones: no lock stops a write that is already in flight.
///
/// Exit codes: the command's own, 128 and more where a signal has ended it; 1 (or -E) somebody else has the
/// lock, 124 the lock was lost, 125 annulus failed, 126 the command can't be run, 127 there is none.
///
/// Examples:
///   annulus lock nightly -- ./backup.sh
///   annulus lock nightly --no-wait -- ./backup.sh
///   annulus lock leader --ttl 10s -- sh -c 'exec ./serve --epoch "$ANNULUS_LOCK_TOKEN"'
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct LockArgs {
    /// The lock's name: 1 to 256 characters. It is a key of the keyspace.
    #[arg(value_parser = text::key)]
    name: Key,

    /// The command, and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,

    /// Lease time: how long after its last renewal others can get the lock; 5s at least.
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = text::ttl)]
    ttl: TimeToLive,

    /// How long to wait for the lock; no timeout by default.
    #[arg(short, long, value_name = "TIME", value_parser = text::duration)]
    wait: Option<Duration>,

    /// Does not wait where somebody else has the lock.
    #[arg(short, long, conflicts_with = "wait")]
    no_wait: bool,

    /// Exit code if somebody else has the lock.
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = 1)]
    conflict_exit_code: u8,

    /// The keyspace; its conflict has to be `strong`.
    #[arg(long, default_value = "locks", value_name = "NAME", value_parser = KeyspaceName::new)]
    keyspace: KeyspaceName,
}

pub(crate) async fn run(connection: &Connection, args: &LockArgs) -> anyhow::Result<Exit> {
    let error = match hold_and_run(connection, args).await {
        Ok(code) => return Ok(Exit::Other(code)),
        Err(error) => port::explain(connection, error).await,
    };
    exit::report(&error);
    let refused = error.downcast_ref::<ClientError>();
    if refused.is_some_and(|it| it.code == ErrorCode::InvalidArgument && it.attempts > 0) {
        let keyspace = &args.keyspace;
        if refused.is_some_and(exit::lacks_keyspace) {
            say!(
                "hint: locks need a keyspace of their own: annulus keyspace create {keyspace} --conflict strong"
            );
        } else {
            say!(
                "hint: give --keyspace one whose conflict is strong; `annulus keyspace list` shows which there are"
            );
        }
    }
    Ok(Exit::Other(FAILED))
}

async fn hold_and_run(connection: &Connection, args: &LockArgs) -> anyhow::Result<u8> {
    let client = connection.punctual_client().await?;
    let options = LockOptions {
        keyspace: args.keyspace.clone(),
        ttl: args.ttl,
        holder: own_name(),
        wait: if args.no_wait {
            Some(Duration::ZERO)
        } else {
            args.wait
        },
    };
    let Some(mut lock) = client.lock(&args.name, &options).await? else {
        let holder = holder(&client, args).await;
        say!("error: {holder} has the lock {}", args.name);
        return Ok(args.conflict_exit_code);
    };
    let ended = run_command(&mut lock, args).await;
    if let Err(error) = lock.release().await {
        let (name, ttl) = (&args.name, args.ttl.seconds());
        say!(
            "warning: the lock {name} could not be released, others get it within {ttl}s: {error}"
        );
    }
    ended
}

/// Runs the command until it ends or the lock is lost. Returns the exit code.
async fn run_command(lock: &mut Lock, args: &LockArgs) -> anyhow::Result<u8> {
    let mut signals = Signals::new().context("listen to signals")?;
    // These would end this program alone, and the command would go on without the lock.
    let listen = |to: Signal| signal(SignalKind::from_raw(to as i32)).context("listen to signals");
    let mut quit = listen(Signal::SIGQUIT)?;
    let (mut first_user, mut second_user) = (listen(Signal::SIGUSR1)?, listen(Signal::SIGUSR2)?);
    let leads_group = !std::io::stdin().is_terminal();
    // What a terminal stops does not include a command in a group of its own, so this program must go on renewing.
    let stops = [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU];
    let ignored = stops.into_iter().filter(|_| leads_group).map(listen);
    let _ignored = ignored.collect::<Result<Vec<_>, _>>()?;
    let mut running = match Running::start(&args.command, lock.token(), leads_group) {
        Ok(running) => running,
        Err(error) => {
            let program = args.command[0].display();
            say!("error: can't run {program}: {error}");
            return Ok(if error.kind() == ErrorKind::NotFound {
                NO_COMMAND
            } else {
                NOT_RUNNABLE
            });
        }
    };
    loop {
        tokio::select! {
            ended = running.ended() => {
                let code = code_of(ended.context("wait for the command")?);
                if clock::now() < lock.until() {
                    return Ok(code);
                }
                let (name, why) = (&args.name, LockLost::StoodStill);
                say!("error: the lock {name} may have been lost before the command ended with code {code}: {why}");
                return Ok(LOST);
            }
            why = lock.keep() => {
                running.end(lock, &why).await?;
                // Printed only after the command has ended: if nobody reads the output, printing may block for ever.
                let name = &args.name;
                say!("error: the lock {name} was lost, and the command has ended: {why}");
                return Ok(LOST);
            }
            signal = signals.recv() => running.pass_on(signal),
            _ = quit.recv() => running.pass_on(Signal::SIGQUIT),
            _ = first_user.recv() => running.signal(Signal::SIGUSR1),
            _ = second_user.recv() => running.signal(Signal::SIGUSR2),
        }
    }
}

/// The running command.
struct Running {
    child: Child,
    /// Process group that the command leads. `None` at a terminal: there a group of its own could neither read input
    /// nor be interrupted.
    group: Option<Pid>,
    /// Whether the command was told to end.
    was_told: bool,
}

impl Running {
    fn start(command: &[OsString], token: u64, leads_group: bool) -> std::io::Result<Self> {
        let mut process = Command::new(&command[0]);
        process
            .args(&command[1..])
            .env(TOKEN, token.to_string())
            .kill_on_drop(true);
        if leads_group {
            process.process_group(0);
        }
        let child = process.spawn()?;
        Ok(Self {
            group: pid(&child).filter(|_| leads_group),
            child,
            was_told: false,
        })
    }

    /// Waits until the command ends. If it was told to end, or died of a signal, waits for its whole process group,
    /// whose other processes may take longer.
    async fn ended(&mut self) -> std::io::Result<ExitStatus> {
        let ended = self.child.wait().await;
        let is_cut_short = self.was_told || ended.as_ref().is_ok_and(|it| it.signal().is_some());
        while is_cut_short && self.group.is_some_and(is_anybody_in) {
            sleep(LOOK_EVERY).await;
        }
        ended
    }

    /// Forwards a signal that this program received to the command.
    fn pass_on(&mut self, signal: Signal) {
        self.was_told = true;
        // In the same process group, the command has already received what came from the keyboard.
        if self.group.is_some() || !matches!(signal, Signal::SIGINT | Signal::SIGQUIT) {
            self.signal(signal);
        }
        // A stopped command takes no signal until it goes on. It is stopped if it reads the terminal from its own group.
        self.signal(Signal::SIGCONT);
    }

    /// Signals the command, or its whole process group if it leads one. Call only before [`Self::ended`] has returned:
    /// afterwards the ids may belong to other processes.
    fn signal(&self, signal: Signal) {
        let sent = match (self.group, pid(&self.child)) {
            (Some(group), _) => killpg(group, signal),
            (None, Some(pid)) => kill(pid, signal),
            (None, None) => return,
        };
        // The process may have ended in the meantime.
        if let Err(error) = sent
            && error != Errno::ESRCH
        {
            say!("warning: the command could not be sent {signal}: {error}");
        }
    }

    /// Ends the command before others can get the lock, or soon if they already have it.
    async fn end(&mut self, lock: &Lock, why: &LockLost) -> anyhow::Result<()> {
        let soon = clock::now() + lock.notice();
        let until = match why {
            LockLost::Taken => soon,
            LockLost::NotRenewed(_) | LockLost::StoodStill => lock.until().min(soon),
        };
        // A stopped command is not woken here: it must not go on without the lock.
        self.was_told = true;
        self.signal(Signal::SIGTERM);
        if timeout_at(until, self.ended()).await.is_err() {
            self.signal(Signal::SIGKILL);
            self.child.wait().await.context("wait for the command")?;
        }
        Ok(())
    }
}

/// Returns the process id; `None` once the process was waited for.
fn pid(child: &Child) -> Option<Pid> {
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    id.map(Pid::from_raw)
}

/// Returns whether a process group still has processes after its leader was waited for.
///
/// Zombies don't count: in a container, orphans that have ended may never be waited for.
fn is_anybody_in(group: Pid) -> bool {
    if killpg(group, None).is_err() {
        return false;
    }
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let states = processes.filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok());
    let members: Vec<bool> = states.filter_map(|it| lives_in(group, &it)).collect();
    members.is_empty() || members.contains(&true)
}

/// Returns whether a process lives, by its `stat` as proc(5) describes it; `None` if it is of another group.
fn lives_in(group: Pid, stat: &str) -> Option<bool> {
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    let (state, of_group, threads) = (*fields.first()?, fields.get(2)?, *fields.get(17)?);
    (of_group.parse() == Ok(group.as_raw())).then_some(state != "Z" || threads != "1")
}

/// Returns the command's exit code, as shells compute it.
fn code_of(status: ExitStatus) -> u8 {
    let by_signal = || status.signal().map(|signal| signal + i32::from(BY_SIGNAL));
    let code = status.code().or_else(by_signal);
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(FAILED)
}

/// Returns a name for this process, for people who ask who holds the lock.
fn own_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = match host.trim() {
        "" => "a host without a name",
        host => host,
    };
    format!("process {} on {host}", std::process::id())
}

/// Value of a lock's key.
#[derive(Deserialize)]
struct Held {
    holder: String,
}

/// Returns who holds the lock, as far as that can be found out.
async fn holder(client: &Client, args: &LockArgs) -> String {
    let read = GetOptions::of(args.keyspace.clone());
    let found = client.get(&args.name, &read).await.ok();
    let value = found.and_then(|found| found.values.into_iter().next());
    let held = value.and_then(|value| serde_json::from_slice::<Held>(&value.value).ok());
    match held {
        Some(held) if !held.holder.is_empty() => held.holder,
        _ => "somebody else".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_s_end_is_told_as_shells_tell_it() {
        assert_eq!(code_of(ExitStatus::from_raw(7 << 8)), 7);
        assert_eq!(code_of(ExitStatus::from_raw(9)), 137);
    }
}
