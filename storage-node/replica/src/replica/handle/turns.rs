//! Runs work on the committer of its partition or in the I/O pool, and waits for room where work must not be refused.

use std::time::Duration;

use annulus_ring::PartitionId;
use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Replica;
use crate::replica::committer::Committer;
use crate::replica::error::ReplicaError;
use crate::replica::operation::Reply;
use crate::replica::queued::{Group, Operation};
use crate::replica::vnode::Vnode;
use crate::storage::{Engine, EngineError};

/// Pause before the next attempt to put work into a full queue.
const QUEUE_PAUSE: Duration = Duration::from_millis(10);

impl Replica {
    /// Runs an operation on the partition's committer, and returns its answer.
    pub(in crate::replica) async fn in_turn<T>(
        &self,
        partition: PartitionId,
        operation: impl FnOnce(Reply<T>) -> Operation,
    ) -> Result<T, ReplicaError> {
        let (reply, answer) = oneshot::channel();
        self.shared.enqueue(partition, operation(reply))?;
        answer
            .await
            .unwrap_or(Err(ReplicaError::Stopped { applied: true }))
    }

    /// Runs an errand on the partition's committer, and returns its result.
    pub(in crate::replica) fn on_committer<T: Send + 'static>(
        &self,
        partition: PartitionId,
        group: Group,
        work: impl FnOnce(&mut Committer) -> Result<T, ReplicaError> + Send + 'static,
    ) -> impl Future<Output = Result<T, ReplicaError>> {
        self.in_turn(partition, move |reply| {
            Operation::errand(group, work, reply)
        })
    }

    /// Calls the engine in the I/O pool.
    pub(in crate::replica) fn on_engine<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Engine) -> Result<T, EngineError> + Send + 'static,
    ) -> impl Future<Output = Result<T, ReplicaError>> {
        let engine = self.shared.engine.clone();
        self.on_disk(move || work(engine.as_ref()))
            .map(|done| Ok(done??))
    }

    /// Reads data of a vnode in the I/O pool. Damage is counted, reported and noted.
    pub(super) fn read_from<T: Send + 'static>(
        &self,
        vnode: &Vnode,
        read: impl FnOnce(&dyn Engine) -> Result<T, EngineError> + Send + 'static,
    ) -> impl Future<Output = Result<T, ReplicaError>> {
        let engine = self.shared.engine.clone();
        self.on_disk(move || read(engine.as_ref()))
            .map(move |found| self.intact(vnode, found?))
    }

    /// Runs work like [`Self::on_disk`], but waits while too many reads do.
    pub(super) async fn on_disk_patiently<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Clone + Send + 'static,
    ) -> Result<T, ReplicaError> {
        patiently(move || self.on_disk(work.clone())).await
    }
}

/// Repeats an attempt for as long as it finds a queue full ([`ReplicaError::Overloaded`]).
pub async fn patiently<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, ReplicaError>
where
    F: Future<Output = Result<T, ReplicaError>>,
{
    loop {
        match attempt().await {
            // paced: the queue is full, of work that is worked off
            Err(ReplicaError::Overloaded { .. }) => sleep(QUEUE_PAUSE).await,
            done => return done,
        }
    }
}
