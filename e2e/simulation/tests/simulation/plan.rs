//! Parameters of a simulation, drawn from its seed.

use std::time::Duration;

use annulus_node::config::HintLimits;
use annulus_node::simulation::{Chance, Mistake};
use annulus_ring::Rules;

/// Parameters of a simulation.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// Number of members at the beginning.
    pub(crate) nodes: u16,
    /// Number of other nodes that may become members.
    pub(crate) spares: u16,
    /// Number of concurrent operator processes; 0: nothing moves.
    pub(crate) operators: u64,
    /// Whether clients always use at least quorums.
    pub(crate) quorums_only: bool,
    /// Replication factors: the ring begins with the first, and people change it to each of the others in turn.
    pub(crate) factors: &'static [u8],
    pub(crate) clients: u64,
    /// Number of clients that change typed values.
    pub(crate) updaters: u64,
    /// Number of clients of `strong` keys, on whose value the owners agree.
    pub(crate) contenders: u64,
    pub(crate) keys: usize,
    /// Longest pause of a client between requests, in milliseconds.
    pub(crate) think_ms: u64,
    /// Duration of the run.
    pub(crate) lasts: Duration,
    /// Duration of each phase of faults (storm). After it, all faults are healed and the copies compared, and the next
    /// storm begins.
    pub(crate) storm: Duration,
    /// Shortest and longest pause between faults, in milliseconds.
    pub(crate) calm_ms: (u64, u64),
    /// Interval at which anti-entropy compares two owners' copies; `None`: there is no anti-entropy.
    pub(crate) compared_every: Option<Duration>,
    pub(crate) faults: Vec<Fault>,
    /// Numbers of the faults that are carried out; `None`: all.
    pub(crate) only: Option<Vec<u64>>,
    /// Limits of hints.
    pub(crate) hints: HintLimits,
    pub(crate) mistake: Option<Mistake>,
    /// Whether recovery drops the end of the log: a deliberate mistake of the simulated disk.
    pub(crate) forgets_tail: bool,
}

/// Kind of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Crash,
    CrashAll,
    Stop,
    Split,
    OneWay,
    SlowWay,
    LossyWay,
    NarrowWay,
    OpenWays,
    Reset,
    Stall,
    HangDisk,
    Skew,
    Jump,
    Drift,
    Leap,
    Rate,
    SlowSyncs,
    FailSyncs,
    FullDisk,
    Damage,
    BadSector,
    Wipe,
    Destroy,
    Forget,
    OldDisk,
    Twin,
    NewEpoch,
    OldEpoch,
    CutOperator,
    ApiAway,
    Restore,
}

impl Fault {
    /// Returns whether a node loses data by this fault.
    fn loses_data(self) -> bool {
        matches!(
            self,
            Self::Damage
                | Self::BadSector
                | Self::Wipe
                | Self::Destroy
                | Self::Forget
                | Self::OldDisk
                | Self::Twin
        )
    }

    /// Returns whether this fault sets a wall clock wrong by more than nodes tolerate.
    fn spoils_a_clock(self) -> bool {
        matches!(self, Self::Jump | Self::Drift | Self::Leap)
    }
}

/// Kinds of faults to draw from. A kind that occurs several times is drawn more often.
const ALL: [Fault; 34] = [
    Fault::Crash,
    Fault::Crash,
    Fault::Crash,
    Fault::CrashAll,
    Fault::Stop,
    Fault::Split,
    Fault::Split,
    Fault::OneWay,
    Fault::OneWay,
    Fault::SlowWay,
    Fault::SlowWay,
    Fault::LossyWay,
    Fault::LossyWay,
    Fault::OpenWays,
    Fault::OpenWays,
    Fault::OpenWays,
    Fault::Reset,
    Fault::Reset,
    Fault::Stall,
    Fault::Skew,
    Fault::Jump,
    Fault::Drift,
    Fault::SlowSyncs,
    Fault::SlowSyncs,
    Fault::FailSyncs,
    Fault::FullDisk,
    Fault::Damage,
    Fault::Wipe,
    Fault::Destroy,
    Fault::Forget,
    Fault::NewEpoch,
    Fault::CutOperator,
    Fault::ApiAway,
    Fault::Restore,
];

/// Additional kinds of faults that only some seeds have: name of the random stream, probability in 1000, kind, and how
/// many times it is added to those of [`ALL`]. Each has its own stream, so that everything else that a seed draws stays
/// the same.
const OF_SOME: [(&str, u64, Fault, usize); 5] = [
    ("bad sectors", 300, Fault::BadSector, 1),
    ("narrow ways", 300, Fault::NarrowWay, 2),
    ("old epochs", 300, Fault::OldEpoch, 2),
    ("rates", 300, Fault::Rate, 1),
    ("twins", 150, Fault::Twin, 1),
];

/// Replication factors of most runs.
pub(crate) const USUAL_FACTORS: &[u8] = &[3, 2];

/// Replication factors to draw from for [`Plan::reshaped`].
const OTHER_FACTORS: [&[u8]; 10] = [
    &[1],
    &[1, 2],
    &[1, 3, 2],
    &[2],
    &[2, 4],
    &[3, 5],
    &[4],
    &[5],
    &[5, 3, 4],
    &[5, 1],
];

/// Default duration of clients and faults, in simulated minutes.
pub(crate) const MINUTES: u64 = 10;

impl Plan {
    /// Returns the plan of a seed. Every run has only some kinds of faults: if all were always active, bugs that need a
    /// quiet moment would not show.
    pub(crate) fn of(seed: u64) -> Self {
        let chance = Chance::new(seed, "plan");
        let moving = Chance::new(seed, "moves");
        let share = [1000, 600, 300][chance.index(3)];
        let mut faults: Vec<Fault> = ALL.into_iter().filter(|_| chance.hits(share)).collect();
        if faults.is_empty() {
            faults.push(Fault::Crash);
        }
        if Chance::new(seed, "leaps").hits(500) {
            faults.extend([Fault::Leap; 2]);
        }
        let disks = Chance::new(seed, "old and hanging disks");
        if disks.hits(300) {
            faults.extend([Fault::OldDisk; 2]);
        }
        if disks.hits(300) {
            faults.push(Fault::HangDisk);
        }
        for (stream, per_mille, fault, times) in OF_SOME {
            if Chance::new(seed, stream).hits(per_mille) {
                faults.extend(std::iter::repeat_n(fault, times));
            }
        }
        let longest = [600, 2_000, 6_000][chance.index(3)];
        Self {
            seed,
            nodes: [3, 3, 4, 5, 5][chance.index(5)],
            spares: [1, 2, 2, 3][moving.index(4)],
            operators: [1, 1, 2][moving.index(3)],
            quorums_only: moving.hits(500),
            factors: USUAL_FACTORS,
            clients: chance.within(2..9),
            updaters: 2,
            contenders: 0,
            keys: [1, 2, 4, 8, 24][chance.index(5)],
            think_ms: [30, 100, 300][chance.index(3)],
            lasts: Duration::from_secs(60 * MINUTES),
            storm: Duration::from_secs([15, 40, 120][chance.index(3)]),
            calm_ms: (100, longest),
            compared_every: Some(Duration::from_secs(10)),
            faults,
            only: None,
            hints: hint_limits(seed),
            mistake: None,
            forgets_tail: false,
        }
    }

    /// Adds all kinds of faults that only some seeds have.
    pub(crate) fn with_rare_faults(mut self) -> Self {
        let others = [(Fault::Leap, 2), (Fault::OldDisk, 2), (Fault::HangDisk, 1)];
        let of_some = OF_SOME.map(|(_, _, fault, times)| (fault, times));
        for (fault, times) in others.into_iter().chain(of_some) {
            if !self.faults.contains(&fault) {
                self.faults.extend(std::iter::repeat_n(fault, times));
            }
        }
        self
    }

    /// Gives the ring other replication factors than the usual ones, and enough nodes for them. A ring that may have a
    /// single copy loses no disks, and has no wrong clock: a single member has none to compare its own with.
    pub(crate) fn reshaped(mut self) -> Self {
        let chance = Chance::new(self.seed, "shape");
        self.factors = OTHER_FACTORS[chance.index(OTHER_FACTORS.len())];
        let more = [0, 0, 1, 2][chance.index(4)];
        self.nodes = match self.factors {
            [only] => u16::from(*only) + more,
            _ => u16::from(self.most_copies()) + more / 2,
        };
        if self.fewest_copies() == 1 {
            self.faults
                .retain(|fault| !fault.loses_data() && !fault.spoils_a_clock());
            self.faults.push(Fault::Crash);
        }
        self
    }

    /// Returns the smallest replication factor that the ring may have.
    fn fewest_copies(&self) -> u8 {
        *self.factors.iter().min().expect("there is the first")
    }

    /// Returns the largest replication factor that the ring may have.
    pub(crate) fn most_copies(&self) -> u8 {
        *self.factors.iter().max().expect("there is the first")
    }

    /// Returns whether nodes may lose data, so that a write on a single disk may be lost.
    pub(crate) fn loses_disks(&self) -> bool {
        self.faults.iter().any(|fault| fault.loses_data())
    }

    /// Returns whether wall clocks are wrong by more than nodes tolerate.
    pub(crate) fn spoils_clocks(&self) -> bool {
        self.faults.iter().any(|fault| fault.spoils_a_clock())
    }

    /// Returns the smallest quorums with which clients may read and write. Clients may ask for a single copy unless
    /// `quorums_only` is set.
    pub(crate) fn rules(&self) -> Rules {
        let majority = self.fewest_copies() / 2 + 1;
        let least = if self.quorums_only { majority } else { 1 };
        Rules {
            read_min: least,
            write_min: match self.mistake {
                // This deliberate mistake assumes that every write is on all copies.
                Some(Mistake::ReplacedFromOne) => self.most_copies(),
                _ => least,
            },
        }
    }

    /// Returns a plan with three nodes and no faults, for tests that cause their own.
    pub(crate) fn three_at_rest(mistake: Option<Mistake>) -> Self {
        Self {
            nodes: 3,
            faults: Vec::new(),
            mistake,
            ..Self::of(1).still()
        }
    }

    /// Returns the plan without changes of membership.
    pub(crate) fn still(self) -> Self {
        Self {
            spares: 0,
            operators: 0,
            quorums_only: false,
            ..self
        }
    }

    /// Returns whether processes may end with unsynced data, so that a write which did not wait for the disk may be
    /// lost.
    pub(crate) fn kills(&self) -> bool {
        let kills = |fault: &Fault| {
            let kill = [Fault::Crash, Fault::CrashAll, Fault::Stop, Fault::FailSyncs];
            kill.contains(fault)
        };
        self.loses_disks() || self.faults.iter().any(kills)
    }

    /// Returns the plan of a seed with a single short storm and busy clients.
    pub(crate) fn short(seed: u64) -> Self {
        let lasts = Duration::from_secs(Chance::new(seed, "how long").within(15..60));
        Self {
            lasts,
            storm: lasts,
            think_ms: 30,
            ..Self::of(seed)
        }
    }

    /// Adds clients of `strong` keys, on whose value the owners agree.
    pub(crate) fn contended(self) -> Self {
        let contenders = Chance::new(self.seed, "contenders").within(2..9);
        Self { contenders, ..self }
    }

    /// Adds a deliberate mistake.
    pub(crate) fn with(self, mistake: Mistake) -> Self {
        Self {
            mistake: Some(mistake),
            ..self
        }
    }
}

/// Returns the default limits of hints, with a time to live shorter than the age at which simulated nodes remove
/// tombstones.
pub(crate) fn usual_hints() -> HintLimits {
    HintLimits {
        ttl: Duration::from_secs(6),
        ..HintLimits::default()
    }
}

/// Returns random limits of hints; some are reached within a minute, others never.
fn hint_limits(seed: u64) -> HintLimits {
    let chance = Chance::new(seed, "hints");
    let usual = usual_hints();
    let milliseconds = Duration::from_millis;
    HintLimits {
        window: [milliseconds(3_000), usual.window, usual.window][chance.index(3)],
        ttl: [milliseconds(1_500), milliseconds(3_000), usual.ttl][chance.index(3)],
        max_bytes: [600, usual.max_bytes, usual.max_bytes][chance.index(3)],
        max_sloppy_bytes: [400, usual.max_sloppy_bytes][chance.index(2)],
        max_waiting: [2, usual.max_waiting][chance.index(2)],
        replay_jitter: milliseconds([0, 300, 2_000][chance.index(3)]),
        probe_interval: milliseconds([1_000, 10_000][chance.index(2)]),
        receive_bytes_per_second: [20_000, usual.receive_bytes_per_second][chance.index(2)],
        ..usual
    }
}

/// Returns limits under which no hint is kept.
pub(crate) fn no_hints() -> HintLimits {
    HintLimits {
        max_bytes: 0,
        ..usual_hints()
    }
}
