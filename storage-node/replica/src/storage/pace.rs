//! The speed of a simulated disk, for storage that runs in tasks instead of threads.
//!
//! Not here: the content of the disk (the engine), and where the work runs (`replica::Workers`).

use futures::future::BoxFuture;

use super::engine::{Batch, Persistence};

/// Delays operations that would block a thread. If a future never completes, the simulated process has died.
pub trait Pace: Send + Sync + 'static {
    /// Waits until a batch may be given to the engine.
    fn before_write(&self, batch: &Batch, persistence: Persistence) -> BoxFuture<'static, ()>;

    /// Waits until the engine may be asked to read from the disk.
    fn before_read(&self) -> BoxFuture<'static, ()>;
}
