//! This node's position in its log, and what follows if another node knows a position that the disk lacks.

use parking_lot::RwLock;

use super::{Replica, Shared};
use crate::clock::Clock;
use crate::entropy::Randomness;
use crate::mistake::{self, Mistake};
use crate::replica::ReplicaError;
use crate::storage::log_history::LogHistory;
use crate::storage::{Batch, Engine, EngineError, LogPosition, Persistence};
use crate::watched::Watched;

/// The history of the log, and the evidence against it.
#[derive(Debug)]
pub(super) struct Positions {
    history: RwLock<LogHistory>,
    /// The latest position that another node knows and the history lacks.
    lacked: Watched<Option<LogPosition>>,
}

impl Positions {
    /// Adds this run to the history; on disk when this returns.
    pub(super) fn begin(
        engine: &dyn Engine,
        clock: &dyn Clock,
        randomness: &dyn Randomness,
    ) -> Result<Self, EngineError> {
        let mut history = LogHistory::load(engine)?;
        history.begin_run(0, clock.wall_ms(), randomness.u64());
        store(engine, &history)?;
        Ok(Self {
            history: RwLock::new(history),
            lacked: Watched::new(None),
        })
    }
}

fn store(engine: &dyn Engine, history: &LogHistory) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    history.put(&mut batch);
    engine.write(&batch, Persistence::Synced)
}

impl Shared {
    /// Begins the history anew, above all that is known against it, because the vnodes make up for any loss. May block.
    pub(super) fn restart_history(&self) -> Result<(), EngineError> {
        let Positions { history, lacked } = &self.positions;
        let mut next = history.read().clone();
        let above = lacked.get().map_or(0, |position| position.run);
        next.begin_run(above, self.clock.wall_ms(), self.randomness.u64());
        next.forget_earlier_runs();
        store(self.engine.as_ref(), &next)?;
        let mut history = history.write();
        *history = next;
        lacked.change(|lacked| lacked.filter(|position| !history.contains(*position)));
        self.vnodes.set_older(false);
        Ok(())
    }
}

impl Replica {
    /// Returns the position up to which the log is on disk. `None`: the disk lacks a position that another node knows,
    /// and that node must keep its evidence until [`Self::make_up_for_loss`] has ended.
    pub fn log_position(&self) -> Option<LogPosition> {
        let Positions { history, lacked } = &self.shared.positions;
        let run = history.read().run();
        let written = self.shared.engine.durable();
        let is_whole = lacked.get().is_none();
        is_whole.then_some(LogPosition { run, written })
    }

    /// Whether nothing that earlier runs have written can be missing unnoticed: the database is new, or its vnodes were
    /// put in doubt in this run.
    pub fn begins_anew(&self) -> bool {
        self.shared.positions.history.read().begins_anew()
    }

    /// Checks the disk against a position that another node knows of it. If it lacks that, no vnode answers from now on.
    pub fn check_log(&self, known: LogPosition) {
        let Positions { history, lacked } = &self.shared.positions;
        let history = history.read();
        if history.contains(known) || !history.is_possible(known.run, self.shared.clock.wall_ms()) {
            return;
        }
        if !history.begins_anew() && !mistake::is_made(Mistake::OlderDiskServes) {
            self.shared.vnodes.set_older(true);
        }
        lacked.raise(Some(known));
    }

    /// Notes that another node has heard a run that this disk lacks, and knows no position of it.
    pub fn lacks_a_run(&self) {
        let Positions { history, lacked } = &self.shared.positions;
        let history = history.read();
        if !history.begins_anew() && !mistake::is_made(Mistake::OlderDiskServes) {
            self.shared.vnodes.set_older(true);
            lacked.raise(Some(LogPosition::default()));
        }
    }

    /// Waits until the disk turns out to lack a position.
    pub async fn finds_loss(&self) {
        let lacked = &self.shared.positions.lacked;
        lacked.wait_for(|lacked| lacked.is_some()).await;
    }

    /// Whether the disk is known to be an older copy, and its vnodes are not in doubt yet.
    pub fn is_older(&self) -> bool {
        self.shared.vnodes.is_older()
    }

    /// Puts all vnodes in doubt if the disk is an older copy. Afterwards the log has a position again.
    pub async fn make_up_for_loss(&self) -> Result<(), ReplicaError> {
        if self.is_older() {
            return self.doubt_disk().await;
        }
        let shared = self.shared.clone();
        let restarted = self.on_disk_patiently(move || shared.restart_history());
        Ok(restarted.await??)
    }

    /// Counts that the disk has answered requests before it turned out to be an older copy.
    pub fn count_older_disk_served(&self) {
        self.shared.metrics.older_disks_served.inc();
    }
}
