//! Reads several keys with one question to each other owner, instead of one for each key.
//!
//! This is for the usual case only: this node owns the key, and the other owners that are asked agree with it, and soon.
//! All other keys are left to reads of their own ([`super::get`]), which know what to do about moves, differences, owners
//! that fail, and large values that have to wait for room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use annulus_replica::replica::KeyAddress;
use annulus_replica::types::{Scalar, Whole};
use annulus_ring::{NodeId, NodeIndex, Placement};
use futures::future::{join, join_all};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::get::Read;
use super::hot_keys::Use;
use super::read_plan::{Answer, Ask, Finding, ReadPlan, Step};
use super::waiting_values::Room;
use super::{Coordinator, quorum_of};
use crate::peer::PeerFailure;

/// Most keys that are read together.
pub const MOST_TOGETHER: usize = 64;

/// Wait for the owners after which each key is read by itself: a few times as long as they usually take, so that busy
/// owners are not asked twice.
const SHORTEST_PATIENCE: Duration = Duration::from_millis(50);
const LONGEST_PATIENCE: Duration = Duration::from_millis(500);
const TIMES_USUAL: u32 = 4;

/// What reading keys together has shown of one of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// There is no such key.
    Absent,
    /// A string or number.
    One(Scalar),
    /// Nothing: the key must be read by itself.
    Unclear,
}

impl Seen {
    /// Returns the size of the value in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::One(Scalar::Text(text)) => text.len(),
            Self::One(Scalar::Number(_)) | Self::Absent | Self::Unclear => 0,
        }
    }
}

/// One of the reads that ask together.
#[derive(Debug)]
pub(super) struct Part {
    placement: Arc<Placement>,
    address: KeyAddress,
    plan: ReadPlan,
    /// This node, which is the first candidate of the plan, and gives the state.
    own: NodeIndex,
    /// The owners that give digests, with their places among the plan's candidates.
    others: Vec<(usize, NodeId)>,
    finding: Option<Finding>,
}

impl Part {
    fn answered(&mut self, candidate: usize, answer: Answer) {
        if let Step::Done(finding) = self.plan.answered(candidate, answer) {
            self.finding = Some(finding);
        }
    }

    /// Returns what the read has found; `None`: it must ask by itself.
    fn result(self) -> Option<Finding> {
        self.finding.filter(|finding| finding.stale.is_empty())
    }
}

/// A read that waits for others, and where its result goes.
pub(super) type Waiting = (Part, oneshot::Sender<Option<Finding>>);

impl Coordinator {
    /// Reads the strings and numbers at several keys of a keyspace with types. Returns one entry for each key, in their
    /// order. Only the first [`MOST_TOGETHER`] are read.
    pub async fn read_together(
        &self,
        keyspace: &KeyspaceName,
        keys: &[Key],
        (level, deadline): (Option<Consistency>, Instant),
    ) -> Vec<Seen> {
        let mut seen = vec![Seen::Unclear; keys.len()];
        let (Ok(keyspace), Ok(placement)) = (self.typed(keyspace), self.0.placement.require())
        else {
            return seen;
        };
        let Ok(needed) = quorum_of("r", level, keyspace.read, &placement) else {
            return seen;
        };
        let (mut places, mut parts) = (Vec::new(), Vec::new());
        for (place, key) in keys.iter().take(MOST_TOGETHER).enumerate() {
            let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
            let read = Read::new(&placement, address, needed, deadline);
            let partition = read.address.partition();
            let candidates = self.up(&placement, self.by_preference(&placement, partition));
            let moves = placement.write_sets(partition).second.is_some();
            if !moves && let Some(part) = self.part_for(&candidates, &read) {
                places.push(place);
                parts.push(part);
            }
        }
        self.ask_together(&mut parts, Some(deadline)).await;
        let now_ms = self.0.clock.wall_ms();
        for (place, part) in places.into_iter().zip(parts) {
            let Some(finding) = part.result() else {
                continue;
            };
            seen[place] = see(finding.merged.as_ref(), now_ms);
            if seen[place] != Seen::Unclear {
                self.0.heat.count(Use::Read, &keyspace.name, &keys[place]);
            }
        }
        seen
    }

    /// Finds the result of a read together with others that are under way. `None`: the read must ask by itself. Half of
    /// its time is left for that.
    pub(super) async fn find_with_others(
        &self,
        candidates: &[NodeIndex],
        read: &Read<'_>,
    ) -> Option<Finding> {
        let now = self.0.clock.now();
        let half = now + read.deadline.saturating_duration_since(now) / 2;
        let part = self.part_for(candidates, read)?;
        let (result, found) = oneshot::channel();
        if let Some(group) = self.0.gathering.join((part, result)) {
            self.0.tasks.spawn(self.clone().carry_out(group));
        }
        timeout_at(half, found).await.ok()?.ok().flatten()
    }

    /// Carries out a group of reads, and then those that have gathered meanwhile.
    async fn carry_out(self, group: Vec<Waiting>) {
        let mut next = Some(group);
        while let Some(group) = next {
            let (mut parts, results): (Vec<_>, Vec<_>) = group.into_iter().unzip();
            let has_failed = self.ask_together(&mut parts, None).await;
            for (part, result) in parts.into_iter().zip(results) {
                // Who has gone away needs no result.
                let _ = result.send(part.result());
            }
            let failed = has_failed.then(|| self.0.clock.now());
            next = self.0.gathering.next(failed);
        }
    }

    /// Prepares a read; `None`: it must ask by itself, because this node is not the owner to ask first, or because more
    /// than a key's own record is wanted.
    fn part_for(&self, candidates: &[NodeIndex], read: &Read<'_>) -> Option<Part> {
        let placement = read.placement;
        let own = candidates.first().copied();
        let own = own.filter(|first| self.is_self(placement, *first))?;
        let is_plain = read.min_context.is_none() && read.address.member().is_none();
        if !is_plain || candidates.len() < read.needed.count {
            return None;
        }
        let policy = read.address.keyspace().conflict;
        let now_ms = self.0.clock.wall_ms();
        let mut plan = ReadPlan::new(candidates.len(), read.needed.count, policy, None, now_ms);
        let Step::Wait(questions) = plan.start() else {
            return None;
        };
        let digests = questions.iter().filter(|(_, ask)| *ask == Ask::Digest);
        let node = |(candidate, _): &(usize, Ask)| placement.node(candidates[*candidate]).id;
        Some(Part {
            placement: placement.clone(),
            address: read.address.clone(),
            others: digests.map(|asked| (asked.0, node(asked))).collect(),
            plan,
            own,
            finding: None,
        })
    }

    /// Asks the owners of all parts. Returns whether one of them can't be reached, or did not answer in time.
    async fn ask_together(&self, parts: &mut [Part], deadline: Option<Instant>) -> bool {
        let mut questions: BTreeMap<_, Vec<(usize, usize)>> = BTreeMap::new();
        for (at, part) in parts.iter().enumerate() {
            let (epoch, keyspace) = (part.placement.epoch(), &part.address.keyspace().name);
            for (candidate, owner) in &part.others {
                let asked = questions.entry((*owner, epoch, keyspace.clone()));
                asked.or_default().push((at, *candidate));
            }
        }
        let usual = questions
            .keys()
            .map(|(owner, ..)| self.0.peers.late_after(*owner));
        let patience = usual.max().unwrap_or_default() * TIMES_USUAL;
        let patience = patience.clamp(SHORTEST_PATIENCE, LONGEST_PATIENCE);
        let until = self.0.clock.now() + patience;
        let until = deadline.map_or(until, |deadline| deadline.min(until));
        let own = parts.iter().map(|part| self.own_state(part, until));
        let others = questions.iter().map(|((owner, epoch, keyspace), asked)| {
            let keys = asked.iter().map(|(at, _)| parts[*at].address.key());
            let keys = keys.map(Key::to_bytes).collect();
            let owner = self.0.peers.to(*owner, *epoch, until);
            // Before an owner answers, it may first have to be given the placement, which can take longer.
            timeout_at(until, owner.digests(keyspace, keys))
        });
        let (own, others) = join(join_all(own), join_all(others)).await;
        for (part, kept) in parts.iter_mut().zip(own) {
            if let Some((state, _room)) = kept {
                part.answered(0, Answer::State(state));
            }
        }
        let mut has_failed = self.0.clock.now() >= until;
        for (asked, answer) in questions.values().zip(others) {
            let is_away = |failure: &PeerFailure| {
                matches!(failure, PeerFailure::Lost(_) | PeerFailure::NotSent(_))
            };
            has_failed |= answer
                .as_ref()
                .map_or(true, |answer| answer.as_ref().is_err_and(is_away));
            let digests = answer.into_iter().flatten().flatten();
            for ((at, candidate), digest) in asked.iter().zip(digests) {
                parts[*at].answered(*candidate, Answer::Digest(digest));
            }
        }
        has_failed
    }

    /// Reads this node's state for a part, with the room that it takes while the other owners answer. `None`: the read
    /// has failed, or there is no room.
    async fn own_state(&self, part: &Part, until: Instant) -> Option<(Option<KeyState>, Room<'_>)> {
        let read = self.read_state(&part.placement, part.own, &part.address, until);
        let state = read.await.ok()?;
        let bytes = state.as_ref().map_or(0, KeyState::value_bytes);
        let mut room = None;
        let may_keep = self.0.waiting_values.may_keep(bytes, &mut room);
        may_keep.then_some((state, room))
    }
}

fn see(state: Option<&KeyState>, now_ms: u64) -> Seen {
    let Some(state) = state else {
        return Seen::Absent;
    };
    match Whole::of(state, now_ms) {
        Some(Whole::One(scalar)) => Seen::One(scalar),
        None if state.cut(now_ms).is_none() => Seen::Absent,
        // A collection; or a deleted one, to which members may have been added at the same time.
        _ => Seen::Unclear,
    }
}
