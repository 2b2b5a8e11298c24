//! A model of the operator: it reads the recorded placement, asks the nodes, and takes the steps that the real
//! operator's rules name. It may end between any two steps, and remembers nothing between rounds.
//!
//! Only restoring an outdated record does not follow these rules: the model takes the placement from the node with the
//! newest one, as a person would.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_node::simulation::{Chance, Mistake, SimNode};
use annulus_ring::{
    Batch, Desired as RingDesired, MoveLimits, MoveReport, Node, NodeState, Placement, PlanError,
    RoundError, Rules, next_batch,
};
use annulus_ring_control::{
    Desired, HeldPlacement, MoveProgress, MovesReport, NodeReport, Observed, ObservedNode, Seat,
    Step, losses, next,
};
use jiff::Timestamp;
use tokio::time::{sleep, timeout};

use crate::broken::Broken;
use crate::simulation::faults::learn_vnodes;
use crate::simulation::plan::Plan;
use crate::simulation::workload::Arena;

/// Time without an answer after which a node is given up.
const PATIENCE: Duration = Duration::from_secs(6);

/// Timeout for installing a placement on a node.
const INSTALLING: Duration = Duration::from_secs(2);

/// Limits of concurrent moves; low, so that changes of the spec affect moves that have not begun.
const LIMITS: MoveLimits = MoveLimits {
    per_node: 4,
    overall: 6,
};

/// Probability in 1000 with which the operator ends at each point where it may.
const ENDS_PER_MILLE: u64 = 25;

/// Simulated time after the last fault within which all moves must end.
const SETTLED_WITHIN: Duration = Duration::from_secs(300);

/// Time for which operators have been running when a simulation begins; long enough that none waits because it has just
/// started.
const LOOKED_ON: Duration = Duration::from_secs(3_600);

/// A process of the operator.
pub(crate) struct Operator {
    number: u64,
    arena: Arc<Arena>,
    chance: Chance,
    rules: Rules,
    gives_up: bool,
    mistake: Option<Mistake>,
    /// Whether all faults have ended, including those of the operator.
    calm: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
}

/// All operator processes of one phase of faults (storm).
pub(crate) struct Operators {
    calm: Arc<AtomicBool>,
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Operators {
    /// Starts the operators, and the task that changes the spec.
    pub(crate) fn start(plan: &Plan, arena: &Arc<Arena>, storm: u64) -> Self {
        let (calm, stop) = (Arc::<AtomicBool>::default(), Arc::<AtomicBool>::default());
        let operator = |number: u64| Operator {
            number,
            arena: arena.clone(),
            chance: Chance::new(plan.seed, &format!("operator {number} of storm {storm}")),
            rules: plan.rules(),
            gives_up: plan.loses_disks(),
            mistake: plan.mistake,
            calm: calm.clone(),
            stop: stop.clone(),
        };
        let numbers = 1..=plan.operators;
        let mut tasks: Vec<_> = numbers
            .map(|number| tokio::spawn(operator(number).run()))
            .collect();
        if plan.operators > 0 {
            let chance = Chance::new(plan.seed, &format!("minds in storm {storm}"));
            tasks.push(tokio::spawn(change_minds(arena.clone(), chance, storm)));
        }
        Self { calm, stop, tasks }
    }

    /// Waits after the last fault until the ring is as specified. Fails if that takes too long.
    pub(crate) async fn finish(self, arena: &Arena) -> Result<(), Broken> {
        self.calm.store(true, Ordering::Relaxed);
        let began = tokio::time::Instant::now();
        let mut settled = Ok(());
        while !self.tasks.is_empty() {
            settled = is_settled(arena);
            if settled.is_ok() || began.elapsed() > SETTLED_WITHIN {
                break;
            }
            arena.invariants.check()?;
            sleep(Duration::from_millis(300)).await;
        }
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("it does not panic");
        }
        settled.map_err(|what| Broken::new("L3 moves end", what))
    }
}

/// Changes the spec from time to time until the storm ends.
async fn change_minds(arena: Arc<Arena>, chance: Chance, storm: u64) {
    sleep(Duration::from_millis(chance.within(300..2_500))).await;
    let mut first = storm == 0;
    while arena.is_stormy() {
        let wish = {
            let mut wishes = arena.wishes.lock();
            if std::mem::take(&mut first) {
                Some(wishes.begin(&chance))
            } else {
                wishes.change(&chance, &arena.api.recorded())
            }
        };
        if let Some(wish) = wish {
            arena.cluster.trace().note(format_args!("== {wish}"));
        }
        let longest = [3_000, 12_000, 30_000][chance.index(3)];
        let until =
            tokio::time::Instant::now() + Duration::from_millis(chance.within(500..longest));
        while arena.is_stormy() && tokio::time::Instant::now() < until {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns whether the ring is as specified and all nodes know it; otherwise, what is missing.
fn is_settled(arena: &Arena) -> Result<(), String> {
    let ring = arena.api.recorded();
    if let Some(it) = ring.moves().first() {
        let members = arena.cluster.members();
        let obstacles: Vec<_> = members.iter().flat_map(|node| node.obstacles()).collect();
        return Err(format!("{} {} is not over; {obstacles:?}", it.id, it.stage));
    }
    let wishes = arena.wishes.lock();
    let nodes = wishes.members();
    let none = BTreeSet::new();
    let desired = RingDesired {
        nodes: &nodes,
        replication_factor: wishes.factor(),
        gone: wishes.destroyed(),
        away: &none,
    };
    match next_batch(&ring, &desired, LIMITS) {
        Ok(batch) if batch == Batch::default() => {}
        other => return Err(format!("left to do: {other:?}")),
    }
    for node in arena.cluster.nodes() {
        let held = node.held_placement().map(|held| held.epoch());
        let is_member = ring.index_of(node.id()).is_some();
        if is_member && held != Some(ring.epoch()) {
            return Err(format!(
                "{} holds {held:?} of {}",
                node.name(),
                ring.epoch()
            ));
        }
        // Only members get placements, so people must remove such a node.
        if !is_member && arena.api.may_keep_copies(node.id()) {
            continue;
        }
        let own = ring.index_of(node.id());
        let surplus = node
            .vnodes()
            .into_iter()
            .find(|vnode| !own.is_some_and(|own| ring.is_owner(vnode.partition, own)));
        if let Some(vnode) = surplus {
            return Err(format!("{} keeps {}", node.name(), vnode.partition));
        }
        if node.released() > 0 {
            return Err(format!("{} has copies that it does not hold", node.name()));
        }
    }
    Ok(())
}

impl Operator {
    async fn run(self) {
        while !self.stop.load(Ordering::Relaxed) {
            let longest = if self.is_calm() { 400 } else { 1_500 };
            sleep(Duration::from_millis(self.chance.within(100..longest))).await;
            if self.round().await.is_none() && !self.is_calm() {
                // Time until another operator is elected, or this one restarts.
                sleep(Duration::from_millis(self.chance.within(0..4_000))).await;
            }
        }
    }

    fn is_calm(&self) -> bool {
        self.calm.load(Ordering::Relaxed)
    }

    fn note(&self, what: &str) {
        let trace = self.arena.cluster.trace();
        trace.note(format_args!("== operator {} {what}", self.number));
    }

    /// Decides whether the operator continues; `None` if it ends here.
    fn goes_on(&self) -> Option<()> {
        let ends = !self.is_calm() && self.chance.hits(ENDS_PER_MILLE);
        if ends {
            self.note("ends");
        }
        (!ends).then_some(())
    }

    /// Sometimes waits, so that another operator may be faster.
    async fn dawdle(&self) {
        if !self.is_calm() && self.chance.hits(200) {
            sleep(Duration::from_millis(self.chance.within(1..3_000))).await;
        }
    }

    /// Makes one round: observes the cluster and takes the step that follows. `None` if the operator ended during it.
    async fn round(&self) -> Option<()> {
        let api = &self.arena.api;
        let epoch_of =
            |held: &Option<Arc<Placement>>| held.as_ref().map_or_default(|held| held.epoch());
        if api.restore(epoch_of(&self.newest_in_reach())) {
            self.dawdle().await;
        }
        let newest = self.newest_in_reach();
        let Some((ring, read)) = api.read(epoch_of(&newest)) else {
            return Some(());
        };
        if let Some(held) = newest.filter(|held| held.epoch() > ring.epoch()) {
            // The record is outdated; any decision based on it would be wrong.
            self.note(&format!("finds epoch {} on a node", held.epoch()));
            // If this write fails, the next round finds the same placement again.
            let _ = api.write(read, Placement::clone(&held));
            return Some(());
        }
        let (mut seen, desired) = (self.look(&ring), self.desired(&ring));
        self.dawdle().await;
        let mut has_recorded = false;
        loop {
            self.goes_on()?;
            match self.decide(&seen, &desired) {
                Step::HandOver(nodes) => {
                    self.hand_over(&nodes, &seen).await?;
                    seen.offered.extend(nodes);
                }
                // The next step needs fresh answers from the nodes.
                Step::Record(next) if !has_recorded => {
                    let epoch = next.epoch();
                    if let Err(refused) = api.write(read, Placement::clone(&next)) {
                        self.note(&format!("does not record epoch {epoch}: {refused:?}"));
                        return Some(());
                    }
                    self.note(&format!("records epoch {epoch}: {}", in_words(&next)));
                    seen.ring = Some(*next);
                    seen.offered.clear();
                    has_recorded = true;
                }
                _ => return Some(()),
            }
        }
    }

    /// Returns whether the operator can reach a node.
    fn answers(&self, node: &SimNode) -> bool {
        node.is_up() && !self.arena.api.is_cut_off(node.id())
    }

    fn newest_in_reach(&self) -> Option<Arc<Placement>> {
        let nodes = self.arena.cluster.nodes().iter();
        let held = nodes
            .filter(|node| self.answers(node))
            .filter_map(|node| node.held_placement());
        held.max_by_key(|held| held.epoch())
    }

    /// Sends the recorded placement to these members.
    async fn hand_over(&self, names: &[String], seen: &Observed) -> Option<()> {
        let Some(ring) = &seen.ring else {
            return Some(());
        };
        for member in ring.nodes() {
            let node = self.arena.cluster.node(member.id);
            if !names.contains(&member.name) || !self.answers(node) {
                continue;
            }
            self.goes_on()?;
            // A node that does not answer in time gets it in the next round.
            let _ = timeout(INSTALLING, node.install(ring.clone())).await;
            learn_vnodes(&self.arena, node);
        }
        Some(())
    }

    /// Returns the current spec.
    fn desired(&self, ring: &Placement) -> Desired {
        let wishes = self.arena.wishes.lock();
        let seat = |node: Node| {
            let seat = Seat {
                capacity: node.capacity.get(),
                addresses: node.addresses,
            };
            (node.name, seat)
        };
        Desired {
            nodes: wishes.members().into_iter().map(seat).collect(),
            partitions: ring.partitions().get(),
            replication_factor: wishes.factor().get(),
            rules: self.rules,
            limits: LIMITS,
            bytes_per_second: 1,
            replace_after: PATIENCE,
            begins_by_itself: true,
        }
    }

    /// Asks all current and specified members for their state.
    fn look(&self, ring: &Placement) -> Observed {
        let wishes = self.arena.wishes.lock().clone();
        let (wanted, issued) = (wishes.members(), self.arena.cluster.layout().current());
        let now = Timestamp::UNIX_EPOCH + LOOKED_ON + self.arena.began.elapsed();
        let mut nodes = BTreeMap::new();
        for member in wanted.iter().chain(issued.nodes()) {
            nodes
                .entry(member.name.clone())
                .or_insert_with(|| self.ask(member, ring, now));
        }
        Observed {
            ring: Some(ring.clone()),
            founded_before: true,
            nodes,
            now,
            destroyed: wishes.destroyed().clone(),
            called_off: wishes.cancelled().clone(),
            ..Observed::default()
        }
    }

    /// Asks one node for its state, which may be outdated by the time of the decision.
    fn ask(&self, member: &Node, ring: &Placement, now: Timestamp) -> ObservedNode {
        let node = self.arena.cluster.node(member.id);
        learn_vnodes(&self.arena, node);
        let told = node.moves_report().filter(|_| self.answers(node));
        let silent = self.arena.api.note_answer(member.id, told.is_some());
        let report = || NodeReport {
            id: member.id,
            holds: node.held_placement().as_deref().map(HeldPlacement::from),
            vnodes: u32::try_from(node.vnodes().len()).expect("a ring has few partitions"),
            data_bytes: 0,
            sees: node.sees(),
            hints: node.hints_pending(),
            mending: 0,
        };
        let progress = |report: MoveReport| MoveProgress {
            report,
            expected_bytes: 0,
            problem: String::new(),
        };
        let has_no_barrier = self.mistake == Some(Mistake::NoBarrier);
        ObservedNode {
            zone: Some(member.zone.0.clone()),
            recorded: Some(member.id),
            report: told.is_some().then(report),
            moves: told.map(|told| MovesReport {
                acknowledged: if has_no_barrier {
                    ring.epoch()
                } else {
                    told.acknowledged
                },
                moves: told.moves.into_iter().map(progress).collect(),
            }),
            missing_since: self.may_give_up().then(|| now - silent),
            drain: member.state == NodeState::Draining,
            ..ObservedNode::default()
        }
    }

    /// Returns whether nodes may be given up. That counts as losing a disk, so it is allowed only in runs in which
    /// disks get lost, and while no other node lacks data.
    fn may_give_up(&self) -> bool {
        self.gives_up && !self.arena.one_is_lost.load(Ordering::Relaxed)
    }

    /// Returns the step that the real operator would take.
    fn decide(&self, seen: &Observed, desired: &Desired) -> Step {
        if let Some(ring) = &seen.ring {
            let given_up = losses(ring, seen, desired).given_up;
            for node in given_up.difference(&seen.destroyed) {
                self.arena.invariants.given_up(*node);
            }
        }
        let plan = next(seen, desired);
        match plan.moving.and_then(|moving| moving.problem) {
            // The nodes needed for all copies may be unavailable at the moment.
            None | Some(RoundError::Plan(PlanError::TooFewNodes { .. })) => plan.step,
            Some(defect) => panic!("{defect}"),
        }
    }
}

/// Describes the moves of a placement.
fn in_words(placement: &Placement) -> String {
    let moves = placement.moves().iter().map(|it| {
        let name = |node: Option<annulus_ring::NodeIndex>| {
            node.map_or("-", |node| &placement.node(node).name)
        };
        let lost = if it.lost { " lost" } else { "" };
        format!(
            "{} {} {}>{}{lost}",
            it.id,
            it.stage,
            name(it.remove),
            name(it.add)
        )
    });
    let moves: Vec<_> = moves.collect();
    moves.join(", ")
}
