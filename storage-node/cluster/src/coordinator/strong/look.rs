//! Reads keys of `strong` keyspaces.
//!
//! Usually this takes one round: one owner sends its state, the others send digests, and a majority holds the same.
//! If that is not so, or if a value has expired, a ballot decides what the key holds.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Content, KeyState};
use annulus_proto::model::{Consistency, Outcome, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::replica::KeyAddress;
use annulus_ring::{NodeIndex, Placement, RingEpoch};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::poll::{Glance, GlanceResult};
use super::propose::majorities;
use super::{check_levels, check_no_context};
use crate::coordinator::replicate::passed_over;
use crate::coordinator::request::{Found, Get};
use crate::coordinator::{Coordinator, MAX_ROUNDS, RoundError};
use crate::peer::intent::{Agreed, Intent, Wanted};

/// Longest wait for the owners to show what they hold. Then a ballot is begun, for which any majority that promises
/// is enough.
const PATIENCE: Duration = Duration::from_millis(500);

/// Shortest wait for the other owners after a majority has answered without agreeing. Then all are asked again: a write
/// was probably on its way, and the missing owner may be slow. It doubles each time, because that owner may be needed.
const GRACE: Duration = Duration::from_millis(20);

/// Answer of one owner to a read: its state or the digest of it.
#[expect(
    clippy::large_enum_variant,
    reason = "as large as a state, and one for each owner asked"
)]
enum Shown {
    State(Option<KeyState>),
    Digest(Option<u64>),
}

impl Coordinator {
    /// Reads a key of a `strong` keyspace. Errors are of outcome `rejected`.
    pub(in crate::coordinator) async fn look(
        &self,
        keyspace: &Arc<Keyspace>,
        get: Get,
    ) -> Result<Found, RequestError> {
        check_levels(keyspace, get.read, None)?;
        check_no_context(keyspace, &get.min_context.unwrap_or_default())?;
        let deadline = get.deadline;
        let patience = deadline.min(self.0.clock.now() + PATIENCE);
        let mut grace = GRACE;
        for _ in 0..MAX_ROUNDS {
            let placement = self.0.placement.require()?;
            let address = KeyAddress::of(&placement, keyspace.clone(), get.key.clone());
            let glance = self.glance(&placement, &address, grace, patience);
            match timeout_at(patience, glance).await {
                Ok(Ok(GlanceResult::Settled(state)))
                    if !has_expired(&state, self.0.clock.wall_ms()) =>
                {
                    return Ok(self.found(state));
                }
                Ok(Err(epoch)) => self.await_placement(epoch, deadline).await,
                Ok(Ok(GlanceResult::Pending)) => grace *= 2,
                Ok(Ok(_)) | Err(_) => break,
            }
        }
        let wanted = Wanted {
            keyspace: keyspace.name.clone(),
            key: get.key,
            intent: Intent::Look,
            tried: self.0.clock.now(),
            is_again: false,
        };
        let agreed = self.ask_an_owner(&wanted, (keyspace, &wanted.key), deadline);
        match agreed.await {
            Ok(Agreed::Holds(state)) => Ok(self.found(state)),
            Ok(_) => Ok(self.found(Arc::default())),
            // Whatever became of the ballot, the reader has changed nothing.
            Err(error) => Err(RequestError {
                outcome: Outcome::Rejected,
                ..error
            }),
        }
    }

    /// Tries to read a key in one round. It is still pending if a majority differs, and the others are late. An
    /// error is the epoch of a newer placement.
    async fn glance(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        grace: Duration,
        deadline: Instant,
    ) -> Result<GlanceResult, RingEpoch> {
        let partition = address.partition();
        let targets = placement.write_sets(partition).targets();
        let best = self.up(placement, self.by_preference(placement, partition));
        let best = best.first().copied();
        let mut glance = Glance::new(majorities(placement, address));
        let mut replies: FuturesUnordered<_> = targets
            .map(|owner| {
                self.ask_to_show((placement, owner), address, Some(owner) == best, deadline)
            })
            .collect();
        let (began, mut until) = (self.0.clock.now(), None);
        loop {
            let reply = match until {
                Some(until) => timeout_at(until, replies.next()).await,
                None => Ok(replies.next().await),
            };
            let (owner, shown) = match reply {
                Ok(Some(reply)) => reply,
                Ok(None) => return Ok(GlanceResult::Unsettled),
                Err(_) => return Ok(GlanceResult::Pending),
            };
            let sight = match shown {
                Ok(Shown::State(state)) => glance.state(owner, state),
                Ok(Shown::Digest(digest)) => glance.digest(owner, digest),
                Err(RoundError::Stale(epoch)) => return Err(epoch),
                Err(RoundError::Failed(_)) => glance.failed(owner),
            };
            if sight != GlanceResult::Pending {
                return Ok(sight);
            }
            // A large state may take longer than digests, and would take as long again.
            if glance.has_compared_majority() {
                let now = self.0.clock.now();
                until.get_or_insert(now + grace.max(now - began));
            }
        }
    }

    async fn ask_to_show(
        &self,
        (placement, owner): (&Placement, NodeIndex),
        address: &KeyAddress,
        whole: bool,
        deadline: Instant,
    ) -> (NodeIndex, Result<Shown, RoundError>) {
        let shown = if self.is_down(placement, owner) {
            Err(passed_over(placement, owner))
        } else if whole {
            let state = self.read_state(placement, owner, address, deadline);
            state.await.map(Shown::State)
        } else {
            let digest = self.read_digest(placement, owner, address, deadline);
            digest.await.map(Shown::Digest)
        };
        (owner, shown)
    }

    /// Builds the answer to a read. Its time is chosen so that this node's clock lets no value expire: a value is
    /// there until the owners have agreed that it is not.
    fn found(&self, state: Arc<KeyState>) -> Found {
        let ends = state.siblings().iter().filter_map(|it| it.expires_at_ms);
        let now_ms = self.0.clock.wall_ms();
        let shown_ms = ends.map(|at| at.saturating_sub(1)).min();
        Found {
            now_ms: shown_ms.map_or(now_ms, |shown_ms| shown_ms.min(now_ms)),
            state: Arc::unwrap_or_clone(state),
        }
    }
}

/// Returns whether the client accepts the answer of a single owner, which may be stale.
pub(in crate::coordinator) fn may_be_old(get: &Get) -> bool {
    get.read.map(Consistency::canonical) == Some(Consistency::One)
}

fn has_expired(state: &KeyState, now_ms: u64) -> bool {
    let siblings = state.siblings().iter();
    let mut values = siblings.filter(|sibling| sibling.content != Content::Tombstone);
    values.any(|value| value.is_expired(now_ms))
}
