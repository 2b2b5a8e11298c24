//! Makes an update of typed values at one of their owners.
//!
//! First this node reads from a quorum whatever the update depends on and its own copy may lack. Then it makes the
//! update in one step, and replicates each changed record like a write. All of this runs in a background task, so
//! that a client that goes away can't leave changes on one owner alone.

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_replica::replica::{
    Applied, Apply, KeyAddress, MembersWanted, Minted, PlacedStep, Seen,
};
use annulus_replica::types::{Change, Kind, Updated, between, id_of, member_at};
use futures::future::{TryFutureExt as _, join, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::ends::may_leave_given;
use super::last_moment::missed_turn;
use super::members::first_members;
use super::own_write::verdict_in_time;
use super::unchanged::Holding;
use super::update::Placed;
use super::update_reads::{AT_ONCE, surely_unsure};
use super::{Coordinator, RoundError};

impl Coordinator {
    /// Makes an update as one of the owners of its keys. If this fails because the placement is stale, nothing was
    /// changed.
    pub(super) async fn update_as_owner(&self, placed: &Placed) -> Result<Updated, RoundError> {
        let (placement, address) = (&placed.placement, placed.address());
        let (write_quorum, deadline) = (placed.write_quorum, placed.deadline);
        self.check_mints(placement, address)?;
        self.check_enough_reachable(placement, address, write_quorum, None, deadline)
            .await?;
        let (sender, verdict) = oneshot::channel();
        let (coordinator, mut job) = (self.clone(), placed.clone());
        self.0.tasks.spawn(async move {
            let updated = coordinator.make(&mut job).await;
            // Pops that time out in a long line must not make all others read again.
            let has_missed =
                matches!(&updated, Err(RoundError::Failed(it)) if *it == missed_turn());
            let is_in_time = !has_missed && coordinator.0.clock.now() < job.deadline;
            if is_in_time && !matches!(updated, Ok(Updated::Done(_))) {
                coordinator.0.ends.take_back(&job.steps);
            }
            let _ = sender.send(updated); // nobody may be waiting any more
        });
        verdict_in_time(deadline, verdict, write_quorum).await
    }

    async fn make(&self, placed: &mut Placed) -> Result<Updated, RoundError> {
        let mut seen = nothing_seen(placed);
        let (records, ends) = surely_unsure(&placed.steps);
        if let Some(refused) = self.see_named(placed, records, &mut seen).await? {
            return Ok(refused);
        }
        if self.0.membership.absence().is_behind(self.0.clock.now()) {
            Box::pin(self.read_missed(placed, &mut seen)).await?;
        }
        self.place_insertions(placed).await?;
        self.give_elements(placed, &ends, &mut seen).await?;
        let began = self.0.clock.now();
        loop {
            let apply = Apply {
                steps: placed.steps.clone(),
                seen: seen.clone(),
                deadline: placed.deadline,
                fence: placed.placement.epoch(),
            };
            let applied = self.0.replica.apply(apply).await;
            match applied.map_err(|error| RoundError::of_change(error, &placed.placement))? {
                Applied::Unsure(unsure) => {
                    self.clear_up(placed, &unsure, &mut seen).await?;
                }
                Applied::Refused {
                    step,
                    why,
                    relied_on,
                } => {
                    // The refusal stands if this fails: after an error, an owner without the record might make the update.
                    let _ = self.replicate_unchanged(placed, relied_on).await;
                    return Ok(Updated::Refused { step, why });
                }
                Applied::Done {
                    answers,
                    written,
                    relied_on,
                } => {
                    if may_leave_given(placed, &answers) {
                        self.0.ends.take_back(&placed.steps);
                    }
                    let spread = self.replicate_all(placed, began, written);
                    let replicated = self.replicate_unchanged(placed, relied_on);
                    let (spread, replicated) = join(spread, replicated).await;
                    self.0.ends.note_added(&placed.steps);
                    spread.and(replicated)?;
                    return Ok(Updated::Done(answers));
                }
            }
        }
    }

    /// Finds ids for elements that are inserted beside another one: they lie between that element and its neighbour.
    async fn place_insertions(&self, placed: &mut Placed) -> Result<(), RoundError> {
        let inserts = |step: &PlacedStep| matches!(step.change, Change::Insert { .. });
        if !placed.steps.iter().any(inserts) {
            return Ok(());
        }
        let mut steps = placed.steps.to_vec();
        for step in &mut steps {
            let (before, count) = match &step.change {
                Change::Insert { before, values, .. } => (*before, values.len()),
                _ => continue,
            };
            let Some(beside) = step.members[0].member().map(id_of) else {
                continue; // no element has such an id: it will not be found
            };
            let cut = self.own_cut(placed, &step.address).await?;
            let wanted = MembersWanted {
                after: Some(beside.clone()),
                backwards: before,
                ..first_members(Kind::List, 1, cut)
            };
            let read = placed.read(&step.address);
            let page = self.page(&read, &wanted).await?;
            let neighbour = page.members.first().map(|known| id_of(&known.member));
            let (neighbour, beside) = (neighbour.as_deref(), Some(&beside[..]));
            let ids = if before {
                between(neighbour, beside, step.lot, count)
            } else {
                between(beside, neighbour, step.lot, count)
            };
            let ids = ids.ok_or_else(|| {
                let message = "too many elements were inserted at this place of the list";
                RequestError::rejected(ErrorCode::Conflict, message)
            })?;
            let list = &step.address;
            let places = ids
                .iter()
                .map(|id| list.clone().with_member(member_at(Kind::List, id)));
            let places: Vec<_> = places.collect();
            step.members.extend(places);
        }
        placed.steps = steps.into();
        Ok(())
    }

    /// Replicates all changed records to all owners, even if some of them fail. The changes are made already, so the
    /// outcome of any error is `unknown`.
    ///
    /// Tombstones are sent last: if this node dies meanwhile, what was moving between keys is rather in both than in none.
    async fn replicate_all(
        &self,
        placed: &Placed,
        began: Instant,
        mut written: Vec<(KeyAddress, Minted)>,
    ) -> Result<(), RoundError> {
        written.sort_by_cached_key(|(_, minted)| minted.state.ended_at_ms().is_some());
        let mut written = written.into_iter().peekable();
        let mut verdict = Ok(());
        while written.peek().is_some() {
            let some = written.by_ref().take(AT_ONCE);
            let spreads = some.map(|(address, minted)| {
                let is_collection = minted.state.cut(self.0.clock.wall_ms()).is_some();
                let holding = is_collection
                    .then(|| Holding::new(&address, &minted.state, placed.write_quorum));
                let job = placed.replication(address);
                let (sender, verdict) = oneshot::channel();
                let coordinator = self.clone();
                let spread = async move { coordinator.replicate(job, minted, began, sender).await };
                let verdict = verdict_in_time(placed.deadline, verdict, placed.write_quorum);
                let verdict = verdict.inspect_ok(move |_| {
                    if let Some(holding) = holding {
                        self.0.replicated.note(holding);
                    }
                });
                (spread, verdict)
            });
            let (spreads, verdicts): (FuturesUnordered<_>, Vec<_>) = spreads.unzip();
            // One task begins them in their order; several would run in any.
            self.0.tasks.spawn(spreads.collect::<()>());
            let verdicts = join_all(verdicts).await.into_iter();
            verdict = verdicts.fold(verdict, |all, one| all.and(one.map(|_| ())));
        }
        verdict
    }
}

/// Returns what an update knows before it has read anything.
fn nothing_seen(placed: &Placed) -> Seen {
    let mut seen = Seen::new(placed.short_pops);
    let partition = placed.address().partition();
    if placed.placement.owners(partition).len() == 1 {
        seen.no_other_owner();
    }
    seen
}
