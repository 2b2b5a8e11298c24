//! A seeded search for rings that never get all their copies back after a few faults and wishes.
//!
//! `ANNULUS_SEEDS=from..to` searches further.

use std::ops::Range;

use annulus_ring::{Move, NodeIndex, PartitionId, Rules, Stage};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::fixtures::members;

const SEEDS: Range<u64> = 0..100;

/// A world in which disks are lost for good, and a person helps only where the status asks for it.
struct Story {
    world: World,
    seed: u64,
    draws: u64,
    lost: BTreeSet<NodeId>,
    /// Nodes that wait for an empty disk, with its zone; `None` while no machine has room.
    pending: BTreeMap<usize, Option<String>>,
    /// Whether one copy is enough for reads, and for writes.
    one_is_enough: [bool; 2],
    told: Vec<String>,
}

impl Story {
    fn new(seed: u64) -> Self {
        let draw = |what: usize, below| draw(seed, u64::MAX - what as u64, below);
        let (copies, zones) = ([1, 2, 2, 3, 3, 3, 3, 5][draw(10, 8)], 1 + draw(11, 4));
        // Few nodes to spare are the hard case.
        let nodes = (usize::from(copies) + [0, 1, 1, 1, 2, 2, 3, 6][draw(12, 8)]).clamp(3, 9);
        let mut founders = members(nodes, zones);
        for (node, founder) in founders.iter_mut().enumerate() {
            founder.zone.0 = format!("z{}", draw(node, zones));
        }
        let layout: Vec<&str> = founders.iter().map(|it| it.zone.0.as_str()).collect();
        let (is_manual, one_is_enough) = (draw(13, 3) == 0, [14, 15].map(|it| draw(it, 5) == 0));
        let told = vec![
            format!("{copies} copies in {layout:?}"),
            format!("manual: {is_manual}, R and W are 1: {one_is_enough:?}"),
        ];
        let mut desired = world::desired(nodes);
        (desired.replication_factor, desired.partitions) = (copies, 8);
        desired.begins_by_itself = !is_manual;
        Self {
            world: World::of(founders, desired, zones),
            seed,
            draws: 0,
            lost: BTreeSet::new(),
            pending: BTreeMap::new(),
            one_is_enough,
            told,
        }
    }

    fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        draw(self.seed, self.draws, below)
    }

    fn event(&mut self) {
        let nodes = self.world.desired.nodes.len();
        let copies = usize::from(self.world.desired.replication_factor);
        // The same few nodes are hit again, also while they are being replaced.
        let node = nodes - 1 - self.draw(nodes).min(self.draw(nodes));
        let what = match self.draw(13) {
            0..6 => self.lose(node),
            6 | 7 => {
                let nodes = (nodes + self.draw(5)).saturating_sub(2).max(copies).max(3);
                self.world.scale(nodes);
                format!("scale to {nodes}")
            }
            8 => {
                self.world.disk(node).drain = true;
                format!("drain {node}")
            }
            9 => {
                let copies = [1, 2, 3, 5][self.draw(if nodes < 5 { 3 } else { 4 })];
                self.world.desired.replication_factor = copies;
                format!("{copies} copies")
            }
            10 => {
                let seat = self.world.desired.nodes.get_mut(&name(node));
                seat.unwrap().capacity = 3;
                format!("{node} grows")
            }
            11 => self.bring_machines_back(),
            _ => {
                self.world.disk(node).up = false;
                format!("{node} is away")
            }
        };
        let epoch = self.world.ring.epoch();
        self.told.push(format!("epoch {epoch}: {what}"));
    }

    /// Loses the node's disk, unless it has the last copy of a partition.
    fn lose(&mut self, node: usize) -> String {
        let id = self.world.disk(node).id;
        if !self.lost.insert(id) {
            return "nothing".to_owned();
        }
        if self.keeps_fewer(|_| 1) {
            self.lost.remove(&id);
            return "nothing".to_owned();
        }
        if self.keeps_fewer(|owners| owners / 2 + 1) {
            self.world.destroyed = self.lost.clone();
        } else if self.draw(2) == 0 {
            self.world.destroyed.insert(id);
        }
        let strands = self.draw(3) == 0 && self.world.ring.node_by_id(id).is_some();
        let zone = match self.draw(4) {
            0 => None,
            1 => Some(format!("z{}", self.draw(self.world.zones))),
            _ => Some(self.world.disk(node).zone.clone()),
        };
        let (now, named) = (self.world.now, self.world.destroyed.contains(&id));
        let disk = self.world.disk(node);
        (disk.up, disk.gone) = (false, !strands);
        disk.without_machine = strands.then_some(now);
        disk.claim_made = (!strands).then_some(now);
        let what = format!("{node} is lost (named: {named}, stranded: {strands}, next: {zone:?})");
        self.pending.insert(node, zone);
        what
    }

    /// Brings back the machines whose nodes still have their claims, unless their disks are named.
    fn bring_machines_back(&mut self) -> String {
        for disk in self.world.disks.values_mut() {
            if !self.world.destroyed.contains(&disk.id) && disk.without_machine.take().is_some() {
                disk.up = true;
                self.lost.remove(&disk.id);
            }
        }
        "machines return".to_owned()
    }

    /// Whether a partition has fewer disks left than `needed` of its owners, with or without its move.
    fn keeps_fewer(&self, needed: impl Fn(usize) -> usize) -> bool {
        let ring = &self.world.ring;
        let sets = ring.partitions().ids();
        let mut sets = sets.flat_map(|it| [ring.old_owners(it), ring.new_owners(it)]);
        let is_left = |it: &_| !self.lost.contains(&ring.node(*it).id);
        sets.any(|set| set.iter().filter(is_left).count() < needed(set.len()))
    }

    /// Lets the operator and Kubernetes work once. Returns whether anything happened.
    fn tick(&mut self) -> bool {
        let world = &mut self.world;
        let copies = world.ring.fewest_owners();
        let majority = copies.min(world.desired.replication_factor) / 2 + 1;
        let [read_min, write_min] = self.one_is_enough.map(|it| if it { 1 } else { majority });
        world.desired.rules = Rules {
            read_min,
            write_min,
        };
        let mut changed = self.start_pending();
        let world = &mut self.world;
        let observed = world.observed(&BTreeSet::new());
        for (node, wait) in losses(&world.ring, &observed, &world.desired).stranded {
            if wait.is_none() {
                let disk = world.disks.get_mut(&node).unwrap();
                (disk.without_machine, disk.gone) = (None, true);
                disk.claim_made = Some(world.now);
                changed = true;
            }
        }
        changed |= world.round(usize::MAX);
        if !world.desired.begins_by_itself {
            changed |= self.approve();
        }
        let world = &mut self.world;
        world.wait(REPLACE_AFTER / if changed { 30 } else { 1 });
        changed
    }

    /// Approves the plan if the status asks for that. Returns whether it did.
    fn approve(&mut self) -> bool {
        let moving = self.world.plan().moving;
        let asked = moving.filter(|it| it.phase == Phase::AwaitingApproval);
        asked.is_some_and(|it| {
            self.world.approved = Some(it.plan_id);
            true
        })
    }

    /// Starts the nodes that have a new claim and a machine, on empty disks.
    fn start_pending(&mut self) -> bool {
        let (world, before) = (&mut self.world, self.pending.len());
        self.pending.retain(|node, zone| {
            let Some(disk) = world.disks.get_mut(&name(*node)).filter(|it| !it.up) else {
                return false;
            };
            let Some(zone) = zone.as_ref().filter(|_| disk.gone) else {
                return true;
            };
            (disk.zone, disk.gone) = (zone.clone(), false);
            world.wipe(*node);
            false
        });
        self.pending.len() < before
    }

    /// Lets time pass until nothing happens any more.
    fn rest(&mut self) -> Result<(), &'static str> {
        let mut idle = 0;
        for _ in 0..MAX_ROUNDS * 2 {
            idle = if self.tick() { 0 } else { idle + 1 };
            let ring = &self.world.ring;
            let is_left = |it: NodeIndex| !self.lost.contains(&ring.node(it).id);
            let has_copy = |it| ring.holders(it).any(is_left);
            if !ring.partitions().ids().all(has_copy) {
                return Err("the last copy is lost");
            }
            if idle > 2 {
                return Ok(());
            }
        }
        Err("it never rests")
    }

    /// Whether every partition has all its copies on nodes that are to have them, and no lost disk is a member.
    fn is_whole(&self) -> bool {
        let World { ring, desired, .. } = &self.world;
        let takers = self.takers();
        let is_whole = |it: PartitionId| {
            let owners = ring.owner_ids(it).filter(|id| takers.contains(id));
            owners.count() == usize::from(desired.replication_factor)
        };
        ring.moves().is_empty()
            && ring.replication_factor().get() == desired.replication_factor
            && ring.partitions().ids().all(is_whole)
            && !self.has_lost(|_| true)
    }

    fn has_lost(&self, is: impl Fn(&NodeId) -> bool) -> bool {
        let mut members = self.world.ring.nodes().iter();
        members.any(|it| self.lost.contains(&it.id) && is(&it.id))
    }

    /// Returns the disks that run and are to have copies.
    fn takers(&self) -> BTreeSet<NodeId> {
        let disks = self.world.desired.nodes.keys();
        let disks = disks.map(|name| &self.world.disks[name]);
        let takers = disks.filter(|it| it.up && !it.drain);
        takers.map(|it| it.id).collect()
    }

    /// Whether the status gives a reason for which the docs tell people to name lost disks.
    fn asks_for_names(&self) -> bool {
        let status = format!("{:?}", self.world.plan());
        let world = &self.world;
        let observed = world.observed(&BTreeSet::new());
        let losses = format!("{:?}", losses(&world.ring, &observed, &world.desired));
        let asks = |text: &str| text.contains("it is not replaced") || text.contains("name it as");
        (asks(&status) || asks(&losses)) && self.has_lost(|id| !world.destroyed.contains(id))
    }

    /// Lets time pass, and names the lost disks if the status asks for that.
    fn rest_with_help(&mut self) -> Result<(), &'static str> {
        self.rest()?;
        if !self.asks_for_names() {
            return Ok(());
        }
        self.told.push("all are named".to_owned());
        self.world.destroyed = self.lost.clone();
        self.rest()
    }

    fn run(&mut self) -> Result<(), &'static str> {
        for _ in 0..[2, 3, 3, 4, 4, 5][self.draw(6)] {
            self.event();
            for _ in 0..[0, 0, 1, 2, 3, 5, 8, 14][self.draw(8)] + self.draw(2) {
                self.tick();
            }
        }
        for disk in self.world.disks.values_mut() {
            disk.up = !self.lost.contains(&disk.id);
        }
        self.rest_with_help()?;
        let copies = usize::from(self.world.desired.replication_factor);
        if self.takers().len() >= copies && !self.is_whole() {
            return Err("it is stuck");
        }
        self.told.push("all get machines, none drains".to_owned());
        for zone in self.pending.values_mut() {
            zone.get_or_insert_with(|| "z0".to_owned());
        }
        for disk in self.world.disks.values_mut() {
            disk.drain = false;
        }
        self.rest_with_help()?;
        let is_over = self.is_whole() && self.world.plan().moving.is_none();
        is_over.then_some(()).ok_or("it is stuck with all machines")
    }
}

fn draw(seed: u64, count: u64, below: usize) -> usize {
    let drawn = xxh3_64_with_seed(&count.to_le_bytes(), seed);
    usize::try_from(drawn % below as u64).unwrap()
}

#[test]
fn after_any_few_faults_all_copies_come_back() {
    let asked = std::env::var("ANNULUS_SEEDS").ok();
    let asked = asked.as_ref().and_then(|it| it.split_once(".."));
    let seeds = asked.map_or(SEEDS, |(from, to)| {
        from.parse().unwrap()..to.parse().unwrap()
    });
    for seed in seeds {
        let mut story = Story::new(seed);
        if let Err(what) = story.run() {
            let plan = story.world.plan();
            panic!("seed {seed}: {what}: {:#?}\n{plan:#?}", story.told);
        }
    }
}

#[test]
fn no_copy_moves_back_and_forth_while_surplus_copies_have_to_wait() {
    let mut founders = members(7, 3);
    for (founder, zone) in founders.iter_mut().zip([0, 0, 2, 1, 1, 1, 1]) {
        founder.zone.0 = format!("z{zone}");
    }
    let mut desired = world::desired(7);
    (desired.replication_factor, desired.partitions) = (5, 8);
    let mut story = Story {
        world: World::of(founders, desired, 3),
        one_is_enough: [false; 2],
        ..Story::new(0)
    };
    story.lost.insert(story.world.disk(2).id);
    story.world.wipe(2);
    let is_late = |mv: &Move| mv.stage == Stage::Commit && mv.partition() == PartitionId(7);
    let has_come = (0..MAX_ROUNDS).any(|_| {
        story.tick();
        story.world.ring.moves().iter().any(is_late)
    });
    assert!(has_come);

    // With quorums of one, the last moves of the replacement wait until the lost disk is named.
    story.world.desired.replication_factor = 1;
    assert_eq!(story.rest(), Ok(()));
    assert!(story.asks_for_names());
    assert_eq!(story.rest_with_help(), Ok(()));
    assert!(story.is_whole());
}
