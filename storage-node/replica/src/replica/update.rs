//! Requests to update typed values on a replica, and the answers.
//!
//! An owner decides with its own records. If they are not enough, because another owner may know more, it answers
//! what must be read first, and the coordinator asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;

use annulus_causality::{Cut, KeyState};
use annulus_ring::RingEpoch;
use bytes::Bytes;
use tokio::time::Instant;

use super::address::KeyAddress;
use super::crowds::Crowd;
use super::operation::Minted;
use crate::types::{Answer, Change, End, Expiry, Only, Refusal};

/// An update with the addresses of all records that it touches. They are all in one partition.
#[derive(Debug, Clone)]
pub struct Apply {
    /// The steps, in order.
    pub steps: Arc<[PlacedStep]>,
    /// The data that was read from other owners before.
    pub seen: Seen,
    /// When the caller stops waiting; the update is not started after that.
    pub deadline: Instant,
    /// The ring epoch under which the update was admitted.
    pub fence: RingEpoch,
}

impl Apply {
    /// Returns the records that it touches; some may be returned twice.
    pub(super) fn touched(&self) -> impl Iterator<Item = &KeyAddress> {
        let steps = self.steps.iter();
        let steps = steps.flat_map(|step| iter::once(&step.address).chain(&step.members));
        let elements = self.seen.elements.iter().flat_map(BTreeMap::values);
        steps.chain(elements.flat_map(|elements| &elements.members))
    }

    /// Returns the lists to which it adds elements.
    pub(super) fn lists(&self) -> impl Iterator<Item = &KeyAddress> {
        let pushes = |step: &&PlacedStep| step.change.pushed_end().is_some();
        let steps = self.steps.iter().filter(pushes);
        steps.map(|step| &step.address)
    }

    /// Returns the keys whose members are counted again in its turn: those that a quorum was asked to count.
    pub(super) fn compared(&self) -> impl Iterator<Item = &KeyAddress> {
        let compares = |step: &&PlacedStep| self.seen.crowd(&step.address).is_some();
        let steps = self.steps.iter().filter(compares);
        steps.map(|step| &step.address)
    }

    /// Returns the approximate size of the data that it writes, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let steps = self.steps.iter();
        steps.map(|step| step.change.bytes()).sum()
    }

    /// Returns the most events that it can create: two for each key's own record, and one for each member.
    pub(super) fn events(&self) -> usize {
        let steps = self.steps.iter();
        steps.map(|step| 2 + step.change.members()).sum()
    }

    /// Returns whether it can add data.
    pub(super) fn grows(&self) -> bool {
        self.steps.iter().any(|step| step.change.grows())
    }
}

impl PlacedStep {
    /// Returns whether the step is refused by any change of its key.
    pub(super) fn compares_versions(&self) -> bool {
        let (Change::Set { only, .. } | Change::Look { only, .. }) = self.change else {
            return false;
        };
        matches!(only, Only::Unchanged(_))
    }

    /// Returns whether the key can have more members afterwards.
    pub(super) fn adds_members(&self) -> bool {
        let has_members = matches!(
            self.change,
            Change::Members { .. }
                | Change::Push { .. }
                | Change::PushPopped { .. }
                | Change::PutRemoved { .. }
                | Change::Insert { .. }
        );
        has_members && self.change.grows()
    }

    /// Returns whether the key begins anew with what the step adds if its last member is gone. Then the old expiry does
    /// not count.
    pub(super) fn may_begin_anew(&self) -> bool {
        let is_beside_another = matches!(self.change, Change::Insert { .. });
        self.expiry == Expiry::Keep && self.adds_members() && !is_beside_another
    }
}

/// A step of an update with the addresses of the records that it touches.
#[derive(Debug, Clone)]
pub struct PlacedStep {
    /// The key.
    pub address: KeyAddress,
    /// The change of the key.
    pub change: Change,
    /// The key's expiry after the step.
    pub expiry: Expiry,
    /// The members that the change names, in its order; for [`Change::Insert`], the existing element and then the new
    /// ones.
    pub members: Vec<KeyAddress>,
    /// A random number that keeps elements apart which several owners add to a list at the same time.
    pub lot: u32,
}

/// The records and members that were just read from a quorum, and that this replica has merged.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    records: BTreeSet<Bytes>,
    /// Digests that the quorum showed of the records on which conditions rest; `None`: it showed no record.
    shown: BTreeMap<Bytes, Option<u64>>,
    crowds: BTreeMap<Bytes, Crowd>,
    /// Whether keys have any members, and the cuts that their own records had then.
    inhabited: BTreeMap<Bytes, (Option<Cut>, bool)>,
    /// Elements from the left end, and from the right end, by list.
    elements: [BTreeMap<Bytes, Elements>; 2],
    /// Whether each pop takes only as many of these elements as fit a short answer.
    pub(super) short_pops: bool,
    /// Whether no other owner has to accept the update's stamps.
    pub(super) is_only_owner: bool,
}

/// The first elements from one end of a list.
#[derive(Debug, Clone, Default)]
pub struct Elements {
    /// The elements, starting from that end.
    pub members: Vec<KeyAddress>,
    /// Whether the list has no other elements.
    pub are_all: bool,
    /// Whether the update may not remove more, because they are too large.
    pub is_full: bool,
}

impl Seen {
    /// Begins an update that has seen nothing yet; see [`crate::types::Update::short_pops`].
    pub fn new(short_pops: bool) -> Self {
        Self {
            short_pops,
            ..Self::default()
        }
    }

    /// Notes that the keys have no other owner.
    pub fn no_other_owner(&mut self) {
        self.is_only_owner = true;
    }

    /// Notes that this replica knows what a read quorum knows of a record.
    pub fn record(&mut self, address: &KeyAddress) {
        self.records.insert(address.stored().clone());
    }

    /// Notes a record like [`Self::record`], with the digest of what the quorum showed.
    pub fn record_shown(&mut self, address: &KeyAddress, digest: Option<u64>) {
        self.record(address);
        self.shown.insert(address.stored().clone(), digest);
    }

    /// Returns whether this state has come after [`Self::record_shown`], so that reads may not show it yet.
    pub(super) fn is_newer(&self, address: &KeyAddress, state: &KeyState) -> bool {
        let shown = self.shown.get(address.stored());
        shown.is_some_and(|shown| *shown != Some(state.digest()))
    }

    /// Notes which members of a key a read quorum knows. If none, this replica must have learnt of their removal:
    /// those that it has count as newer.
    pub fn members(&mut self, address: &KeyAddress, crowd: Crowd) {
        self.crowds.insert(address.stored().clone(), crowd);
    }

    /// Notes whether a read quorum knows any members of a key. `own`: the key's record on this replica.
    pub fn any_member(&mut self, address: &KeyAddress, own: Option<&KeyState>, has_any: bool) {
        self.inhabited
            .insert(address.stored().clone(), (written_cut(own), has_any));
    }

    /// Notes which elements of a list a read quorum knows. After several reads of a list, the one with the most
    /// elements counts.
    pub fn list(&mut self, list: &KeyAddress, end: End, elements: Elements) {
        let of_end = &mut self.elements[usize::from(end == End::Right)];
        let known = of_end.entry(list.stored().clone()).or_default();
        if elements.are_all || elements.is_full || elements.members.len() >= known.members.len() {
            *known = elements;
        }
    }

    pub(super) fn elements(&self, list: &KeyAddress, end: End) -> Option<&Elements> {
        self.elements[usize::from(end == End::Right)].get(list.stored())
    }

    /// Returns whether the record was read from a read quorum.
    pub fn knows(&self, address: &KeyAddress) -> bool {
        self.records.contains(address.stored())
    }

    pub(super) fn crowd(&self, address: &KeyAddress) -> Option<&Crowd> {
        self.crowds.get(address.stored())
    }

    /// Returns whether a key has any members; `None` if that was not read, or the key was deleted since. A new expiry
    /// changes nothing: otherwise clients that renew it all the time would make each other read again.
    pub(super) fn has_any_member(
        &self,
        address: &KeyAddress,
        own: Option<&KeyState>,
    ) -> Option<bool> {
        let (then, has_any) = self.inhabited.get(address.stored())?;
        (*then == written_cut(own)).then_some(*has_any)
    }
}

/// Returns the cut in a key's record, without what its expiry adds.
fn written_cut(own: Option<&KeyState>) -> Option<Cut> {
    own?.cut(0)
}

/// Something that must be read from other owners before an update can be decided.
#[derive(Debug, Clone)]
pub enum Unsure {
    /// The record of a key or member.
    Record(KeyAddress),
    /// The members of a key.
    Members(KeyAddress),
    /// Whether a key has any members.
    AnyMember(KeyAddress),
    /// The elements that can be removed from an end of a list.
    Elements {
        /// The list.
        list: KeyAddress,
        /// The end.
        end: End,
        /// Number of elements.
        most: usize,
    },
}

/// The result of an update on this replica.
#[derive(Debug)]
pub enum Applied {
    /// The update was applied. Its records are sent to the other owners while the log is written here.
    Done {
        /// One answer for each step.
        answers: Vec<Answer>,
        /// The changed records.
        written: Vec<(KeyAddress, Minted)>,
        /// The unchanged records that the result relies on: those of the keys of which members were changed, those
        /// in which a step found its work done, and those that others have changed since they were read.
        /// Other owners may lack these records.
        relied_on: Vec<(KeyAddress, Arc<KeyState>)>,
    },
    /// The update was refused, and nothing changed.
    Refused {
        /// Index of the step that was refused.
        step: usize,
        /// The reason.
        why: Refusal,
        /// The records that have changed since they were read. Other owners may lack these records.
        relied_on: Vec<(KeyAddress, Arc<KeyState>)>,
    },
    /// Nothing changed: these must be read from other owners first.
    Unsure(Vec<Unsure>),
}
