//! Reads the records that an update touches, and decides whether more must be read from other owners first.

use std::iter;

use annulus_causality::{Cut, HlcStamp, KeyState, MAX_SKEW_MS, Sight};

use super::{Stop, Turn};
use crate::clock::milliseconds;
use crate::replica::KeyAddress;
use crate::replica::crowds::{Crowd, mark};
use crate::replica::update::{PlacedStep, Unsure};
use crate::replica::version::next_stamp;
use crate::types::{Change, Expiry, Field, MembersVersion, Only, Scalar, Whole, kind_of};

/// Most milliseconds that a stamp is ahead of an owner's clock, unless all clocks were set back.
const MOST_AHEAD_MS: u64 = 2 * MAX_SKEW_MS;

/// The content of a key.
pub(super) struct Found {
    /// Whether the key has a value or any members.
    pub(super) existed: bool,
    pub(super) whole: Option<Whole>,
    pub(super) ends_at_ms: Option<u64>,
    /// The cut that says which members are deleted; `None`: the key never had members.
    pub(super) cut: Option<Cut>,
    /// The cut to write if all present members are deleted, too.
    pub(super) cut_all: Option<Cut>,
}

impl Found {
    /// Returns the value for the key's record if it has none of its own: it holds only sums, or the key has only
    /// members.
    pub(super) fn bare_value(&self) -> Whole {
        match &self.whole {
            Some(Whole::Members(kind)) => Whole::Members(*kind),
            _ => Whole::One(Scalar::Number(0)),
        }
    }
}

impl Turn<'_> {
    /// Reads the key's own record. `has_members` is what counts as existing if the record says that the key has
    /// members.
    pub(super) fn look(&self, address: &KeyAddress, has_members: bool) -> Found {
        let state = self.records.state(address);
        let whole = state.and_then(|state| Whole::of(state, self.now_ms));
        let existed = match &whole {
            Some(Whole::One(_)) => true,
            Some(Whole::Members(_)) => has_members,
            None => false,
        };
        let cut = state.and_then(|state| state.cut(self.now_ms));
        Found {
            existed,
            whole,
            ends_at_ms: state.and_then(|state| Whole::ends_at_ms(state, self.now_ms)),
            cut_all: cut.clone(),
            cut,
        }
    }

    /// Reads the key's own record like [`Self::look`], and its members if that is needed to tell whether the key
    /// exists.
    pub(super) fn find(&mut self, address: &KeyAddress) -> Result<Found, Stop> {
        let mut found = self.look(address, false);
        if !found.existed {
            self.meet_members(address, &mut found)?;
        }
        Ok(found)
    }

    /// Reads a key like [`Self::find`], for a step that deletes no members: they are not counted if there are any.
    pub(super) fn find_uncounted(&mut self, address: &KeyAddress) -> Result<Found, Stop> {
        let found = self.look(address, true);
        if matches!(found.whole, Some(Whole::Members(_)))
            && !self.has_written(address)
            && !self.has_removed_member(address, &found)
            && self.had_any_member(address)?
        {
            return Ok(found);
        }
        self.find(address)
    }

    /// Adds the data about the key's members, if it ever had any.
    pub(super) fn meet_members(
        &mut self,
        address: &KeyAddress,
        found: &mut Found,
    ) -> Result<(), Stop> {
        let Some(cut) = &found.cut else {
            return Ok(());
        };
        let read = self.crowd(address)?;
        let mut all = cut.clone();
        let own = found.whole.as_ref().map(Whole::kind);
        let own = own.filter(|kind| kind.has_members());
        let sight = Sight {
            cut,
            now_ms: self.now_ms,
        };
        let (removed, mut shows) = (self.digest_of_removed(address, sight), None);
        // The quorum knows what this replica has missed, and this replica what has come since the quorum was asked.
        for crowd in iter::once(&read).chain(self.counted.get(address.stored())) {
            let mut wider = cut.clone();
            wider.join(&crowd.cut);
            // They may have been deleted since: all at once, or one by one in earlier steps.
            if wider != *cut && crowd.digest != removed {
                shows = shows.or(crowd.kind(own));
            }
            all.join(&wider);
        }
        for member in self.records.members_of(address) {
            let Some(state) = member.state() else {
                continue;
            };
            for sibling in state.siblings() {
                all.raise(sibling.dot.actor.vnode, sibling.stamp);
            }
            let kind = member.address.member().and_then(kind_of);
            let is_shown = own.is_none() || own == kind;
            if is_shown && Field::of(state, sight).is_some() {
                shows = shows.or(kind);
            }
        }
        let is_one = matches!(found.whole, Some(Whole::One(_)));
        found.existed = is_one || shows.is_some();
        if let (None, Some(kind)) = (&found.whole, shows) {
            found.whole = Some(Whole::Members(kind));
        }
        found.cut_all = Some(all);
        Ok(())
    }

    /// Returns the digest over the members of a key that earlier steps have removed.
    fn digest_of_removed(&self, address: &KeyAddress, sight: Sight<'_>) -> u64 {
        let marks = self.records.members_of(address).filter_map(|touched| {
            let is_gone = Field::of(touched.after.as_ref()?, sight).is_none();
            let before = touched.before.as_deref().filter(|_| is_gone)?;
            mark(touched.address.member()?, before, sight.cut)
        });
        marks.fold(0, |all, mark| all ^ mark)
    }

    /// Returns whether a collection may have lost its last member, so that the step begins it anew with another expiry.
    /// Where nothing expires, no look at the members is needed.
    pub(super) fn may_be_empty(&mut self, step: &PlacedStep) -> Result<bool, Stop> {
        let address = &step.address;
        let found = self.look(address, true);
        let may_expire = found.ends_at_ms.is_some() || address.keyspace().default_ttl.is_some();
        if !may_expire || !step.may_begin_anew() {
            return Ok(false);
        }
        if self.has_removed_member(address, &found) {
            // It may have been the last one. An element that only moves within its list is none.
            let moves = matches!(step.change, Change::PushPopped { .. });
            return Ok(!moves || self.popped_from != address.stored_bytes());
        }
        // A step that has written the key has found or made it.
        Ok(!self.has_written(address) && !self.had_any_member(address)?)
    }

    /// Returns whether an earlier step has written the key's own record.
    fn has_written(&self, address: &KeyAddress) -> bool {
        let own = self.records.get(address);
        own.is_some_and(|own| own.after.is_some())
    }

    /// Returns whether an earlier step has removed a member of the key.
    fn has_removed_member(&self, address: &KeyAddress, found: &Found) -> bool {
        let (cut, now_ms) = (&found.cut.clone().unwrap_or_default(), self.now_ms);
        let is_gone = |after: &KeyState| Field::of(after, Sight { cut, now_ms }).is_none();
        let mut members = self.records.members_of(address);
        members.any(|member| member.after.as_ref().is_some_and(is_gone))
    }

    /// Returns whether a read quorum knew any member of the key before the first step.
    fn had_any_member(&mut self, address: &KeyAddress) -> Result<bool, Stop> {
        let own = self.records.get(address);
        let before = own.and_then(|own| own.before.as_deref());
        if let Some(has_any) = self.seen.has_any_member(address, before) {
            return Ok(has_any);
        }
        self.unsure.push(Unsure::AnyMember(address.clone()));
        Err(Stop::Unsure)
    }

    fn crowd(&mut self, address: &KeyAddress) -> Result<Crowd, Stop> {
        if let Some(crowd) = self.seen.crowd(address) {
            return Ok(crowd.clone());
        }
        // They are counted by this copy's cut, so that must be up to date first.
        self.require_seen(address)?;
        self.unsure.push(Unsure::Members(address.clone()));
        Err(Stop::Unsure)
    }

    /// Returns whether a read quorum's knowledge of the record is present here. If not, notes that it must be read.
    pub(super) fn is_seen(&mut self, address: &KeyAddress) -> bool {
        let is_seen = self.seen.knows(address);
        if !is_seen {
            self.unsure.push(Unsure::Record(address.clone()));
        }
        is_seen
    }

    /// Stops the step unless the record [is seen](Self::is_seen).
    pub(super) fn require_seen(&mut self, address: &KeyAddress) -> Result<(), Stop> {
        self.is_seen(address).then_some(()).ok_or(Stop::Unsure)
    }

    pub(super) fn allows(
        &mut self,
        address: &KeyAddress,
        only: Only,
        existed: bool,
    ) -> Result<bool, Stop> {
        if only != Only::Always {
            self.require_seen(address)?;
        }
        Ok(match only {
            Only::Always => true,
            Only::Absent => !existed,
            Only::Present => existed,
            Only::Unchanged(version) => {
                let state = self.records.state(address);
                existed && state.is_some_and(|state| state.digest() == version)
            }
        })
    }

    /// Returns whether the key's members have this version, both at a read quorum before and on this replica now.
    pub(super) fn has_members(
        &mut self,
        address: &KeyAddress,
        version: Option<MembersVersion>,
    ) -> Result<bool, Stop> {
        let Some(version) = version else {
            return Ok(true);
        };
        // A string or number has none. A count could starve: each addition to a bare counter drops it.
        if version == MembersVersion::default()
            && !self.has_written(address)
            && matches!(self.look(address, false).whole, Some(Whole::One(_)))
        {
            return Ok(true);
        }
        let known = self.crowd(address)?;
        let own = self.counted.get(address.stored());
        Ok(known.is_still(version) && own.is_some_and(|own| own.is_still(version)))
    }

    /// Returns whether an expiry has passed, so that the key is to be deleted.
    ///
    /// [`Self::ends`] would put it off to the vnode's last stamp, and the key would take its next writes along.
    pub(super) fn is_past(&self, expiry: Expiry) -> bool {
        match expiry {
            Expiry::At(ms) => ms <= self.now_ms,
            Expiry::In(left) => milliseconds(left) == 0,
            Expiry::Keep | Expiry::Never => false,
        }
    }

    /// Returns when the key expires after this step.
    pub(super) fn ends(&self, step: &PlacedStep, found: &Found) -> Option<u64> {
        let now_ms = self.now_ms;
        let ends_at_ms = match step.expiry {
            Expiry::Keep if found.existed => return found.ends_at_ms,
            Expiry::Keep => {
                let usual = step.address.keyspace().default_ttl;
                usual.map(|ttl| now_ms.saturating_add(ttl.milliseconds()))
            }
            Expiry::Never => None,
            Expiry::In(left) => Some(now_ms.saturating_add(milliseconds(left))),
            Expiry::At(ms) => Some(ms),
        };
        // An earlier expiry would not cover what was written until now. Members may have any stamp of the vnode.
        let last = if found.cut.is_some() {
            self.latest
        } else {
            self.last_stamp()
        };
        let own = self.records.state(&step.address);
        let written = last.max(own.and_then(KeyState::max_stamp).unwrap_or_default());
        ends_at_ms.map(|at| at.max(now_ms).max(written.ms()))
    }

    /// Returns the stamp of the vnode's last write, unless all clocks were set back since: other owners would refuse
    /// new records with stamps above it.
    pub(super) fn last_stamp(&self) -> HlcStamp {
        if self.is_from_future(self.latest) {
            return HlcStamp::default();
        }
        self.latest
    }

    /// Returns whether a cut that this copy has missed may cover the key's next members.
    ///
    /// Usually none can, because each stamp follows [`Self::last_stamp`]. That ends when all clocks are set back.
    pub(super) fn may_be_cut_ahead(&self, address: &KeyAddress) -> bool {
        let own = self.records.state(address).and_then(KeyState::max_stamp);
        self.is_from_future(self.latest.max(own.unwrap_or_default()))
    }

    /// Stops a change of a member if other owners would refuse a stamp above its key's cut.
    ///
    /// Such a member would stay on this copy alone, and make reads of the key fail.
    pub(super) fn check_cut(&self, member: &KeyAddress, cut: &Cut) -> Result<(), Stop> {
        let least = cut.of(self.clock.vnode_id());
        let known = self.records.state(member).and_then(KeyState::latest_stamp);
        if self.seen.is_only_owner || least.check_ahead(self.now_ms, known).is_ok() {
            return Ok(());
        }
        Err(Stop::CutAhead(least.ms().saturating_sub(self.now_ms)))
    }

    /// Returns whether a stamp shows that all clocks were set back.
    fn is_from_future(&self, stamp: HlcStamp) -> bool {
        stamp.ms().saturating_sub(self.now_ms) > MOST_AHEAD_MS
    }

    /// Returns the stamp that an addition follows: the vnode's last one, unless that leads past the expiry in the
    /// record. A sum with such a stamp would stay for ever.
    ///
    /// Records of members have no expiry, so they always follow. Otherwise a cut could cover one that it has not seen.
    pub(super) fn stamp_before_sum(&self, address: &KeyAddress) -> HlcStamp {
        let last = self.last_stamp();
        let next_ms = next_stamp(self.now_ms, Some(last)).ms();
        let ends_at_ms = |state| Whole::ends_at_ms(state, self.now_ms);
        let ends_before = |state| ends_at_ms(state).is_some_and(|at| at < next_ms);
        if next_ms > self.now_ms && self.records.state(address).is_some_and(ends_before) {
            return HlcStamp::default();
        }
        last
    }
}
