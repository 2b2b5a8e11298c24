//! Conditions for commands that read before they write, so that they lose nothing that others write in between.

use annulus_proto::model::Key;
use annulus_replica::types::MembersVersion;

use super::{Change, Kind, MemberChange, Only, Step, Store};
use crate::failure::Failure;

/// Returns the conditions of watched keys, which are sorted by key, followed by those of reads that say something else.
/// So a key that is both watched and read counts once towards the limits of an update.
pub(crate) fn watched_and_read(
    watched: &[Step],
    read: impl IntoIterator<Item = Step>,
) -> Vec<Step> {
    let is_new = |read: &Step| {
        let found = watched.binary_search_by(|it| it.key.cmp(&read.key));
        !found.is_ok_and(|at| compared(&watched[at]) == compared(read))
    };
    let read = read.into_iter().filter(is_new);
    watched.iter().cloned().chain(read).collect()
}

/// Returns what a condition compares, without the time at which it was read.
fn compared(condition: &Step) -> Option<(Only, Option<u64>)> {
    match condition.change {
        Change::Look { only, members } => Some((only, members.map(|members| members.digest))),
        _ => None,
    }
}

/// Returns whether a condition is that its key is absent. That is so again after the key has come and gone.
pub(crate) fn wants_absent(condition: &Step) -> bool {
    matches!(compared(condition), Some((Only::Absent, _)))
}

impl Store {
    /// Returns whether the command's update has the condition that this key is absent. Until then its reads must find
    /// nothing, for the update would not notice a value that is gone again.
    pub(super) fn is_held_absent(&self, key: &Key) -> bool {
        self.open_part()
            .is_some_and(|part| part.rests_on_absent(key))
            || self.absent.lock().contains(key)
    }

    /// Notes that a read has shown something of a key, which the client may be watching as an absent one.
    pub(super) fn note_found(&self, key: &Key) {
        if let Some(watcher) = &self.watcher {
            watcher.note_found(key);
        }
    }

    /// Returns a step that refuses an update if the key has changed since now. `None` in transactions and scripts, which have
    /// such steps for all that they read.
    pub(crate) async fn unchanged(&self, key: &Key) -> Result<Option<Step>, Failure> {
        if self.is_in_transaction() {
            return Ok(None);
        }
        self.look_closely();
        self.absent.lock().remove(key);
        let condition = self.as_it_is(key).await?;
        if wants_absent(&condition) {
            self.absent.lock().insert(key.clone());
        }
        Ok(Some(condition))
    }

    /// Returns a step like [`Self::unchanged`] if the key is one of the sources of its own next value.
    pub(crate) async fn unchanged_if_among(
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
    pub(crate) fn only_if(&self, key: &Key, only: Only) -> Option<Step> {
        let look = Change::Look {
            only,
            members: None,
        };
        (!self.is_in_transaction()).then(|| Step::new(key.clone(), look))
    }

    /// Returns a step that refuses an update unless the key holds a string, whichever that is.
    ///
    /// `None` in transactions and scripts, and in keyspaces without collections.
    pub(crate) fn only_if_text(&self, key: &Key) -> Option<Step> {
        // A collection without members is absent.
        let look = Change::Look {
            only: Only::Present,
            members: Some(MembersVersion::default()),
        };
        (self.has_slots() && !self.is_in_transaction()).then(|| Step::new(key.clone(), look))
    }

    /// Replaces the value of a key by the members that `make` reads from `sources`: atomically, unless there are more than
    /// 10,000, or 47 MiB. Begins again if the key is one of its sources, and was changed meanwhile. Returns their number.
    pub(crate) async fn replace<Making>(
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
            let first = self.cut_changes(&changes).first().map_or(0, |it| it.len());
            let rest = changes.split_off(first);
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
