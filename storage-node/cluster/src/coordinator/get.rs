//! Reads a key: asks its owners, merges their answers, and has stale owners repaired.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{ConflictPolicy, KeyState, VersionVector};
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_replica::replica::KeyAddress;
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::{NodeIndex, Placement};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::hot_keys::Use;
use super::owners::{are_up, too_few};
use super::read_plan::{Answer, Ask, Finding, Question, ReadPlan, Step};
use super::request::{Found, Get};
use super::strong::may_be_old;
use super::waiting_values::Room;
use super::{Coordinator, MAX_ROUNDS, RoundError, placement_keeps_changing, quorum_of};
use crate::peer::Quorum;

/// Shortest time after which a read counts as slow. Less is usual variation, and no sign of trouble.
const SHORTEST_PATIENCE: Duration = Duration::from_millis(2);

/// Longest wait for an owner's answer. Then another owner that is usually quicker is asked too, even if the budget of
/// such extra reads is spent.
pub(super) const LONGEST_PATIENCE: Duration = Duration::from_millis(100);

/// A read of one key under one placement.
#[derive(Debug, Clone)]
pub(super) struct Read<'a> {
    pub(super) placement: &'a Arc<Placement>,
    pub(super) address: KeyAddress,
    /// Number of owners that must answer.
    pub(super) needed: Quorum,
    /// Version vector that the answer must cover; `None`: no requirement.
    pub(super) min_context: Option<VersionVector>,
    pub(super) deadline: Instant,
}

impl<'a> Read<'a> {
    /// Returns a read that takes whatever the owners hold.
    pub(super) fn new(
        placement: &'a Arc<Placement>,
        address: KeyAddress,
        needed: Quorum,
        deadline: Instant,
    ) -> Self {
        Self {
            placement,
            address,
            needed,
            min_context: None,
            deadline,
        }
    }

    /// Returns the same read of one of the key's members.
    pub(super) fn of_member(&self, member: &Member) -> Self {
        let mut read = self.clone();
        read.address = read.address.with_member(Some(member.clone()));
        read
    }
}

/// How an attempt to ask the owners ends.
#[expect(clippy::large_enum_variant, reason = "the large one is the usual one")]
enum Attempt {
    Found(Finding),
    /// There is no room for a value of this many bytes.
    NoRoom(usize),
}

impl Coordinator {
    /// Reads a key. Errors are of outcome `rejected`: a read changes nothing that a client could see.
    pub async fn get(&self, get: Get) -> Result<Found, RequestError> {
        let keyspace = self.0.keyspaces.of_bytes(&get.keyspace)?;
        self.0.heat.count(Use::Read, &get.keyspace, &get.key);
        if keyspace.is_strong() && !may_be_old(&get) {
            return Box::pin(self.look(&keyspace, get)).await;
        }
        // A cache may have dropped what the client has seen, and does not get it back: it can't be asked for.
        let min_context = get.min_context.filter(|_| !keyspace.is_cache());
        for _ in 0..MAX_ROUNDS {
            let placement = self.0.placement.require()?;
            let read = Read {
                placement: &placement,
                needed: quorum_of("r", get.read, keyspace.read, &placement)?,
                address: KeyAddress::of(&placement, keyspace.clone(), get.key.clone()),
                min_context: min_context.clone(),
                deadline: get.deadline,
            };
            match self.read_round(&read).await {
                Ok(state) => {
                    let state = state.unwrap_or_default();
                    return Ok(Found {
                        state,
                        now_ms: self.0.clock.wall_ms(),
                    });
                }
                Err(RoundError::Failed(error)) => return Err(error),
                Err(RoundError::Stale(epoch)) => self.await_placement(epoch, get.deadline).await,
            }
        }
        Err(placement_keeps_changing())
    }

    /// Reads a key under one placement, and repairs the owners that turn out to be stale. Waits for the repair only
    /// if the answer depends on it.
    pub(super) async fn read_round(&self, read: &Read<'_>) -> Result<Option<KeyState>, RoundError> {
        let mut found = self.find_and_mend(read).await?;
        // A repaired owner may have withdrawn a first try that came late, which only it can tell.
        let is_late = |state: &KeyState| state.unremembered().next().is_some();
        let keeps_siblings = read.address.keyspace().conflict == ConflictPolicy::Siblings;
        if keeps_siblings && !found.stale.is_empty() && found.merged.as_ref().is_some_and(is_late) {
            found = Box::pin(self.find_and_mend(read)).await?;
        }
        Ok(found.merged)
    }

    /// Reads a key like [`Self::read_round`], and also tells which owners were stale before the repair.
    pub(super) async fn find_and_mend(&self, read: &Read<'_>) -> Result<Finding, RoundError> {
        let placement = read.placement;
        let owners = self.by_preference(placement, read.address.partition());
        let count = owners.len();
        let candidates = self.up(placement, owners);
        let needed = self
            .needed(placement, &read.address, read.needed)
            .among(count);
        if candidates.len() < needed {
            let (up, what) = (candidates.len(), are_up(count - candidates.len(), count));
            return Err(too_few(&what, up, needed, None, Outcome::Rejected).into());
        }
        // A partition may have fewer owners than were asked for.
        let fewer = (needed != read.needed.count).then(|| Read {
            needed: Quorum::exactly(needed),
            ..read.clone()
        });
        let read = fewer.as_ref().unwrap_or(read);
        let (_under_way, joins) = self.0.gathering.begin(self.0.clock.now());
        let found = if joins {
            self.find_with_others(&candidates, read).await
        } else {
            None
        };
        let finding = match found {
            Some(found) => found,
            None => self.find(&candidates, read).await?,
        };
        let asks_for_more = read
            .min_context
            .as_ref()
            .is_some_and(|asked| !asked.is_empty());
        if asks_for_more && finding.merged.is_none() && candidates.len() < count {
            // A missing key was reaped only if all owners lack it, and some of them can't be asked.
            return Err(context_not_reached().into());
        }
        let differs = !finding.stale.is_empty();
        if differs {
            self.0.metrics.digest_mismatches.inc();
        }
        if read.address.keyspace().is_cache() {
            return Ok(finding); // each copy keeps what it has room for
        }
        let sets = placement.write_sets(read.address.partition());
        let may_lack = differs || sets.second.is_some();
        let is_reaped =
            differs && Box::pin(self.is_being_reaped(&candidates, read, &finding)).await;
        if may_lack && !is_reaped {
            Box::pin(self.mend(&candidates, read, &finding)).await?;
        }
        Ok(finding)
    }

    /// Asks owners until the read has its result. Begins again if it has to wait for room for a large value.
    async fn find(&self, candidates: &[NodeIndex], read: &Read<'_>) -> Result<Finding, RoundError> {
        let mut room = None;
        loop {
            let bytes = match self.try_to_find(candidates, read, room).await? {
                Attempt::Found(finding) => return Ok(finding),
                Attempt::NoRoom(bytes) => bytes,
            };
            let waiting = timeout_at(read.deadline, self.0.waiting_values.wait_for(bytes));
            room = waiting.await.map_err(|_| {
                let message = "too many large values are being read; try again later";
                RequestError::rejected(ErrorCode::Timeout, message)
            })?;
        }
    }

    /// Asks owners until the read has its result, or a value has no room. Answers that come later are dropped.
    async fn try_to_find<'a>(
        &'a self,
        candidates: &[NodeIndex],
        read: &Read<'_>,
        mut room: Room<'a>,
    ) -> Result<Attempt, RoundError> {
        let placement = read.placement;
        let policy = read.address.keyspace().conflict;
        let min_context = read.min_context.clone();
        let now_ms = self.0.clock.wall_ms();
        let mut plan = ReadPlan::new(
            candidates.len(),
            read.needed.count,
            policy,
            min_context,
            now_ms,
        );
        let mut answers = FuturesUnordered::new();
        let mut last_failure = None;
        self.0.speculation.lock().earn();
        let started = self.0.clock.now();
        let mut step = plan.start();
        let mut patience: Option<Instant> = None;
        loop {
            match step {
                Step::Wait(questions) => {
                    let ask = |question: Question| self.ask(candidates[question.0], question, read);
                    answers.extend(questions.into_iter().map(ask));
                }
                Step::Done(finding) => return Ok(Attempt::Found(finding)),
                Step::OutOfReach { answered } => {
                    return Err(self
                        .unanswered(read, answered, last_failure.as_ref())
                        .into());
                }
                Step::ContextNotReached => return Err(context_not_reached().into()),
            }
            let until = *patience
                .get_or_insert_with(|| started + self.patience(placement, candidates, &plan));
            step = tokio::select! {
                biased; // answers that are there count first; and no draw of lots that a seed can't repeat
                Some((question, answer)) = answers.next() => match answer {
                    Ok(Answer::State(Some(state))) if !self.0.waiting_values.may_keep(state.value_bytes(), &mut room) => {
                        return Ok(Attempt::NoRoom(state.value_bytes()));
                    }
                    Ok(answer) => plan.answered(question.0, answer),
                    Err(RoundError::Stale(epoch)) => return Err(RoundError::Stale(epoch)),
                    Err(RoundError::Failed(error)) => {
                        last_failure = Some(error);
                        plan.answered(question.0, Answer::Failed(question.1))
                    }
                },
                () = sleep_until(until.min(read.deadline)) => {
                    if read.deadline <= until {
                        return Err(self.unanswered(read, 0, last_failure.as_ref()).into());
                    }
                    let waited = self.0.clock.now().saturating_duration_since(started);
                    let forced = waited >= LONGEST_PATIENCE
                        && self.spare_takes(placement, candidates, &plan) < waited / 2;
                    patience = Some(until.max(started) + LONGEST_PATIENCE);
                    Step::Wait(self.speculate(&mut plan, forced).into_iter().collect())
                }
            };
        }
    }

    async fn ask(
        &self,
        owner: NodeIndex,
        question: Question,
        read: &Read<'_>,
    ) -> (Question, Result<Answer, RoundError>) {
        let placement = read.placement;
        let (address, deadline) = (&read.address, read.deadline);
        let answer = match question.1 {
            Ask::State => self
                .read_state(placement, owner, address, deadline)
                .await
                .map(Answer::State),
            Ask::Digest => self
                .read_digest(placement, owner, address, deadline)
                .await
                .map(Answer::Digest),
        };
        (question, answer)
    }

    /// Returns how long to wait for the outstanding answers before they count as late: what is usual for the slowest
    /// of those owners.
    fn patience(
        &self,
        placement: &Arc<Placement>,
        candidates: &[NodeIndex],
        plan: &ReadPlan,
    ) -> Duration {
        let usual = |place: usize| {
            let owner = candidates[place];
            if self.is_self(placement, owner) {
                SHORTEST_PATIENCE
            } else {
                self.0.peers.late_after(placement.node(owner).id)
            }
        };
        let worst = plan
            .outstanding()
            .map(usual)
            .max()
            .unwrap_or(SHORTEST_PATIENCE);
        worst.clamp(SHORTEST_PATIENCE, LONGEST_PATIENCE)
    }

    /// Returns how long the owner that is asked next usually takes. If all owners take long, they are overloaded, and
    /// one more question would not be answered sooner.
    fn spare_takes(
        &self,
        placement: &Placement,
        candidates: &[NodeIndex],
        plan: &ReadPlan,
    ) -> Duration {
        let spare = plan.spare().map(|place| candidates[place]);
        let spare = spare.filter(|spare| !self.is_self(placement, *spare));
        spare.map_or(Duration::ZERO, |spare| {
            self.0.peers.usual_latency(placement.node(spare).id)
        })
    }

    fn speculate(&self, plan: &mut ReadPlan, forced: bool) -> Option<Question> {
        if !forced && !self.0.speculation.lock().spend() {
            return None;
        }
        let question = plan.speculate()?;
        self.0.metrics.speculative_reads.inc();
        Some(question)
    }

    pub(super) fn unanswered(
        &self,
        read: &Read<'_>,
        answered: usize,
        last: Option<&RequestError>,
    ) -> RequestError {
        if self.0.clock.now() >= read.deadline {
            let message = format!("fewer than {} replicas answered in time", read.needed.count);
            return RequestError::rejected(ErrorCode::Timeout, message);
        }
        too_few(
            "answered the read",
            answered,
            read.needed.count,
            last,
            Outcome::Rejected,
        )
    }
}

pub(super) fn context_not_reached() -> RequestError {
    let message = "context not reached: no replica that answered has seen all that the context \
                   covers; try again when more replicas are up";
    RequestError::rejected(ErrorCode::QuorumUnavailable, message)
}
