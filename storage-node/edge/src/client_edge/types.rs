//! Requests for typed values, shared by all client protocols.

use std::time::Duration;

use annulus_cluster::access::Right;
use annulus_cluster::coordinator::Seen;
use annulus_proto::model::{Consistency, ErrorCode, Key, Outcome, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::types::{
    Change, CountMembers, Counted, Expiry, MOST_MEMBERS, Member, MembersFound, ReadMembers,
    ReadValue, Refusal, Update, Updated, ValuePage,
};
use tokio::time::Instant;

use super::{Admitted, ClientEdge};
use crate::Operation;
use crate::answer_bytes::{AnswerBytes, AnswerRoom};

/// Most members that one request may look up.
pub const MOST_NAMES: usize = 10_000;

/// Number of members in a page if the request sets no limit.
const USUAL_PAGE: usize = 1_000;

/// Most members in a page.
const LARGEST_PAGE: usize = 10_000;

/// Bytes of repeated keys for which an update reserves no memory. The limit on concurrent requests bounds these.
const FREE_KEY_BYTES: usize = 64 << 10;

/// Most bytes that an update reserves for repeated keys. One that would need more has too many members, and is to be told so.
const MOST_KEY_BYTES: usize = 16 << 20;

/// About the most bytes that one request takes off a list.
const POPPED_BYTES: usize = 8 << 20;

/// Most bytes of former values that the answer to an update may hold without room.
const NEGLIGIBLE_BYTES: usize = 16 << 10;

/// Returns the room that must be free before an update takes elements off lists, in bytes.
fn most_popped(update: &Update, keyspace: &Keyspace) -> usize {
    let of_steps = update.steps.iter().map(|step| match step.change {
        Change::Pop { most, .. } => most.saturating_mul(keyspace.max_value_bytes),
        _ => 0,
    });
    of_steps.fold(0, usize::saturating_add).min(POPPED_BYTES)
}

/// Returns the number of members in a page for the limit `asked`; 0 means that the request sets none.
pub fn page_limit(asked: u32) -> usize {
    match usize::try_from(asked) {
        Ok(0) => USUAL_PAGE,
        Ok(asked) => asked.min(LARGEST_PAGE),
        Err(_) => LARGEST_PAGE,
    }
}

/// Returns the expiry of new values for which the client gives none: after the keyspace's `default_ttl`.
pub fn usual_expiry(keyspace: &Keyspace) -> Expiry {
    keyspace.default_ttl.map_or(Expiry::Never, |ttl| {
        Expiry::In(Duration::from_millis(ttl.milliseconds()))
    })
}

/// Returns the error for an update that was refused as a whole because of one step.
pub fn update_refused(step: usize, why: Refusal) -> RequestError {
    let reason = match why {
        Refusal::WrongType(kind) => format!("the key is a {}", kind.as_str().replace('_', " ")),
        Refusal::NotANumber => "what is to be added to is not a number of 64 bits".to_owned(),
        Refusal::Overflow => "the sum would not fit 64 bits".to_owned(),
        Refusal::NotMet => "the condition is not met".to_owned(),
        Refusal::TooMany => format!("the key has {MOST_MEMBERS} members; no key may have more"),
        Refusal::TooLarge => {
            "one request removes at most 8 MiB from a list, and replaces 48 MiB of values; do the rest with another one"
                .to_owned()
        }
    };
    let of_step = match step {
        0 => String::new(),
        step => format!("step {}: ", step + 1),
    };
    let message = format!("{of_step}{reason}; nothing was changed");
    RequestError::rejected(ErrorCode::Conflict, message)
}

/// Returns the bytes that an update takes beyond its request, because the address of each member repeats the key.
fn repeated_key_bytes(update: &Update) -> usize {
    let of_steps = update.steps.iter().map(|step| {
        let key_bytes = step.key.as_bytes().len();
        step.change.members().saturating_mul(key_bytes)
    });
    of_steps.fold(0, usize::saturating_add).min(MOST_KEY_BYTES)
}

impl ClientEdge {
    /// Updates a typed value. Like [`Self::write`], an update that has begun is finished even if its client goes away.
    ///
    /// The client must also have the right to read: what an update answers, or why it is refused, tells what is there.
    pub async fn update(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        update: Update,
    ) -> Result<Updated, RequestError> {
        self.ready()?;
        self.may(&keyspace.name, Right::Read)?;
        let repeated = Some(repeated_key_bytes(&update)).filter(|it| *it > FREE_KEY_BYTES);
        let room = repeated.map(|bytes| self.0.request_bytes.take(bytes));
        let _room = room.transpose().map_err(|no_room| no_room.refused)?;
        let level = update.write.unwrap_or(keyspace.write);
        let updated = self.0.coordinator.update(update).await;
        let outcome = match &updated {
            Ok(Updated::Done(_)) => "ok",
            Ok(Updated::Refused { .. }) => ErrorCode::Conflict.as_str(),
            Err(error) => error.code.as_str(),
        };
        self.observe(&admitted, Operation::Update, keyspace, level, outcome);
        updated
    }

    /// Updates a typed value as [`Self::update`] does. The returned room must be kept until the client has the answer.
    /// `tells_former`: beside popped elements, the answer holds the values that other steps came upon.
    ///
    /// Popped elements are nowhere else. So pops are refused beforehand while there is no room, and not afterwards.
    pub async fn update_with_room(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        update: Update,
        tells_former: bool,
    ) -> Result<(Updated, Option<AnswerRoom>), RequestError> {
        let changes = update.steps.iter().map(|step| &step.change);
        let pops: Vec<_> = changes.map(|it| matches!(it, Change::Pop { .. })).collect();
        if pops.contains(&true) {
            self.room(most_popped(&update, keyspace))?;
        }
        let outcome = if update.only_looks() {
            Outcome::Rejected
        } else {
            Outcome::Unknown
        };
        let updated = self.update(admitted, keyspace, update).await?;
        let Updated::Done(answers) = &updated else {
            return Ok((updated, None));
        };
        let (mut popped, mut former, mut has_popped) = (0, 0, false);
        for (answer, is_pop) in answers.iter().zip(pops) {
            if is_pop {
                popped += answer.bytes();
                has_popped |= !answer.members.is_empty();
            } else if tells_former {
                former += answer.bytes();
            }
        }
        if has_popped || former <= NEGLIGIBLE_BYTES {
            return Ok((updated, self.room_up_to(popped + former)));
        }
        let room = self.room(popped + former);
        let room = room.map_err(|error| RequestError { outcome, ..error })?;
        Ok((updated, Some(room)))
    }

    /// Reads a string or number, or a page of members. The returned room must be kept until the client has the answer.
    /// `None`: there is no such key.
    pub async fn read_value(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        read: ReadValue,
    ) -> Result<Option<(ValuePage, AnswerRoom)>, RequestError> {
        self.ready()?;
        let level = read.read;
        let found = self.0.coordinator.read_value(read).await;
        let found = found.and_then(|found| self.with_room(found, ValuePage::bytes));
        self.observe_read(&admitted, keyspace, level, &found);
        found
    }

    /// Reads the strings and numbers at several keys. Returns one entry for each, in their order; those that are unclear
    /// must be read by themselves. The returned rooms must be kept until the client has the answers.
    pub async fn read_together(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        (keys, deadline): (&[Key], Instant),
    ) -> Result<(Vec<Seen>, Vec<AnswerRoom>), RequestError> {
        self.ready()?;
        let coordinator = &self.0.coordinator;
        let seen = coordinator.read_together(&keyspace.name, keys, (None, deadline));
        let mut seen = seen.await;
        let rooms = find_room(&mut seen, &self.0.answer_bytes);
        let now = self.0.clock.now();
        let took = now - admitted.arrived;
        self.0.overload.answered(now - admitted.placed, now);
        for seen in &seen {
            let outcome = match seen {
                Seen::One(_) => "ok",
                Seen::Absent => ErrorCode::NotFound.as_str(),
                Seen::Unclear => continue,
            };
            self.note(Operation::Read, keyspace, keyspace.read, outcome, took);
        }
        Ok((seen, rooms))
    }

    /// Reads the members with the given names. The rest is as for [`Self::read_value`].
    pub async fn read_members(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        read: ReadMembers,
    ) -> Result<Option<(MembersFound, AnswerRoom)>, RequestError> {
        self.ready()?;
        let level = read.read;
        let found = self.0.coordinator.read_members(read).await;
        let bytes = |found: &MembersFound| {
            let members = found.members.iter().flatten();
            members.map(Member::bytes).sum::<usize>()
        };
        let found = found.and_then(|found| self.with_room(found, bytes));
        self.observe_read(&admitted, keyspace, level, &found);
        found
    }

    /// Returns the type of a key's value and its number of members; `None` if there is no such key.
    pub async fn count(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        count: CountMembers,
    ) -> Result<Option<Counted>, RequestError> {
        self.ready()?;
        let level = count.read;
        let counted = self.0.coordinator.count(count).await;
        self.observe_read(&admitted, keyspace, level, &counted);
        counted
    }

    fn with_room<T>(
        &self,
        found: Option<T>,
        bytes: impl FnOnce(&T) -> usize,
    ) -> Result<Option<(T, AnswerRoom)>, RequestError> {
        let Some(found) = found else {
            return Ok(None);
        };
        let room = self.0.answer_bytes.take(bytes(&found))?;
        Ok(Some((found, room)))
    }

    fn observe_read<T>(
        &self,
        admitted: &Admitted,
        keyspace: &Keyspace,
        level: Option<Consistency>,
        found: &Result<Option<T>, RequestError>,
    ) {
        let outcome = match found {
            Ok(Some(_)) => "ok",
            Ok(None) => ErrorCode::NotFound.as_str(),
            Err(error) => error.code.as_str(),
        };
        let level = level.unwrap_or(keyspace.read);
        self.observe(admitted, Operation::Read, keyspace, level, outcome);
    }
}

/// Reserves memory for values, if possible for all at once. Otherwise those for which there is none become unclear.
fn find_room(seen: &mut [Seen], free: &AnswerBytes) -> Vec<AnswerRoom> {
    let bytes = seen.iter().map(Seen::bytes).sum();
    if let Some(room) = free.try_take(bytes) {
        return vec![room];
    }
    let mut rooms = Vec::new();
    for value in seen.iter_mut().filter(|value| value.bytes() > 0) {
        match free.try_take(value.bytes()) {
            Some(room) => rooms.push(room),
            None => *value = Seen::Unclear, // it may find room by itself
        }
    }
    rooms
}

#[cfg(test)]
mod tests {
    use annulus_replica::types::Scalar;

    use super::*;
    use crate::Limits;
    use crate::RequestMetrics;

    #[test]
    fn values_that_were_read_together_find_room_together_if_they_can() {
        let limits = Limits {
            max_answer_bytes: 1_000,
            ..Limits::default()
        };
        let metrics =
            RequestMetrics::register(&mut prometheus_client::registry::Registry::default());
        let free = AnswerBytes::new(&limits, metrics);
        let text = |bytes: usize| Seen::One(Scalar::Text(vec![b'x'; bytes].into()));
        let mut seen = [text(400), Seen::Absent, text(300)];
        let first = find_room(&mut seen, &free);
        assert_eq!(first.len(), 1);
        assert_eq!(seen, [text(400), Seen::Absent, text(300)]);
        let mut seen = [text(100), text(250), text(150)];
        let second = find_room(&mut seen, &free);
        assert_eq!(second.len(), 2);
        assert_eq!(seen, [text(100), Seen::Unclear, text(150)]);
    }
}
