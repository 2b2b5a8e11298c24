//! Replaces the value of a key by one that was made from others, without losing what was written meanwhile.

use annulus_proto::model::Key;

use super::held::as_counted;
use super::{Change, Kind, MemberChange, Step, Store};
use crate::server::redis::failure::Failure;

impl Store {
    /// Whether a command has to add conditions by itself. Transactions and scripts have them for all that they read.
    fn needs_conditions(&self) -> bool {
        self.has_slots() && !self.is_in_transaction()
    }

    /// Returns a step that refuses an update if the key has changed since now; `None` if none is needed.
    pub(in crate::server::redis) async fn unchanged(
        &self,
        key: &Key,
    ) -> Result<Option<Step>, Failure> {
        if !self.needs_conditions() {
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

    /// Returns a step that refuses an update if the key exists; `None` if none is needed.
    pub(in crate::server::redis) fn absent(&self, key: &Key) -> Option<Step> {
        self.needs_conditions().then(|| as_counted(key, None))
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
            steps.push(Step::delete(key.clone()));
            if count > 0 {
                steps.push(Step::new(key.clone(), Change::Members { kind, changes }));
            }
            if self.update(steps).await?.is_some() {
                self.change_members(key, kind, rest).await?;
                return Ok(count);
            }
            self.check_patience(until)?;
        }
    }
}
