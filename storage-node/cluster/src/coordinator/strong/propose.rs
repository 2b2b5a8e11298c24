//! Runs the ballots of a request at the owner that proposes.
//!
//! Outcome of errors, in order: until owners are asked to accept a state that contains the change, it is `rejected`;
//! from then on it is `unknown`. All of this runs in a background task, so that a client that goes away can't leave a
//! change at a minority of the owners. If the request has not begun when its client goes away, it never does.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Ballot, HlcStamp, KeyState, MAX_SKEW_MS};
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_replica::clock::milliseconds;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Proposal, ProposalStep, Vote};
use annulus_ring::{NodeIndex, OwnerSet, Placement};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::decide::{Decision, Moment, decide};
use super::followed::Followed;
use super::poll::{MajorityState, Poll};
use crate::backoff::Backoff;
use crate::coordinator::last_moment::{last_moment, missed_turn};
use crate::coordinator::owners::too_few;
use crate::coordinator::quorum::{Tally, Verdict};
use crate::coordinator::replicate::passed_over;
use crate::coordinator::{Coordinator, RoundError};
use crate::hints::KeepFor;
use crate::peer::intent::{Agreed, Intent, Wanted};

/// Longest pauses after ballots that were overtaken. Each pause is a random part of these.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(4),
    longest: Duration::from_millis(256),
};

/// Time that the other owners have to answer once one has reported a later ballot: some of them may hang.
const PATIENCE: Duration = Duration::from_millis(250);

/// A request in progress at the owner that proposes.
struct Proposing {
    placement: Arc<Placement>,
    address: KeyAddress,
    wanted: Wanted,
    deadline: Instant,
    /// Latest ballot round that other owners are known to have promised; the next ballot has to be above it.
    above: u64,
    /// Whether owners were asked to accept a state that contains the change, which may then have been made.
    may_have_changed: bool,
}

impl Proposing {
    /// Returns the error that ends the request, with the outcome that is known.
    fn end(&self, error: RequestError) -> RequestError {
        let outcome = if self.may_have_changed {
            Outcome::Unknown
        } else {
            Outcome::Rejected
        };
        RequestError { outcome, ..error }
    }

    /// Whether the key is settled while one of its two owners is replaced as lost (S11).
    fn settles_without_leaver(&self) -> bool {
        let partition = self.address.partition();
        let mv = self.placement.move_of(partition);
        self.wanted.intent == Intent::Settle
            && mv.is_some_and(|it| it.lost && it.add.is_some() && it.stage.writes_both())
            && self.placement.new_owners(partition).len() == 2
    }

    /// Creates a count of the votes that a step of the ballot needs.
    fn votes(&self) -> Tally {
        if self.settles_without_leaver() {
            let new = self.placement.new_owners(self.address.partition());
            return Tally::of_majorities([new.iter()]);
        }
        majorities(&self.placement, &self.address)
    }

    fn is_in(&self, state: &KeyState) -> bool {
        match &self.wanted.intent {
            Intent::Change(change) => state.changed_by(change.request_id).is_some(),
            Intent::Look | Intent::Settle => false,
        }
    }
}

/// Reason why a ballot has failed.
#[derive(derive_more::From)]
enum Setback {
    /// An owner has promised a later ballot: try again with one above that.
    Overtaken,
    /// The round has ended, as that of any other request may.
    #[from]
    Ended(RoundError),
}

impl From<RequestError> for Setback {
    fn from(error: RequestError) -> Self {
        Self::Ended(error.into())
    }
}

/// Request to accept a state, as it is sent to each owner.
struct Asked {
    placement: Arc<Placement>,
    address: KeyAddress,
    state: Arc<KeyState>,
    encoded: Bytes,
    deadline: Instant,
}

type Accepting = BoxFuture<'static, (NodeIndex, Result<Vote, RoundError>)>;

impl Coordinator {
    /// Has the key's owners, of which this node is one, agree on what a request wants. If this fails because the
    /// placement is stale, nothing was changed.
    pub(super) async fn propose_as_owner(
        &self,
        (placement, address): (&Arc<Placement>, &KeyAddress),
        wanted: Wanted,
        deadline: Instant,
    ) -> Result<Agreed, RoundError> {
        self.check_mints(placement, address)?;
        let proposing = Proposing {
            placement: placement.clone(),
            address: address.clone(),
            wanted,
            deadline,
            above: 0,
            may_have_changed: false,
        };
        let (mut sender, verdict) = oneshot::channel();
        let coordinator = self.clone();
        self.0.tasks.spawn(async move {
            let agreed = coordinator.propose(proposing, sender.closed()).await;
            let _ = sender.send(agreed); // nobody may be waiting any more
        });
        verdict.await.unwrap_or_else(|_| {
            let message = "the request was given up while the node stops";
            Err(RequestError::unknown(ErrorCode::Unavailable, message).into())
        })
    }

    /// Tries ballots until one succeeds or the deadline has come. `given_up` resolves once nobody waits for the
    /// answer any more.
    async fn propose(
        &self,
        mut proposing: Proposing,
        given_up: impl Future<Output = ()>,
    ) -> Result<Agreed, RoundError> {
        let deadline = proposing.deadline;
        let turn = self.0.turns.of(&proposing.address);
        let last_moment = last_moment(self.0.clock.now(), deadline);
        let followed = tokio::select! {
            biased; // what many wait for is not to be kept for those who have left
            () = given_up => None,
            followed = timeout_at(last_moment, turn.lock()) => followed.ok(),
        };
        let Some(mut followed) = followed else {
            return Err(missed_turn().into());
        };
        let mut overtaken = 0;
        let too_late = || {
            let message = "the key's owners did not agree in time";
            RequestError::rejected(ErrorCode::Timeout, message)
        };
        let ended = loop {
            // Needed for a replica that refuses at once because its placement is newer: no time passes then, and it
            // would be asked for ever.
            if self.0.clock.now() >= deadline {
                break too_late();
            }
            let tried = self.try_ballot(&mut proposing, &mut followed);
            match timeout_at(deadline, tried).await {
                Ok(Ok(agreed)) => return Ok(agreed),
                Ok(Err(Setback::Overtaken)) => {
                    let pause = BACKOFF
                        .pause(overtaken)
                        .mul_f64(self.0.randomness.fraction());
                    overtaken += 1;
                    sleep(pause).await;
                }
                Ok(Err(Setback::Ended(RoundError::Stale(epoch)))) if proposing.may_have_changed => {
                    self.await_placement(epoch, deadline).await;
                    if let Err(error) = self.follow_placement(&mut proposing) {
                        break error;
                    }
                }
                Ok(Err(Setback::Ended(RoundError::Failed(error)))) => break error,
                Ok(Err(Setback::Ended(stale))) => return Err(stale),
                Err(_) => break too_late(),
            }
        };
        if proposing.may_have_changed {
            self.0.replica.note_unsettled(&proposing.address);
        }
        Err(proposing.end(ended).into())
    }

    /// Continues the request under the placement that is in use now.
    fn follow_placement(&self, proposing: &mut Proposing) -> Result<(), RequestError> {
        let placement = self.0.placement.require()?;
        // A node that has forwarded the request would take `stale_epoch` to mean that nothing was changed.
        let code = ErrorCode::Unavailable;
        self.check_mints(&placement, &proposing.address)
            .map_err(|error| RequestError { code, ..error })?;
        proposing.placement = placement;
        Ok(())
    }

    async fn try_ballot(
        &self,
        proposing: &mut Proposing,
        followed: &mut Followed,
    ) -> Result<Agreed, Setback> {
        let (ballot, told) = self.prepare(proposing).await?;
        // The clock may have been set since the ballot began, and this time decides on stamps and expiries.
        let now_ms = self.trusted_ms(&proposing.placement)?;
        let tried_for = self.0.clock.now() - proposing.wanted.tried;
        let tried_for_ms = milliseconds(tried_for);
        let tried_ms = now_ms.saturating_sub(tried_for_ms);
        let by_clock = HlcStamp::at_ms(tried_ms.saturating_sub(MAX_SKEW_MS));
        let moment = Moment {
            now_ms,
            tried_since: by_clock.max(followed.not_before(proposing.wanted.tried)),
            is_again: proposing.wanted.is_again || proposing.may_have_changed,
        };
        let intent = &proposing.wanted.intent;
        if *intent == Intent::Settle && told.state.is_none() && self.0.keyspaces.has_restore_mark()
        {
            return Err(may_be_restored().into());
        }
        let (state, agreed) = match decide(&told, intent, ballot, moment, followed) {
            Decision::Accept(state, agreed) => (state, agreed),
            Decision::Answer(agreed) => {
                if let Some(state) = &told.state {
                    self.learn_agreed(followed, state);
                }
                return Ok(agreed);
            }
            Decision::CantTell => {
                match &told.state {
                    Some(state) if told.is_settled => self.learn_agreed(followed, state),
                    _ => self.0.replica.note_unsettled(&proposing.address),
                }
                return Err(cant_tell().into());
            }
        };
        proposing.may_have_changed |= proposing.is_in(&state);
        self.accept(proposing, &state).await?;
        self.learn_agreed(followed, &state);
        Ok(agreed)
    }

    /// Records that a majority of the owners holds this state now.
    fn learn_agreed(&self, followed: &mut Followed, state: &KeyState) {
        followed.learn(state);
        followed.meet(self.0.clock.now());
    }

    /// Begins a ballot and has a majority promise it.
    async fn prepare(&self, proposing: &mut Proposing) -> Result<(Ballot, MajorityState), Setback> {
        let placement = proposing.placement.clone();
        let placement: &Placement = &placement;
        let (address, deadline) = (&proposing.address, proposing.deadline);
        let begin = ProposalStep::Begin {
            above: proposing.above,
        };
        let begun = self.vote_here(placement, address, begin, deadline).await?;
        let (Vote::Promised { ballot, accepted }, Some(own)) =
            (begun, self.0.placement.own_index(placement))
        else {
            return Err(Setback::Overtaken);
        };
        let mut poll = Poll::new(proposing.votes());
        let mut verdict = poll.promised(own, accepted);
        let others = placement.write_sets(address.partition()).targets();
        let mut replies: FuturesUnordered<_> = others
            .filter(|owner| *owner != own)
            .map(|owner| self.ask_to_promise((placement, owner), address, ballot, deadline))
            .collect();
        let (mut last, mut until) = (None, None);
        while verdict == Verdict::Pending
            && let Some((owner, voted)) = next_of(&mut replies, until).await
        {
            verdict = match voted {
                Ok(Vote::Promised { accepted, .. }) => poll.promised(owner, accepted),
                Ok(Vote::Overtaken { round }) => {
                    until.get_or_insert(self.0.clock.now() + PATIENCE);
                    poll.refused(owner, round)
                }
                Ok(Vote::Accepted) => poll.failed(owner),
                Err(RoundError::Failed(error)) => {
                    last = Some(error);
                    poll.failed(owner)
                }
                Err(stale @ RoundError::Stale(_)) => return Err(stale.into()),
            };
        }
        if verdict == Verdict::Reached {
            return Ok((ballot, poll.told()));
        }
        if poll.overtaken() > 0 {
            proposing.above = poll.overtaken();
            return Err(Setback::Overtaken);
        }
        let (promised, needed) = poll.progress();
        let what = "can agree on the key's value";
        Err(too_few(what, promised, needed, last.as_ref(), Outcome::Rejected).into())
    }

    /// Has a majority accept a state. The remaining owners are sent it as well, in the background.
    async fn accept(
        &self,
        proposing: &mut Proposing,
        state: &Arc<KeyState>,
    ) -> Result<(), Setback> {
        let asked = Arc::new(Asked {
            placement: proposing.placement.clone(),
            address: proposing.address.clone(),
            state: state.clone(),
            encoded: state.encode(),
            deadline: proposing.deadline,
        });
        let mut tally = proposing.votes();
        let owners = asked.placement.write_sets(asked.address.partition());
        let mut replies: FuturesUnordered<Accepting> = owners
            .targets()
            .map(|owner| self.clone().ask_to_accept(asked.clone(), owner).boxed())
            .collect();
        let (mut last, mut missed) = (None, Vec::new());
        let mut until = None;
        while tally.verdict() == Verdict::Pending
            && let Some((owner, voted)) = next_of(&mut replies, until).await
        {
            match voted {
                Ok(Vote::Overtaken { round }) => {
                    proposing.above = proposing.above.max(round);
                    until.get_or_insert(self.0.clock.now() + PATIENCE);
                    missed.push(owner);
                    tally.fail(owner);
                }
                Ok(Vote::Accepted | Vote::Promised { .. }) => {
                    tally.ack(owner);
                }
                Err(RoundError::Failed(error)) => {
                    last = Some(error);
                    missed.push(owner);
                    tally.fail(owner);
                }
                Err(stale @ RoundError::Stale(_)) => return Err(stale.into()),
            }
        }
        if tally.verdict() == Verdict::Reached {
            // The leaver has not confirmed this epoch. If it has gone on with others, a hint would replace their value.
            if !proposing.settles_without_leaver() {
                let rest = self.clone().see_through(asked, replies, missed);
                self.0.tasks.spawn(rest);
            }
            return Ok(());
        }
        if until.is_some() {
            return Err(Setback::Overtaken);
        }
        let (accepted, needed) = tally.progress();
        let what = "have accepted the key's value";
        Err(too_few(what, accepted, needed, last.as_ref(), Outcome::Unknown).into())
    }

    /// Waits for the remaining owners in the background, and keeps hints for those that missed the state.
    async fn see_through(
        self,
        asked: Arc<Asked>,
        mut replies: FuturesUnordered<Accepting>,
        mut missed: Vec<NodeIndex>,
    ) {
        while let Some((owner, voted)) = replies.next().await {
            if !matches!(voted, Ok(Vote::Accepted)) {
                missed.push(owner);
            }
        }
        for owner in missed {
            if self.is_self(&asked.placement, owner) {
                // This node has promised a later ballot, and keeps no hints for itself. Or its log has failed, which
                // ends the node.
                self.0.replica.note_unsettled(&asked.address);
                continue;
            }
            self.0.metrics.replica_write_failures.inc();
            self.0.hints.keep_later(KeepFor {
                target: asked.placement.node(owner).id,
                address: asked.address.clone(),
                state: KeyState::clone(&asked.state),
            });
        }
    }

    async fn ask_to_promise(
        &self,
        (placement, owner): (&Placement, NodeIndex),
        address: &KeyAddress,
        ballot: Ballot,
        deadline: Instant,
    ) -> (NodeIndex, Result<Vote, RoundError>) {
        if self.is_down(placement, owner) {
            return (owner, Err(passed_over(placement, owner)));
        }
        let peer = self.peer(placement, owner, deadline);
        let failed = |failure| RoundError::of_peer(failure, placement.node(owner));
        (owner, peer.prepare(address, ballot).await.map_err(failed))
    }

    async fn ask_to_accept(
        self,
        asked: Arc<Asked>,
        owner: NodeIndex,
    ) -> (NodeIndex, Result<Vote, RoundError>) {
        let Asked {
            placement,
            address,
            state,
            encoded,
            deadline,
        } = &*asked;
        if self.is_self(placement, owner) {
            let accept = ProposalStep::Accept(state.clone());
            let vote = self.vote_here(placement, address, accept, *deadline).await;
            if matches!(vote, Ok(Vote::Accepted)) {
                let witnessed = self.witness_own_copy(placement, address, *deadline).await;
                return (owner, witnessed.and(vote));
            }
            return (owner, vote);
        }
        if self.is_down(placement, owner) {
            return (owner, Err(passed_over(placement, owner)));
        }
        let peer = self.peer(placement, owner, *deadline);
        let accepted = peer.accept(address, encoded.clone()).await;
        let failed = |failure| RoundError::of_peer(failure, placement.node(owner));
        (owner, accepted.map_err(failed))
    }

    async fn vote_here(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        step: ProposalStep,
        deadline: Instant,
    ) -> Result<Vote, RoundError> {
        let proposal = Proposal {
            address: address.clone(),
            step,
            deadline,
            fence: placement.epoch(),
        };
        let voted = self.0.replica.vote(proposal).await;
        voted.map_err(|error| RoundError::of_own(error, placement))
    }
}

/// Creates a count that needs a majority of the owners; while a partition moves, one of the old owners and one of the
/// new.
pub(super) fn majorities(placement: &Placement, address: &KeyAddress) -> Tally {
    let mut sets = placement.write_sets(address.partition());
    if mistake::is_made(Mistake::OneSetDecides) {
        sets.second = None;
    }
    Tally::of_majorities(sets.iter().map(OwnerSet::iter))
}

/// Returns the next answer; `None`: there are no more, or none has come by `until`.
async fn next_of<F: Future>(
    replies: &mut FuturesUnordered<F>,
    until: Option<Instant>,
) -> Option<F::Output> {
    match until {
        Some(until) => timeout_at(until, replies.next()).await.ok().flatten(),
        None => replies.next().await,
    }
}

/// Settling a key that no owner has reported would delete it, and the restore would take that for a later change.
fn may_be_restored() -> RequestError {
    let message = "the key may still come with the backup that is being restored";
    RequestError::rejected(ErrorCode::Unavailable, message)
}

fn cant_tell() -> RequestError {
    let message = "the key changes so often that this owner can't tell yet whether an earlier try of the request has \
                   changed it; nothing was written by this one";
    RequestError::rejected(ErrorCode::Overloaded, message)
}
