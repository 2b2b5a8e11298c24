//! What this node was told about each other member: pure.
//!
//! Invariant: the members are those that [`Members::set`] was given, whatever is said about other nodes.

use std::time::Duration;

use annulus_ring::NodeId;

use super::rumor::{Changed, MemberState, Rumor};
use super::runs::Runs;
use super::view::Liveness;

/// Index of a member in the table. Invalid once the members change.
pub(super) type Place = usize;

/// One other member.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) told: MemberState,
    /// When this node began to suspect it; `None`: it is not suspect.
    pub(super) suspect_since: Option<Duration>,
    /// When it last answered or asked this node; `None`: never.
    pub(super) heard: Option<Duration>,
    /// Whether it has answered a message of this run, and so has said what it knows of this disk.
    pub(super) has_answered: bool,
    runs: Runs,
}

/// All other members, in ascending order of ids.
#[derive(Debug, Clone, Default)]
pub(super) struct Members {
    list: Vec<Member>,
    suspects: usize,
}

impl Members {
    /// Replaces the members. What is known about those that stay is kept.
    pub(super) fn set(&mut self, mut ids: Vec<NodeId>) {
        ids.sort_unstable();
        ids.dedup();
        let known = std::mem::take(&mut self.list);
        let find = |id: NodeId| {
            let place = known.binary_search_by_key(&id, |member| member.id).ok()?;
            Some(known[place].clone())
        };
        let fresh = |id| Member {
            id,
            told: MemberState::default(),
            suspect_since: None,
            heard: None,
            has_answered: false,
            runs: Runs::default(),
        };
        self.list = ids
            .iter()
            .map(|id| find(*id).unwrap_or_else(|| fresh(*id)))
            .collect();
        self.suspects = self.iter().filter(|member| member.is_suspect()).count();
    }

    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    pub(super) fn place_of(&self, id: NodeId) -> Option<Place> {
        self.list.binary_search_by_key(&id, |member| member.id).ok()
    }

    pub(super) fn get(&self, place: Place) -> &Member {
        &self.list[place]
    }

    pub(super) fn rumor(&self, place: Place) -> Rumor {
        let member = &self.list[place];
        Rumor::new(member.id, member.told)
    }

    /// Notes a statement about a run of the member. `spoke`: the member made it itself.
    pub(super) fn note_run(
        &mut self,
        place: Place,
        told: &MemberState,
        spoke: bool,
        (now, patience): (Duration, Duration),
    ) {
        self.list[place].runs.note(told, spoke, now, patience);
    }

    /// Returns what a run of the member should be told about another run of the same node, if there is one.
    pub(super) fn other_run(&self, place: Place, run: u32, now: Duration) -> Option<Rumor> {
        let member = &self.list[place];
        let (told, seen) = member.runs.other_than(run, now)?;
        Some(Rumor {
            seen: Some(seen),
            ..Rumor::new(member.id, told)
        })
    }

    pub(super) fn heard(&mut self, place: Place, now: Duration) {
        self.list[place].heard = Some(now);
    }

    pub(super) fn answered(&mut self, place: Place) {
        self.list[place].has_answered = true;
    }

    /// Returns the places of the members that have not answered this run.
    pub(super) fn silent(&self) -> impl Iterator<Item = Place> + '_ {
        (0..self.list.len()).filter(|place| !self.list[*place].has_answered)
    }

    /// Merges newer statements about a member. A suspicion lasts from the moment when it reaches this node.
    pub(super) fn join(&mut self, place: Place, told: &MemberState, now: Duration) -> Changed {
        let member = &mut self.list[place];
        let before = member.told;
        let changed = member.told.join(told);
        if changed.standing {
            let is_new =
                (before.order(), before.standing) != (member.told.order(), member.told.standing);
            self.suspects -= usize::from(member.suspect_since.is_some());
            member.suspect_since = match member.suspect_since {
                _ if !member.is_suspect() => None,
                // The same suspicion with one more accuser keeps its start. A suspicion after a refutation is a new
                // one.
                Some(since) if !is_new => Some(since),
                _ => Some(now),
            };
            self.suspects += usize::from(member.suspect_since.is_some());
        }
        changed
    }

    /// Returns the places of the members that are suspect.
    pub(super) fn suspects(&self) -> impl Iterator<Item = Place> + '_ {
        let some = if self.suspects == 0 {
            0
        } else {
            self.list.len()
        };
        (0..some).filter(|place| self.list[*place].is_suspect())
    }

    /// Extends all suspicions by the time that this node slept.
    pub(super) fn forgive(&mut self, slept: Duration) {
        for member in &mut self.list {
            member.suspect_since = member.suspect_since.map(|since| since + slept);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.list.iter()
    }
}

impl Member {
    pub(super) fn liveness(&self) -> Liveness {
        self.told.standing.liveness
    }

    fn is_suspect(&self) -> bool {
        self.liveness() == Liveness::Suspect
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::membership::rumor::{Accuser, Accusers, MemberStatus};

    fn suspect(refutations: u32, accuser: u32) -> MemberState {
        MemberState {
            generation: 1,
            standing: MemberStatus {
                refutations,
                liveness: Liveness::Suspect,
            },
            accusers: Accusers::one(Accuser(accuser)),
            ..MemberState::default()
        }
    }

    #[test]
    fn a_suspicion_after_a_contradiction_begins_anew_and_one_more_accuser_changes_no_clock() {
        let mut members = Members::default();
        members.set(vec![NodeId(Uuid::from_u128(7))]);
        let at = Duration::from_secs;
        members.join(0, &suspect(0, 1), at(1));
        members.join(0, &suspect(0, 2), at(2));
        assert_eq!(members.get(0).suspect_since, Some(at(1)));
        // This node did not hear of the refutation itself.
        members.join(0, &suspect(1, 1), at(3));
        assert_eq!(members.get(0).suspect_since, Some(at(3)));
        assert_eq!(members.get(0).told.accusers.count(), 1);
        assert_eq!(members.suspects().count(), 1);
    }

    #[test]
    fn who_stays_a_member_keeps_what_is_known_of_it() {
        let id = |number| NodeId(Uuid::from_u128(number));
        let mut members = Members::default();
        members.set(vec![id(1), id(2)]);
        members.join(1, &suspect(0, 1), Duration::ZERO);
        members.set(vec![id(3), id(2), id(2)]);
        assert_eq!(members.len(), 2);
        assert_eq!(members.place_of(id(1)), None);
        assert_eq!(members.suspects().collect::<Vec<_>>(), [0]);
    }
}
