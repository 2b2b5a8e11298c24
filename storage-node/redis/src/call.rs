//! A running command on data: its words, and what it may use.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::arguments::Arguments;
use super::failure::Answered;
use super::store::{Draft, Store};
use super::table::Command;
use super::transactions::Queue;

/// A running command on data.
pub(super) struct Call {
    pub(super) words: Arguments,
    pub(super) store: Store,
    /// Cancelled once the client has disconnected, or is about to be disconnected.
    pub(super) is_left: CancellationToken,
    /// Queued commands and watched keys of the connection.
    pub(super) queue: Arc<Queue>,
}

impl Call {
    /// Runs another command on a draft, whose changes nobody else sees yet.
    pub(super) async fn on_draft(
        &self,
        draft: &Arc<Draft>,
        (command, run): (&Command, OnData),
        words: Arguments,
    ) -> Answered {
        let store = self.store.of_draft(command.right(), draft.clone()).await?;
        let inner = Self {
            words,
            store,
            is_left: self.is_left.clone(),
            queue: Arc::default(),
        };
        let answered = run(&inner).await;
        self.store.keep_rooms_of(inner.store);
        answered
    }
}

/// Function that carries out a command on data.
pub(super) type OnData = for<'call> fn(&'call Call) -> BoxFuture<'call, Answered>;
