//! Makes an update of typed values at one of their owners.
//!
//! First this node reads from a quorum whatever the update depends on and its own copy may lack. Then it makes the
//! update in one step, and replicates each changed record like a write. All of this runs in a background task, so
//! that a client that goes away can't leave changes on one owner alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_causality::{Cut, KeyState};
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_replica::replica::{
    Applied, Apply, Crowd, KeyAddress, MembersWanted, Minted, PlacedStep, Seen, Unsure,
};
use annulus_replica::types::{
    Answer, Change, End, Kind, Only, Refusal, Updated, Whole, between, id_of, member_at,
};
use annulus_ring::Placement;
use bytes::Bytes;
use futures::future::{TryFutureExt as _, join, join_all, try_join_all};
use futures::stream::{FuturesOrdered, FuturesUnordered, StreamExt as _, TryStreamExt as _};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::ends::{EndFound, may_leave_given};
use super::get::Read;
use super::members::{ALL_MEMBERS, Wanted};
use super::own_write::verdict_in_time;
use super::owners::OwnerFailure;
use super::unchanged::Holding;
use super::update::Placed;
use super::{Coordinator, RoundError};

/// Most records that are read, or replicated to the other owners, at the same time.
pub(super) const AT_ONCE: usize = 256;

/// Most records of an update that are read only because this node was away. Larger updates need their time for writing.
const MOST_MISSED: usize = 4 * AT_ONCE;

/// Most bytes of values that are read before an update. An answer holds less, but has no siblings or expired values.
const MOST_NAMED_BYTES: usize = 2 * Answer::MAX_BYTES;

/// The index of a step, and a record that it names.
type Named<'a> = (usize, &'a KeyAddress);

impl Coordinator {
    /// Makes an update as one of the owners of its keys. If this fails because the placement is stale, nothing was
    /// changed.
    pub(super) async fn update_as_owner(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
    ) -> Result<Updated, RoundError> {
        let address = placed.address();
        self.check_mints(placement, address)?;
        let job = placed.to_write(address.clone(), self.0.clock.now());
        self.check_enough_reachable(placement, address, &job.write, placed.deadline)
            .await?;
        let (sender, verdict) = oneshot::channel();
        let (coordinator, placement, job) = (self.clone(), placement.clone(), placed.clone());
        self.0.tasks.spawn(async move {
            let updated = coordinator.make(&placement, &job).await;
            // Pops that time out in a long line must not make all others read again.
            let is_in_time = coordinator.0.clock.now() < job.deadline;
            if is_in_time && !matches!(updated, Ok(Updated::Done(_))) {
                coordinator.0.ends.take_back(&job.steps);
            }
            let _ = sender.send(updated); // nobody may be waiting any more
        });
        verdict_in_time(placed.deadline, verdict, placed.write_quorum).await
    }

    async fn make(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
    ) -> Result<Updated, RoundError> {
        let mut seen = Seen::new(placed.short_pops);
        let (records, ends) = surely_unsure(&placed.steps);
        if let Some(refused) = self
            .see_named(placement, placed, records, &mut seen)
            .await?
        {
            return Ok(refused);
        }
        if self.0.membership.absence().is_behind(self.0.clock.now()) {
            Box::pin(self.read_missed(placement, placed, &mut seen)).await?;
        }
        let placed = &self.place_insertions(placement, placed).await?;
        self.give_elements(placement, placed, &ends, &mut seen)
            .await?;
        let began = self.0.clock.now();
        loop {
            let apply = Apply {
                steps: placed.steps.clone(),
                seen: seen.clone(),
                deadline: placed.deadline,
                fence: placement.epoch(),
            };
            let applied = self.0.replica.apply(apply).await;
            let applied = applied.map_err(|error| match error.outcome() {
                Outcome::Rejected => OwnerFailure::of_own(error, placement).into(),
                // The update may have been made, so it must not start over: that would claim that nothing was
                // changed.
                Outcome::Unknown => RoundError::Failed(error.into()),
            });
            match applied? {
                Applied::Unsure(unsure) => {
                    self.clear_up(placement, placed, &unsure, &mut seen).await?;
                }
                Applied::Refused {
                    step,
                    why,
                    relied_on,
                } => {
                    // The refusal stands if this fails: after an error, an owner without the record might make the update.
                    let _ = self.replicate_unchanged(placement, placed, relied_on).await;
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
                    let spread = self.replicate_all(placement, (placed, began), written);
                    let replicated = self.replicate_unchanged(placement, placed, relied_on);
                    let (spread, replicated) = join(spread, replicated).await;
                    self.0.ends.note_added(&placed.steps);
                    spread.and(replicated)?;
                    return Ok(Updated::Done(answers));
                }
            }
        }
    }

    /// Reads the records that the steps are certain to need. Returns a refusal as soon as they are far too large for the
    /// answer: reading the rest would use up the time, and the client would not learn that smaller updates succeed.
    async fn see_named(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        records: Vec<Named<'_>>,
        seen: &mut Seen,
    ) -> Result<Option<Updated>, RoundError> {
        let mut bytes = 0;
        for some in records.chunks(AT_ONCE) {
            let mut reads = FuturesOrdered::new();
            for (_, address) in some {
                reads.push_back(self.see_record(placement, placed, address));
            }
            for &(step, address) in some {
                let shown = reads.try_next().await?.unwrap_or_default();
                bytes += shown.bytes;
                if bytes > MOST_NAMED_BYTES {
                    let why = Refusal::TooLarge;
                    return Ok(Some(Updated::Refused { step, why }));
                }
                seen.record_shown(address, shown.digest);
            }
        }
        Ok(None)
    }

    /// Reads the other records that the update names, because this node was away and may have missed changes of them.
    ///
    /// This may take a quarter of the time that is left. If it fails, the update goes on without it, so that a
    /// restart makes no update fail that needs no read quorum otherwise.
    async fn read_missed(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        seen: &mut Seen,
    ) -> Result<(), RoundError> {
        let keys = placed.steps.iter().map(|step| &step.address);
        let members = placed.steps.iter().flat_map(|step| &step.members);
        let others = keys.chain(members).filter(|it| !seen.knows(it));
        let records: Vec<_> = others
            .take(MOST_MISSED)
            .cloned()
            .map(Unsure::Record)
            .collect();
        let now = self.0.clock.now();
        let until = now + placed.deadline.saturating_duration_since(now) / 4;
        match timeout_at(until, self.clear_up(placement, placed, &records, seen)).await {
            Ok(Err(stale @ RoundError::Stale(_))) => Err(stale),
            _ => Ok(()),
        }
    }

    /// Brings the records that the update depends on up to what a read quorum knows, and learns which members their
    /// keys have.
    async fn clear_up(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        unsure: &[Unsure],
        seen: &mut Seen,
    ) -> Result<(), RoundError> {
        let enough = members_needed(&placed.steps);
        for some in once_each(unsure).chunks(AT_ONCE) {
            let looks = some
                .iter()
                .map(|one| self.look_at(placement, placed, one, enough));
            for sight in try_join_all(looks).await? {
                match sight {
                    Sight::Record(address) => seen.record(&address),
                    Sight::Members(address, crowd) => seen.members(&address, crowd),
                    Sight::AnyMember(address, own, has_any) => {
                        seen.any_member(&address, own.as_ref(), has_any);
                    }
                    Sight::Elements(list, end, found) => found.note(&list, end, seen),
                }
            }
        }
        Ok(())
    }

    /// Reads what an update is unsure of. `enough`: see [`members_needed`].
    async fn look_at(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        unsure: &Unsure,
        enough: usize,
    ) -> Result<Sight, RoundError> {
        match unsure {
            Unsure::Record(address) => {
                self.see_record(placement, placed, address).await?;
                Ok(Sight::Record(address.clone()))
            }
            Unsure::Members(address) => {
                let cut = self.own_cut(placement, placed, address).await?;
                let read = as_read(address, placed);
                let crowd = self.crowd(placement, &read, &cut, enough).await?;
                if crowd.is_empty() {
                    Box::pin(self.see_own_members(placement, placed, address, &cut)).await?;
                }
                Ok(Sight::Members(address.clone(), crowd))
            }
            Unsure::AnyMember(address) => {
                let own = self.own_record(placement, address).await?;
                let now_ms = self.0.clock.wall_ms();
                let whole = own.as_ref().and_then(|own| Whole::of(own, now_ms));
                let has_any = if let Some(Whole::Members(kind)) = whole {
                    let cut = own.as_ref().and_then(|own| own.cut(now_ms));
                    let (read, cut) = (as_read(address, placed), cut.unwrap_or_default());
                    self.has_any_member(placement, &read, (&cut, kind)).await?
                } else {
                    false
                };
                Ok(Sight::AnyMember(address.clone(), own, has_any))
            }
            Unsure::Elements { list, end, most } => {
                let found = self.read_end(placement, placed, (list, *end, *most));
                Ok(Sight::Elements(list.clone(), *end, found.await?))
            }
        }
    }

    /// Returns the key's cut as this node's copy knows it: it says which members were removed by a deletion of the
    /// whole key. That the key has expired is believed only of a read quorum: this copy may have missed a later end.
    pub(super) async fn own_cut(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        address: &KeyAddress,
    ) -> Result<Cut, RoundError> {
        let mut own = self.own_record(placement, address).await?;
        let now_ms = self.0.clock.wall_ms();
        if own.as_ref().is_some_and(|own| own.ended(now_ms).is_some()) {
            Box::pin(self.see_record(placement, placed, address)).await?;
            own = self.own_record(placement, address).await?;
        }
        Ok(own.and_then(|own| own.cut(now_ms)).unwrap_or_default())
    }

    async fn own_record(
        &self,
        placement: &Placement,
        address: &KeyAddress,
    ) -> Result<Option<KeyState>, RoundError> {
        let own = self.0.replica.read(address).await;
        Ok(own.map_err(|error| OwnerFailure::of_own(error, placement))?)
    }

    /// Brings one record of this node's copy up to what a read quorum knows.
    pub(super) async fn see_record(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        address: &KeyAddress,
    ) -> Result<Shown, RoundError> {
        let read = as_read(address, placed);
        let Some(state) = self.read_round(placement, &read).await? else {
            return Ok(Shown::default());
        };
        let (bytes, digest) = (state.value_bytes(), Some(state.digest()));
        let own = self.0.replica.digest(address).await;
        let own = own.map_err(|error| OwnerFailure::of_own(error, placement))?;
        if own != digest {
            self.learn(placement, address, state, placed.deadline)
                .await?;
        }
        Ok(Shown { bytes, digest })
    }

    /// Brings the members that this node's copy has of a key up to what a read quorum knows.
    async fn see_own_members(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
        key: &KeyAddress,
        cut: &Cut,
    ) -> Result<(), RoundError> {
        let (replica, failed) = (&self.0.replica, |error| {
            OwnerFailure::of_own(error, placement)
        });
        let own = replica.crowd(key, cut, false).await.map_err(failed)?;
        for kind in Kind::OF_MEMBERS {
            let (mut left, mut after) = (own.count(kind), None);
            while left > 0 {
                let wanted = MembersWanted {
                    kind,
                    after,
                    backwards: false,
                    most: AT_ONCE,
                    cut: cut.clone(),
                    states: false,
                };
                let page = replica.members(key, wanted).await.map_err(failed)?;
                left = left.saturating_sub(page.members.len() as u64);
                let seen = page.members.into_iter().map(|known| async {
                    let member = key.clone().with_member(Some(known.member));
                    self.see_record(placement, placed, &member).await
                });
                try_join_all(seen).await?;
                let Some(through) = page.through else { break };
                after = Some(id_of(&through));
            }
        }
        Ok(())
    }

    /// Finds ids for elements that are inserted beside another one: they lie between that element and its neighbour.
    async fn place_insertions(
        &self,
        placement: &Arc<Placement>,
        placed: &Placed,
    ) -> Result<Placed, RoundError> {
        let inserts = |step: &PlacedStep| matches!(step.change, Change::Insert { .. });
        if !placed.steps.iter().any(inserts) {
            return Ok(placed.clone());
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
            let wanted = Wanted {
                kind: Kind::List,
                after: Some(beside.clone()),
                backwards: before,
                most: 1,
                cut: self.own_cut(placement, placed, &step.address).await?,
            };
            let read = as_read(&step.address, placed);
            let page = self.page(placement, &read, &wanted).await?;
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
        Ok(Placed {
            steps: steps.into(),
            ..placed.clone()
        })
    }

    /// Replicates all changed records to all owners, even if some of them fail. The changes are made already, so the
    /// outcome of any error is `unknown`.
    ///
    /// Tombstones are sent last: if this node dies meanwhile, what was moving between keys is rather in both than in none.
    async fn replicate_all(
        &self,
        placement: &Arc<Placement>,
        (placed, began): (&Placed, Instant),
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
                let job = placed.to_write(address, began);
                let (sender, verdict) = oneshot::channel();
                let (coordinator, placement) = (self.clone(), placement.clone());
                let spread =
                    async move { coordinator.replicate(placement, job, minted, sender).await };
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

/// A record as a read quorum has shown it.
#[derive(Default)]
pub(super) struct Shown {
    /// Size of its values.
    bytes: usize,
    /// `None`: there is no record.
    digest: Option<u64>,
}

/// What was read before an update, and is now known to be up to date.
enum Sight {
    /// A record of which this node's copy holds what a read quorum knows.
    Record(KeyAddress),
    /// A key whose members were counted.
    Members(KeyAddress, Crowd),
    /// A key, its record in this node's copy, and whether it has any members.
    AnyMember(KeyAddress, Option<KeyState>, bool),
    /// A list's elements from one end.
    Elements(KeyAddress, End, EndFound),
}

pub(super) fn as_read(address: &KeyAddress, placed: &Placed) -> Read {
    Read {
        address: address.clone(),
        needed: placed.read_quorum,
        min_context: None,
        deadline: placed.deadline,
    }
}

/// Returns how many members of a key an update must know of: all if it compares any, and otherwise one more than it
/// can remove.
fn members_needed(steps: &[PlacedStep]) -> usize {
    if steps.iter().any(compares_members) {
        return ALL_MEMBERS;
    }
    let needed = steps.iter().map(|step| step.change.members());
    needed.fold(1, usize::saturating_add)
}

/// Returns whether a step is refused if any member of its key has changed.
fn compares_members(step: &PlacedStep) -> bool {
    matches!(&step.change, Change::Look { members, .. } if members.is_some())
}

/// Returns the records and the ends of lists that the steps are certain to ask for. Reading them first saves one try.
fn surely_unsure(steps: &[PlacedStep]) -> (Vec<Named<'_>>, Vec<Unsure>) {
    let (mut records, mut ends, mut popped) = (Vec::new(), Vec::new(), BTreeMap::new());
    let looks = |step: &PlacedStep| matches!(step.change, Change::Look { .. });
    let has_conditions = steps.iter().any(looks);
    for (at, step) in steps.iter().enumerate() {
        let PlacedStep {
            address,
            change,
            members,
            ..
        } = step;
        match change {
            Change::Delete | Change::Look { .. } | Change::Expire => records.push((at, address)),
            Change::Set { only, .. } if *only != Only::Always => records.push((at, address)),
            Change::Members { changes, .. } => {
                let asks = changes.iter().zip(members);
                let mut asks = asks.filter(|(change, _)| change.reads_first()).peekable();
                if asks.peek().is_some() {
                    records.push((at, address));
                }
                records.extend(asks.map(|(_, member)| (at, member)));
            }
            // Its client may have read the first element, so it must get that, even if another pop was given it. And
            // other pops must not pass an element for an update that is then refused.
            Change::Pop { .. } if has_conditions => {}
            Change::Pop { end, most } => {
                // Each step removes the elements behind those that earlier steps remove.
                let of_end = (address.stored_bytes(), *end == End::Right);
                let so_far: &mut usize = popped.entry(of_end).or_default();
                *so_far = so_far.saturating_add(*most);
                ends.push(Unsure::Elements {
                    list: address.clone(),
                    end: *end,
                    most: *so_far,
                });
            }
            _ => {}
        }
    }
    let mut named = BTreeSet::new();
    records.retain(|&(_, address)| named.insert(address.stored_bytes()));
    (records, ends)
}

/// Removes duplicates. Of several looks at the same end of a list, the one that goes furthest is kept.
pub(super) fn once_each(unsure: &[Unsure]) -> Vec<&Unsure> {
    let mut all: BTreeMap<(u8, &Bytes), (usize, &Unsure)> = BTreeMap::new();
    for one in unsure {
        let (kind, address, most) = match one {
            Unsure::Record(address) => (0, address, 0),
            Unsure::Members(address) => (1, address, 0),
            Unsure::AnyMember(address) => (2, address, 0),
            Unsure::Elements { list, end, most } => (3 + u8::from(*end == End::Right), list, *most),
        };
        let known = all.entry((kind, address.stored_bytes()));
        let known = known.or_insert((most, one));
        if most > known.0 {
            *known = (most, one);
        }
    }
    all.into_values().map(|(_, one)| one).collect()
}
