//! Registers: keys that several vnodes may set, and add numbers to, at the same time without coordination. Readers see
//! no siblings.
//!
//! The state of a register has the value that was written last, and beside it a running sum for each actor that has
//! added numbers. Rules:
//! - T1: setting or deleting replaces the values and tombstones that the vnode knows, and keeps the sums. The new value
//!   notes the present amount of each sum.
//! - T2: adding replaces only the sum of the actor that it is named after. An actor's first sum begins at 0. Nothing is
//!   ever taken over from the sum of an older epoch or of another vnode, because a later version of that sum may still
//!   be on its way.
//! - T3: readers see the value with the largest `(stamp, dot)`; a tombstone counts only if there is no value. They also
//!   see everything that was added and that neither the value nor a tombstone has noted. So after a deletion and a
//!   concurrent addition, just the added number is left.
//!
//! What has expired, or was deleted together with a whole key ([`Cut`]), no longer counts: an actor whose sum has ended
//! begins at 0 again. Only a vnode that has not heard of the end yet continues its sum, and so brings all of it back.
//!
//! `tests/register_model.rs` shows that each rule is needed. Requests are not remembered here: setting a value twice
//! does no harm, and an addition must not be retried at a second vnode.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::cut::Cut;
use crate::dot::Dot;
use crate::hlc::HlcStamp;
use crate::key_state::KeyState;
use crate::sibling::{Content, Notes, Sibling, Sum};
use crate::version_vector::VersionVector;
use crate::vnode_clock::{EpochError, Rule, VnodeClock};

/// Circumstances under which a register is read.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a> {
    /// Deleted members of the key that the register is a member of.
    pub cut: &'a Cut,
    /// Wall time in milliseconds since 1970.
    pub now_ms: u64,
}

/// Content of a register, as readers see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shown<'a> {
    /// The value; `None` if there is none.
    pub value: Option<&'a Sibling>,
    /// Sum of the numbers that were added to the value; `None` if none were.
    pub added: Option<i64>,
    /// Name of the register, given by the vnodes that added numbers; present if `added` is.
    pub label: Option<&'a Bytes>,
}

impl Shown<'_> {
    /// Whether the register exists, with a value or a sum.
    pub fn is_there(&self) -> bool {
        self.value.is_some() || self.added.is_some()
    }
}

/// A value or tombstone to write to a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The value or tombstone.
    pub content: Content,
    /// Stamp of the write. It must be larger than all that the vnode knows of the register, and than the stamp up to
    /// which the vnode itself is cut.
    pub stamp: HlcStamp,
    /// Absolute wall time of expiry, milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
    /// Deleted members of the key, which must include those of [`KeyState::cut`].
    pub cut: Option<Cut>,
    /// Whether only the expiry time changes: the value stays the same, and numbers that were added to it still count.
    pub goes_on: bool,
}

/// A number to add to a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adding {
    /// The number.
    pub by: i64,
    /// Stamp of the write, with the same conditions as in [`Setting`].
    pub stamp: HlcStamp,
    /// Name of the register, as in [`Sum`].
    pub label: Bytes,
}

impl KeyState {
    /// Returns the content of the register, as readers see it.
    pub fn shown(&self, sight: Sight<'_>) -> Shown<'_> {
        let base = self.base(sight.cut);
        let ended = base.is_some_and(|base| base.is_expired(sight.now_ms));
        let is_value = |base: &&Sibling| !ended && matches!(base.content, Content::Value(_));
        let noted = self.noted(base, sight.cut);
        let added = self.sums().filter_map(|(sibling, sum)| {
            let over = is_over(sibling, base, sight);
            let added = (!over).then(|| noted.added_since(sibling.dot, sum));
            Some((added.flatten()?, &sum.label))
        });
        let added = added.reduce(|(all, label), (one, _)| (all.wrapping_add(one), label));
        Shown {
            value: base.filter(is_value),
            added: added.map(|(all, _)| all),
            label: added.map(|(_, label)| label),
        }
    }

    /// Returns which members of the key are deleted, as far as this copy knows; `None` if the key never had members.
    pub fn cut(&self, now_ms: u64) -> Option<Cut> {
        let notes = self.siblings.iter().filter_map(|it| it.notes.as_deref());
        let mut noted = notes.filter_map(|notes| notes.cut.as_ref());
        let mut cut = noted.next()?.clone();
        for other in noted {
            cut.join(other);
        }
        let base = self.base(&Cut::default());
        if let Some(ended) = base.and_then(|base| ended_ms(base, now_ms)) {
            cut.join(&Cut::until_ms(ended));
        }
        Some(cut)
    }

    /// Returns the last stamp within the lifetime of an expired value; every later write has a larger one. `None` if
    /// the value has not expired.
    pub fn ended(&self, now_ms: u64) -> Option<HlcStamp> {
        let base = self.base(&Cut::default())?;
        let ended = Cut::until_ms(ended_ms(base, now_ms)?);
        Some(ended.parts().0)
    }

    /// Replaces deleted members' values by tombstones that keep their dots. Returns whether there were any. Neither
    /// clock nor digest change.
    pub fn drop_cut(&mut self, cut: &Cut) -> bool {
        let mut dropped = false;
        for sibling in &mut self.siblings {
            let is_cut = cut.covers(sibling.dot.actor.vnode, sibling.stamp);
            if is_cut && sibling.content != Content::Tombstone {
                sibling.content = Content::Tombstone;
                dropped = true;
            }
        }
        dropped
    }

    /// Whether only sums are left, and a tombstone has noted them all.
    pub(crate) fn sums_are_over(&self) -> bool {
        let nothing = Cut::default();
        let sight = Sight {
            cut: &nothing,
            now_ms: u64::MAX,
        };
        let base = self.base(&nothing);
        let noted = self.noted(base, &nothing);
        self.sums().all(|(sibling, sum)| {
            is_over(sibling, base, sight) || noted.added_since(sibling.dot, sum).is_none()
        })
    }

    /// Returns the value or tombstone that counts. Values take precedence over tombstones, even if they have expired.
    fn base(&self, cut: &Cut) -> Option<&Sibling> {
        let bases = self.siblings.iter().filter(|sibling| {
            let is_cut = cut.covers(sibling.dot.actor.vnode, sibling.stamp);
            !is_cut && !matches!(sibling.content, Content::Sum(_))
        });
        bases.max_by_key(|base| {
            // An expired value may have been dropped, which leaves a tombstone with an expiry time.
            let is_value = base.content != Content::Tombstone || base.expires_at_ms.is_some();
            (is_value, base.stamp, base.dot)
        })
    }

    fn sums(&self) -> impl Iterator<Item = (&Sibling, &Sum)> {
        self.siblings
            .iter()
            .filter_map(|sibling| match &sibling.content {
                Content::Sum(sum) => Some((sibling, sum)),
                Content::Value(_) | Content::Tombstone => None,
            })
    }

    fn counted(&self) -> Vec<(Dot, i64)> {
        let sums = self.sums();
        sums.map(|(sibling, sum)| (sibling.dot, sum.total))
            .collect()
    }

    /// Returns the sums that the value must note when only its expiry changes: those that it had noted, and in full
    /// those that have ended.
    fn still_counted(&self, sight: Sight<'_>) -> Vec<(Dot, i64)> {
        let base = self.base(sight.cut);
        let noted = self.noted(base, sight.cut);
        let counted = self.sums().filter_map(|(sibling, sum)| {
            if is_over(sibling, base, sight) {
                return Some((sibling.dot, sum.total));
            }
            noted.latest(sibling.dot, sum)
        });
        counted.collect()
    }

    /// Returns what the value that counts has noted, and the deletions beside it.
    fn noted<'a>(&'a self, base: Option<&'a Sibling>, cut: &Cut) -> Noted<'a> {
        let deletions = self.siblings.iter().filter(|it| {
            let is_deletion = it.content == Content::Tombstone && it.expires_at_ms.is_none();
            is_deletion && !cut.covers(it.dot.actor.vnode, it.stamp)
        });
        let notes = deletions.chain(base).filter_map(|it| it.notes.as_deref());
        Noted(notes.collect())
    }
}

/// The notes that decide how much of each sum is left.
///
/// They are gathered once for all sums: an old register has hundreds, one for each vnode that ever added to it.
struct Noted<'a>(SmallVec<&'a Notes, 2>);

impl Noted<'_> {
    /// Returns the latest amount of a sum that was noted; `None` if none was.
    fn latest(&self, dot: Dot, sum: &Sum) -> Option<(Dot, i64)> {
        let amounts = self.0.iter().filter_map(|notes| {
            let counted = &notes.counted;
            let at = counted.binary_search_by_key(&dot.actor, |(seen, _)| seen.actor);
            at.ok().map(|at| counted[at])
        });
        amounts
            .filter(|(seen, _)| seen.counter >= sum.since)
            .max_by_key(|(seen, _)| seen.counter)
    }

    /// Returns how much a sum has grown since it was noted; `None` if nothing was added since.
    fn added_since(&self, dot: Dot, sum: &Sum) -> Option<i64> {
        match self.latest(dot, sum) {
            Some((seen, _)) if seen.counter >= dot.counter => None,
            Some((_, before)) => Some(sum.total.wrapping_sub(before)),
            None => Some(sum.total),
        }
    }
}

impl VnodeClock {
    /// Writes a value or a tombstone to a register (rule T1).
    pub fn set(
        &mut self,
        local: Option<&KeyState>,
        setting: Setting,
        sight: Sight<'_>,
    ) -> Result<KeyState, EpochError> {
        let mut state = local.cloned().unwrap_or_default();
        let counted = if setting.goes_on {
            state.still_counted(sight)
        } else {
            state.counted()
        };
        let keeps_sums = self.obeys(Rule::SettingKeepsSums);
        state
            .siblings
            .retain(|sibling| keeps_sums && matches!(sibling.content, Content::Sum(_)));
        let counted = if keeps_sums { counted } else { Vec::new() };
        let dot = self.next_dot(local, &VersionVector::new(), &state)?;
        let cut = setting.cut;
        state.add(Sibling {
            dot,
            content: setting.content,
            stamp: setting.stamp,
            expires_at_ms: setting.expires_at_ms,
            request_id: None,
            notes: Notes { counted, cut }.boxed(),
        });
        Ok(state)
    }

    /// Adds a number to a register (rule T2). The stamp has the same conditions as in [`Setting`].
    pub fn add(
        &mut self,
        local: Option<&KeyState>,
        adding: Adding,
        sight: Sight<'_>,
    ) -> Result<KeyState, EpochError> {
        let Adding { by, stamp, label } = adding;
        let mut state = local.cloned().unwrap_or_default();
        let base = state.base(sight.cut);
        let running = state.sums().find(|(sibling, _)| {
            let actor = sibling.dot.actor;
            let mut in_use = self.epochs_in_use(&state.clock);
            in_use.any(|last| last.actor == actor)
        });
        let next = running.and_then(|(sibling, sum)| {
            let counter = state.clock.get(sibling.dot.actor).checked_add(1)?;
            let dot = sibling.dot.actor.dot(counter);
            if is_over(sibling, base, sight) {
                return Some((dot, by, dot.counter));
            }
            Some((dot, sum.total.wrapping_add(by), sum.since))
        });
        let (dot, total, since) = if let Some(next) = next {
            next
        } else {
            // A dropped sum would occupy its actor for good, so each deletion of the key would add one.
            let is_own = |it: &Sibling| it.dot.actor.vnode == self.vnode_id;
            state
                .siblings
                .retain(|it| !(is_own(it) && is_dropped(it, sight.cut)));
            let dot = self.next_dot(local, &VersionVector::new(), &state)?;
            let older = self.take_over(&mut state);
            (dot, by.wrapping_add(older), dot.counter)
        };
        let sum = Sum {
            total,
            since,
            label,
        };
        state
            .siblings
            .retain(|sibling| sibling.dot.actor != dot.actor);
        state.add(Sibling {
            dot,
            content: Content::Sum(sum),
            stamp,
            expires_at_ms: None,
            request_id: None,
            notes: None,
        });
        Ok(state)
    }

    /// Makes the sums of this vnode's older epochs part of the new one: the mistake that rule T2 prevents. Used by
    /// ablation tests only.
    fn take_over(&self, state: &mut KeyState) -> i64 {
        if self.obeys(Rule::SumsStayApart) {
            return 0;
        }
        let is_older = |sibling: &Sibling| sibling.dot.actor.vnode == self.vnode_id;
        let older = state.sums().filter(|(sibling, _)| is_older(sibling));
        let taken = older.fold(0, |all: i64, (_, sum)| all.wrapping_add(sum.total));
        state
            .siblings
            .retain(|sibling| !(is_older(sibling) && matches!(sibling.content, Content::Sum(_))));
        taken
    }
}

/// Returns the time at which a value expired, in milliseconds since 1970; `None` if it has not.
fn ended_ms(base: &Sibling, now_ms: u64) -> Option<u64> {
    base.expires_at_ms.filter(|at| *at <= now_ms)
}

/// Whether a sibling was deleted with its key, and holds nothing any more: see [`KeyState::drop_cut`].
fn is_dropped(sibling: &Sibling, cut: &Cut) -> bool {
    let is_empty = sibling.content == Content::Tombstone && sibling.notes.is_none();
    is_empty && cut.covers(sibling.dot.actor.vnode, sibling.stamp)
}

/// Whether a sum was deleted, or ended with the value that it was added to.
fn is_over(sibling: &Sibling, base: Option<&Sibling>, sight: Sight<'_>) -> bool {
    let is_cut = sight.cut.covers(sibling.dot.actor.vnode, sibling.stamp);
    let ended = base.and_then(|base| ended_ms(base, sight.now_ms));
    is_cut || ended.is_some_and(|ended| sibling.stamp.ms() <= ended)
}
