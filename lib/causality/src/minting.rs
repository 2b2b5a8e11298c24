//! Minting: naming new events by rules V1 to V6, so that a dot never names two values and no clock covers what it never
//! saw.
//!
//! - V1: a vnode's id stands for one unbroken memory. New, wiped, rebuilt or restored data gets a new id.
//! - V2: key epochs come from a durable, leased counter of the vnode ([`VnodeClock`]).
//! - V3: an event is named under a fresh epoch (with counter 1) if the vnode has no record of the key, if the context
//!   knows a later event of this vnode than the vnode itself, or if the epoch is from before an unclean start.
//! - V4: if another replica's state knows a later event of this vnode than the vnode itself, the vnode has forgotten
//!   events. It adds an event without a value under a fresh epoch, and its copy needs repair.
//! - V5: an unclean start ends all epochs used before it. So a write may go to other nodes and to disk in parallel.
//! - V6: an event is named under an epoch that has no event among the present siblings. A client gets the clock of its
//!   own write, which covers all earlier events of the same actor. If one of them were still a sibling that the client
//!   was never shown, the client's next write would replace it.
//!
//! By V6 a vnode may use several epochs of a key at a time, one for each of its live siblings. So there are two kinds
//! of epochs, told apart by their last bit: odd ones begin a new memory of the key (V3, V4, V5), and even ones are
//! added to it (V6). The vnode may use the last odd epoch in a key's clock and the even ones after it; events of
//! earlier ones may have been forgotten. An epoch whose siblings are gone is used again, so a clock never has more of
//! these epochs than the key once had siblings.
//!
//! `tests/minting_model.rs` shows that each rule is needed. A single counter for the whole vnode would not do: its
//! later dots would falsely cover earlier, forgotten ones, and acknowledged siblings would be lost.
//!
//! Only an owner of the key may name events, never a fallback node; the caller has to see to that. Minting either fails
//! before anything has happened ("rejected") or succeeds. Receiving never refuses a merge because of its size, because
//! convergence is more important than limits.

use thiserror::Error;

use crate::dot::{Actor, Dot, KeyEpoch, VnodeId};
use crate::hlc::{HlcStamp, MAX_SKEW_MS};
use crate::key_state::KeyState;
use crate::sibling::{Content, RequestId, Sibling};
use crate::version_vector::VersionVector;
use crate::vnode_clock::{EpochError, Rule, VnodeClock};

/// Largest number of siblings that writes may create on a key.
pub const SIBLINGS_MAX: usize = 64;

/// Largest total size in bytes of a key's values, if there are several siblings. With their contexts (of up to
/// [`crate::context::MAX_CONTEXT_ACTORS`]) they fit a message of 4 MiB, which is the default limit of gRPC clients.
pub const KEY_BYTES_MAX: usize = (4 << 20) - (512 << 10);

/// How a keyspace resolves concurrent writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ConflictPolicy {
    /// All concurrent values are kept, and readers see all of them.
    Siblings,
    /// The last writer wins: the value with the largest `(stamp, dot)` is kept. A write replaces everything that its
    /// vnode knows.
    Lww,
    /// Values are registers, to which several vnodes may add at the same time: [`crate::register`].
    Types,
    /// There are no concurrent writes: the owners agree on each state by [ballots](crate::ballot), and no vnode writes
    /// alone.
    Strong,
}

impl ConflictPolicy {
    /// Returns whether keys are grouped by slots. Keys of one slot can be changed in one request.
    pub fn has_slots(self) -> bool {
        self == Self::Types
    }
}

/// A write that has no dot yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewWrite {
    /// Value or tombstone.
    pub content: Content,
    /// Stamp from [`HlcStamp::of_write`], above [`KeyState::max_stamp`] of the local state.
    pub stamp: HlcStamp,
    /// Absolute wall time of expiry, milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
    /// Identifier that the client gave the write; the same for each retry.
    pub request_id: Option<RequestId>,
}

impl NewWrite {
    /// Returns the sibling that the write becomes under this dot.
    pub(crate) fn named(self, dot: Dot) -> Sibling {
        Sibling {
            dot,
            content: self.content,
            stamp: self.stamp,
            expires_at_ms: self.expires_at_ms,
            request_id: self.request_id,
            notes: None,
        }
    }
}

/// A write that has its dot, and the state that results from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Minted {
    /// The key's new state, to be made durable here and sent to the other owners.
    pub state: KeyState,
    /// The event of the write.
    pub dot: Dot,
    /// Whether the request was known already. Then `state` is the unchanged local one, and `dot` the event of the first
    /// attempt.
    pub replayed: bool,
}

/// Result of merging another replica's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The merged state of the key.
    pub state: KeyState,
    /// Whether it differs from the local one and has to be made durable.
    pub changed: bool,
    /// Whether this vnode had forgotten events of its own (rule V4). Its copy should be repaired.
    pub amnesia: bool,
}

/// Reason why a write was rejected. Nothing happened.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MintError {
    /// The key would have too many or too large siblings. Read the key, merge the siblings, and write with the context
    /// of that read. The write itself was fine.
    #[error(
        "key would have {siblings} concurrent siblings of {bytes} bytes (limits {SIBLINGS_MAX} and {KEY_BYTES_MAX}); \
         read it, merge them and write with the context of that read"
    )]
    SiblingLimit {
        /// Number of siblings, including the write.
        siblings: usize,
        /// Size of their values in bytes.
        bytes: usize,
    },
    /// The context covers events that this vnode has not seen, in a keyspace where the last writer wins. Merge the
    /// state of a read quorum into the local one, then retry. Otherwise the write might lose to what it replaces.
    #[error(
        "context knows writes that vnode state does not; merge a quorum read into it and retry"
    )]
    ContextAhead,
    /// The stamp is not larger than those of the local siblings (invariant I5). Retry with a stamp above `floor`.
    #[error("timestamp {stamp} is not above {floor}, the largest of the key's siblings")]
    StampTooLow {
        /// Stamp of the write.
        stamp: HlcStamp,
        /// Largest stamp of the local siblings.
        floor: HlcStamp,
    },
    /// Another write had the same request id. A retry has the id, and the content, of its first attempt.
    #[error(
        "another write of this key had the same request id: give each write its own, and only its retries the same"
    )]
    RequestIdUsed,
    /// The write is a retry, and the key [may have forgotten](KeyState::may_have_forgotten) its first try.
    #[error(
        "the key was written so often since the first try of this request, or so much later, that nobody knows \
         whether that one was made; read the key, and decide again"
    )]
    FirstTryForgotten,
    /// The keyspace uses ballots, so no vnode may write alone.
    #[error("the key's owners agree on its value by ballots; none of them writes it alone")]
    NeedsBallot,
    /// No epoch was available for the write.
    #[error(transparent)]
    Epoch(#[from] EpochError),
}

impl VnodeClock {
    /// Gives a write its dot: applies the client's context to the local state, then adds the event.
    ///
    /// `local` is `None` when the vnode has no record of the key; `context` is empty for a blind write. The order
    /// (context into the local state first, then mint) keeps the vnode's own events totally ordered. A request id
    /// that the key still knows gets its first answer again.
    pub fn mint(
        &mut self,
        local: Option<&KeyState>,
        context: &VersionVector,
        write: NewWrite,
        policy: ConflictPolicy,
    ) -> Result<Minted, MintError> {
        if let Some((known, dot)) = find_replay(local, &write)? {
            return Ok(Minted {
                state: known.clone(),
                dot,
                replayed: true,
            });
        }
        let mut state = local.cloned().unwrap_or_default();
        check_stamp(&state, &write)?;
        match policy {
            // Registers have their own ways to write. A write that comes this way replaces what the client has seen.
            ConflictPolicy::Siblings | ConflictPolicy::Types => state.discard(context),
            ConflictPolicy::Lww if !state.clock.descends(context) => {
                return Err(MintError::ContextAhead);
            }
            ConflictPolicy::Lww => state.siblings.clear(),
            ConflictPolicy::Strong => return Err(MintError::NeedsBallot),
        }
        if policy == ConflictPolicy::Siblings && check_limits(&state, local, &write).is_err() {
            make_room(&mut state, write.stamp);
        }
        check_limits(&state, local, &write)?;
        let dot = self.next_dot(local, context, &state)?;
        state.add(write.named(dot));
        Ok(Minted {
            state,
            dot,
            replayed: false,
        })
    }

    /// Merges the state that another replica sent (for a write, read repair, a hint, anti-entropy or a transfer) into
    /// the local one. Idempotent: the same message again changes nothing.
    pub fn receive(
        &mut self,
        local: Option<&KeyState>,
        incoming: KeyState,
        policy: ConflictPolicy,
    ) -> Result<Received, EpochError> {
        let nothing = VersionVector::new();
        let remembered = local.map_or(&nothing, |local| &local.clock);
        let told = incoming.clock.latest_of(self.vnode_id);
        let amnesia = self.has_forgotten(remembered, &incoming.clock)
            && self.obeys(Rule::EventAfterAmnesia)
            && self.obeys(Rule::KeyEpochs);
        let mut state = match local {
            Some(local) => {
                let mut state = local.clone();
                state.merge(&incoming, policy);
                state
            }
            None => incoming,
        };
        if policy == ConflictPolicy::Lww {
            state.reduce_lww();
        }
        if let (true, Some(told)) = (amnesia, told) {
            self.check_used(told.actor.epoch)?;
            let epoch = self.fresh_epoch_of(EpochKind::Begins)?;
            state.clock.insert(Actor::new(self.vnode_id, epoch).dot(1));
        }
        // Compares values, too, because one side may have dropped an expired one.
        let unchanged = local.is_some_and(|local| *local == state);
        Ok(Received {
            state,
            changed: !unchanged,
            amnesia,
        })
    }

    /// Returns the dot of the vnode's next event on a key (rules V3 and V6). `rest` is the state that the event is
    /// added to.
    pub(crate) fn next_dot(
        &mut self,
        local: Option<&KeyState>,
        context: &VersionVector,
        rest: &KeyState,
    ) -> Result<Dot, EpochError> {
        let vnode = self.vnode_id;
        if !self.obeys(Rule::KeyEpochs) {
            let counter = u64::from(self.fresh_epoch()?.0);
            return Ok(Actor::new(vnode, KeyEpoch(0)).dot(counter));
        }
        if let Some(seen) = context.latest_of(vnode) {
            self.check_used(seen.actor.epoch)?;
        }
        let kind = match local {
            None if !self.obeys(Rule::FreshEpochWhenAbsent)
                && context.latest_of(vnode).is_none() =>
            {
                return Ok(Actor::new(vnode, KeyEpoch(self.min_valid_epoch)).dot(1));
            }
            Some(local) if !self.has_forgotten(&local.clock, context) => {
                let used = self.epochs_in_use(&local.clock);
                let free = used.clone().find(|last| self.is_free(*last, rest));
                if let Some(next) =
                    free.and_then(|last| Some(last.actor.dot(last.counter.checked_add(1)?)))
                {
                    return Ok(next);
                }
                if used.count() > 0 {
                    EpochKind::Added
                } else {
                    EpochKind::Begins
                }
            }
            _ => EpochKind::Begins,
        };
        Ok(Actor::new(vnode, self.fresh_epoch_of(kind)?).dot(1))
    }

    /// Returns the latest event in each epoch that this vnode may continue on the key.
    pub(crate) fn epochs_in_use<'a>(
        &self,
        remembered: &'a VersionVector,
    ) -> impl Iterator<Item = Dot> + Clone + use<'a> {
        let mut first = beginning(remembered, self.vnode_id);
        if self.obeys(Rule::DistrustAfterUncleanStart) {
            first = first.max(KeyEpoch(self.min_valid_epoch));
        }
        let events = remembered.events_of(self.vnode_id);
        events.filter(move |last| last.actor.epoch >= first)
    }

    /// Whether another replica knows events of this vnode on a key, from the vnode's present memory or later, that this
    /// vnode does not know.
    fn has_forgotten(&self, remembered: &VersionVector, told: &VersionVector) -> bool {
        let first = beginning(remembered, self.vnode_id);
        told.events_of(self.vnode_id)
            .any(|event| event.actor.epoch >= first && !remembered.covers(event))
    }

    fn is_free(&self, last: Dot, rest: &KeyState) -> bool {
        let is_taken = |sibling: &Sibling| sibling.dot.actor == last.actor;
        !self.obeys(Rule::EpochForEachSibling) || !rest.siblings().iter().any(is_taken)
    }

    fn fresh_epoch_of(&mut self, kind: EpochKind) -> Result<KeyEpoch, EpochError> {
        loop {
            let epoch = self.fresh_epoch()?;
            if EpochKind::of(epoch) == kind {
                return Ok(epoch);
            }
        }
    }
}

/// Reason why an epoch was begun; it can be told from the epoch's last bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EpochKind {
    /// The vnode remembers nothing of the key, or not everything. The epoch is odd.
    Begins,
    /// All other epochs in use have live siblings. The epoch is even.
    Added,
}

impl EpochKind {
    const fn of(epoch: KeyEpoch) -> Self {
        if epoch.0 % 2 == 1 {
            Self::Begins
        } else {
            Self::Added
        }
    }
}

/// Returns the epoch with which a vnode's present memory of a key begins.
fn beginning(remembered: &VersionVector, vnode: VnodeId) -> KeyEpoch {
    let epochs = remembered.events_of(vnode).map(|event| event.actor.epoch);
    let last = epochs
        .rev()
        .find(|epoch| EpochKind::of(*epoch) == EpochKind::Begins);
    last.unwrap_or(KeyEpoch(0))
}

/// Returns the state and the event of a request that was carried out before.
fn find_replay<'a>(
    local: Option<&'a KeyState>,
    write: &NewWrite,
) -> Result<Option<(&'a KeyState, Dot)>, MintError> {
    let (Some(local), Some(id)) = (local, write.request_id) else {
        return Ok(None);
    };
    if local.contradicts(id, &write.content) {
        return Err(MintError::RequestIdUsed);
    }
    Ok(local.known_request(id).map(|dot| (local, dot)))
}

fn check_stamp(state: &KeyState, write: &NewWrite) -> Result<(), MintError> {
    match state.max_stamp() {
        Some(floor) if write.stamp <= floor => Err(MintError::StampTooLow {
            stamp: write.stamp,
            floor,
        }),
        _ => Ok(()),
    }
}

/// Lets a write with this stamp replace the siblings that no reader sees: tombstones and expired values. The clock still
/// covers them, and all that they replaced.
fn make_room(state: &mut KeyState, stamp: HlcStamp) {
    // The stamp may be ahead of this node's clock, and that may be ahead of a reader's.
    let past_ms = stamp.ms().saturating_sub(2 * MAX_SKEW_MS);
    let siblings = &mut state.siblings;
    siblings.retain(|sibling| match sibling.expires_at_ms {
        // If it ends before its own stamp, all clocks were set back, and the key's stamps don't tell the time.
        Some(at) if at > sibling.stamp.ms() => at > past_ms,
        _ => !sibling.content.is_tombstone(),
    });
}

/// Checks the limits on siblings. `rest` is the state that the write is added to. Writes that make a key smaller are
/// always accepted.
fn check_limits(
    rest: &KeyState,
    local: Option<&KeyState>,
    write: &NewWrite,
) -> Result<(), MintError> {
    let (siblings_before, bytes_before) = local.map_or((0, 0), |local| {
        (local.siblings().len(), local.value_bytes())
    });
    let siblings = rest.siblings().len() + 1;
    let bytes = rest.value_bytes() + write.content.len();
    let too_many = siblings > SIBLINGS_MAX && siblings > siblings_before;
    let too_big = siblings > 1 && bytes > KEY_BYTES_MAX && bytes > bytes_before;
    if too_many || too_big {
        return Err(MintError::SiblingLimit { siblings, bytes });
    }
    Ok(())
}

#[cfg(test)]
#[path = "minting_test.rs"]
mod tests;
