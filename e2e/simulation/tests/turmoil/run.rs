//! Runs one simulation from its plan to the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus_node::simulation::{Chance, Layout, Observer, SimDisk, Timeline, Trace, id_of, make};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::broken::Broken;
use crate::invariants::Invariants;
use crate::judgement;
use crate::turmoil::clients::{Arena, Client};
use crate::turmoil::convergence;
use crate::turmoil::faults::Faults;
use crate::turmoil::machine::Machine;
use crate::turmoil::operator::Operator;
use crate::turmoil::panics::{count_panics, no_panics};
use crate::turmoil::plan::{Fault, Plan, REPLICAS};
use crate::turmoil::still_clock::Still;
use crate::turmoil::world::World;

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
    pub(crate) simulated: Duration,
    /// Last lines of the trace, for people.
    pub(crate) trace: Vec<String>,
}

/// Number of lines that are printed of a trace.
const TRACE_LINES: usize = 2_000;

/// Time after the last fault within which all clients must end; longer means that they hang.
const LONGEST_HEALING: Duration = Duration::from_secs(240);

/// Time that passes in one step.
const TICK: Duration = Duration::from_millis(1);

/// Runs a plan on this thread.
pub(crate) fn run(plan: &Plan) -> Report {
    let _mistake = make(plan.mistake);
    let _still = Still::begin();
    count_panics();
    let timeline = Timeline::driven();
    let trace = Arc::new(Trace::new(timeline.clone()));
    let invariants = Arc::new(Invariants::default());
    let observer: Arc<dyn Observer> = invariants.clone();
    trace.keep_lines();
    let disks = (1..=plan.nodes).map(|number| {
        let chance = Chance::new(plan.seed, &format!("disk {number}"));
        let disk = SimDisk::new(id_of(number), chance, observer.clone());
        disk.write_into(trace.clone(), &format!("n{number}"));
        disk
    });
    let arena = Arc::new(Arena {
        layout: Layout::new(disks.collect(), REPLICAS),
        trace: trace.clone(),
        timeline: timeline.clone(),
        invariants,
        recording: Mutex::default(),
        acknowledged: Mutex::default(),
        keys: plan.keys,
        ends: plan.lasts,
        is_healed: AtomicBool::new(false),
    });
    arena.invariants.look_at(Some(&arena.layout));
    let broken = go_through(plan, &arena).err();
    arena.invariants.look_at(None);
    let key = broken.as_ref().and_then(|broken| broken.key.clone());
    let wanted = |line: &str| {
        let is_rare = ["==", "starts", "stops", "exits", "killed", "epoch"];
        is_rare.iter().any(|word| line.contains(word))
            || key.as_ref().is_none_or(|key| line.contains(key))
    };
    let recording = arena.recording.lock();
    Report {
        hash: trace.hash(),
        events: trace.events(),
        operations: recording.operations(),
        acknowledged: recording.acknowledged(),
        simulated: timeline.elapsed(),
        trace: trace.last(TRACE_LINES, wanted),
        broken,
    }
}

fn go_through(plan: &Plan, arena: &Arc<Arena>) -> Result<(), Broken> {
    let machines = (1..=plan.nodes).zip(arena.layout.disks());
    let machines = machines.map(|(number, disk)| {
        let (disk, trace) = (disk.clone(), arena.trace.clone());
        Machine::new(
            number,
            (plan.seed, String::new()),
            disk,
            &arena.timeline,
            trace,
        )
    });
    let (timeline, trace) = (arena.timeline.clone(), arena.trace.clone());
    let mut world = World::new((plan.seed, TICK), machines.collect(), timeline, trace);
    let epoch = Arc::new(AtomicU64::new(1));
    let operator = Arc::new(Operator {
        layout: arena.layout.clone(),
        invariants: arena.invariants.clone(),
        trace: arena.trace.clone(),
        epoch: epoch.clone(),
    });
    world.add_operator(move || operator.clone().look_after());
    let converged = Arc::new(Mutex::new(Ok(())));
    world.add_clients(be_clients(plan.clone(), arena.clone(), converged.clone()));

    let mut faults = Faults::new(plan, epoch);
    while world.now() < plan.lasts && arena.invariants.check().is_ok() {
        world.step()?;
        if faults.look(&mut world) == Some(Fault::KillAll) {
            let acknowledged = arena.acknowledged.lock();
            let checked = acknowledged.check(&arena.layout, &arena.invariants);
            arena.invariants.report(checked);
        }
    }
    arena.invariants.check()?;
    faults.heal(&mut world)?;
    arena.is_healed.store(true, Ordering::Relaxed);
    let latest = world.now() + LONGEST_HEALING;
    while !world.step()? {
        if world.now() > latest {
            return Err(Broken::new("L1 the cluster heals", "clients hang"));
        }
    }
    converged.lock().clone()?;
    arena.invariants.check()?;
    no_panics()?;
    let records = std::mem::take(&mut arena.recording.lock().records);
    judgement::judge(records, true, true)?;
    Ok(())
}

/// Runs all clients. When the faults are over, waits until the copies are equal.
async fn be_clients(plan: Plan, arena: Arc<Arena>, converged: Arc<Mutex<Result<(), Broken>>>) {
    let clients: Vec<_> = (0..plan.clients)
        .map(|number| tokio::spawn(Client::new(number, &plan, arena.clone()).run()))
        .collect();
    for client in clients {
        if let Err(panicked) = client.await {
            std::panic::resume_unwind(panicked.into_panic());
        }
    }
    while !arena.is_healed.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(10)).await;
    }
    let result = convergence::drive(&arena).await;
    *converged.lock() = result;
}
