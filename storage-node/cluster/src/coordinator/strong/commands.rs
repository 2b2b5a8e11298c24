//! Runs commands on strings and numbers in `strong` keyspaces, as Redis has them.
//!
//! The current value is read, and the command's result is written only if the key still holds that value; otherwise
//! the command starts over.
//!
//! Commands at one node take turns. If several nodes try at the same time, one of them succeeds each time.

use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{
    Condition, Consistency, ErrorCode, FieldRefused, Key, KeyspaceName, Outcome, RequestError,
};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::replica::KeyAddress;
use annulus_replica::types::{
    Content, CountMembers, Counted, Expiry, Head, MembersFound, MembersVersion, ReadMembers,
    ReadValue, Update, Updated, ValuePage,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::check_levels;
use super::text::{Ends, Held, Made, Terms, carry_out, is_possible, scalar};
use crate::coordinator::Coordinator;
use crate::coordinator::hot_keys::Use;
use crate::coordinator::last_moment::{last_moment, missed_turn};
use crate::coordinator::request::Get;
use crate::peer::intent::Change;

/// Longest pause before a command is tried again because another node was quicker. Pauses are random.
const PAUSE: Duration = Duration::from_millis(8);

impl Coordinator {
    /// Returns the keyspace of that name if it is `strong`; `None`: it is of another kind.
    pub(in crate::coordinator) fn agreeing(
        &self,
        name: &KeyspaceName,
    ) -> Result<Option<Arc<Keyspace>>, RequestError> {
        let keyspace = self.0.keyspaces.get(name)?;
        Ok(keyspace.is_strong().then_some(keyspace))
    }

    /// Changes a string or number, all steps or none.
    pub(in crate::coordinator) async fn update_agreed(
        &self,
        keyspace: &Arc<Keyspace>,
        update: Update,
    ) -> Result<Updated, RequestError> {
        check_levels(keyspace, None, update.write)?;
        let key = check(&update, keyspace)?;
        self.0.heat.count(Use::Write, &keyspace.name, key);
        let placement = self.0.placement.require()?;
        let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
        let turn = self.0.commands.of(&address);
        let last_moment = last_moment(self.0.clock.now(), update.deadline);
        let turn = timeout_at(last_moment, turn.lock()).await;
        let _turn = turn.map_err(|_| missed_turn())?;
        loop {
            let get = Get::new(&keyspace.name, key, None, update.deadline);
            let held = Held::of(&self.look(keyspace, get).await?);
            let terms = Terms {
                now_ms: self.time_for(&update)?,
                usual_ttl: keyspace.default_ttl,
            };
            let made = match carry_out(&update.steps, held.as_ref(), terms) {
                Ok(made) => made,
                Err((step, why)) => return Ok(Updated::Refused { step, why }),
            };
            if !made.is_changed {
                return Ok(Updated::Done(made.answers));
            }
            let change = self.change_to(&made, held.as_ref());
            let place = (keyspace, key.clone());
            match self.change(place, change, None, update.deadline).await {
                Ok(_) => return Ok(Updated::Done(made.answers)),
                // Somebody was quicker, and nothing was written.
                Err(error)
                    if error.code == ErrorCode::Conflict && error.outcome == Outcome::Rejected =>
                {
                    sleep(PAUSE.mul_f64(self.0.randomness.fraction())).await;
                    if self.0.clock.now() >= last_moment {
                        return Err(missed_turn());
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the wall time for an update. One that names a time of day is refused while the clock may be wrong: if
    /// that time only seemed to be over, the key would be deleted, or a lock granted and not written.
    fn time_for(&self, update: &Update) -> Result<u64, RequestError> {
        let mut ends = update.steps.iter().map(|step| step.expiry);
        if !ends.any(|end| matches!(end, Expiry::At(_))) {
            return Ok(self.0.clock.wall_ms());
        }
        let trusted = self.0.clock.trusted_ms();
        trusted.map_err(|doubt| doubt.reject("whether the given time is over"))
    }

    /// Reads a string or number; `None`: there is no such key.
    pub(in crate::coordinator) async fn read_agreed(
        &self,
        keyspace: &Arc<Keyspace>,
        asked: &ReadValue,
    ) -> Result<Option<ValuePage>, RequestError> {
        let found = self.seen(keyspace, &asked.key, asked.read, asked.deadline);
        Ok(found.await?.map(|(head, held)| ValuePage {
            head,
            content: Content::One(scalar(&held.text.bytes)),
        }))
    }

    /// Looks up members of a key: there are none, because it holds a string or number. `None`: there is no such key.
    pub(in crate::coordinator) async fn members_agreed(
        &self,
        keyspace: &Arc<Keyspace>,
        asked: &ReadMembers,
    ) -> Result<Option<MembersFound>, RequestError> {
        let found = self.seen(keyspace, &asked.key, asked.read, asked.deadline);
        Ok(found.await?.map(|(head, _)| MembersFound {
            head,
            members: vec![None; asked.names.len()],
        }))
    }

    /// Counts the members of a key: a string or number counts as one. `None`: there is no such key.
    pub(in crate::coordinator) async fn count_agreed(
        &self,
        keyspace: &Arc<Keyspace>,
        asked: &CountMembers,
    ) -> Result<Option<Counted>, RequestError> {
        let found = self.seen(keyspace, &asked.key, asked.read, asked.deadline);
        Ok(found.await?.map(|(head, _)| Counted {
            head,
            members: 1,
            members_version: MembersVersion::default(),
        }))
    }

    async fn seen(
        &self,
        keyspace: &Arc<Keyspace>,
        key: &Key,
        read: Option<Consistency>,
        deadline: Instant,
    ) -> Result<Option<(Head, Held)>, RequestError> {
        let get = Get::new(&keyspace.name, key, read, deadline);
        let held = Held::of(&Box::pin(self.get(get)).await?);
        let now_ms = self.0.clock.wall_ms();
        Ok(held.map(|held| {
            let head = Head {
                kind: scalar(&held.text.bytes).kind(),
                expires_at_ms: match held.text.ends {
                    Ends::At(at_ms) => Some(at_ms),
                    Ends::Never | Ends::After(_) => None,
                },
                now_ms,
                version: held.version,
            };
            (head, held)
        }))
    }

    /// Builds the change that writes a command's result, on the condition that the key still holds the value that was
    /// read.
    fn change_to(&self, made: &Made, held: Option<&Held>) -> Change {
        let (ttl, ends_at_ms) = match made.text.as_ref().map(|text| text.ends) {
            Some(Ends::After(ttl)) => (Some(ttl), None),
            Some(Ends::At(at_ms)) => (None, Some(at_ms)),
            Some(Ends::Never) | None => (None, None),
        };
        Change {
            value: made.text.as_ref().map(|text| text.bytes.clone()),
            ttl,
            ends_at_ms,
            condition: Some(
                held.map_or(Condition::Absent, |held| Condition::Version(held.version)),
            ),
            request_id: self.draw_request_id(),
        }
    }
}

/// Refuses updates that `strong` keyspaces don't support. Returns the key, which all steps share.
fn check<'update>(
    update: &'update Update,
    keyspace: &Keyspace,
) -> Result<&'update Key, FieldRefused> {
    let refuse = |field, reason: String| Err(FieldRefused::invalid(field, reason));
    let name = &keyspace.name;
    let Some(first) = update.steps.first() else {
        return refuse("steps", "there are none".to_owned());
    };
    if update.steps.iter().any(|step| step.key != first.key) {
        let reason = format!("in keyspace {name} each key changes by itself; send one by one");
        return refuse("key", reason);
    }
    if !update.steps.iter().all(|step| is_possible(&step.change)) {
        let reason =
            format!("{name} has strings and numbers alone, for its owners agree on each change");
        return refuse("keyspace", reason);
    }
    let largest = update.steps.iter().map(|step| step.change.bytes()).max();
    let (most, bytes) = (keyspace.max_value_bytes, largest.unwrap_or_default());
    if bytes > most {
        let reason = format!("has {bytes} bytes; the keyspace allows {most}");
        return Err(FieldRefused::too_large("value", reason));
    }
    Ok(&first.key)
}
