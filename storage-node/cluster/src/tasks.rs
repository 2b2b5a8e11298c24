//! The tasks of a node, in two groups that end at different steps when the node stops.

use std::time::Duration;

use tokio::task::JoinError;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Longest time that a stopping node waits for its background tasks to end.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// The tasks of a node. Clones track the same tasks.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    /// Work that goes on after a client was answered, such as read repairs. It ends by its requests' deadlines.
    pub requests: TaskTracker,
    /// Streams to and from other nodes, and background jobs. They end at `stop`.
    pub background: TaskTracker,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

impl Tasks {
    /// Runs work in the background until it ends, or the node stops.
    pub fn until_stopped(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.background.spawn(stop.run_until_cancelled_owned(work));
    }

    /// Waits until the work on clients' requests has ended.
    pub async fn finish_requests(&self) {
        self.requests.close();
        self.requests.wait().await;
    }

    /// Stops the background tasks, and waits for them for 2 s at most.
    pub async fn stop_background(&self) {
        self.stop.cancel();
        self.background.close();
        let ended = timeout(BACKGROUND_TIMEOUT, self.background.wait());
        if ended.await.is_err() {
            tracing::warn!("peers' streams are cut off");
        }
    }
}

/// Runs work on files, or a long computation, on a thread that may block. If the runtime is ending and does not run it,
/// this never returns.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    #[expect(
        clippy::disallowed_methods,
        reason = "such work blocks; simulations keep no file and ask for no overview"
    )]
    let work = tokio::task::spawn_blocking(work);
    match work.await.map_err(JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => std::future::pending().await, // the caller is about to be dropped, too
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn file_work_that_comes_too_late_for_the_runtime_is_no_panic() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let _inside = handle.enter();
        assert_eq!(blocking(|| ()).now_or_never(), None);
    }
}
