//! Schedule of faults: which fault comes next, and when nodes come back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{Chance, SimNode, Snapshot, SyncTakes, Way, turned};
use annulus_ring::Stage;
use tokio::time::{Instant, sleep, timeout};

use crate::broken::Broken;
use crate::invariants::tree_is_of_data;
use crate::judgement::JUMP_MS;
use crate::simulation::losses::Damaged;
use crate::simulation::plan::{Fault, Plan};
use crate::simulation::workload::Arena;

/// Possible leaps of a wall clock, in milliseconds: a minute, an hour, two days.
const LEAPS_MS: [i64; 3] = [60_000, 3_600_000, 172_800_000];

/// Most epochs that the second node may be behind when another one begins.
const MOST_BEHIND: u64 = 4;

/// Largest rate error of a wall clock, in microseconds per second.
const DRIFT_PPM: u64 = 20_000;

/// Possible rate errors of a monotonic clock, in microseconds per second: normal, bad, and like a virtual machine that
/// misses interrupts.
const RATES_PPM: [i64; 3] = [100, 2_000, 10_000];

/// Longest duration of a request.
pub(crate) const LONGEST_REQUEST: Duration = Duration::from_secs(3);

/// Generator of the faults in one run.
pub(crate) struct Faults {
    pub(crate) arena: Arc<Arena>,
    /// Random stream that decides which fault comes when.
    chance: Chance,
    /// Random stream that decides when nodes come back.
    returns: Chance,
    plan: Plan,
    /// Number of faults that were due so far; each is numbered, from 0.
    due: u64,
    /// Faults that were carried out, with their numbers.
    made: Vec<(u64, Fault)>,
    pub(crate) back_at: BTreeMap<usize, Instant>,
    pub(crate) stalled_until: BTreeMap<usize, Instant>,
    /// The only node whose clock may be wrong by more than nodes tolerate: as long as the majority is right, the others
    /// notice.
    wrong_clock: Option<usize>,
    /// The only node that has lost data and is not repaired yet; no other node may lose data meanwhile.
    pub(crate) damaged: Option<Damaged>,
    /// The node that was repaired last.
    pub(crate) mended: Option<usize>,
    /// Snapshots of disks, with their times.
    pub(crate) snapshots: BTreeMap<usize, (Instant, Snapshot)>,
}

impl Faults {
    pub(crate) fn new(plan: &Plan, arena: Arc<Arena>) -> Self {
        Self {
            arena,
            chance: Chance::new(plan.seed, "faults"),
            returns: Chance::new(plan.seed, "returns"),
            plan: plan.clone(),
            due: 0,
            made: Vec::new(),
            back_at: BTreeMap::new(),
            stalled_until: BTreeMap::new(),
            wrong_clock: None,
            damaged: None,
            mended: None,
            snapshots: BTreeMap::new(),
        }
    }

    pub(crate) fn nodes(&self) -> &[Arc<SimNode>] {
        self.arena.cluster.nodes()
    }

    pub(crate) fn note(&self, what: &str) {
        self.arena.cluster.trace().note(format_args!("== {what}"));
    }

    /// Returns the faults that were carried out, with their numbers.
    pub(crate) fn made(&self) -> &[(u64, Fault)] {
        &self.made
    }

    /// Carries out faults until the clients stop.
    pub(crate) async fn run(&mut self) {
        while self.arena.is_stormy() {
            let (shortest, longest) = self.plan.calm_ms;
            let calm = self.chance.within(shortest..longest);
            let until = Instant::now() + Duration::from_millis(calm);
            while Instant::now() < until {
                sleep(Duration::from_millis(50)).await;
                self.bring_back().await;
                self.look_after_the_damaged();
            }
            let fault = self.plan.faults[self.chance.index(self.plan.faults.len())];
            let number = self.due;
            self.due += 1;
            let only = self.plan.only.as_ref();
            if only.is_none_or(|only| only.contains(&number)) {
                self.made.push((number, fault));
                // Each fault has its own random stream, so it stays the same if others are left out.
                let chance = Chance::new(self.plan.seed, &format!("fault {number}"));
                self.make(fault, &chance).await;
            }
        }
    }

    /// Restarts nodes that were down long enough, and resumes those that were paused long enough.
    async fn bring_back(&mut self) {
        let now = Instant::now();
        for at in 0..self.nodes().len() {
            let node = self.nodes()[at].clone();
            if !node.is_up() && !self.is_destroyed(at) {
                let soon = now + Duration::from_millis(self.returns.within(50..3_000));
                if *self.back_at.entry(at).or_insert(soon) <= now {
                    self.back_at.remove(&at);
                    self.start(at).await;
                }
            }
            if self
                .stalled_until
                .get(&at)
                .is_some_and(|until| *until <= now)
            {
                self.stalled_until.remove(&at);
                self.note(&format!("{} goes on", node.name()));
                self.arena.cluster.set_stalled(&node, false);
            }
        }
    }

    pub(crate) async fn start(&mut self, at: usize) {
        self.stalled_until.remove(&at);
        let node = self.nodes()[at].clone();
        self.arena.cluster.set_stalled(&node, false);
        let checked = tree_is_of_data::check(&node);
        self.arena.invariants.report(checked);
        node.start()
            .await
            .expect("only clients' records are damaged");
        learn_vnodes(&self.arena, &node);
    }

    async fn make(&mut self, fault: Fault, chance: &Chance) {
        let at = chance.index(self.nodes().len());
        let node = self.nodes()[at].clone();
        if self.is_destroyed(at) && !matches!(fault, Fault::CrashAll) {
            return;
        }
        match fault {
            Fault::Stall | Fault::HangDisk | Fault::FailSyncs if !node.is_up() => {}
            Fault::Crash => node.crash(),
            Fault::CrashAll => self.crash_all(),
            Fault::Stop => {
                // A process that does not stop in time is killed.
                let _ = timeout(LONGEST_REQUEST * 2, node.stop()).await;
                node.crash();
            }
            Fault::Split | Fault::OneWay | Fault::SlowWay | Fault::LossyWay | Fault::NarrowWay => {
                self.spoil_ways(fault, chance);
            }
            Fault::OpenWays => {
                self.note("all ways open");
                self.arena.cluster.network().open_all();
                self.arena.api.cut_off(BTreeSet::new());
            }
            Fault::Stall => {
                let milliseconds = chance.within(50..3_000);
                self.note(&format!("{} stalls for {milliseconds} ms", node.name()));
                self.arena.cluster.set_stalled(&node, true);
                let until = Instant::now() + Duration::from_millis(milliseconds);
                self.stalled_until.insert(at, until);
            }
            Fault::HangDisk => {
                let milliseconds = chance.within(1_000..20_000);
                self.note(&format!(
                    "{}'s disk hangs for {milliseconds} ms",
                    node.name()
                ));
                node.disk().set_stalled(true);
                let until = Instant::now() + Duration::from_millis(milliseconds);
                self.stalled_until.insert(at, until);
            }
            Fault::Skew | Fault::Jump | Fault::Drift | Fault::Leap => {
                self.spoil_clock(fault, at, chance);
            }
            Fault::Rate => self.set_rate(&node, chance),
            Fault::SlowSyncs | Fault::FailSyncs | Fault::FullDisk => {
                self.spoil_disk(fault, &node, chance);
            }
            Fault::Damage | Fault::BadSector => self.damage(fault, at),
            // One node at a time: writes are not guaranteed to survive the loss of more disks.
            Fault::Wipe => self.lose_disk(at),
            Fault::Destroy => self.destroy(at, chance),
            Fault::Forget => self.forget(at, chance).await,
            Fault::OldDisk if chance.hits(500) => self.roll_back(at, chance).await,
            Fault::OldDisk => self.restore_disk(at),
            Fault::Twin => self.run_twice(at).await,
            Fault::NewEpoch => self.begin_epoch(&node).await,
            Fault::OldEpoch => self.leave_behind(&node, chance),
            Fault::Reset => self.reset_connections(&node, chance),
            Fault::CutOperator | Fault::ApiAway | Fault::Restore => {
                self.trouble_operator(fault, chance);
            }
        }
    }

    fn trouble_operator(&self, fault: Fault, chance: &Chance) {
        let api = &self.arena.api;
        match fault {
            Fault::CutOperator => {
                let is_cut = |_: &&Arc<SimNode>| chance.hits(300);
                let cut = self.nodes().iter().filter(is_cut);
                let cut: Vec<_> = cut.collect();
                let names: Vec<_> = cut.iter().map(|node| node.name()).collect();
                self.note(&format!("the operator does not reach {}", names.join(" ")));
                api.cut_off(cut.iter().map(|node| node.id()).collect());
            }
            Fault::ApiAway => {
                let milliseconds = chance.within(100..10_000);
                self.note(&format!("the API server is away for {milliseconds} ms"));
                api.go_away(Duration::from_millis(milliseconds));
            }
            _ => {
                let epochs = chance.within(1..6);
                self.note(&format!(
                    "a backup without the last {epochs} epochs is restored"
                ));
                api.forget(epochs);
            }
        }
    }

    pub(crate) fn has_operator(&self) -> bool {
        self.plan.operators > 0
    }

    /// Returns whether a destroyed node could now make a move wait for ever, which is a known limit: N is being lowered,
    /// the move can't turn back because single copies are read, and its drain may bring a `strong` key.
    pub(crate) fn may_strand_a_drain(&self) -> bool {
        let ring = self.arena.api.recorded();
        let mut removals = ring.moves().iter().filter(|it| it.add.is_none());
        self.plan.contenders > 0
            && !self.plan.quorums_only
            && removals.any(|it| matches!(it.stage, Stage::ReadNew | Stage::Commit))
    }

    fn spoil_clock(&mut self, fault: Fault, at: usize, chance: &Chance) {
        let around_zero = |most: u64| {
            let drawn = i64::try_from(chance.within(0..2 * most)).expect("small");
            drawn - i64::try_from(most).expect("small")
        };
        // Always the same node: the others remember its wrong clock until they hear from it again, so a second one
        // could make wrong clocks the majority.
        let at = match fault {
            Fault::Skew => at,
            _ => *self.wrong_clock.get_or_insert(at),
        };
        let node = &self.nodes()[at];
        if fault == Fault::Drift {
            let drift = around_zero(DRIFT_PPM);
            self.note(&format!(
                "{}'s wall clock drifts by {drift} µs/s",
                node.name()
            ));
            return node.clock().set_drift_ppm(drift);
        }
        let wrong = match fault {
            Fault::Skew => around_zero(240),
            Fault::Jump => around_zero(JUMP_MS.unsigned_abs()),
            _ => LEAPS_MS[chance.index(3)] * [1, -1][chance.index(2)],
        };
        self.note(&format!(
            "{}'s wall clock is off by {wrong} ms",
            node.name()
        ));
        node.clock().set_wrong_by_ms(wrong);
    }

    /// Sets a wrong rate for a monotonic clock, which stays until all faults end.
    fn set_rate(&self, node: &SimNode, chance: &Chance) {
        if node.clock().rate_ppm() != 0 {
            return;
        }
        let rate = RATES_PPM[chance.index(3)] * [1, -1][chance.index(2)];
        let name = node.name();
        self.note(&format!("{name}'s monotonic clock gains {rate} µs/s"));
        node.clock().set_rate_ppm(rate);
    }

    fn spoil_disk(&self, fault: Fault, node: &SimNode, chance: &Chance) {
        match fault {
            Fault::SlowSyncs => {
                let most = [1, 30, 300, 1500][chance.index(4)];
                self.note(&format!("{} syncs in up to {most} ms", node.name()));
                node.disk().set_sync_takes(if most == 1 {
                    SyncTakes::Usual
                } else {
                    SyncTakes::UpTo(most)
                });
            }
            Fault::FailSyncs => {
                self.note(&format!("{}'s syncs fail", node.name()));
                node.disk().set_syncs_fail(true);
            }
            _ => {
                let used = [50, 92, 97, 99][chance.index(4)];
                self.note(&format!("{}'s disk is {used} % full", node.name()));
                node.disk().set_used_percent(used);
            }
        }
    }

    /// Breaks some or all connections of a node.
    fn reset_connections(&self, node: &SimNode, chance: &Chance) {
        let network = self.arena.cluster.network();
        self.note(&format!("connections of {} break", node.name()));
        for other in self.nodes().iter().filter(|other| other.id() != node.id()) {
            for (from, to) in [(node.id(), other.id()), (other.id(), node.id())] {
                if chance.hits(700) {
                    network.reset(from, to);
                }
            }
        }
    }

    fn crash_all(&self) {
        self.note("all crash");
        self.nodes().iter().for_each(|node| node.crash());
        let acknowledged = self.arena.acknowledged.lock();
        let checked = acknowledged.check(self.arena.cluster.layout(), &self.arena.invariants);
        self.arena.invariants.report(checked);
    }

    fn spoil_ways(&self, fault: Fault, chance: &Chance) {
        let network = self.arena.cluster.network();
        let side = |_: &Arc<SimNode>| chance.hits(500);
        let one_side: Vec<bool> = self.nodes().iter().map(side).collect();
        let way = match fault {
            Fault::SlowWay => Way::Slow([20, 200, 1000][chance.index(3)]),
            Fault::LossyWay => Way::Lossy([20, 100, 400][chance.index(3)]),
            Fault::NarrowWay => Way::Narrow([2_000, 10_000, 100_000][chance.index(3)]),
            _ => Way::Cut,
        };
        let both = fault == Fault::Split;
        let mut spoiled = String::new();
        for (from, here) in self.nodes().iter().zip(&one_side) {
            for (to, there) in self.nodes().iter().zip(&one_side) {
                let spoils = from.id() != to.id()
                    && if both {
                        here != there
                    } else {
                        *here && !*there
                    };
                // Not always all links, which makes the partition a partial one.
                if spoils && (both || chance.hits(700)) {
                    network.set_way(from.id(), to.id(), way);
                    spoiled.extend([" ", from.name(), "->", to.name()]);
                }
            }
        }
        self.note(&format!("{way:?}:{spoiled}"));
    }

    /// Records a new epoch with the same owners and sends it to one node; the others get it from each other.
    async fn begin_epoch(&mut self, node: &SimNode) {
        let newest = self.arena.cluster.layout().current().epoch();
        let recorded = self.arena.api.read(newest);
        // An outdated record that was restored from a backup must not be continued.
        let Some((recorded, read)) = recorded.filter(|(recorded, _)| recorded.epoch() == newest)
        else {
            return;
        };
        // The operator does not go on while a single node holds the last epochs: the others would refuse further ones.
        let is_near = |node: &&Arc<SimNode>| node.kept_epoch().0 + MOST_BEHIND >= newest.0;
        if self.nodes().iter().filter(is_near).count() < 2 {
            return;
        }
        let placement = turned(&recorded);
        self.note(&format!("epoch {} begins", placement.epoch()));
        if self.arena.api.write(read, placement.clone()).is_err() {
            return;
        }
        // The operator does not wait for a paused node.
        let _ = timeout(LONGEST_REQUEST, node.install(placement)).await;
        for node in self.nodes() {
            learn_vnodes(&self.arena, node);
        }
    }

    /// Keeps new epochs from a node for a while, so that it continues under its current one.
    fn leave_behind(&self, node: &SimNode, chance: &Chance) {
        let milliseconds = chance.within(1_000..20_000);
        let name = node.name();
        self.note(&format!(
            "{name} hears of no new epoch for {milliseconds} ms"
        ));
        let until = Instant::now() + Duration::from_millis(milliseconds);
        let network = self.arena.cluster.network();
        network.leave_behind(node.id(), until);
    }

    pub(crate) async fn heal_all_but(&mut self, spared: usize) {
        self.arena.cluster.network().open_all();
        for at in 0..self.nodes().len() {
            let node = self.nodes()[at].clone();
            node.disk().set_sync_takes(SyncTakes::Usual);
            node.disk().set_used_percent(0);
            node.disk().set_syncs_fail(false);
            node.clock().set_wrong_by_ms(0);
            node.clock().set_rate_ppm(0);
            self.arena.cluster.set_stalled(&node, false);
            if at != spared && !node.is_up() && !self.is_destroyed(at) {
                self.start(at).await;
            }
        }
        self.stalled_until.clear();
        self.back_at.clear();
    }

    /// Ends all faults permanently.
    pub(crate) async fn heal(&mut self) {
        self.note("all faults end");
        self.arena.api.heal();
        let failing = self.nodes().len();
        self.heal_all_but(failing).await;
        sleep(2 * LONGEST_REQUEST).await;
        self.heal_all_but(failing).await;
    }
}

/// Tells the invariants which vnodes a node has, and which placement it holds.
pub(crate) fn learn_vnodes(arena: &Arena, node: &SimNode) {
    if let Some(held) = node.held_placement() {
        if let Some(issued) = arena.cluster.layout().issued(held.epoch()) {
            let invariants = &arena.invariants;
            invariants.learn_placement(node.id(), &held, &issued);
        } else {
            let what = format!(
                "{} holds epoch {}, which nobody issued",
                node.name(),
                held.epoch()
            );
            let broken = Broken::new("I16 one placement an epoch", what);
            arena.invariants.report(Err(broken));
        }
    }
    for vnode in node.vnodes() {
        let invariants = &arena.invariants;
        invariants.learn_vnode(vnode.vnode_id, node.id(), vnode.partition.0);
    }
}
