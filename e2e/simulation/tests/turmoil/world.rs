//! All simulated machines, the links between them, and time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{Chance, Timeline, Trace};
use turmoil::{Builder, Sim};

use crate::broken::Broken;
use crate::turmoil::machine::Machine;

/// Host names of the clients and of the operator.
pub(crate) const CLIENTS: &str = "clients";
pub(crate) const OPERATOR: &str = "operator";

/// Longest latency of a segment on a healthy link.
const USUAL_LATENCY: Duration = Duration::from_millis(8);

/// Limit of the simulated time, which no simulation reaches.
const ENDLESS: Duration = Duration::from_hours(24);

/// Largest number of segments in transit to one connection, and of connections in transit to one port.
const TCP_CAPACITY: usize = 1024;

/// A link between machines at two sites.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Far {
    /// Each segment takes this long.
    Takes(Duration),
    /// All segments get lost.
    Cut,
}

/// All simulated machines, with their network and time.
pub(crate) struct World {
    sim: Sim<'static>,
    machines: Vec<Arc<Machine>>,
    /// Machines whose processes are cut off from everything, and end with this step.
    dying: BTreeSet<usize>,
    /// Links between sites, by the names at their ends. Repairs leave them like this.
    far: BTreeMap<BTreeSet<String>, Far>,
    timeline: Timeline,
    trace: Arc<Trace>,
}

impl World {
    /// Creates the world. `tick`: the time that passes in one step.
    pub(crate) fn new(
        (seed, tick): (u64, Duration),
        machines: Vec<Arc<Machine>>,
        timeline: Timeline,
        trace: Arc<Trace>,
    ) -> Self {
        let mut sim = Builder::new()
            .rng_seed(Chance::new(seed, "turmoil").within(0..u64::MAX))
            .tick_duration(tick)
            .simulation_duration(ENDLESS)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(USUAL_LATENCY)
            .tcp_capacity(TCP_CAPACITY)
            .build();
        for machine in &machines {
            let host = machine.clone();
            sim.host(machine.name(), move || host.clone().run());
        }
        Self {
            sim,
            machines,
            dying: BTreeSet::new(),
            far: BTreeMap::new(),
            timeline,
            trace,
        }
    }

    /// Starts the operator.
    pub(crate) fn add_operator<F>(&mut self, operator: impl Fn() -> F + 'static)
    where
        F: Future<Output = turmoil::Result> + 'static,
    {
        self.sim.host(OPERATOR, operator);
    }

    /// Starts the clients; the simulation ends with them.
    pub(crate) fn add_clients(&mut self, clients: impl Future<Output = ()> + 'static) {
        self.sim.client(CLIENTS, async move {
            clients.await;
            Ok(())
        });
    }

    pub(crate) fn machines(&self) -> &[Arc<Machine>] {
        &self.machines
    }

    pub(crate) fn now(&self) -> Duration {
        self.timeline.elapsed()
    }

    pub(crate) fn note(&self, what: &str) {
        self.trace.note(format_args!("== {what}"));
    }

    /// Advances the simulation by one tick. Returns whether the clients have ended.
    pub(crate) fn step(&mut self) -> Result<bool, Broken> {
        let failed = |error: Box<dyn std::error::Error>| {
            Broken::new("a process ends by itself", error.to_string())
        };
        let ended = self.sim.step().map_err(failed)?;
        self.timeline.set(self.sim.elapsed());
        while let Some(at) = self.dying.first() {
            self.bury(*at);
        }
        for at in 0..self.machines.len() {
            if self.machines[at].take_exited() {
                self.kill(at);
            }
        }
        Ok(ended)
    }

    pub(crate) fn is_up(&mut self, at: usize) -> bool {
        !self.dying.contains(&at) && self.sim.is_host_running(self.machines[at].name())
    }

    /// Kills a node's process; the operating system closes its connections.
    pub(crate) fn kill(&mut self, at: usize) {
        if !self.is_up(at) {
            return;
        }
        let machine = self.machines[at].clone();
        self.trace
            .note(format_args!("{} is killed", machine.name()));
        machine.wires().cut_off();
        machine.disk().crash();
        self.dying.insert(at);
    }

    /// Removes the rest of a process that was cut off.
    fn bury(&mut self, at: usize) {
        if self.dying.remove(&at) {
            self.sim.crash(self.machines[at].name());
        }
    }

    /// Cuts the power of a machine, so that other machines get no message about it.
    pub(crate) fn cut_power(&mut self, at: usize) {
        let name = self.machines[at].name().to_owned();
        self.note(&format!("{name} loses power"));
        for other in self.names().filter(|other| *other != name) {
            self.sim.partition(&*name, &*other);
        }
        self.kill(at);
    }

    /// Starts a node again and repairs its links; does nothing while the old process is still ending.
    pub(crate) fn start(&mut self, at: usize) {
        if self.dying.contains(&at) {
            return;
        }
        let machine = self.machines[at].clone();
        machine.disk().set_stalled(false);
        self.mend_around(at);
        self.sim.bounce(machine.name());
    }

    /// Returns the host names of all machines.
    fn names(&self) -> impl Iterator<Item = String> + use<> {
        let machines = self.machines.iter().map(|machine| machine.name());
        let names = machines.chain([CLIENTS, OPERATOR]).map(str::to_owned);
        names.collect::<Vec<_>>().into_iter()
    }

    /// Pauses a node: it receives and sends nothing.
    pub(crate) fn stall(&mut self, at: usize) {
        let name = self.machines[at].name().to_owned();
        self.machines[at].disk().set_stalled(true);
        for other in self.names().filter(|other| *other != name) {
            self.sim.hold(&*name, &*other);
        }
    }

    /// Resumes a paused node.
    pub(crate) fn go_on(&mut self, at: usize) {
        self.machines[at].disk().set_stalled(false);
        self.mend_around(at);
    }

    fn mend_around(&mut self, at: usize) {
        let name = self.machines[at].name().to_owned();
        for other in self.names().filter(|other| *other != name) {
            self.mend(&name, &other);
        }
    }

    fn mend(&mut self, one: &str, other: &str) {
        self.sim.set_link_fail_rate(one, other, 0.0);
        self.sim.release(one, other);
        match self.far.get(&ends(one, other)) {
            Some(Far::Takes(time)) => self.sim.set_link_latency(one, other, *time),
            Some(Far::Cut) => self.sim.partition(one, other),
            None => self
                .sim
                .set_link_max_message_latency(one, other, USUAL_LATENCY),
        }
    }

    /// Sets the state of a link between sites.
    pub(crate) fn set_far(&mut self, (one, other): (usize, usize), far: Far) {
        let [one, other] = [one, other].map(|at| self.machines[at].name().to_owned());
        self.far.insert(ends(&one, &other), far);
        self.mend(&one, &other);
    }

    /// Repairs all links, except those of machines without power.
    pub(crate) fn mend_all(&mut self) {
        for at in 0..self.machines.len() {
            if self.is_up(at) {
                self.mend_around(at);
            }
        }
    }

    /// Makes segments between two machines get lost or, with `hold`, wait.
    pub(crate) fn split(&mut self, one: &str, other: &str, hold: bool) {
        if hold {
            self.sim.hold(one, other);
        } else {
            self.sim.partition(one, other);
        }
    }

    /// Makes segments from one machine to the other get lost.
    pub(crate) fn cut_way(&mut self, from: &str, to: &str) {
        self.sim.partition_oneway(from, to);
    }

    /// Sets the longest latency of segments to and from a node, within its site.
    pub(crate) fn slow_down(&mut self, at: usize, longest: Duration) {
        let name = self.machines[at].name().to_owned();
        let is_near =
            |other: &String| *other != name && !self.far.contains_key(&ends(&name, other));
        for other in self.names().filter(is_near) {
            self.sim
                .set_link_max_message_latency(&*name, &*other, longest);
        }
    }

    /// Makes segments to and from a node get lost at this rate.
    pub(crate) fn lose_segments(&mut self, at: usize, rate: f64) {
        let name = self.machines[at].name().to_owned();
        for other in self.names().filter(|other| *other != name) {
            self.sim.set_link_fail_rate(&*name, &*other, rate);
        }
    }
}

/// Returns the name of a link, which is the same in both directions.
fn ends(one: &str, other: &str) -> BTreeSet<String> {
    [one.to_owned(), other.to_owned()].into()
}
