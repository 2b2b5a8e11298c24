//! The records that an update touches, in the state that its earlier steps left.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use annulus_causality::KeyState;
use bytes::Bytes;

use crate::replica::{KeyAddress, PlacedStep, Seen};
use crate::storage::key_encoding;

/// The touched records, by their stored keys.
#[derive(Debug, Default)]
pub(in crate::replica) struct Records(BTreeMap<Bytes, Touched>);

/// A touched record, before and after the update.
#[derive(Debug)]
pub(in crate::replica) struct Touched {
    pub(in crate::replica) address: KeyAddress,
    pub(in crate::replica) before: Option<Arc<KeyState>>,
    /// The new state; `None`: unchanged.
    pub(in crate::replica) after: Option<KeyState>,
    /// Whether a step found its work done in this record.
    is_relied_on: bool,
}

impl Touched {
    /// Returns whether another update has changed the record since a quorum was asked for it.
    fn is_newer(&self, seen: &Seen) -> bool {
        self.before
            .as_ref()
            .is_some_and(|before| seen.is_newer(&self.address, before))
    }

    fn as_before(&self) -> Option<(KeyAddress, Arc<KeyState>)> {
        Some((self.address.clone(), self.before.clone()?))
    }

    pub(super) fn state(&self) -> Option<&KeyState> {
        self.after.as_ref().or(self.before.as_deref())
    }
}

impl Records {
    pub(in crate::replica) fn insert(
        &mut self,
        address: &KeyAddress,
        before: Option<Arc<KeyState>>,
    ) {
        let touched = Touched {
            address: address.clone(),
            before,
            after: None,
            is_relied_on: false,
        };
        self.0.insert(address.stored_bytes().clone(), touched);
    }

    pub(in crate::replica) fn state(&self, address: &KeyAddress) -> Option<&KeyState> {
        self.get(address)?.state()
    }

    pub(super) fn get(&self, address: &KeyAddress) -> Option<&Touched> {
        self.0.get(address.stored_bytes())
    }

    pub(super) fn get_mut(&mut self, address: &KeyAddress) -> Option<&mut Touched> {
        self.0.get_mut(address.stored_bytes())
    }

    /// Returns the touched records of a key's members.
    pub(super) fn members_of(&self, address: &KeyAddress) -> impl Iterator<Item = &Touched> {
        let prefix = key_encoding::members_range(address.stored_bytes(), &[]).start;
        let from = (Bound::Included(&prefix[..]), Bound::Unbounded);
        let behind = self.0.range::<[u8], _>(from);
        behind
            .take_while(move |(stored, _)| stored.starts_with(&prefix))
            .map(|(_, touched)| touched)
    }

    /// Notes that a step leaves a record as it is, because it already says what the step wants.
    pub(super) fn rely_on(&mut self, address: &KeyAddress) {
        if let Some(touched) = self.get_mut(address) {
            touched.is_relied_on = true;
        }
    }

    /// Returns the unchanged records that steps rely on, and those of the keys of which members were changed.
    pub(super) fn relied_on(&self, seen: &Seen) -> Vec<(KeyAddress, Arc<KeyState>)> {
        let has_changed_members = |key: &KeyAddress| {
            key.member().is_none() && self.members_of(key).any(|it| it.after.is_some())
        };
        let unchanged = self.0.values().filter(|it| it.after.is_none());
        unchanged
            .filter(|it| it.is_relied_on || it.is_newer(seen) || has_changed_members(&it.address))
            .filter_map(Touched::as_before)
            .collect()
    }

    /// Returns the records that a step's refusal may rest on, though reads don't show them yet. A client that is only
    /// told that a version is outdated learns nothing about them, and tries again.
    pub(super) fn refused_by(
        &self,
        step: &PlacedStep,
        seen: &Seen,
    ) -> Vec<(KeyAddress, Arc<KeyState>)> {
        if step.compares_versions() {
            return Vec::new();
        }
        let newer = self.0.values().filter(|it| it.is_newer(seen));
        newer.filter_map(Touched::as_before).collect()
    }

    pub(super) fn into_changed(self) -> Vec<Touched> {
        let touched = self.0.into_values();
        touched.filter(|touched| touched.after.is_some()).collect()
    }
}
