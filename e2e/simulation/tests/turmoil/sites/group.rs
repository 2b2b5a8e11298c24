//! All sites in one world. A test acts on it from outside, and lets time pass.

use std::fmt::Debug;
use std::future::pending;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{
    Chance, Mistake, Seeded, SimDisk, Terms, Timeline, Trace, Unobserved, id_of, make,
};
use annulus_proto::model::{Key, KeyspaceName};
use futures::future::join_all;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::site::{Shape, Site};
use crate::asking::What;
use crate::broken::Broken;
use crate::recording::{Answer, Asked};
use crate::turmoil::clients::Lines;
use crate::turmoil::machine::Machine;
use crate::turmoil::panics::{count_panics, no_panics};
use crate::turmoil::still_clock::Still;
use crate::turmoil::world::{Far, World};

/// Time that passes in one step. Runs last minutes, in which mostly nothing happens.
const TICK: Duration = Duration::from_millis(4);

/// Interval at which a condition that is waited for is checked.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Longest time for which a test waits for its clients.
const CLIENTS_END: Duration = Duration::from_secs(120);

/// Time in which new sites meet, and compare their empty copies.
const MEETING: Duration = Duration::from_secs(3);

/// What the clusters of a group have to do with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ties {
    /// The clusters share keyspaces from the start.
    Shared,
    /// The last one is only founded by [`Group::found_last`], and joins the others.
    LastJoins,
    /// The clusters don't know each other.
    Apart,
}

/// What a group is made of.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) shapes: Vec<Shape>,
    pub(crate) ties: Ties,
    /// Time that a segment takes from one site to another.
    pub(crate) distance: Duration,
    /// Interval of comparisons, within sites and between them.
    pub(crate) mends_every: Duration,
    pub(crate) mistake: Option<Mistake>,
}

/// All sites in one world.
pub(crate) struct Group {
    pub(crate) world: World,
    pub(crate) sites: Rc<[Site]>,
    pub(crate) timeline: Timeline,
    pub(crate) trace: Arc<Trace>,
    distance: Duration,
    clients: mpsc::UnboundedSender<Pin<Box<dyn Future<Output = ()>>>>,
    _guards: (Seeded, Still),
}

impl Group {
    /// Starts the sites, and waits until they have met.
    pub(crate) fn start(setup: &Setup) -> Result<Self, Broken> {
        let guards = (make(setup.mistake), Still::begin());
        count_panics();
        let timeline = Timeline::driven();
        let trace = Arc::new(Trace::new(timeline.clone()));
        trace.keep_lines();
        let sites = setup.shapes.iter().scan(0, |machines, shape| {
            *machines += shape.nodes;
            Some(Site::new(*machines - shape.nodes, *shape))
        });
        let sites: Rc<[Site]> = sites.collect();
        let machines = machines(setup, &sites, (&timeline, &trace));
        let mut world = World::new(
            (setup.seed, TICK),
            machines,
            timeline.clone(),
            trace.clone(),
        );
        world.add_operator(pending);
        let (clients, mut begun) = mpsc::unbounded_channel();
        world.add_clients(async move {
            while let Some(client) = begun.recv().await {
                tokio::task::spawn_local(client);
            }
        });
        let mut group = Self {
            world,
            sites: sites.clone(),
            timeline,
            trace,
            distance: setup.distance,
            clients,
            _guards: guards,
        };
        group.connect();
        let first = sites.len() - usize::from(setup.ties == Ties::LastJoins);
        group.run(async move { join_all(sites[..first].iter().map(Site::found)).await })?;
        group.wait(MEETING)?;
        Ok(group)
    }

    /// Founds the site that joins.
    pub(crate) fn found_last(&mut self) -> Result<(), Broken> {
        let sites = self.sites.clone();
        self.run(async move { sites[sites.len() - 1].found().await })
    }

    /// Repairs all links between sites.
    pub(crate) fn connect(&mut self) {
        self.world.note("all sites are connected");
        for site in 0..self.sites.len() {
            self.set_links(site, Far::Takes(self.distance));
        }
    }

    /// Cuts a site off from all others.
    pub(crate) fn cut_off(&mut self, site: usize) {
        self.world.note(&format!("site {site} is cut off"));
        self.set_links(site, Far::Cut);
    }

    pub(crate) fn set_links(&mut self, site: usize, far: Far) {
        let (own, all) = (&self.sites[site].machines, self.world.machines().len());
        for other in (0..all).filter(|other| !own.contains(other)) {
            own.clone()
                .for_each(|at| self.world.set_far((at, other), far));
        }
    }

    /// Starts a client, which runs while time passes.
    pub(crate) fn spawn<T: 'static>(
        &self,
        client: impl Future<Output = T> + 'static,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        let client = async move { drop(done.send(client.await)) };
        let begun = self.clients.send(Box::pin(client));
        begun.expect("the clients' machine runs as long as the group");
        result
    }

    /// Lets time pass until a client has ended, and returns its result.
    pub(crate) fn join<T>(&mut self, mut result: oneshot::Receiver<T>) -> Result<T, Broken> {
        let latest = self.world.now() + CLIENTS_END;
        while self.world.now() < latest {
            self.world.step()?;
            if let Ok(result) = result.try_recv() {
                return Ok(result);
            }
        }
        Err(Broken::new("L1 the cluster heals", "a client hangs"))
    }

    /// Runs a client to its end.
    pub(crate) fn run<T: 'static>(
        &mut self,
        client: impl Future<Output = T> + 'static,
    ) -> Result<T, Broken> {
        let result = self.spawn(client);
        self.join(result)
    }

    /// Sends requests to a node, each this long after the one before began. All must succeed.
    pub(crate) fn ask(
        &mut self,
        at: usize,
        all: Vec<Asked>,
        apart: Duration,
    ) -> Result<Vec<Answer>, Broken> {
        let answers = self.run(async move {
            let mut lines = Lines::default();
            lines.ask(at, &request(key("connect"), What::Get)).await;
            let answers = (0..).zip(&all).map(|(number, asked)| {
                let mut lines = lines.clone();
                async move {
                    sleep(apart * number).await;
                    lines.ask(at, asked).await
                }
            });
            join_all(answers).await
        })?;
        let failed = answers.iter().find(|answer| !answer.is_success());
        assert!(
            failed.is_none(),
            "a request failed at n{}: {failed:?}",
            at + 1
        );
        Ok(answers)
    }

    /// Lets this much time pass.
    pub(crate) fn wait(&mut self, time: Duration) -> Result<(), Broken> {
        let ends = self.world.now() + time;
        while self.world.now() < ends {
            self.world.step()?;
        }
        Ok(())
    }

    /// Lets time pass until a promise is kept. Fails if that takes longer than `within`.
    pub(crate) fn eventually(
        &mut self,
        within: Duration,
        promise: impl Fn(&Self) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let latest = self.world.now() + within;
        while self.world.now() < latest && promise(self).is_err() {
            self.wait(LOOK_EVERY)?;
        }
        promise(self)
    }

    /// Returns the end of a run, and prints what led to it unless it was `expected`.
    pub(crate) fn judge(&self, ended: Result<(), Broken>, expected: bool) -> Result<(), Broken> {
        let ended = ended.and_then(|()| no_panics());
        if let (Err(broken), false) = (&ended, expected) {
            self.print_trace(broken);
        }
        ended
    }

    /// Prints the faults, and what happened to the key that a promise is broken for.
    pub(crate) fn print_trace(&self, broken: &Broken) {
        let is_wanted = |line: &str| {
            let is_rare = ["==", "starts", "exits", "killed"].map(|word| line.contains(word));
            let mut words = line.split([' ', ':', ',']);
            is_rare.contains(&true) || words.any(|word| Some(word) == broken.key.as_deref())
        };
        for line in self.trace.last(2_000, is_wanted) {
            println!("{line}");
        }
    }

    /// Returns how many bytes all nodes have written in calls to other sites.
    pub(crate) fn sent(&self) -> usize {
        let machines = self.world.machines().iter();
        machines.map(|it| it.wires().sent_to_sites()).sum()
    }
}

fn machines(
    setup: &Setup,
    sites: &[Site],
    (timeline, trace): (&Timeline, &Arc<Trace>),
) -> Vec<Arc<Machine>> {
    let of_machines = sites
        .iter()
        .flat_map(|site| site.machines.clone().map(move |_| site));
    let machines = (1..).zip(of_machines).map(|(number, site)| {
        let chance = Chance::new(setup.seed, &format!("disk {number}"));
        let disk = SimDisk::new(id_of(number), chance, Arc::new(Unobserved));
        disk.write_into(trace.clone(), &format!("n{number}"));
        let settings = site.settings(sites, setup);
        Machine::new(
            number,
            (setup.seed, settings),
            disk,
            timeline,
            trace.clone(),
        )
    });
    machines.collect()
}

pub(crate) fn key(name: impl Into<String>) -> Key {
    Key::new(name.into()).expect("a short key")
}

/// Returns a request in the keyspace with siblings, at quorum and without a context.
pub(crate) fn request(key: Key, what: What) -> Asked {
    Asked {
        client: u64::MAX,
        keyspace: KeyspaceName::kv(),
        key,
        what,
        terms: Terms {
            timeout: Duration::from_secs(5),
            ..Terms::default()
        },
        replicas: 3,
    }
}

/// Runs a scenario without mistakes, and with each of these. It must keep its promises in the first run only.
pub(crate) fn check<M: Copy + Debug>(
    mistakes: &[M],
    run: impl Fn(Option<M>) -> Result<(), Broken>,
) {
    run(None).unwrap_or_else(|broken| panic!("{broken}"));
    for mistake in mistakes {
        let found = run(Some(*mistake)).err();
        let found = found.unwrap_or_else(|| panic!("{mistake:?} is not found"));
        println!("| `{mistake:?}` | {} |", found.rule);
    }
}
