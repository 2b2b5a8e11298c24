//! The shutdown of a node that can't trust its disk any more.
//!
//! After a failed log write or fsync nobody knows what is on disk: the operating system marks the pages as clean, and
//! a retry "succeeds" without writing them. So after the first failure nothing is acknowledged any more, and the
//! process must exit and start again.

use std::sync::{Arc, OnceLock};

use crate::storage::EngineError;

use tokio_util::sync::CancellationToken;

/// A signal that the node must stop, with the reason. It is raised once; all clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Fatal {
    reason: Arc<OnceLock<String>>,
    damage: Arc<OnceLock<()>>,
    raised: CancellationToken,
}

impl Fatal {
    /// Stops all acknowledgements. Only the first reason is kept.
    pub(super) fn raise(&self, reason: &str) {
        if self.reason.set(reason.to_owned()).is_ok() {
            tracing::error!(reason, "the node stops");
        }
        self.raised.cancel();
    }

    /// Stops all acknowledgements like [`Self::raise`]. If the engine can't write because a compaction found damage,
    /// that would happen again after every start, so it notes that the whole database must be replaced.
    pub(super) fn raise_for(&self, error: &EngineError) {
        if matches!(error, EngineError::Corruption { .. }) {
            self.damage.get_or_init(|| ());
        }
        self.raise(&error.to_string());
    }

    /// Stops all acknowledgements if a write has failed that no client waits for, unless the reason is damage.
    ///
    /// Damage stops writes again after each start. Until a client's write needs the end, data can be read and saved.
    pub(super) fn raise_unless_damaged(&self, written: Result<(), EngineError>) {
        match written {
            Ok(()) | Err(EngineError::Corruption { .. }) => {}
            Err(error) => self.raise_for(&error),
        }
    }

    pub(super) fn is_damage(&self) -> bool {
        self.damage.get().is_some()
    }

    pub(super) fn is_raised(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Waits for the signal and returns the reason.
    pub(super) async fn wait(&self) -> String {
        self.raised.cancelled().await;
        self.reason.get().cloned().unwrap_or_default()
    }
}
