//! Runs from seeds: two or three sites of different shapes, clients at each, the faults of a single cluster at all of
//! them, and cuts between them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use annulus_checker::Record;
use annulus_node::simulation::{Chance, REAP_AGE, Timeline, Trace};
use annulus_proto::model::{Consistency, KeyspaceName};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::group::{Group, Setup, Ties, key, request};
use super::promises::Name;
use super::site::{Shape, Site, THREE};
use crate::asking::{Asker, Subject, What, all_keys};
use crate::broken::Broken;
use crate::outside::number;
use crate::recording::{Answer, Asked, Recording};
use crate::session::Session;
use crate::turmoil::clients::Lines;
use crate::turmoil::faults::Faults;
use crate::turmoil::panics::no_panics;
use crate::turmoil::plan::Plan;
use crate::{copies, judgement};

/// Number of seeds in a normal test run; `ANNULUS_SITE_SEEDS` sets another number.
const SEEDS: u64 = 3;

/// Number of keys in each keyspace. There are enough for some to be left alone until their tombstones are removed.
const KEYS: usize = 12;

/// Longest pause of a client between requests, in milliseconds.
const THINK_MS: u64 = 600;

/// Time after the faults within which sites must be equal. What a site has refused waits for up to two minutes.
const HEALING: Duration = Duration::from_secs(180);

/// Time after that within which all tombstones must be gone.
const REAPING: Duration = Duration::from_secs(300);

const SHAPES: [Shape; 4] = [
    THREE,
    Shape {
        partitions: 16,
        ..THREE
    },
    Shape { nodes: 4, ..THREE },
    Shape {
        nodes: 1,
        replicas: 1,
        partitions: 8,
    },
];

/// What the clients of a run share.
struct Arena {
    sites: Rc<[Site]>,
    timeline: Timeline,
    trace: Arc<Trace>,
    recording: Mutex<Recording>,
    /// Writes for each quorum that were acknowledged, and not looked at yet.
    everywhere: RefCell<Vec<(Name, Answer)>>,
    is_over: Cell<bool>,
}

impl Arena {
    fn now_us(&self) -> u64 {
        u64::try_from(self.timeline.elapsed().as_micros()).expect("a simulation ends some day")
    }
}

/// A client that stays at one site.
struct Client {
    asker: Asker,
    site: usize,
    lines: Lines,
    arena: Rc<Arena>,
}

impl Client {
    async fn run(mut self) {
        while !self.arena.is_over.get() {
            sleep(self.asker.pause()).await;
            let asked = self.asker.next();
            let tried = self.try_all(&asked).await;
            self.arena.recording.lock().add(&asked, tried);
        }
    }

    /// Writes ever new keys for each quorum.
    async fn write_everywhere(mut self) {
        for number in (0..).take_while(|_| !self.arena.is_over.get()) {
            sleep(self.asker.pause()).await;
            let name = (KeyspaceName::kv(), key(format!("everywhere{number}")));
            let mut asked = request(name.1.clone(), What::Put("x".to_owned(), None));
            asked.terms.write = Some(Consistency::EachQuorum);
            let machines = &self.arena.sites[self.site].machines;
            let at = machines.start + self.asker.choose(machines.len());
            let answer = self.lines.ask(at, &asked).await;
            self.arena.everywhere.borrow_mut().push((name, answer));
        }
    }
}

impl Session for Client {
    fn asker(&mut self) -> &mut Asker {
        &mut self.asker
    }

    fn now_us(&self) -> u64 {
        self.arena.now_us()
    }

    async fn attempt(&mut self, asked: &Asked) -> Answer {
        let machines = &self.arena.sites[self.site].machines;
        let at = machines.start + self.asker.choose(machines.len());
        let answer = self.lines.ask(at, asked).await;
        let (client, what) = (asked.client, asked.what.name());
        let (space, key, node) = (&asked.keyspace, &asked.key, at + 1);
        let line = format_args!("c{client} {what} {space}/{key} at n{node}: {answer}");
        self.arena.trace.note(line);
        answer
    }
}

fn setup_of(seed: u64) -> Setup {
    let chance = Chance::new(seed, "sites");
    let others = (0..[1, 1, 2][chance.index(3)]).map(|_| SHAPES[chance.index(SHAPES.len())]);
    Setup {
        seed,
        shapes: [THREE].into_iter().chain(others).collect(),
        ties: Ties::Shared,
        distance: Duration::from_millis(chance.within(10..100)),
        mends_every: Duration::from_secs(5),
        mistake: None,
    }
}

/// Lets clients work under faults and cuts. Returns what they have recorded.
fn storm(group: &mut Group, seed: u64) -> Result<Rc<Arena>, Broken> {
    let arena = Rc::new(Arena {
        sites: group.sites.clone(),
        timeline: group.timeline.clone(),
        trace: group.trace.clone(),
        recording: Mutex::default(),
        everywhere: RefCell::default(),
        is_over: Cell::new(false),
    });
    let client = |number: usize| {
        let site = number % arena.sites.len();
        let subject = Subject {
            keys: KEYS,
            replicas: arena.sites[site].replicas,
            loses_disks: false,
            think_ms: THINK_MS,
            quorums_only: false,
        };
        Client {
            asker: Asker::new(number as u64, seed, subject),
            site,
            lines: Lines::default(),
            arena: arena.clone(),
        }
    };
    let count = 2 * arena.sites.len();
    let mut clients: Vec<_> = (0..count).map(|it| group.spawn(client(it).run())).collect();
    clients.push(group.spawn(client(count).write_everywhere()));
    let (plan, chance) = (Plan::of_clusters(seed), Chance::new(seed, "cuts"));
    let mut faults = Faults::new(&plan, Arc::default());
    let mut next_cut = group.world.now() + Duration::from_secs(chance.within(1..10));
    while group.world.now() < plan.lasts {
        group.world.step()?;
        for (name, answer) in arena.everywhere.take() {
            if let Answer::Done(done) = answer {
                group.is_held(&name, &done.clock)?;
            }
        }
        faults.look(&mut group.world);
        if group.world.now() >= next_cut {
            group.connect();
            if chance.hits(600) {
                group.cut_off(chance.index(arena.sites.len()));
            }
            next_cut += Duration::from_secs(chance.within(1..REAP_AGE.as_secs()));
        }
    }
    arena.is_over.set(true);
    faults.heal(&mut group.world)?;
    clients.into_iter().try_for_each(|it| group.join(it))?;
    // The last cut may stay while the tombstones of the storm become old enough.
    if chance.hits(500) {
        group.wait(2 * REAP_AGE)?;
    }
    group.connect();
    Ok(arena)
}

/// Runs a storm, and checks that the sites heal, remove their tombstones, and hold what clients were told.
fn go_through(group: &mut Group, seed: u64) -> Result<String, Broken> {
    let (arena, names) = (storm(group, seed)?, all_keys(KEYS));
    let record = |group: &Group| {
        names.iter().try_for_each(|name| {
            let (at_us, found) = (arena.now_us(), group.copies(name));
            copies::record(&arena.recording, at_us, (&name.0, &name.1), found)
        })
    };
    group.eventually(HEALING, |group| group.are_equal(&names))?;
    record(group)?;
    group.eventually(REAPING, |group| {
        group.have_no_tombstones(&names)?;
        group.are_equal(&names)
    })?;
    record(group)?;
    no_panics()?;
    let mut recording = arena.recording.lock();
    let owners: usize = group.sites.iter().map(|site| site.replicas).sum();
    for record in &mut recording.records {
        // A key has owners at all sites, so no read at one of them needs to see a write.
        if let Record::Operation(operation) = record {
            operation.consistency.n = u8::try_from(2 * owners).expect("a few owners");
        }
    }
    judgement::judge(std::mem::take(&mut recording.records), true, false)?;
    let (operations, acknowledged) = (recording.operations(), recording.acknowledged());
    assert!(acknowledged > 20, "faults leave nothing to judge");
    let (seconds, hash) = (group.world.now().as_secs(), group.trace.hash());
    Ok(format!(
        "{seconds} simulated s, {acknowledged} of {operations} operations succeeded, hash {hash:016x}"
    ))
}

#[test]
fn sites_heal_after_every_storm() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    for seed in first..first + number("ANNULUS_SITE_SEEDS").unwrap_or(SEEDS) {
        let setup = setup_of(seed);
        let mut group = Group::start(&setup).unwrap_or_else(|broken| panic!("{broken}"));
        let broken = match go_through(&mut group, seed) {
            Ok(told) => {
                println!("seed {seed}: {} sites, {told}", setup.shapes.len());
                continue;
            }
            Err(broken) => broken,
        };
        group.print_trace(&broken);
        println!("{setup:?}\nagain: ANNULUS_FIRST_SEED={seed} ANNULUS_SITE_SEEDS=1");
        panic!("seed {seed}: {broken}");
    }
}
