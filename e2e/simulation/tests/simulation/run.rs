//! Runs one simulation from its plan to the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use annulus_checker::Coverage;
use annulus_node::simulation::{Observer, SimCluster, listen, make};
use annulus_proto::model::KeyspaceName;
use annulus_ring::Placement;
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::time::Instant;

use crate::broken::Broken;
use crate::invariants::{Invariants, tree_is_of_data};
use crate::judgement;
use crate::simulation::api_server::{ApiServer, Tally};
use crate::simulation::contenders::Contenders;
use crate::simulation::faults::{Faults, learn_vnodes};
use crate::simulation::operator::Operators;
use crate::simulation::plan::{Fault, Plan};
use crate::simulation::wishes::Wishes;
use crate::simulation::workload::{Arena, Client};
use crate::simulation::{calm, convergence, minted, typed};

/// Result of a simulation.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) broken: Option<Broken>,
    /// Hash of all events.
    pub(crate) hash: u64,
    pub(crate) events: u64,
    pub(crate) operations: u64,
    /// Number of operations that succeeded.
    pub(crate) acknowledged: u64,
    /// How much of the history could be checked; empty if a rule was broken.
    pub(crate) coverage: Coverage,
    /// Number of tombstones that nodes have removed.
    pub(crate) reaped: u64,
    /// Number of vnodes that were scrubbed.
    pub(crate) scrubbed: u64,
    /// Faults that were carried out, with their numbers.
    pub(crate) faults: Vec<(u64, Fault)>,
    pub(crate) simulated: Duration,
    /// Number of keys that anti-entropy transferred, and how many of these transfers were useless.
    pub(crate) repaired: (u64, u64),
    pub(crate) moves: Tally,
    /// Last lines of the trace, for people; only from [`run_traced`].
    pub(crate) trace: Vec<String>,
    /// Final content of each disk for the key of the violation; only from [`run_traced`].
    pub(crate) disks: Vec<String>,
}

impl Report {
    /// Returns how often each kind of fault occurred.
    pub(crate) fn fault_counts(&self) -> BTreeMap<Fault, u64> {
        let mut counts = BTreeMap::new();
        for (_, fault) in &self.faults {
            *counts.entry(*fault).or_default() += 1;
        }
        counts
    }
}

/// Number of lines that are printed of a failure's trace.
const TRACE_LINES: usize = 400;

/// Runs a plan on this thread.
pub(crate) fn run(plan: &Plan) -> Report {
    run_with(plan, None)
}

/// Runs a plan and keeps its trace as text. After a failure, the report has the last lines, and those about the key;
/// otherwise it has everything if `whole` is set.
pub(crate) fn run_traced(plan: &Plan, whole: bool) -> Report {
    run_with(plan, Some(whole))
}

fn run_with(plan: &Plan, traced: Option<bool>) -> Report {
    in_simulation(plan, async { simulate(plan, arena(plan), traced).await })
}

/// Runs a future on this thread, in the plan's simulated time.
pub(crate) fn in_simulation<T>(plan: &Plan, work: impl Future<Output = T>) -> T {
    let _mistake = make(plan.mistake);
    let _listening = listen();
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O needs nothing");
    runtime.block_on(work)
}

/// Creates a plan's nodes without starting them, with all observers.
pub(crate) fn arena(plan: &Plan) -> Arc<Arena> {
    let invariants = Arc::new(Invariants::default());
    let observer: Arc<dyn Observer> = invariants.clone();
    let began = Instant::now();
    let cluster = SimCluster::new(
        plan.seed,
        (plan.nodes, plan.spares),
        (plan.factors[0].into(), plan.contenders > 0),
        (plan.hints.clone(), plan.compared_every),
        &observer,
    );
    let cluster = Arc::new(cluster);
    invariants.watch(cluster.clone(), plan.hints.ttl, plan.loses_disks());
    invariants.look_at(Some(cluster.layout()));
    let api = ApiServer::new(cluster.clone(), invariants.clone(), plan.rules());
    let wishes = Wishes::of(plan.nodes, plan.spares, plan.factors);
    Arc::new(Arena {
        cluster,
        invariants,
        api,
        wishes: Mutex::new(wishes),
        recording: Mutex::default(),
        acknowledged: Mutex::default(),
        typed: Mutex::default(),
        keys: plan.keys,
        most_copies: plan.most_copies().into(),
        loses_disks: plan.loses_disks(),
        lacks_data: AtomicBool::new(false),
        one_is_lost: AtomicBool::new(false),
        began,
        ends: Mutex::new(began),
        think_ms: plan.think_ms,
        quorums_only: plan.quorums_only,
    })
}

async fn simulate(plan: &Plan, arena: Arc<Arena>, traced: Option<bool>) -> Report {
    if traced.is_some() {
        arena.cluster.trace().keep_lines();
    }
    let mut faults = Faults::new(plan, arena.clone());
    let judged = go_through(plan, &arena, &mut faults).await;
    let coverage = judged.as_ref().copied().unwrap_or_default();
    let broken = judged.err();
    arena.invariants.look_at(None);
    let (operations, acknowledged) = {
        let recording = arena.recording.lock();
        (recording.operations(), recording.acknowledged())
    };
    let trace = arena.cluster.trace();
    let (lines, disks) = match (traced, &broken) {
        (None, _) | (Some(false), None) => (Vec::new(), Vec::new()),
        (Some(true), _) => (trace.last(usize::MAX, |_| true), disks(&arena, None)),
        (Some(false), Some(broken)) => {
            let about = broken.key.as_deref();
            // Lines without a key, about faults and membership, concern every key.
            let wanted =
                |line: &str| about.is_none_or(|key| is_about(line, key) || !line.contains('/'));
            (trace.last(TRACE_LINES, wanted), disks(&arena, about))
        }
    };
    let report = Report {
        hash: trace.hash(),
        events: trace.events(),
        operations,
        acknowledged,
        coverage,
        reaped: arena.invariants.reaped(),
        scrubbed: scrubbed(&arena),
        faults: faults.made().to_vec(),
        simulated: arena.began.elapsed(),
        repaired: repaired(&arena),
        moves: arena.api.tally(),
        trace: lines,
        disks,
        broken,
    };
    end_processes(&arena);
    report
}

/// Ends all processes. One that runs and the network refer to each other, so neither would ever be freed.
fn end_processes(arena: &Arena) {
    for node in arena.cluster.nodes() {
        node.end_twin();
        node.crash();
    }
}

/// Returns whether the line mentions exactly this key, not one that begins with it.
fn is_about(line: &str, key: &str) -> bool {
    line.split([' ', ':']).any(|word| word == key)
}

/// Describes the content of each owner's disk, for one key or for all.
fn disks(arena: &Arena, about: Option<&str>) -> Vec<String> {
    let mut lines = Vec::new();
    let typed = arena.typed.lock().keys().into_iter();
    let typed = typed.map(|key| (KeyspaceName::types(), key));
    for (space, key) in arena.all_keys().into_iter().chain(typed) {
        let name = format!("{space}/{key}");
        if about.is_some_and(|about| about != name) {
            continue;
        }
        let (owners, stored) = arena.cluster.locate(&space, &key);
        let held = owners.iter().map(|owner| {
            let disk = owner.disk().describe(&stored);
            format!("{}'s disk: {name} = {disk}", owner.name())
        });
        lines.extend(held);
    }
    lines
}

fn repaired(arena: &Arena) -> (u64, u64) {
    let nodes = arena.cluster.nodes().iter();
    nodes.fold((0, 0), |(keys, needless), node| {
        let (more_keys, more_needless) = node.repaired();
        (keys + more_keys, needless + more_needless)
    })
}

fn scrubbed(arena: &Arena) -> u64 {
    let nodes = arena.cluster.nodes().iter();
    nodes.map(|node| node.scrubbed().0).sum()
}

/// Starts all nodes. Returns the plan's clients, not started yet.
pub(crate) async fn begin(plan: &Plan, arena: &Arc<Arena>) -> Vec<Client> {
    for node in arena.cluster.nodes() {
        if plan.forgets_tail {
            node.disk().forget_tail_at_crashes();
        }
        node.start().await.expect("an empty disk opens");
    }
    let first = arena.cluster.layout().current();
    for node in arena.cluster.members() {
        node.install(Placement::clone(&first)).await;
        learn_vnodes(arena, &node);
    }
    // The last client uses the cold keys.
    let client = |number| Client::new(number, plan.seed, arena.clone());
    (0..=plan.clients).map(client).collect()
}

async fn go_through(
    plan: &Plan,
    arena: &Arc<Arena>,
    faults: &mut Faults,
) -> Result<Coverage, Broken> {
    let mut clients = begin(plan, arena).await;
    let mut contenders = Contenders::new(plan.contenders, plan.seed, arena);
    let mut storms = 0;
    let ends = arena.began + plan.lasts;
    while Instant::now() < ends {
        *arena.ends.lock() = ends.min(Instant::now() + plan.storm);
        let contending = contenders.begin();
        clients = storm((plan, arena), faults, (clients, storms)).await?;
        storms += 1;
        let held = convergence::drive(arena, plan.compared_every).await?;
        for node in arena.cluster.nodes() {
            tree_is_of_data::check(node)?;
        }
        convergence::record(arena, held)?;
        calm::write_all(arena, storms).await?;
        typed::check(arena, plan.compared_every.is_some()).await?;
        contenders.end(contending).await?;
        arena.invariants.check()?;
    }
    let mut records = std::mem::take(&mut arena.recording.lock().records);
    minted::add_to(&mut records, arena.began);
    judgement::judge(records, plan.kills(), plan.spoils_clocks())
}

/// Runs clients, faults and moves until the storm is over. Then ends all faults, and waits for all moves.
async fn storm(
    (plan, arena): (&Plan, &Arc<Arena>),
    faults: &mut Faults,
    (clients, number): (Vec<Client>, u64),
) -> Result<Vec<Client>, Broken> {
    let operators = Operators::start(plan, arena, number);
    let last = clients.len() - 1;
    let running: Vec<_> = clients
        .into_iter()
        .enumerate()
        .map(|(at, client)| {
            if at == last {
                tokio::spawn(client.tend_cold_keys())
            } else {
                tokio::spawn(client.run())
            }
        })
        .collect();
    let changes = typed::change_all(arena.clone(), plan.updaters, (plan.seed, number));
    let changes = tokio::spawn(changes);
    faults.run().await;
    arena.invariants.check()?;
    faults.heal().await;
    let mut rested = Vec::with_capacity(running.len());
    for client in running {
        match client.await {
            Ok(client) => rested.push(client),
            Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
    if let Err(panicked) = changes.await {
        std::panic::resume_unwind(panicked.into_panic());
    }
    operators.finish(arena).await?;
    faults.look_after_the_damaged();
    Ok(rested)
}

/// A soak runs a thousand seeds in one process. The network and all disks refer to the invariants, which therefore last
/// as long as any of them.
#[test]
fn a_simulation_frees_its_cluster() {
    for seed in 1..=6 {
        let plan = Plan::short(seed).with_rare_faults();
        let invariants = in_simulation(&plan, async {
            let arena = arena(&plan);
            let invariants = Arc::downgrade(&arena.invariants);
            simulate(&plan, arena, None).await;
            invariants
        });
        assert_eq!(invariants.strong_count(), 0, "seed {seed}");
    }
}
