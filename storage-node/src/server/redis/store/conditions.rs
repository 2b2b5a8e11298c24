//! Conditions for commands that read before they write, so that they lose nothing that others write in between.

use annulus_proto::model::Key;

use super::{Change, Kind, MemberChange, Only, Step, Store};
use crate::server::redis::failure::Failure;

/// Returns the conditions of watched keys, which are sorted by key, followed by those of reads that say something else.
/// So a key that is both watched and read counts once towards the limits of an update.
pub(in crate::server::redis) fn watched_and_read(
    watched: &[Step],
    read: impl IntoIterator<Item = Step>,
) -> Vec<Step> {
    let is_new = |read: &Step| {
        let found = watched.binary_search_by(|it| it.key.cmp(&read.key));
        !found.is_ok_and(|at| watched[at] == *read)
    };
    let read = read.into_iter().filter(is_new);
    watched.iter().cloned().chain(read).collect()
}

impl Store {
    /// Returns a step that refuses an update if the key has changed since now. `None` in transactions and scripts, which have
    /// such steps for all that they read, and where each key changes by itself.
    pub(in crate::server::redis) async fn unchanged(
        &self,
        key: &Key,
    ) -> Result<Option<Step>, Failure> {
        if self.is_in_transaction() || !self.has_slots() {
            return Ok(None);
        }
        self.look_closely();
        self.as_it_is(key).await.map(Some)
    }

    /// Returns a step like [`Self::unchanged`] if the key is one of the sources of its own next value.
    pub(in crate::server::redis) async fn unchanged_if_among(
        &self,
        key: &Key,
        sources: &[Key],
    ) -> Result<Option<Step>, Failure> {
        if !sources.contains(key) {
            return Ok(None);
        }
        self.unchanged(key).await
    }

    /// Returns a step that refuses an update unless the key meets a condition; `None` in transactions and scripts.
    pub(in crate::server::redis) fn only_if(&self, key: &Key, only: Only) -> Option<Step> {
        let look = Change::Look {
            only,
            members: None,
        };
        (!self.is_in_transaction()).then(|| Step::new(key.clone(), look))
    }

    /// Replaces the value of a key by the members that `make` reads from `sources`: atomically, unless there are more than
    /// 10,000. Begins again if the key is one of its sources, and was changed meanwhile. Returns the number of members.
    pub(in crate::server::redis) async fn replace<Making>(
        &self,
        (key, kind): (&Key, Kind),
        sources: &[Key],
        make: impl Fn() -> Making,
    ) -> Result<usize, Failure>
    where
        Making: Future<Output = Result<Vec<MemberChange>, Failure>>,
    {
        let until = self.patience();
        loop {
            let mut steps = Vec::from_iter(self.unchanged_if_among(key, sources).await?);
            let mut changes = make().await?;
            let count = changes.len();
            let rest = changes.split_off(count.min(self.most_at_once()));
            self.check_ahead(&Change::Members {
                kind,
                changes: rest.clone(),
            })?;
            steps.push(Step::delete(key.clone()));
            if count > 0 {
                steps.push(Step::new(key.clone(), Change::Members { kind, changes }));
            }
            if self.update(steps).await?.is_some() {
                self.change_members(key, kind, rest).await?;
                return Ok(count);
            }
            self.begin_again(until)?;
        }
    }
}
