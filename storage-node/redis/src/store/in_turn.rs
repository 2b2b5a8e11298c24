//! Changes that wait in [a line](crate::lines) before they read.
//!
//! The commands of a transaction or script stand in no line: they may have to wait for each other.

use annulus_proto::model::Key;
use tokio::time::Instant;

use super::Store;
use crate::failure::Failure;
use crate::lines::{First, Subject};

impl Store {
    /// Prepares another try as [`Self::begin_again`] does, and waits until the command is the first of those that try again.
    /// The command keeps that place in `first` for its further tries.
    pub(crate) async fn begin_again_in_turn<'store>(
        &'store self,
        line: (&Key, Subject),
        first: &mut Option<First<'store>>,
        until: Instant,
    ) -> Result<(), Failure> {
        self.begin_again(until)?;
        if first.is_none() && !self.is_in_transaction() {
            *first = Some(self.wait_in(line, until).await?);
        }
        Ok(())
    }

    /// Makes a change that has no effect when it is repeated, once for all clients that ask for it at the same time.
    ///
    /// A command skips its change if the same one has begun after the command came, and is done. The command then counts as
    /// made right behind that one. Not for transactions and scripts, which may not wait for other clients.
    pub(crate) async fn once_for_all(
        &self,
        line: (&Key, Subject),
        change: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let came = self.door.clock.now();
        let mut first = self.wait_in(line, self.patience()).await?;
        if first.done.is_none_or(|began| began <= came) {
            let began = self.door.clock.now();
            change.await?;
            *first.done = Some(began);
        }
        Ok(())
    }

    async fn wait_in(
        &self,
        (key, subject): (&Key, Subject),
        until: Instant,
    ) -> Result<First<'_>, Failure> {
        let name = (self.keyspace.name.clone(), key.clone(), subject);
        let first = self.door.lines.wait(name, until).await;
        first.ok_or(Failure::known(
            "TRYAGAIN other commands change this key all the time",
        ))
    }
}
