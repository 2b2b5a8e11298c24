//! Tests of locks on a ring of real processes: there is one holder at a time, the next one follows soon after it is
//! gone, and a late holder is refused.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::dev_process::{DevRing, eventually, is_alive, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Shortest time to live that a lock may have.
const TTL: Duration = Duration::from_secs(5);

/// Shell script of a lock's holder: writes its process id and fencing token to a file, and continues.
const WORK: &str = r#"echo "$$ $ANNULUS_LOCK_TOKEN" > "$0"; exec sleep 100"#;

/// Shell script that leaves a process in its group which ignores SIGTERM, and writes that process's id to a file.
const STUBBORN: &str = r#"(trap "" TERM; exec sleep 100) & echo "$!" > "$0"; wait"#;

/// A process that competes for the lock.
struct Contender {
    annulus: Child,
    file: PathBuf,
}

/// What the current holder has written: its command's process id, and its fencing token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leading {
    command: Pid,
    token: u64,
}

impl Contender {
    fn start(ring: &DevRing, node: u16, dir: &Path) -> Self {
        Self::start_with(ring, node, dir, ("5s", WORK))
    }

    /// Starts a contender with another time to live, and another script that writes the same file as [`WORK`].
    fn start_with(ring: &DevRing, node: u16, dir: &Path, (ttl, script): (&str, &str)) -> Self {
        let file = dir.join(format!("leader-{node}"));
        let annulus = Command::new(env!("CARGO_BIN_EXE_annulus"))
            .args(["--endpoint", &ring.endpoint(node)])
            .args(["lock", "leader", "--ttl", ttl, "--", "sh", "-c", script])
            .arg(&file)
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        Self { annulus, file }
    }

    fn leading(&self) -> Option<Leading> {
        let said = std::fs::read_to_string(&self.file).ok()?;
        let (command, token) = said.strip_suffix('\n')?.split_once(' ')?;
        Some(Leading {
            command: Pid::from_raw(command.parse().unwrap()),
            token: token.parse().unwrap(),
        })
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.annulus.id()).unwrap();
        kill(Pid::from_raw(pid), signal).unwrap();
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        let _ = self.annulus.kill();
        let _ = self.annulus.wait();
        if let Some(leading) = self.leading() {
            let _ = kill(leading.command, Signal::SIGKILL); // it may have ended long ago
        }
    }
}

/// Returns the index of the contender that holds the lock.
fn leader(contenders: &[Contender]) -> Option<usize> {
    let leaders = contenders.iter().enumerate();
    let mut leaders = leaders.filter(|(_, it)| it.leading().is_some());
    let (first, _) = leaders.next()?;
    assert!(leaders.next().is_none(), "two lead at once");
    Some(first)
}

fn contenders(ring: &DevRing, dir: &Path) -> (Vec<Contender>, Contender) {
    let mut contenders: Vec<_> = (1..=3)
        .map(|node| Contender::start(ring, node, dir))
        .collect();
    let mut first = None;
    eventually("somebody leads", || {
        first = leader(&contenders);
        first.is_some()
    });
    let first = contenders.remove(first.unwrap());
    (contenders, first)
}

#[test]
fn a_killed_leader_is_followed_within_its_ttl_and_what_it_has_sent_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let (others, first) = contenders(&ring, dir.path());
    let get = ["get", "leader", "--keyspace", "locks", "-o", "json"];
    let old = first.leading().unwrap();
    let version = ring.annulus(1, &get).ok().json()["version"].to_string();

    first.signal(Signal::SIGKILL);
    kill(old.command, Signal::SIGKILL).unwrap();
    // The limit is the lock's time to live, and as much again for a busy machine.
    within(2 * TTL, "somebody else leads", || leader(&others).is_some());
    let new = others[leader(&others).unwrap()].leading().unwrap();
    assert!(new.token > old.token, "{old:?} {new:?}");
    let late = ["put", "leader", "me", "--keyspace", "locks", "--if-version"];
    let late = ring.annulus(2, &[&late[..], &[&version[..]]].concat());
    assert_eq!(late.code, 5, "{late:?}");
}

#[test]
fn a_holder_that_stood_still_ends_its_command_when_it_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let (others, mut first) = contenders(&ring, dir.path());
    let old = first.leading().unwrap();
    first.signal(Signal::SIGSTOP);
    eventually("somebody else leads", || leader(&others).is_some());
    first.signal(Signal::SIGCONT);
    assert_eq!(first.annulus.wait().unwrap().code(), Some(124));
    assert!(!is_alive(old.command));
    let new = others[leader(&others).unwrap()].leading().unwrap();
    assert!(is_alive(new.command), "it keeps what it has");
    // When the old holder ended, it must not have released the new holder's lock.
    ring.annulus(1, &["get", "leader", "--keyspace", "locks"])
        .ok();
}

#[test]
fn a_holder_that_stood_still_says_so_although_its_command_has_ended_well() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let brief = r#"echo "$$ $ANNULUS_LOCK_TOKEN" > "$0"; kill -STOP $PPID"#;
    let mut first = Contender::start_with(&ring, 1, dir.path(), ("5s", brief));
    eventually("it leads", || first.leading().is_some());
    ring.annulus(1, &["lock", "leader", "--", "true"]).ok();
    first.signal(Signal::SIGCONT);
    assert_eq!(first.annulus.wait().unwrap().code(), Some(124));
}

#[test]
fn a_lock_ends_as_its_command_does_and_is_free_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let lock = |more: &[&str]| {
        let args = [&["lock", "job", "--no-wait"][..], more].concat();
        ring.annulus(1, &args)
    };
    assert_eq!(lock(&["--", "sh", "-c", "exit 7"]).code, 7);
    assert_eq!(lock(&["--", "sh", "-c", "kill -9 $$"]).code, 137);
    assert_eq!(lock(&["--", "/no/such/command"]).code, 127);
    assert_eq!(lock(&["--", "/"]).code, 126);
    let elsewhere = lock(&["--keyspace", "data", "--", "true"]);
    assert_eq!(elsewhere.code, 125, "{elsewhere:?}");
    assert!(elsewhere.stderr.contains("strong"), "{elsewhere:?}");
    assert!(!elsewhere.stderr.contains("create data"), "{elsewhere:?}");

    let own = dir.path().join("job");
    let mut holder = Command::new(env!("CARGO_BIN_EXE_annulus"))
        .args(["--endpoint", &ring.endpoint(2), "lock", "job"])
        .args(["--", "sh", "-c", STUBBORN])
        .arg(&own)
        .stdin(Stdio::null())
        .spawn()
        .unwrap();
    eventually("the lock is taken", || own.exists());
    let refused = lock(&["--", "true"]);
    assert_eq!(refused.code, 1, "{refused:?}");
    let holder_s_name = format!("process {} on ", holder.id());
    assert!(refused.stderr.contains(&holder_s_name), "{refused:?}");
    assert_eq!(lock(&["-E", "75", "--", "true"]).code, 75);

    // Deleting the key takes the lock away from its holder.
    ring.annulus(3, &["delete", "job", "--keyspace", "locks"])
        .ok();
    assert_eq!(holder.wait().unwrap().code(), Some(124));
    let left = std::fs::read_to_string(&own).unwrap();
    let left = Pid::from_raw(left.trim().parse().unwrap());
    eventually("all of its group has ended", || !is_alive(left));
    assert_eq!(lock(&["--", "true"]).code, 0);
}

#[test]
fn no_common_signal_leaves_the_command_running_without_its_lock() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    for signal in [Signal::SIGUSR1, Signal::SIGUSR2] {
        let own = tempfile::tempdir().unwrap();
        let mut holder = Contender::start(&ring, 1, own.path());
        eventually("it leads", || holder.leading().is_some());
        let command = holder.leading().unwrap().command;
        for stop in [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU] {
            holder.signal(stop); // if this stopped it, it would not pass on the next one
        }
        holder.signal(signal);
        eventually("the command ends", || !is_alive(command));
        let code = holder.annulus.wait().unwrap().code();
        assert_eq!(code, Some(128 + signal as i32));
    }
}

#[test]
fn a_command_that_is_stopped_ends_when_its_holder_is_told_to() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let mut holder = Contender::start(&ring, 1, dir.path());
    eventually("it leads", || holder.leading().is_some());
    let command = holder.leading().unwrap().command;
    // A terminal does the same to a process of another group that asks for a password.
    kill(command, Signal::SIGSTOP).unwrap();
    eventually("the command stands still", || {
        let status = std::fs::read_to_string(format!("/proc/{command}/status")).unwrap();
        status.contains("State:\tT")
    });
    holder.signal(Signal::SIGTERM);
    eventually("the command ends", || !is_alive(command));
    assert_eq!(holder.annulus.wait().unwrap().code(), Some(143));
}

#[test]
fn a_script_that_dies_of_a_signal_leaves_no_job_running_without_the_lock() {
    const WRAPPED: &str =
        r#"sh -c 'trap "" USR1; echo "$$ 1" > "$0"; exec sleep 100' "$0"; exit 7"#;
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let mut holder = Contender::start_with(&ring, 1, dir.path(), ("60s", WRAPPED));
    eventually("it leads", || holder.leading().is_some());
    holder.signal(Signal::SIGUSR1);
    let other = ring.annulus(1, &["lock", "leader", "--wait", "1s", "--", "true"]);
    assert_eq!(other.code, 1, "{other:?}");
    kill(holder.leading().unwrap().command, Signal::SIGKILL).unwrap();
    let code = holder.annulus.wait().unwrap().code();
    assert_eq!(code, Some(128 + Signal::SIGUSR1 as i32));
}

/// In a container whose first process waits for nobody, each orphan that ends stays in its group like this.
#[test]
fn a_process_of_the_command_that_has_ended_keeps_no_lock() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 1, &[]);
    let mut holder = Contender::start(&ring, 1, dir.path());
    eventually("it leads", || holder.leading().is_some());
    let group = holder.leading().unwrap().command.as_raw();
    let mut zombie = Command::new("true").process_group(group).spawn().unwrap();
    holder.signal(Signal::SIGTERM);
    eventually("it ends", || holder.annulus.try_wait().unwrap().is_some());
    zombie.wait().unwrap();
}
