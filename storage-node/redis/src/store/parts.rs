//! Changes of many keys or members, which are made in parts if one request can't hold them or their answers.
//!
//! These changes drop the values that they replace, except short ones of members, because one `DEL` may remove gigabytes.

use std::collections::BTreeMap;

use annulus_proto::model::Key;
use annulus_replica::types::check_change;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::{
    AT_ONCE, Answer, Change, Kind, MemberAnswer, MemberChange, MemberWrite, Scalar, Step, Store,
};
use crate::failure::Failure;

/// More bytes than any score has as text.
const SCORE_BYTES: usize = 64;

/// Most bytes of members in one update: the answer carries them all, and the string that they replace.
const WHOLE_BYTES: usize = Answer::MAX_BYTES - (1 << 20);

/// Bytes after which a part of a larger collection ends. Several fit into the queue to another owner.
const PART_BYTES: usize = 8 << 20;

/// The answers of the parts that were made, and the failure of the next one, if any.
type Made<T> = (Vec<T>, Result<(), Failure>);

impl Store {
    /// Refuses a command before its first part is made, if a later part would be refused whatever its key holds.
    /// Transactions and scripts are refused as a whole.
    pub(crate) fn check_ahead(&self, change: &Change) -> Result<(), Failure> {
        if !self.is_in_transaction() {
            check_change(change, self.max_value_bytes())?;
        }
        Ok(())
    }

    /// Cuts members into parts that one update can carry: `most` members each, or fewer if they are large. `size` returns
    /// a member's bytes, which don't count in a transaction.
    pub(crate) fn cut<'a, T>(
        &self,
        members: &'a [T],
        most: usize,
        size: impl Fn(&T) -> usize,
    ) -> Vec<&'a [T]> {
        let fits =
            members.iter().map(&size).sum::<usize>() <= WHOLE_BYTES || self.is_in_transaction();
        let (mut parts, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (at, member) in members.iter().enumerate() {
            bytes += size(member);
            let is_full = at + 1 - start == most || (!fits && bytes >= PART_BYTES);
            if is_full || at + 1 == members.len() {
                parts.push(&members[start..=at]);
                (start, bytes) = (at + 1, 0);
            }
        }
        parts
    }

    /// Cuts changes of members into parts that one update can carry.
    pub(super) fn cut_changes<'a>(&self, changes: &'a [MemberChange]) -> Vec<&'a [MemberChange]> {
        self.cut(changes, self.most_at_once(), |change| match &change.to {
            MemberWrite::Put(Scalar::Text(text)) => change.name.len() + text.len(),
            _ => change.name.len(),
        })
    }

    /// Changes keys of any slots, with those of one slot together. Returns one answer per step, in their order.
    pub(crate) async fn change_all(&self, steps: Vec<Step>) -> Result<Vec<Answer>, Failure> {
        let mut groups: BTreeMap<Bytes, Vec<(usize, Step)>> = BTreeMap::new();
        for (at, step) in steps.into_iter().enumerate() {
            self.check_ahead(&step.change)?;
            let group = groups.entry(self.group(&step.key)).or_default();
            group.push((at, step));
        }
        let updates = groups.into_values().map(|group| async move {
            let (places, steps): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            let (answers, ended) = self.in_parts(&steps, <[Step]>::to_vec).await;
            ended?;
            Ok(places.into_iter().zip(answers))
        });
        let answers = change_at_once(updates).await?;
        let mut answers: Vec<_> = answers.into_iter().flatten().collect();
        answers.sort_by_key(|(at, _)| *at);
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    }

    /// Changes members of a collection. Returns one answer per change, in their order.
    pub(crate) async fn change_members(
        &self,
        key: &Key,
        kind: Kind,
        changes: Vec<MemberChange>,
    ) -> Result<Vec<MemberAnswer>, Failure> {
        let (answers, ended) = self.members_in_parts(key, kind, changes).await?;
        ended.map(|()| answers)
    }

    /// Removes members for a pop, like [`Self::change_members`]. If a later part fails, the answers end before it:
    /// members that were already removed belong to the client.
    pub(crate) async fn pop_members(
        &self,
        key: &Key,
        kind: Kind,
        removals: Vec<MemberChange>,
    ) -> Result<Vec<MemberAnswer>, Failure> {
        let (answers, ended) = self.members_in_parts(key, kind, removals).await?;
        // A script that fails has removed nothing.
        let has_taken = !self.is_in_transaction() && answers.iter().any(|it| it.existed && it.done);
        match ended {
            Err(failure) if !has_taken => Err(failure),
            _ => Ok(answers),
        }
    }

    async fn members_in_parts(
        &self,
        key: &Key,
        kind: Kind,
        changes: Vec<MemberChange>,
    ) -> Result<Made<MemberAnswer>, Failure> {
        let step = |changes: &[MemberChange]| {
            let changes = changes.to_vec();
            vec![Step::new(key.clone(), Change::Members { kind, changes })]
        };
        let parts = self.cut_changes(&changes);
        if parts.len() > 1 {
            let changes = changes.clone();
            self.check_ahead(&Change::Members { kind, changes })?;
        }
        let mut members = Vec::new();
        for part in parts {
            let (answers, ended) = self.in_parts(part, &step).await;
            members.extend(answers.into_iter().flat_map(|answer| answer.members));
            if ended.is_err() {
                return Ok((members, ended));
            }
        }
        Ok((members, Ok(())))
    }

    /// Makes one update of as many changes as fit, and so on. An update's answer carries the values that it replaces, so
    /// one that is refused for their size is halved.
    async fn in_parts<T>(
        &self,
        mut changes: &[T],
        steps_of: impl Fn(&[T]) -> Vec<Step>,
    ) -> Made<Answer> {
        let (mut answers, mut most) = (Vec::new(), self.most_at_once());
        while !changes.is_empty() {
            let (part, rest) = changes.split_at(changes.len().min(most));
            let may_halve = part.len() > 1 && !self.is_in_transaction();
            match self.update(steps_of(part)).await {
                Err(failure) if failure == Failure::TOO_LARGE && may_halve => most = part.len() / 2,
                Err(failure) => return (answers, Err(failure)),
                Ok(answered) => {
                    answers.extend(answered.into_iter().flatten().map(without_long_values));
                    changes = rest;
                }
            }
        }
        (answers, Ok(()))
    }
}

/// Drops the long values of an answer. Short ones are copied, because they would keep their whole message in memory.
fn without_long_values(mut answer: Answer) -> Answer {
    answer.value = None;
    for member in &mut answer.members {
        if let Some(Scalar::Text(text)) = &member.value {
            let copy = || Scalar::Text(Bytes::copy_from_slice(text));
            member.value = (text.len() <= SCORE_BYTES).then(copy);
        }
    }
    answer
}

/// Makes changes, some at a time, and returns their results in any order. After a failure it begins no more, but waits for
/// those under way: they decide whether the client may be told that nothing was changed.
///
/// Each future is made only in its turn, as in [`super::at_once`].
fn change_at_once<'a, T, F>(
    mut waiting: impl Iterator<Item = F> + Send + 'a,
) -> BoxFuture<'a, Result<Vec<T>, Failure>>
where
    T: Send + 'a,
    F: Future<Output = Result<T, Failure>> + Send + 'a,
{
    Box::pin(async move {
        let mut running: FuturesUnordered<F> = waiting.by_ref().take(AT_ONCE).collect();
        let (mut made, mut failed) = (Vec::new(), None);
        while let Some(ended) = running.next().await {
            match ended {
                Ok(result) => made.push(result),
                Err(failure) if failed.is_none() || failure.is_unknown() => failed = Some(failure),
                Err(_) => {}
            }
            if failed.is_none() {
                running.extend(waiting.next());
            }
        }
        failed.map_or(Ok(made), Err)
    })
}
