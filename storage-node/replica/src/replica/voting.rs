//! Votes on ballots, on the committer of a key. [`super::acceptor`] has the rules.
//!
//! | rule | enforced by |
//! |---|---|
//! | S4: late copies are refused if a later ballot was promised | [`Committer::take_late`]; notes unsettled keys |
//! | S5: a vnode that lacks its data does not vote | every step checks whether the vnode serves |
//! | S6: rounds that may have been promised before a start are refused | the leases of [`Votes`] |
//! | S8: a record is removed only if no later ballot is promised | [`Committer::keeps`] |
//! | S10: of two processes over copies of one disk, only one votes | `Replica::check_sole` |
//! | S12: a joining vnode keeps the leaver's promises | [`Replica::promised_below`], `round_lease::inherit_promises` |

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_causality::{Actor, Ballot, HlcError, KeyState, VnodeClock, VnodeId};
use annulus_ring::{PartitionId, RingEpoch};
use tokio::time::Instant;

use super::acceptor::{Overtaken, Promises};
use super::address::KeyAddress;
use super::before::Before;
use super::commit_batch::{CommitBatch, Waiter};
use super::committer::Committer;
use super::damage::sound;
use super::error::ReplicaError;
use super::handle::Replica;
use super::operation::{Admitted, Merge, Merged, Reply};
use super::queued::{Asked, Group, Operation};
use super::round_lease::{LEASES, read_lease, record_of};
use super::tombstones::{ReclaimStep, Reclaimed};
use super::unsettled::Unsettled;
use super::vnode::Vnode;
use crate::clock::milliseconds;
use crate::keyspace::Durability;
use crate::mistake::{self, Mistake};
use crate::storage::{Batch, Engine, EngineError, Persistence, Space};

/// A request to vote on a key.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The key.
    pub address: KeyAddress,
    /// The step of the ballot.
    pub step: ProposalStep,
    /// The step is not started after this time.
    pub deadline: Instant,
    /// The ring epoch under which the request was made.
    pub fence: RingEpoch,
}

/// One step of a ballot.
#[derive(Debug, Clone)]
pub enum ProposalStep {
    /// Starts a new ballot of this vnode, above a given round, and promises it.
    Begin {
        /// The highest round that is known to be promised elsewhere.
        above: u64,
    },
    /// Promises a ballot: nothing under a smaller one is accepted any more.
    Prepare(Ballot),
    /// Accepts this state, under the ballot that it contains.
    Accept(Arc<KeyState>),
}

impl ProposalStep {
    /// Returns the size of the values, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Accept(state) => state.value_bytes(),
            Self::Begin { .. } | Self::Prepare(_) => 0,
        }
    }
}

/// The answer to a step of a ballot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Vote {
    /// The ballot is promised.
    Promised {
        /// The promised ballot.
        ballot: Ballot,
        /// The state that was accepted before, on disk; `None`: there is none.
        accepted: Option<Arc<KeyState>>,
    },
    /// The state is accepted, and on disk.
    Accepted,
    /// The step was refused, because a later ballot is promised.
    Overtaken {
        /// The round of the later ballot.
        round: u64,
    },
}

impl From<Overtaken> for Vote {
    fn from(overtaken: Overtaken) -> Self {
        let round = overtaken.round;
        Self::Overtaken { round }
    }
}

impl Replica {
    /// Performs one step of a ballot on the key's committer.
    pub async fn vote(&self, proposal: Proposal) -> Result<Vote, ReplicaError> {
        let partition = proposal.address.partition();
        let voted = async {
            self.check_sole(&proposal.address)?;
            let vnode = self.shared.vnode(partition)?;
            vnode.check_fence(proposal.fence, false)?;
            check_votes(&vnode, &proposal.address)?;
            let proposal = Arc::new(proposal);
            self.over_record(&proposal.address, &proposal, &vnode, Operation::Vote)
                .await
        };
        self.shared.metrics.counted("vote", voted.await)
    }

    /// Returns a round above all promises of a partition's vnode, but for those that the states on its disk stand for;
    /// 0: there are none.
    pub async fn promised_below(&self, partition: PartitionId) -> Result<u64, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let ask = move |committer: &mut Committer| committer.promised_below(&vnode);
        let end = self.on_committer(partition, Group::Shared, ask).await?;
        // A promise ends when a state is accepted, which is before that can be read.
        self.settled_in(partition).await?;
        Ok(end)
    }

    /// Waits for keys whose replicas can't be repaired by merging, because their owners must agree on them again.
    pub async fn next_unsettled(&self) -> Vec<KeyAddress> {
        self.shared.unsettled.next().await
    }

    /// Adds a key for `next_unsettled`.
    pub fn note_unsettled(&self, address: &KeyAddress) {
        self.shared.unsettled.note(address);
    }
}

/// The promises of all vnodes whose keys one committer writes.
pub(super) struct Votes {
    of_vnodes: BTreeMap<PartitionId, OfVnode>,
    unsettled: Arc<Unsettled>,
    /// Number of the group of operations that is being applied. The writes of earlier groups are on disk.
    group: u64,
}

struct OfVnode {
    vnode: VnodeId,
    promises: Promises,
    /// The actor under which this vnode proposes ballots; `None`: it has not proposed any yet.
    proposer: Option<Actor>,
    /// Number of the group that last wrote the lease. Promises that depend on it are safe once that group is on disk.
    leased_with: Option<u64>,
}

impl Votes {
    pub(super) fn new(unsettled: Arc<Unsettled>) -> Self {
        Self {
            of_vnodes: BTreeMap::new(),
            unsettled,
            group: 0,
        }
    }

    /// Begins the next group. Everything that was applied before is on disk.
    pub(super) fn next_group(&mut self) {
        self.group += 1;
    }

    /// Forgets a vnode's promises, so that only their lease on disk counts, as after a crash.
    pub(super) fn forget(&mut self, partition: PartitionId) {
        self.of_vnodes.remove(&partition);
    }

    fn of(&mut self, engine: &dyn Engine, vnode: &Vnode) -> Result<&mut OfVnode, EngineError> {
        let (partition, id) = (vnode.partition(), vnode.vnode_id());
        let known = self.of_vnodes.get(&partition);
        if known.is_none_or(|known| known.vnode != id) {
            let begun = OfVnode {
                vnode: id,
                promises: Promises::after(read_lease(engine, partition, id)?),
                proposer: None,
                leased_with: None,
            };
            self.of_vnodes.insert(partition, begun);
        }
        let found = self.of_vnodes.get_mut(&partition);
        Ok(found.expect("it was put there where it was missing"))
    }

    /// Returns whether the vnode's lease is on disk only after this group was written.
    fn is_leasing(&self, vnode: &Vnode) -> bool {
        let known = self.of_vnodes.get(&vnode.partition());
        known.is_some_and(|known| known.leased_with == Some(self.group))
    }
}

impl OfVnode {
    /// Sets the end of the lease. It is written with this group, like all leases. If one were written separately, an
    /// earlier one in the group could overwrite it.
    fn lease(&mut self, partition: PartitionId, end: u64, group: u64, batch: &mut CommitBatch) {
        let record = record_of(self.vnode, end);
        batch.put_aside(Space::Meta, LEASES.key(partition), Some(record));
        self.promises.lease_granted(end);
        self.leased_with = Some(group);
    }
}

impl Committer {
    /// Performs one step of a ballot. The caller is answered once everything that the answer depends on is on disk.
    pub(super) fn vote(
        &mut self,
        asked: Asked<Proposal>,
        reply: Reply<Option<Vote>>,
        batch: &mut CommitBatch,
    ) {
        // A state that an earlier operation of this group left is not on disk yet.
        let is_new = batch.state(asked.request.address.stored()).is_some();
        let voted = self.try_vote(&asked, batch);
        let is_leasing = self.votes.is_leasing(&asked.vnode);
        let rests_on_this = |vote: &Vote| match vote {
            Vote::Accepted => true,
            Vote::Promised { .. } => is_new || is_leasing,
            Vote::Overtaken { .. } => false,
        };
        match voted {
            Ok(Some(vote)) if rests_on_this(&vote) => {
                let admitted = Admitted(asked.vnode, asked.request.fence);
                batch.wait(Durability::Sync, Waiter::Voted(reply, vote, admitted));
            }
            voted => _ = reply.send(voted), // whoever has stopped waiting is not told
        }
    }

    fn try_vote(
        &mut self,
        asked: &Asked<Proposal>,
        batch: &mut CommitBatch,
    ) -> Result<Option<Vote>, ReplicaError> {
        let (proposal, vnode) = (&*asked.request, &asked.vnode);
        let Proposal { address, step, .. } = proposal;
        self.admit(proposal.deadline, vnode, proposal.fence, false)?;
        check_votes(vnode, address)?;
        let Before::Known(local) = self.before(address, asked, batch)? else {
            return Ok(None);
        };
        let vote = match step {
            ProposalStep::Begin { above } => self.begin((address, vnode), local, *above, batch),
            ProposalStep::Prepare(ballot) => self.prepare((address, vnode), local, *ballot, batch),
            ProposalStep::Accept(state) => {
                self.accept(address, vnode, local.as_deref(), state, batch)
            }
        };
        vote.map(Some)
    }

    fn begin(
        &mut self,
        (address, vnode): (&KeyAddress, &Vnode),
        local: Option<Arc<KeyState>>,
        above: u64,
        batch: &mut CommitBatch,
    ) -> Result<Vote, ReplicaError> {
        // A ballot's round is a time, and so is the timestamp of the value that is written under it.
        let now_us = self.clock.trusted_ms()?.saturating_mul(1000);
        let known = self.votes.of(self.engine.as_ref(), vnode)?.proposer;
        let proposer = match known {
            Some(proposer) => proposer,
            None => self.draw_proposer(vnode)?,
        };
        let accepted = local.as_deref().and_then(KeyState::ballot);
        let of_vnode = self.votes.of(self.engine.as_ref(), vnode)?;
        of_vnode.proposer = Some(proposer);
        check_reachable(&of_vnode.promises, above, accepted, now_us)?;
        let above = accepted.map_or(above, |accepted| accepted.round.max(above));
        let round = of_vnode.promises.next_round(above, now_us);
        let ballot = Ballot::new(round, proposer);
        self.promise((address, vnode), local, ballot, batch)
    }

    fn draw_proposer(&self, vnode: &Vnode) -> Result<Actor, ReplicaError> {
        let partition = vnode.partition();
        let drawn = self.leased(vnode, 1, VnodeClock::draw_actor)?;
        let drawn = drawn.map_err(|error| ReplicaError::VnodeUnsound { partition, error });
        sound(vnode, drawn)
    }

    fn prepare(
        &mut self,
        (address, vnode): (&KeyAddress, &Vnode),
        local: Option<Arc<KeyState>>,
        ballot: Ballot,
        batch: &mut CommitBatch,
    ) -> Result<Vote, ReplicaError> {
        let now_us = self.now_us();
        let accepted = local.as_deref().and_then(KeyState::ballot);
        let promises = &self.votes.of(self.engine.as_ref(), vnode)?.promises;
        check_reachable(promises, ballot.round, accepted, now_us)?;
        match promises.check_promise(address.stored(), accepted, ballot) {
            Ok(()) => self.promise((address, vnode), local, ballot, batch),
            Err(overtaken) => Ok(overtaken.into()),
        }
    }

    /// Promises a ballot that was checked. The answer is sent only after the necessary lease is on disk.
    fn promise(
        &mut self,
        (address, vnode): (&KeyAddress, &Vnode),
        accepted: Option<Arc<KeyState>>,
        ballot: Ballot,
        batch: &mut CommitBatch,
    ) -> Result<Vote, ReplicaError> {
        let group = self.votes.group;
        let of_vnode = self.votes.of(self.engine.as_ref(), vnode)?;
        if let Some(end) = of_vnode.promises.needs_lease(ballot.round) {
            of_vnode.lease(vnode.partition(), end, group, batch);
        }
        of_vnode.promises.promise(address.stored(), ballot);
        Ok(Vote::Promised { ballot, accepted })
    }

    fn accept(
        &mut self,
        address: &KeyAddress,
        vnode: &Arc<Vnode>,
        local: Option<&KeyState>,
        state: &Arc<KeyState>,
        batch: &mut CommitBatch,
    ) -> Result<Vote, ReplicaError> {
        self.check_room_for(address, state, local)?;
        let ballot = self.check_state(address, local, state)?;
        let accepted = local.and_then(KeyState::ballot);
        let (now_us, group) = (self.now_us(), self.votes.group);
        let of_vnode = self.votes.of(self.engine.as_ref(), vnode)?;
        check_reachable(&of_vnode.promises, ballot.round, accepted, now_us)?;
        let checked = of_vnode
            .promises
            .check_accept(address.stored(), accepted, ballot);
        if let Err(overtaken) = checked {
            return Ok(overtaken.into());
        }
        of_vnode.promises.accepted(address.stored(), ballot);
        if let Some(end) = of_vnode.promises.renewal() {
            of_vnode.lease(vnode.partition(), end, group, batch);
        }
        if Some(ballot) > accepted {
            batch.put(vnode, address, local, state.clone());
        }
        Ok(Vote::Accepted)
    }

    /// Merges a state that arrives outside of a ballot: a hint, a repair, or a copy that fills this replica. It is
    /// accepted late, if that breaks no promise.
    pub(super) fn take_late(
        &mut self,
        asked: &Asked<Merge>,
        batch: &mut CommitBatch,
    ) -> Result<Option<Merged>, ReplicaError> {
        let (merge, vnode) = (&*asked.request, &asked.vnode);
        let address = &merge.address;
        let Before::Known(local) = self.before(address, asked, batch)? else {
            return Ok(None);
        };
        self.check_room_for(address, &merge.state, local.as_deref())?;
        let ballot = self.check_state(address, local.as_deref(), &merge.state)?;
        let accepted = local.as_deref().and_then(KeyState::ballot);
        if Some(ballot) <= accepted {
            return Ok(Some(Merged {
                changed: false,
                differs: Some(ballot) < accepted,
            }));
        }
        let key = address.stored();
        let now_us = self.now_us();
        let promises = &mut self.votes.of(self.engine.as_ref(), vnode)?.promises;
        check_reachable(promises, ballot.round, accepted, now_us)?;
        if promises.check_accept(key, accepted, ballot).is_err()
            && !mistake::is_made(Mistake::RepairIgnoresPromises)
        {
            self.votes.unsettled.note(address);
            let partition = vnode.partition();
            return Err(ReplicaError::Promised { partition });
        }
        promises.accepted(key, ballot);
        let state = Arc::new(merge.state.clone());
        batch.put(vnode, address, local.as_deref(), state);
        Ok(Some(Merged {
            changed: true,
            differs: false,
        }))
    }

    /// Returns the answer to a step of reclaiming that is not allowed for a key whose owners agree on each change;
    /// `None`: it is allowed.
    pub(super) fn keeps(
        &mut self,
        address: &KeyAddress,
        step: ReclaimStep,
        vnode: &Vnode,
        local: Option<&KeyState>,
    ) -> Result<Option<Reclaimed>, ReplicaError> {
        let Some(ballot) = local.and_then(KeyState::ballot) else {
            return Ok(None);
        };
        let nothing = Reclaimed::Dropped {
            values: 0,
            bytes: 0,
        };
        let kept = match step {
            // The expired bytes belong to the ballot. The owners must agree that the key is deleted.
            ReclaimStep::DropExpired => Some(nothing),
            // When the keyspace is deleted, all its promises are void.
            ReclaimStep::Forget | ReclaimStep::Purge { .. } => None,
            ReclaimStep::Confirm { .. } | ReclaimStep::Remove { .. } => {
                // The key begins again with the time as its round, which must be above this one on every clock.
                let skew_us = milliseconds(self.tombstones.max_clock_skew).saturating_mul(1000);
                if ballot.round.saturating_add(skew_us) > self.now_us() {
                    return Ok(Some(Reclaimed::Other));
                }
                let promises = &mut self.votes.of(self.engine.as_ref(), vnode)?.promises;
                if mistake::is_made(Mistake::PromisesAreReaped) {
                    promises.forget(address.stored());
                }
                let lets_go = promises.lets_go(address.stored(), ballot);
                (!lets_go).then_some(Reclaimed::Other)
            }
        };
        if kept.is_some() {
            self.votes.unsettled.note(address);
        }
        Ok(kept)
    }

    fn promised_below(&mut self, vnode: &Vnode) -> Result<u64, ReplicaError> {
        let of_vnode = self.votes.of(self.engine.as_ref(), vnode)?;
        Ok(of_vnode.promises.last_word())
    }

    /// Stores the end of the last promises at a clean stop, so that the next run refuses no more rounds than
    /// necessary.
    pub(super) fn end_votes(&self) {
        let mut batch = Batch::new();
        for (partition, of_vnode) in &self.votes.of_vnodes {
            let record = record_of(of_vnode.vnode, of_vnode.promises.last_word());
            batch.put(Space::Meta, LEASES.key(*partition), record);
        }
        if batch.is_empty() || self.fatal.is_raised() {
            return;
        }
        // The lease on disk would do as well. But no clean end may be recorded behind a failed write of the log.
        if let Err(error) = self.engine.write(&batch, Persistence::Synced) {
            self.fatal.raise(&error.to_string());
        }
    }

    fn now_us(&self) -> u64 {
        self.clock.wall_ms().saturating_mul(1000)
    }

    /// Returns the ballot of a state from another owner. Returns an error if the state can't be the result of a
    /// ballot, or if its timestamp is too far ahead.
    fn check_state(
        &self,
        address: &KeyAddress,
        local: Option<&KeyState>,
        state: &KeyState,
    ) -> Result<Ballot, ReplicaError> {
        let ballot = state.ballot().filter(|_| state.is_of_one_ballot());
        let ballot = ballot.ok_or_else(|| ReplicaError::NotTaken {
            partition: address.partition(),
            detail: format!("what it holds of {} is of no ballot", address.key()),
        })?;
        if let Some(stamp) = state.latest_stamp() {
            let known = local.and_then(KeyState::latest_stamp);
            stamp.check_ahead(self.clock.wall_ms(), known)?;
        }
        Ok(ballot)
    }
}

/// Returns an error if the vnode lacks its data: it may have promised or accepted something that it no longer knows.
fn check_votes(vnode: &Vnode, address: &KeyAddress) -> Result<(), ReplicaError> {
    if mistake::is_made(Mistake::VotesWithoutData) {
        return Ok(());
    }
    vnode.serves_key(address)
}

/// Returns an error for a round that is too far ahead, so that no single message can exhaust the rounds.
fn check_reachable(
    promises: &Promises,
    round: u64,
    accepted: Option<Ballot>,
    now_us: u64,
) -> Result<(), ReplicaError> {
    let known_us = accepted.map_or(now_us, |accepted| accepted.round.max(now_us));
    if promises.is_reachable(round, known_us) {
        return Ok(());
    }
    let ahead_ms = round.saturating_sub(now_us) / 1000;
    Err(HlcError::TooFarAhead { ahead_ms }.into())
}
