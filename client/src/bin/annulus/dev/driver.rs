//! Runs a local ring: carries out the decisions of `supervisor` and of the operator's rules, and reports events back to
//! them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use annulus_ring::Placement;
use annulus_ring_control::Step;
use futures::future::join_all;
use nix::sys::signal::Signal;
use rand::Rng;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::directory::{check_identities, readdressed};
use super::files;
use super::layout::{Layout, NodeOrdinal, node_name, ordinal_of};
use super::local_ring::{LocalRing, Report, Reports, Rest, Shape, is_connected};
use super::lock::Lock;
use super::node_calls::{fetch_placement, install, install_access, report};
use super::process::Process;
use super::security::Security;
use super::supervisor::{Action, Event, Supervisor};
use super::wanted::{self, Wanted};
use crate::exit::Exit;
use crate::output::{self, say};
use crate::signals::Signals;
use crate::{clock, disk};

/// Pause between two status checks of the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Once all nodes serve, only one in this many checks is carried out, so that a ring under measurement is not
/// disturbed.
const LOOKS_WHEN_READY: u64 = 5;

/// Interval at which people are told which nodes the ring is still waiting for.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Number of log lines that are shown when a node can't start.
const LOG_LINES: usize = 10;

/// Capacity of the queue of events from node processes.
const MAX_WAITING_EVENTS: usize = 256;

/// Driver of a local ring.
pub(super) struct Driver {
    layout: Layout,
    program: PathBuf,
    shape: Shape,
    ring: Option<Placement>,
    /// Certificates and credentials of an encrypted ring.
    security: Option<Security>,
    processes: BTreeMap<NodeOrdinal, Process>,
    /// Nodes that have no process here and don't answer, as of the last check.
    ended: BTreeSet<NodeOrdinal>,
    /// Nodes with which a new ring is founded.
    first: BTreeSet<NodeOrdinal>,
    /// Reason why the requested change is impossible, as last reported to people.
    told: String,
    reached: Option<Wanted>,
    events: mpsc::Sender<Event>,
    arrived: mpsc::Receiver<Event>,
    tasks: TaskTracker,
    started: Instant,
    tell_at: Duration,
    looks: u64,
}

impl Driver {
    pub(super) fn new(
        layout: Layout,
        (first, shape): (BTreeSet<NodeOrdinal>, Shape),
        program: PathBuf,
        (ring, security): (Option<Placement>, Option<Security>),
    ) -> Self {
        let (events, arrived) = mpsc::channel(MAX_WAITING_EVENTS);
        Self {
            layout,
            program,
            shape,
            ring,
            security,
            processes: BTreeMap::new(),
            ended: BTreeSet::new(),
            first,
            told: String::new(),
            reached: None,
            events,
            arrived,
            tasks: TaskTracker::new(),
            started: clock::now(),
            tell_at: TELL_EVERY,
            looks: 0,
        }
    }

    /// Runs the ring until it is stopped.
    pub(super) async fn run(mut self, lock: &Lock, respawn: bool) -> anyhow::Result<Exit> {
        let mut signals = Signals::new()?;
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut supervisor, actions) = Supervisor::start(&self.to_run()?, respawn);
        let mut pending = VecDeque::new();
        let mut exit = self.perform(actions, &mut pending);
        while exit.is_none() {
            let event = if let Some(event) = pending.pop_front() {
                event
            } else {
                tokio::select! {
                    Some(event) = self.arrived.recv() => event,
                    _ = signals.recv() => Event::Stop,
                    _ = ticks.tick() => {
                        pending.push_back(Event::Tick);
                        self.look(lock, &supervisor, &mut pending).await
                    }
                }
            };
            if let Event::Exited { node, .. } = &event
                && supervisor.is_starting()
            {
                self.show_log(*node);
            }
            let actions = supervisor.on_event(self.started.elapsed(), event);
            exit = self.perform(actions, &mut pending);
        }
        self.tasks.close();
        self.tasks.wait().await;
        Ok(exit.unwrap_or(Exit::Done))
    }

    /// Carries out actions, and appends the events that they cause at once to `pending`. Returns an exit code when the
    /// ring has ended.
    fn perform(&mut self, actions: Vec<Action>, pending: &mut VecDeque<Event>) -> Option<Exit> {
        let mut exit = None;
        for action in actions {
            match action {
                Action::Spawn(node) => {
                    if let Err(error) = self.spawn(node) {
                        let how = format!("{error:#}");
                        pending.push_back(Event::Exited { node, how });
                    }
                }
                Action::SayReady => self.say_ready(),
                Action::Say(what) => say!("{what}"),
                Action::Terminate(node) => self.signal(node, Signal::SIGTERM),
                Action::Kill(node) => self.signal(node, Signal::SIGKILL),
                Action::Finish { clean } => {
                    exit = Some(if clean { Exit::Done } else { Exit::Failed });
                }
            }
        }
        exit
    }

    fn spawn(&mut self, node: NodeOrdinal) -> anyhow::Result<()> {
        let events = self.events.clone();
        if files::prepare(&self.layout, node, self.ring.as_ref())? {
            let name = node_name(node);
            say!("{name} has lost its directory; its replicas are rebuilt from the other nodes");
        }
        if let Some(security) = &self.security {
            security.equip(&self.layout, node)?;
        }
        let members = self.ring.as_ref().map(|ring| ring.nodes().len());
        let nodes = members.unwrap_or(self.first.len());
        let process = Process::spawn(
            &self.program,
            &self.layout,
            node,
            nodes,
            events,
            &self.tasks,
        )?;
        self.processes.insert(node, process);
        Ok(())
    }

    fn signal(&self, node: NodeOrdinal, signal: Signal) {
        if let Some(process) = self.processes.get(&node) {
            process.signal(signal);
        }
    }

    /// Prints `ready` for programs, and what to do next for people.
    fn say_ready(&self) {
        // Errors are ignored: a reader that has closed stdout does not wait for this line.
        let _ = output::write(b"ready\n");
        let nodes = self.processes.keys().copied();
        let first_node = nodes.clone().min().unwrap_or_default();
        let last_node = nodes.max().unwrap_or_default();
        let [first, last] = [first_node, last_node].map(|node| self.layout.addresses(node).grpc);
        let [_, http, _, _, redis, _] = self.layout.ports(first_node);
        let annulus = own_command();
        let serving = match self.processes.len() {
            1 => "1 node serves; its".to_owned(),
            count => format!("{count} nodes serve; their"),
        };
        say!(
            "{serving} data is in {}. Try in another terminal:\n  \
             {annulus} --endpoint {first} put greeting hello\n  \
             {annulus} --endpoint {last} get greeting\n  \
             {annulus} --endpoint {first} status\n\
             On 127.0.0.1 the first node has HTTP and the console at port {http}, and Redis at {redis}.",
            self.layout.dir().display(),
        );
        if self.security.is_some() {
            say!(
                "Requests are encrypted and authenticated. For applications, and for {annulus} where this is not the \
                 usual directory:\n  set -a; . {}; set +a",
                self.layout.client_file().display(),
            );
        }
    }

    /// Sends the access rules (users and their rights) to nodes that do not have them yet.
    async fn tell_users(&self, reports: &Reports) {
        let Some(security) = &self.security else {
            return;
        };
        let untold = reports.iter().filter_map(|(node, report)| {
            let is_told = self.knows_users(report.as_ref()?);
            (!is_told).then_some(*node)
        });
        join_all(untold.map(|node| async move {
            let address = self.layout.addresses(node).admin;
            if let Err(error) = install_access(&address, security).await {
                let name = node_name(node);
                say!("{name} is not told its users yet: {error:#}");
            }
        }))
        .await;
    }

    /// Returns whether a node has the current access rules, or needs none.
    fn knows_users(&self, report: &Report) -> bool {
        let security = self.security.as_ref();
        security.is_none_or(|it| it.access.issue == report.access)
    }

    /// Returns the reports of all nodes, with their moves if `of_moves`.
    ///
    /// A node whose process has ended is asked too, since people may have started it by hand. Then only the member's
    /// own answer counts: any program may have taken its port.
    async fn ask_all(&self, supervisor: &Supervisor, of_moves: bool) -> Reports {
        let reports = join_all(supervisor.nodes().map(|node| async move {
            let is_own = |report: &Report| {
                let ring = self.ring.as_ref();
                let member = ring.and_then(|ring| ring.node_by_id(report.node.id));
                supervisor.is_running(node) || member.is_some_and(|it| it.name == node_name(node))
            };
            let report = report(&self.layout.addresses(node).admin, of_moves).await;
            (node, report.filter(is_own))
        }));
        reports.await.into_iter().collect()
    }

    /// Asks all nodes for their status, and makes the changes of the placement that follow from it.
    async fn look(
        &mut self,
        lock: &Lock,
        supervisor: &Supervisor,
        pending: &mut VecDeque<Event>,
    ) -> Event {
        self.looks += 1;
        let moves = self
            .ring
            .as_ref()
            .is_some_and(|ring| !ring.moves().is_empty());
        let is_turn =
            supervisor.is_starting() || moves || self.looks.is_multiple_of(LOOKS_WHEN_READY);
        if supervisor.is_stopping() || !is_turn {
            return Event::Tick;
        }
        let reports = self.ask_all(supervisor, moves).await;
        let has_ended =
            |node: &NodeOrdinal| !supervisor.is_running(*node) && reports[node].is_none();
        self.ended = supervisor.nodes().filter(has_ended).collect();
        let is_apart = self
            .ring
            .as_ref()
            .is_some_and(|ring| !is_connected(ring, &reports));
        if supervisor.is_starting() && self.started.elapsed() >= self.tell_at {
            self.tell_at += TELL_EVERY;
            tell_who_is_missing(&reports);
            if is_apart {
                say!("not all nodes reach each other yet");
            }
        }
        self.tell_users(&reports).await;
        match self.advance(lock, &reports).await {
            Ok(()) => {
                match self.to_run() {
                    Ok(nodes) => pending.push_back(Event::Wanted { nodes }),
                    Err(error) => say!("{error:#}"),
                }
                if is_apart {
                    return Event::Tick;
                }
                let serves = |report: &Report| report.serving && self.knows_users(report);
                let serving = reports
                    .iter()
                    .filter(|(_, report)| report.as_ref().is_some_and(serves));
                Event::Seen {
                    serving: serving.map(|(node, _)| *node).collect(),
                }
            }
            Err(error) => {
                say!("error: {error:#}");
                Event::Failed
            }
        }
    }

    /// Takes the steps that the operator's rules name, until nodes have work to do. Returns an error only if it is
    /// permanent; temporary failures are retried at the next check.
    async fn advance(&mut self, lock: &Lock, reports: &Reports) -> anyhow::Result<()> {
        lock.check()?;
        if let Some(ring) = &self.ring {
            check_identities(ring, reports)?;
        }
        let wanted = self.to_become()?;
        let mut offered = BTreeSet::new();
        loop {
            let local = LocalRing {
                placement: self.ring.as_ref(),
                layout: &self.layout,
                shape: self.shape,
                wanted: &wanted,
                reports,
                ended: &self.ended,
            };
            let plan = local.plan(&offered);
            match plan.step {
                Step::HandOver(nodes) => {
                    self.install(&nodes).await;
                    // The nodes count as offered in any case: one that refuses the placement must not hold up the
                    // others.
                    offered.extend(nodes);
                }
                Step::Found(nodes) => {
                    let seed = clock::random().next_u64();
                    let ring = local.found(&nodes, Uuid::new_v4(), seed)?;
                    let ring = local.readable(&ring);
                    return self.record(ring).await;
                }
                Step::Record(next) => {
                    let next = local.readable(&next);
                    return self.record(next).await;
                }
                Step::RecordHeld(node) => return self.recover(&node).await,
                Step::Blocked(why) => return Err(why.into()),
                Step::AwaitNodes(_) | Step::RemoveSurplus(_) | Step::Relocate(_) | Step::Hold => {
                    let rest = local.rest(&plan);
                    return self.settle(rest, wanted);
                }
            }
        }
    }

    /// Stores a placement on disk, then sends it to its nodes. No node has it before it is on disk.
    async fn record(&mut self, ring: Placement) -> anyhow::Result<()> {
        let members: Vec<_> = ring.nodes().iter().map(|it| it.name.clone()).collect();
        self.store(ring)?;
        self.install(&members).await;
        Ok(())
    }

    /// Writes a placement to disk, and for clients of an encrypted ring the address of one of its nodes.
    /// It then becomes the current placement.
    fn store(&mut self, ring: Placement) -> anyhow::Result<()> {
        files::write_ring(&self.layout.ring_file(), &ring)?;
        if let Some(security) = &self.security {
            security.tell_clients(&self.layout, Some(&ring))?;
        }
        self.ring = Some(ring);
        Ok(())
    }

    /// Recovers the placement from a node, if the directory has lost it or has an old one.
    async fn recover(&mut self, node: &str) -> anyhow::Result<()> {
        if let Some(node) = ordinal_of(node)
            && let Some(ring) = fetch_placement(&self.layout.addresses(node).admin).await
        {
            self.store(readdressed(ring, &self.layout)?)?;
        }
        Ok(())
    }

    /// Handles a check after which there is no step to take: records why, for commands that wait for a change.
    fn settle(&mut self, rest: Rest, wanted: Wanted) -> anyhow::Result<()> {
        let refused = self.layout.refused_file();
        match rest {
            Rest::Refused(problem) if problem == self.told && refused.exists() => {}
            Rest::Refused(problem) => {
                files::replace(&refused, problem.as_bytes())?;
                say!("the ring can't be changed as is wanted: {problem}");
                self.told = problem;
            }
            _ if !self.told.is_empty() => {
                self.told.clear(); // the next look goes on
                disk::remove(&refused)?;
            }
            Rest::Waits => {}
            Rest::Reached if self.reached.as_ref() == Some(&wanted) => {}
            Rest::Reached => {
                wanted::write(&self.layout.reached_file(), &wanted)?;
                self.reached = Some(wanted);
            }
        }
        Ok(())
    }

    /// Returns the nodes that the ring should have: those that it has, if no change was requested.
    fn to_become(&self) -> anyhow::Result<Wanted> {
        let Some(ring) = &self.ring else {
            return Ok(Wanted {
                nodes: self.first.clone(),
                ..Wanted::default()
            });
        };
        let wanted = wanted::read(&self.layout.wanted_file())?;
        Ok(wanted.unwrap_or_else(|| Wanted::of(ring)))
    }

    /// Returns the nodes that should run: members of the ring, and nodes that will join it.
    fn to_run(&self) -> anyhow::Result<BTreeSet<NodeOrdinal>> {
        let Some(ring) = &self.ring else {
            return Ok(self.first.clone());
        };
        let mut nodes = wanted::members_and_joining(ring, &self.layout)?;
        nodes.retain(|node| self.layout.has_ports(*node));
        Ok(nodes)
    }

    /// Sends the placement to those of the given nodes that are running.
    async fn install(&self, nodes: &[String]) {
        let Some(ring) = &self.ring else { return };
        let placement = annulus_proto::ring::v1::Placement::from(ring);
        let nodes = nodes.iter().filter_map(|name| ordinal_of(name));
        let nodes = nodes.filter(|node| !self.ended.contains(node));
        let operator = self.security.as_ref().map(|it| &it.operator);
        join_all(nodes.map(async |node| {
            let address = self.layout.addresses(node).admin;
            if let Err(error) = install(&address, placement.clone(), operator).await {
                let name = node_name(node);
                say!("{name} does not take the placement yet: {error:#}");
            }
        }))
        .await;
    }

    /// Shows the end of what a node has logged in this run, after it failed to start.
    fn show_log(&self, node: NodeOrdinal) {
        let log_file = self.layout.log_file(node);
        let log = std::fs::read(&log_file).unwrap_or_default();
        let before = self.processes.get(&node).map_or(0, |it| it.log_before);
        let own = usize::try_from(before).ok().and_then(|at| log.get(at..));
        let log = String::from_utf8_lossy(own.unwrap_or(&log));
        let lines: Vec<&str> = log.lines().collect();
        say!("{}:", log_file.display());
        for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
            say!("  {line}");
        }
    }
}

/// Returns how to call this program from a shell: by name if it is on the `PATH`, else by its path.
fn own_command() -> String {
    let Ok(own) = std::env::current_exe() else {
        return "annulus".to_owned();
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|dir| dir.join("annulus"))
        .find(|program| program.is_file());
    let leads_here =
        found.is_some_and(|found| found.canonicalize().ok() == own.canonicalize().ok());
    if leads_here {
        "annulus".to_owned()
    } else {
        own.display().to_string()
    }
}

fn tell_who_is_missing(reports: &Reports) {
    for (node, report) in reports {
        let name = node_name(*node);
        match report {
            None => say!("{name} does not answer yet"),
            Some(report) if !report.serving => say!("{name} does not serve yet"),
            Some(_) => {}
        }
    }
}
