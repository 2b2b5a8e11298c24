//! Parameters of a simulation, drawn from its seed.

use std::time::Duration;

use annulus_node::simulation::{Chance, Mistake};

/// Parameters of a simulation.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) nodes: u16,
    pub(crate) clients: u64,
    pub(crate) keys: usize,
    /// Duration of clients' requests and faults.
    pub(crate) lasts: Duration,
    /// Shortest and longest pause between faults, in milliseconds.
    pub(crate) calm_ms: (u64, u64),
    pub(crate) faults: Vec<Fault>,
    pub(crate) mistake: Option<Mistake>,
}

/// Number of owners of each key.
pub(crate) const REPLICAS: u16 = 3;

/// Kind of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process is killed: its connections are closed by the system.
    Kill,
    /// The machine loses power: other machines get no message about it.
    PowerCut,
    /// All processes are killed at once.
    KillAll,
    /// The process is asked to stop, and does so in order.
    Stop,
    /// Messages between two groups of machines get lost, in both directions.
    Split,
    /// Messages between two groups of machines get lost in one direction.
    OneWay,
    /// Messages between two groups of machines are delayed until the links are repaired.
    Hold,
    /// Messages to and from a node are slow.
    Slow,
    /// Segments to and from a node get lost, which breaks its connections.
    Lossy,
    /// All links are repaired.
    Mend,
    /// Some of a node's connections are reset.
    Reset,
    /// The machine is paused.
    Stall,
    /// A wall clock is wrong by a fraction of a second.
    Skew,
    /// A wall clock is wrong by seconds.
    Jump,
    SlowSyncs,
    FailSyncs,
    FullDisk,
    NewEpoch,
}

/// Kinds of faults to draw from. A kind that occurs several times is drawn more often.
const ALL: [Fault; 25] = [
    Fault::Kill,
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::KillAll,
    Fault::Stop,
    Fault::Split,
    Fault::Split,
    Fault::OneWay,
    Fault::OneWay,
    Fault::Hold,
    Fault::Hold,
    Fault::Slow,
    Fault::Lossy,
    Fault::Mend,
    Fault::Mend,
    Fault::Mend,
    Fault::Reset,
    Fault::Stall,
    Fault::Skew,
    Fault::Jump,
    Fault::SlowSyncs,
    Fault::FailSyncs,
    Fault::FullDisk,
    Fault::NewEpoch,
];

impl Plan {
    /// Returns a seed's plan for several clusters: a longer one, without the faults that a cluster of one node or a
    /// placement that stays can't have.
    pub(crate) fn of_clusters(seed: u64) -> Self {
        let mut plan = Self::of(seed);
        plan.faults
            .retain(|fault| !matches!(fault, Fault::Jump | Fault::NewEpoch));
        plan.faults.extend([Fault::Kill, Fault::Mend]);
        plan.calm_ms = (500, plan.calm_ms.1 * 3);
        plan.lasts *= 4;
        plan
    }

    /// Returns the plan of a seed. Every run has only some kinds of faults.
    pub(crate) fn of(seed: u64) -> Self {
        let chance = Chance::new(seed, "plan");
        let share = [1000, 600, 300][chance.index(3)];
        let mut faults: Vec<Fault> = ALL.into_iter().filter(|_| chance.hits(share)).collect();
        if faults.is_empty() {
            faults.push(Fault::Kill);
        }
        let longest = [600, 1_500, 3_000][chance.index(3)];
        Self {
            seed,
            nodes: [3, 3, 4, 5][chance.index(4)],
            clients: chance.within(2..6),
            keys: [1, 2, 4][chance.index(3)],
            lasts: Duration::from_secs(chance.within(8..20)),
            calm_ms: (100, longest),
            faults,
            mistake: None,
        }
    }

    /// Adds a deliberate mistake.
    pub(crate) fn with(self, mistake: Mistake) -> Self {
        Self {
            mistake: Some(mistake),
            ..self
        }
    }
}
