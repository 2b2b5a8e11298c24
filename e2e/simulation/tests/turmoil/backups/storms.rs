//! Runs from seeds: backups follow each other while clients write and delete, under the faults of a single cluster. Their
//! place fails, and they are interrupted. The last one is restored into a cluster of another shape, under the same faults.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_backup::Manifest;
use annulus_causality::VersionVector;
use annulus_node::simulation::{Chance, Timeline};
use futures::FutureExt as _;
use tokio::time::{sleep, timeout};

use super::promises::{Acknowledged, Writes, is_restored, is_whole};
use super::tool::{Content, Tool};
use crate::asking::What;
use crate::broken::Broken;
use crate::outside::number;
use crate::recording::Answer;
use crate::turmoil::clients::Lines;
use crate::turmoil::faults::Faults;
use crate::turmoil::plan::Plan;
use crate::turmoil::sites::group::{Group, Setup, Ties, key, request};
use crate::turmoil::sites::site::{Shape, THREE};

/// Number of seeds in a normal test run; `ANNULUS_BACKUP_SEEDS` sets another number.
const SEEDS: u64 = 3;

const WRITERS: usize = 3;

/// Number of keys that a writer has at a time.
const KEYS: usize = 8;

/// How many of 1,000 requests to the place get lost in a storm, and as many answers.
const LOST: u64 = 3;

const DAYS: Duration = Duration::from_hours(2 * 24);

/// Shapes as nodes, copies and partitions. The first two are backed up.
const SHAPES: [(u16, u8, u32); 4] = [(3, 3, 8), (4, 3, 8), (5, 3, 16), (1, 1, 16)];

/// What the clients of a run share.
struct Arena {
    seed: u64,
    nodes: usize,
    timeline: Timeline,
    tool: Tool,
    writes: RefCell<Writes>,
    /// Number of backups that were begun, and of those that were completed.
    backups: Cell<(u32, u32)>,
    is_over: Cell<bool>,
}

impl Arena {
    /// Overwrites some keys again and again. Now and then deletes one, and takes a new one instead.
    async fn write(self: Rc<Self>, writer: usize) {
        let chance = Chance::new(self.seed, &format!("writer {writer}"));
        let new = |number: usize| (key(format!("{writer}-{number}")), VersionVector::new());
        let (mut own, mut lines): (Vec<_>, _) = ((0..KEYS).map(new).collect(), Lines::default());
        for number in (KEYS..).take_while(|_| !self.is_over.get()) {
            sleep(Duration::from_millis(chance.within(1..400))).await;
            let (one, deletes) = (&mut own[chance.index(KEYS)], chance.hits(100));
            let (key, mut what) = (one.0.clone(), What::Put(number.to_string(), None));
            let context = one.1.clone();
            if deletes {
                self.writes.borrow_mut().doomed.insert(key.to_bytes());
                (what, *one) = (What::Delete, new(number));
            }
            let mut asked = request(key.clone(), what);
            asked.terms.context = context;
            let answer = lines.ask(chance.index(self.nodes), &asked).await;
            let mut writes = self.writes.borrow_mut();
            let Answer::Done(done) = answer else {
                // It may arrive at any time, also after a delete. So the key is left as it is.
                *one = new(number);
                continue;
            };
            let (at, clock) = (self.timeline.elapsed(), (!deletes).then_some(done.clock));
            one.1 = clock.clone().unwrap_or_default();
            writes.acknowledged.push(Acknowledged { at, key, clock });
        }
    }

    /// Makes one backup after the other, and checks all that are complete after each.
    async fn back_up(self: Rc<Self>) -> Result<(), Broken> {
        let chance = Chance::new(self.seed, "backups");
        while !self.is_over.get() {
            sleep(Duration::from_millis(chance.within(1..2_000))).await;
            let lasts = Duration::from_millis(chance.within(100..8_000));
            let making = self.tool.clone().back_up(self.timeline.elapsed(), None);
            let is_made = matches!(timeout(lasts, making).await, Ok(Ok(_)));
            let (begun, made) = self.backups.get();
            self.backups.set((begun + 1, made + u32::from(is_made)));
            if chance.hits(500) {
                self.tool.place.memory.age(DAYS);
            }
            if is_made {
                let _interrupted = timeout(lasts, self.tool.clone().keep(2)).await;
            }
            self.check()?;
        }
        Ok(())
    }

    /// Checks all complete backups. Returns the newest one.
    fn check(&self) -> Result<Option<(Manifest, Content)>, Broken> {
        let (all, mut newest) = (self.tool.clone().list().now_or_never(), None);
        for manifest in all.expect("memory does not wait").into_iter().rev() {
            let writes = self.writes.borrow();
            let checked = is_whole(self.tool.clone(), manifest.clone(), &writes).now_or_never();
            newest = Some((manifest, checked.expect("memory does not wait")?));
        }
        Ok(newest)
    }
}

/// Lets time pass under faults, also of the place, and ends them.
fn storm(group: &mut Group, arena: &Arena, plan: &Plan) -> Result<(), Broken> {
    let mut faults = Faults::new(plan, Arc::default());
    let ends = group.world.now() + plan.lasts;
    arena.tool.place.loses.store(LOST, Ordering::Relaxed);
    while group.world.now() < ends {
        group.world.step()?;
        faults.look(&mut group.world);
    }
    arena.tool.place.loses.store(0, Ordering::Relaxed);
    faults.heal(&mut group.world)
}

fn go_through(group: &mut Group, seed: u64) -> Result<(), Broken> {
    let arena = Rc::new(Arena {
        seed,
        nodes: group.sites[0].machines.len(),
        timeline: group.timeline.clone(),
        tool: Tool::new(group, seed),
        writes: RefCell::default(),
        backups: Cell::default(),
        is_over: Cell::new(false),
    });
    let writers = (0..WRITERS).map(|writer| group.spawn(arena.clone().write(writer)));
    let (writers, backups): (Vec<_>, _) = (writers.collect(), group.spawn(arena.clone().back_up()));
    let mut plan = Plan::of_clusters(seed);
    storm(group, &arena, &plan)?;
    arena.is_over.set(true);
    writers.into_iter().try_for_each(|it| group.join(it))?;
    group.join(backups)??;
    let fails =
        |error: anyhow::Error| Broken::new("K6 it works after the faults", format!("{error:#}"));
    let last = arena.tool.clone().back_up(group.world.now(), None);
    group.run(last)?.map_err(fails)?;
    let (newest, content) = arena.check()?.expect("one was just made");

    let restore = || arena.tool.clone().restore(newest.clone());
    let under_faults = group.spawn(restore());
    plan.lasts /= 4;
    storm(group, &arena, &plan)?;
    if group.join(under_faults)?.is_err() {
        group.run(restore())?.map_err(fails)?;
    }
    is_restored(group, &content)?;
    let ((begun, made), writes) = (
        arena.backups.get(),
        arena.writes.borrow().acknowledged.len(),
    );
    assert!(writes > 20 && made > 0, "faults leave nothing to judge");
    let keys = content.len();
    println!(
        "seed {seed}: {writes} writes, {made} of {begun} backups completed, {keys} keys restored"
    );
    Ok(())
}

#[test]
fn backups_are_whole_after_every_storm() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    for seed in first..first + number("ANNULUS_BACKUP_SEEDS").unwrap_or(SEEDS) {
        let chance = Chance::new(seed, "shapes");
        let shapes = [2, SHAPES.len()].map(|among| {
            let mut shape: Shape = THREE;
            (shape.nodes, shape.replicas, shape.partitions) = SHAPES[chance.index(among)];
            shape
        });
        let setup = Setup {
            seed,
            shapes: shapes.into(),
            ties: Ties::Apart,
            distance: Duration::ZERO,
            mends_every: Duration::from_secs(60),
            mistake: None,
        };
        let mut group = Group::start(&setup).unwrap_or_else(|broken| panic!("{broken}"));
        let ended = go_through(&mut group, seed);
        if let Err(broken) = group.judge(ended, false) {
            println!("{setup:?}\nagain: ANNULUS_FIRST_SEED={seed} ANNULUS_BACKUP_SEEDS=1");
            panic!("seed {seed}: {broken}");
        }
    }
}
