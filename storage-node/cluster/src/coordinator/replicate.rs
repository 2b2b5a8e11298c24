//! Replicates a minted write to all owners.
//!
//! All owners are sent the state (during a move the old and the new ones), even if nobody waits any more. The client
//! is told the result as soon as it is certain. If the placement changes meanwhile, the owners in the new one are
//! sent the same state.

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_proto::peer::v1::MergeReason;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{Durable, KeyAddress, Minted};
use annulus_ring::{NodeIndex, Placement, RingEpoch};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::own_write::verdict_in_time;
use super::owners::{SharedState, too_few};
use super::quorum::{Tally, Verdict};
use super::sloppy::{Holder, StandingIn};
use super::{Coordinator, MAX_ROUNDS, RoundError, placement_keeps_changing};
use crate::hints::KeepFor;
use crate::peer::{Quorum, Written};

type Answer = Result<Written, RoundError>;

/// Where a record's state has to go, and how many of its owners must hold it by when.
#[derive(Debug)]
pub(super) struct Replication {
    pub(super) placement: Arc<Placement>,
    pub(super) address: KeyAddress,
    pub(super) write_quorum: Quorum,
    /// Whether fallback nodes may stand in for owners.
    pub(super) sloppy: bool,
    pub(super) deadline: Instant,
}

/// Channel that tells the client the result, once, and what it is told of a success. The client may have gone.
struct Client(Option<(oneshot::Sender<Answer>, Written)>);

impl Client {
    fn tell(&mut self, answer: impl FnOnce(Written) -> Answer) {
        if let Some((sender, written)) = self.0.take() {
            let _ = sender.send(answer(written));
        }
    }
}

impl Coordinator {
    /// Sends a minted write to all owners, and tells `verdict` the result. Ends by the write's deadline.
    ///
    /// `began`: when the write began, before it got its timestamp.
    pub(super) async fn replicate(
        &self,
        job: Replication,
        minted: Minted,
        began: Instant,
        verdict: oneshot::Sender<Answer>,
    ) {
        self.0.site_notes.note(&job.address, self.0.clock.now());
        let state = SharedState {
            state: minted.state,
            encoded: minted.encoded,
            stamped: (!minted.replayed).then_some(began),
        };
        let written = Written {
            clock: minted.clock,
            version: minted.version,
            ..Written::default()
        };
        let client = Client(Some((verdict, written)));
        self.replicate_state(job, state, Some(minted.durable), client)
            .await;
    }

    /// Merges a state that was not written here into all owners' copies, in a background task. Once this succeeds,
    /// a write quorum holds it.
    pub(super) async fn give_to_all(
        &self,
        job: Replication,
        state: Arc<KeyState>,
    ) -> Result<(), RoundError> {
        let (write_quorum, deadline) = (job.write_quorum, job.deadline);
        let state = SharedState::of(state);
        let (sender, verdict) = oneshot::channel();
        let (coordinator, client) = (self.clone(), Client(Some((sender, Written::default()))));
        self.0
            .tasks
            .spawn(async move { coordinator.replicate_state(job, state, None, client).await });
        let given = verdict_in_time(deadline, verdict, write_quorum).await;
        given.map(|_| ())
    }

    /// Sends a state to all owners, and tells the client the result. If `durable` is given, this node has the state
    /// already, durably once that resolves.
    async fn replicate_state(
        &self,
        mut job: Replication,
        state: SharedState,
        mut durable: Option<Durable>,
        mut client: Client,
    ) {
        for _ in 0..MAX_ROUNDS {
            let Some(epoch) = self
                .replicate_round(&job, &state, durable.take(), &mut client)
                .await
            else {
                return;
            };
            self.await_placement(epoch, job.deadline).await;
            job.placement = self.0.placement.current().unwrap_or(job.placement);
        }
        // Each round ended at its first stale reply, so any owner may lack the write.
        for owner in job.placement.write_sets(job.address.partition()).targets() {
            self.keep_for(&job, &state, owner);
        }
        let error = RequestError {
            outcome: Outcome::Unknown,
            ..placement_keeps_changing()
        };
        client.tell(|_| Err(error.into()));
    }

    /// Sends the state to the owners of one placement. Returns the epoch of a newer placement if some owner uses one
    /// already; `None`: the write is finished.
    async fn replicate_round(
        &self,
        job: &Replication,
        state: &SharedState,
        mut durable: Option<Durable>,
        client: &mut Client,
    ) -> Option<RingEpoch> {
        let mut tally = self.write_tally(&job.placement, &job.address, job.write_quorum);
        let mut by_owners = tally.clone();
        let sets = job.placement.write_sets(job.address.partition());
        let standing_in = StandingIn::default();
        let mut replies: FuturesUnordered<_> = sets
            .targets()
            .map(|owner| {
                let is_self = self.is_self(&job.placement, owner);
                let durable = if is_self { durable.take() } else { None };
                self.give_to(job, state, owner, durable, &standing_in)
            })
            .collect();
        let mut last = None;
        while let Some((owner, result)) = replies.next().await {
            let verdict = match result {
                Ok(Holder::Owner) => {
                    by_owners.ack(owner);
                    self.0.hints.reached(job.placement.node(owner).id);
                    tally.ack(owner)
                }
                Ok(Holder::Fallback) => tally.ack(owner),
                Err(RoundError::Stale(epoch)) => return Some(epoch),
                Err(RoundError::Failed(error)) => {
                    self.0.metrics.replica_write_failures.inc();
                    self.keep_for(job, state, owner);
                    last = Some(error);
                    tally.fail(owner)
                }
            };
            match verdict {
                Verdict::Pending => {}
                Verdict::Reached => client.tell(|written| {
                    let sloppy = by_owners.verdict() != Verdict::Reached;
                    Ok(Written { sloppy, ..written })
                }),
                Verdict::Impossible => {
                    client.tell(|_| Err(self.missed(job, &tally, last.as_ref()).into()));
                }
            }
        }
        None
    }

    /// Sends the state to one owner or, if the owner fails and the write is sloppy, to a node that stands in for it.
    async fn give_to(
        &self,
        job: &Replication,
        state: &SharedState,
        owner: NodeIndex,
        durable: Option<Durable>,
        standing_in: &StandingIn,
    ) -> (NodeIndex, Result<Holder, RoundError>) {
        let deadline = job.deadline;
        if !job.sloppy || self.is_self(&job.placement, owner) {
            let given = self
                .give_to_owner(job, state, owner, durable, deadline)
                .await;
            return (owner, given.map(|()| Holder::Owner));
        }
        // An owner that hangs must leave time for those who stand in for it.
        let left = deadline.saturating_duration_since(self.0.clock.now());
        let given = self.give_to_owner(job, state, owner, durable, deadline - left / 2);
        let given = match given.await {
            Err(RoundError::Failed(error)) => {
                // On the heap: otherwise a write would have room for this once for each owner.
                Box::pin(self.give_to_fallback(job, state, owner, standing_in, error)).await
            }
            ended => ended.map(|()| Holder::Owner),
        };
        (owner, given)
    }

    /// Keeps a hint, from which an owner that missed the write gets it later. This includes writes that failed: they
    /// are on this node's disk and will reach the other owners some day; better soon.
    fn keep_for(&self, job: &Replication, state: &SharedState, owner: NodeIndex) {
        if self.is_self(&job.placement, owner) {
            return; // a node keeps no hint for itself
        }
        self.0.hints.keep_later(KeepFor {
            target: job.placement.node(owner).id,
            address: job.address.clone(),
            state: KeyState::clone(&state.state),
        });
    }

    /// Sends the state to one owner. In the first round this node has it from the mint already, and only waits until
    /// it is durable.
    async fn give_to_owner(
        &self,
        job: &Replication,
        state: &SharedState,
        owner: NodeIndex,
        durable: Option<Durable>,
        deadline: Instant,
    ) -> Result<(), RoundError> {
        let placement = &job.placement;
        let given = async {
            let (address, reason) = (&job.address, MergeReason::Write);
            if let Some(durable) = durable {
                let synced = durable.await;
                synced.map_err(|error| RoundError::of_own(error, placement))?;
            } else if self.is_down(placement, owner) {
                return Err(passed_over(placement, owner));
            } else {
                self.merge_into(placement, owner, address, state, reason, deadline)
                    .await?;
            }
            let counts_beside_another = job.write_quorum.count > 1 && !job.sloppy;
            if counts_beside_another && self.is_self(placement, owner) {
                Box::pin(self.witness_own_copy(placement, address, deadline)).await?;
            }
            Ok(())
        };
        timeout_at(deadline, given).await.unwrap_or_else(|_| {
            let message = "an owner did not confirm the write in time";
            Err(RequestError::unknown(ErrorCode::Timeout, message).into())
        })
    }

    fn missed(
        &self,
        job: &Replication,
        tally: &Tally,
        last: Option<&RequestError>,
    ) -> RequestError {
        let (held, needed) = tally.progress();
        let mut error = too_few("hold the write", held, needed, last, Outcome::Unknown);
        if mistake::is_made(Mistake::RejectedThoughApplied) {
            error.outcome = Outcome::Rejected;
        }
        let late = error.code == ErrorCode::Timeout || self.0.clock.now() >= job.deadline;
        error.code = if late {
            ErrorCode::Timeout
        } else {
            ErrorCode::QuorumUnavailable
        };
        error
    }
}

/// Returns the failure of an owner that is down: it misses the write, and nobody waits for it.
pub(super) fn passed_over(placement: &Placement, owner: NodeIndex) -> RoundError {
    let message = format!("{} is down", placement.node(owner).name);
    RoundError::Failed(RequestError::rejected(ErrorCode::Unavailable, message))
}
