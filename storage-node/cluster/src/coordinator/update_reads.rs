//! Reads from a quorum what an update of typed values depends on, and merges it into this node's copy.
//!
//! Other updates may have their turn after such a read. So it says only what this copy had missed, not what is there now.

use std::collections::{BTreeMap, BTreeSet};

use annulus_causality::{Cut, KeyState};
use annulus_replica::replica::{Crowd, KeyAddress, MembersWanted, PlacedStep, Seen, Unsure};
use annulus_replica::types::{Answer, Change, End, Kind, Only, Refusal, Updated, Whole, id_of};
use annulus_ring::Placement;
use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{FuturesOrdered, TryStreamExt as _};
use tokio::time::timeout_at;

use super::ends::EndFound;
use super::members::ALL_MEMBERS;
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
    /// Reads the records that the steps are certain to need. Returns a refusal as soon as they are far too large for the
    /// answer: reading the rest would use up the time, and the client would not learn that smaller updates succeed.
    pub(super) async fn see_named(
        &self,
        placed: &Placed,
        records: Vec<Named<'_>>,
        seen: &mut Seen,
    ) -> Result<Option<Updated>, RoundError> {
        let mut bytes = 0;
        for some in records.chunks(AT_ONCE) {
            let mut reads = FuturesOrdered::new();
            for (_, address) in some {
                reads.push_back(self.see_record(placed, address));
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
    pub(super) async fn read_missed(
        &self,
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
        let until = self.after_a_quarter(placed.deadline);
        match timeout_at(until, self.clear_up(placed, &records, seen)).await {
            Ok(Err(stale @ RoundError::Stale(_))) => Err(stale),
            _ => Ok(()),
        }
    }

    /// Brings the records that the update depends on up to what a read quorum knows, and learns which members their
    /// keys have.
    pub(super) async fn clear_up(
        &self,
        placed: &Placed,
        unsure: &[Unsure],
        seen: &mut Seen,
    ) -> Result<(), RoundError> {
        let enough = members_needed(&placed.steps);
        for some in once_each(unsure).chunks(AT_ONCE) {
            let looks = some.iter().map(|one| self.look_at(placed, one, enough));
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
        placed: &Placed,
        unsure: &Unsure,
        enough: usize,
    ) -> Result<Sight, RoundError> {
        let placement = &placed.placement;
        match unsure {
            Unsure::Record(address) => {
                self.see_record(placed, address).await?;
                Ok(Sight::Record(address.clone()))
            }
            Unsure::Members(address) => {
                let cut = self.own_cut(placed, address).await?;
                let read = placed.read(address);
                let crowd = self.crowd(&read, &cut, enough).await?;
                if crowd.is_empty() {
                    Box::pin(self.see_own_members(placed, address, &cut)).await?;
                }
                Ok(Sight::Members(address.clone(), crowd))
            }
            Unsure::AnyMember(address) => {
                let own = self.own_record(placement, address).await?;
                let now_ms = self.trusted_ms(placement)?;
                let whole = own.as_ref().and_then(|own| Whole::of(own, now_ms));
                let has_any = if let Some(Whole::Members(kind)) = whole {
                    let cut = own.as_ref().and_then(|own| own.cut(now_ms));
                    let (read, cut) = (placed.read(address), cut.unwrap_or_default());
                    self.has_any_member(&read, (&cut, kind)).await?
                } else {
                    false
                };
                Ok(Sight::AnyMember(address.clone(), own, has_any))
            }
            Unsure::Elements { list, end, most } => {
                let found = self.read_end(placed, (list, *end, *most));
                Ok(Sight::Elements(list.clone(), *end, found.await?))
            }
        }
    }

    /// Returns the key's cut as this node's copy knows it: it says which members were removed by a deletion of the
    /// whole key. That the key has expired is believed only of a read quorum: this copy may have missed a later end.
    pub(super) async fn own_cut(
        &self,
        placed: &Placed,
        address: &KeyAddress,
    ) -> Result<Cut, RoundError> {
        let placement = &placed.placement;
        let mut own = self.own_record(placement, address).await?;
        let now_ms = self.trusted_ms(placement)?;
        if own.as_ref().is_some_and(|own| own.ended(now_ms).is_some()) {
            Box::pin(self.see_record(placed, address)).await?;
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
        own.map_err(|error| RoundError::of_own(error, placement))
    }

    /// Brings one record of this node's copy up to what a read quorum knows.
    pub(super) async fn see_record(
        &self,
        placed: &Placed,
        address: &KeyAddress,
    ) -> Result<Shown, RoundError> {
        let placement = &placed.placement;
        let read = placed.read(address);
        let Some(state) = self.read_round(&read).await? else {
            return Ok(Shown::default());
        };
        let (bytes, digest) = (state.value_bytes(), Some(state.digest()));
        let own = self.0.replica.digest(address).await;
        let own = own.map_err(|error| RoundError::of_own(error, placement))?;
        if own != digest {
            self.learn(placement, address, state, placed.deadline)
                .await?;
        }
        Ok(Shown { bytes, digest })
    }

    /// Brings the members that this node's copy has of a key up to what a read quorum knows.
    async fn see_own_members(
        &self,
        placed: &Placed,
        key: &KeyAddress,
        cut: &Cut,
    ) -> Result<(), RoundError> {
        let replica = &self.0.replica;
        let failed = |error| RoundError::of_own(error, &placed.placement);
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
                    self.see_record(placed, &member).await
                });
                try_join_all(seen).await?;
                let Some(through) = page.through else { break };
                after = Some(id_of(&through));
            }
        }
        Ok(())
    }
}

/// A record as a read quorum has shown it.
#[derive(Default)]
pub(super) struct Shown {
    /// Size of its values.
    bytes: usize,
    /// Digest of its state; `None`: there is no record.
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

/// Returns how many members of a key an update must know of: all if it compares any, and otherwise one more than it
/// can remove.
fn members_needed(steps: &[PlacedStep]) -> usize {
    if steps.iter().any(|step| step.change.compares_members()) {
        return ALL_MEMBERS;
    }
    let needed = steps.iter().map(|step| step.change.members());
    needed.fold(1, usize::saturating_add)
}

/// Returns the records and the ends of lists that the steps are certain to ask for. Reading them first saves one try.
pub(super) fn surely_unsure(steps: &[PlacedStep]) -> (Vec<Named<'_>>, Vec<Unsure>) {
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
