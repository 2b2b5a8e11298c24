//! Runs the replica's blocking work: on its own threads, or, in a simulation, in tasks of the simulation's runtime at
//! the speed of a simulated disk.
//!
//! Not here: the work itself (`committer`).

#[cfg(feature = "simulation")]
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
#[cfg(feature = "simulation")]
use tokio_util::task::TaskTracker;

use super::committer::Committer;
#[cfg(feature = "simulation")]
use crate::storage::Persistence;
use crate::storage::io_pool::{IoPool, IoPoolOptions};
#[cfg(feature = "simulation")]
use crate::storage::pace::Pace;

/// The threads or tasks that run committers.
pub(super) enum Workers {
    Threads(Mutex<Vec<JoinHandle<()>>>),
    #[cfg(feature = "simulation")]
    Tasks(TaskTracker, Arc<dyn Pace>),
}

impl Workers {
    pub(super) fn threads() -> Self {
        Self::Threads(Mutex::default())
    }

    #[cfg(feature = "simulation")]
    pub(super) fn tasks(pace: Arc<dyn Pace>) -> Self {
        Self::Tasks(TaskTracker::new(), pace)
    }

    /// Creates the pool that runs reads from disk.
    pub(super) fn io_pool(&self, options: IoPoolOptions) -> std::io::Result<IoPool> {
        match self {
            Self::Threads(_) => IoPool::start(options),
            #[cfg(feature = "simulation")]
            Self::Tasks(_, pace) => Ok(IoPool::in_tasks(pace.clone())),
        }
    }

    /// Runs a committer until its queue is closed and empty.
    pub(super) fn run(&self, number: usize, committer: Committer) -> std::io::Result<()> {
        match self {
            Self::Threads(threads) => {
                let thread = std::thread::Builder::new().name(format!("commit-{number}"));
                #[expect(
                    clippy::disallowed_methods,
                    reason = "log writes block; in simulations committers are tasks"
                )]
                let started = thread.spawn(move || committer.run())?;
                threads.lock().push(started);
            }
            #[cfg(feature = "simulation")]
            Self::Tasks(tasks, pace) => {
                tasks.spawn(run_in_task(committer, pace.clone()));
            }
        }
        Ok(())
    }

    /// Returns whether [`Self::join`] may block; then it must not be called on an async worker thread.
    pub(super) fn may_block(&self) -> bool {
        match self {
            Self::Threads(_) => true,
            #[cfg(feature = "simulation")]
            Self::Tasks(..) => false,
        }
    }

    /// Waits for tasks to end. Threads are [joined](Self::join) where blocking is allowed.
    pub(super) async fn tasks_ended(&self) {
        match self {
            Self::Threads(_) => {}
            #[cfg(feature = "simulation")]
            Self::Tasks(tasks, _) => {
                tasks.close();
                tasks.wait().await;
            }
        }
    }

    /// Lets threads end without being joined. They must not be about to end, or glibc may crash (its bug 19951).
    pub(super) fn detach(&self) {
        match self {
            Self::Threads(threads) => threads.lock().clear(),
            #[cfg(feature = "simulation")]
            Self::Tasks(..) => {}
        }
    }

    /// Waits for threads to end, and returns whether none of them panicked. Blocks.
    pub(super) fn join(&self) -> bool {
        match self {
            Self::Threads(threads) => threads.lock().drain(..).all(|thread| thread.join().is_ok()),
            #[cfg(feature = "simulation")]
            Self::Tasks(..) => true,
        }
    }
}

/// Runs a committer like [`Committer::run`], but waits for the simulated disk between applying a group and writing
/// it.
#[cfg(feature = "simulation")]
async fn run_in_task(mut committer: Committer, pace: Arc<dyn Pace>) {
    while let Some(first) = committer.queue.pop_in_task().await {
        let group = committer.apply_group(first);
        for (log, persistence) in [
            (group.buffered, Persistence::Buffered),
            (group.synced, Persistence::Synced),
        ] {
            let begun = committer.clock.now();
            if !log.batch.is_empty() {
                let _under_way = committer.meter.begin(begun);
                pace.before_write(&log.batch, persistence).await;
            }
            committer.write_log(log, persistence, begun);
        }
    }
    committer.end_votes();
}
