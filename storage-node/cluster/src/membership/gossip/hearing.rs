//! What follows from messages that arrive, and from silence: pure.
//!
//! When a split heals, each side says that the other is down. A node takes that only for a suspicion if it has itself
//! heard the accused within `down_after`. A node whose round comes more than an interval late was not running: its
//! pending probes prove nothing and are dropped, and running suspicions are extended by the time that it missed.

use std::time::Duration;

use annulus_replica::mistake::{self, Mistake};
use annulus_ring::NodeId;

use super::{AWAY_AFTER, Action, Gossip, Notice};
use crate::membership::members::Place;
use crate::membership::recognition::Verdict;
use crate::membership::rumor::{Accuser, Accusers, MemberState, MemberStatus, Rumor};
use crate::membership::runs::NEVER;
use crate::membership::spreading::News;
use crate::membership::view::Liveness;

impl Gossip {
    /// Merges rumors into this node's knowledge. If they accuse this node, it refutes them at once.
    pub(super) fn hear(&mut self, from: NodeId, rumors: &[Rumor], now: Duration) -> Vec<Action> {
        let asks = self.heard_somebody(now);
        if let Some(place) = self.members.place_of(from) {
            self.members.heard(place, now);
        }
        let mut contradicted = false;
        for rumor in rumors {
            if rumor.node == self.id {
                contradicted |= rumor.told.may_follow(&self.own) && self.contradict(&rumor.told);
            } else if let Some(place) = self.members.place_of(rumor.node)
                && rumor.told.may_follow(&self.members.get(place).told)
            {
                let spoke = rumor.node == from;
                let patience = AWAY_AFTER.max(self.round() * 3);
                self.members
                    .note_run(place, &rumor.told, spoke, (now, patience));
                let told = self.credible(place, rumor.told, now);
                self.join(place, &told, now);
                self.correct(place, &rumor.told);
            }
        }
        let mut actions = Vec::new();
        if contradicted || asks {
            self.talk(&mut actions);
        }
        actions
    }

    /// Returns a statement about a member as far as this node believes it.
    ///
    /// When a split heals, each side says that the other is down. About a member that this node has just heard, that
    /// counts as a suspicion only. A member's own word counts in full: it comes with a new heartbeat.
    fn credible(&self, place: Place, mut told: MemberState, now: Duration) -> MemberState {
        let held = self.members.get(place);
        let is_verdict = told.order() == held.told.order() && told.heartbeat <= held.told.heartbeat;
        let is_recent = |heard: Duration| now.saturating_sub(heard) < self.times.shortest();
        if is_verdict && held.heard.is_some_and(is_recent) {
            told.standing.liveness = told.standing.liveness.min(Liveness::Suspect);
        }
        told
    }

    /// Schedules a correction for nodes that accuse an earlier run of a member. They have not heard of its present run,
    /// which can't refute that itself. The next message, first of all the answer, tells them.
    fn correct(&mut self, place: Place, told: &MemberState) {
        let is_outdated = told.order() < self.members.get(place).told.order();
        if is_outdated && told.standing.liveness != Liveness::Alive {
            self.spreading.add(place, News::MemberStatus);
        }
    }

    /// Notes that another node was heard. Returns whether this node must first ask the others whether its disk is the
    /// latest.
    pub(super) fn heard_somebody(&mut self, now: Duration) -> bool {
        self.last_heard = now;
        let was_alone = std::mem::take(&mut self.alone);
        let verdict = (self.knows_members)
            .then(|| self.recognition.met(now))
            .flatten();
        // Told before the others count as alive, because then they are asked for data.
        self.notices.extend(verdict.map(Notice::Recognised));
        if was_alone {
            self.notices.push(Notice::Alone(false));
        }
        verdict.is_some()
    }

    /// Returns how long it takes until this node has talked to every other one.
    fn round(&self) -> Duration {
        let turns = self.members.len().div_ceil(self.options.fanout.max(1));
        self.options.interval * u32::try_from(turns).unwrap_or(u32::MAX)
    }

    /// Learns from an answer what the other node knows about other runs of this node. Only answers to this node's own
    /// messages are believed here: an unasked message may come from anybody.
    pub(super) fn learn_of_itself(&mut self, from: NodeId, rumors: &[Rumor], now: Duration) {
        let of_other_run = |rumor: &&Rumor| {
            let is_other = rumor.node == self.id && rumor.told.run != self.own.run;
            is_other && rumor.told.may_follow(&self.own)
        };
        let mut other = rumors.iter().filter(of_other_run);
        let other = other.find_map(|rumor| Some((rumor.told, rumor.seen?)));
        let silent = other.map(|(_, seen)| seen.silent);
        if self.twins.listened((from, self.members.len()), silent, now) {
            self.notices.push(Notice::Recognised(Verdict::Sole));
        }
        if let Some(place) = self.members.place_of(from) {
            self.members.answered(place);
        }
        let said = rumors.iter().find_map(|rumor| rumor.said_by(from));
        let is_witness = silent.is_some_and(|silent| silent != NEVER);
        (self.recognition).answered(said.unwrap_or_default().epoch, is_witness);
        let Some((told, seen)) = other else {
            return;
        };
        if self.twins.is_alive(seen, now) {
            self.notices.push(if seen.came_first {
                Notice::Recognised(Verdict::Twin)
            } else {
                Notice::Doubled(from)
            });
            return;
        }
        // This is all the evidence that a node has which knows no log position of this one.
        if told.generation >= self.own.generation && !self.recognition.is_done() {
            self.notices.push(Notice::Recognised(Verdict::LaterRun));
        }
        if told.order() > self.own.order() && !self.leaving {
            self.own.generation = told.generation.saturating_add(1);
            self.own.standing = MemberStatus::default();
            self.own.heartbeat += 1;
            let outbids = Verdict::Outbids(self.own.generation);
            self.notices.push(Notice::Recognised(outbids));
        }
    }

    /// Refutes an accusation against this run, so that everybody takes it for alive again. Returns whether there was
    /// one.
    fn contradict(&mut self, told: &MemberState) -> bool {
        let is_other_run = told.order() != self.own.order();
        if self.leaving || is_other_run || told.standing <= self.own.standing {
            return false;
        }
        self.own.standing = MemberStatus {
            refutations: told.standing.refutations.saturating_add(1),
            liveness: Liveness::Alive,
        };
        self.own.heartbeat += 1;
        self.health.worse(1);
        self.notices.push(Notice::Refuted);
        true
    }

    fn join(&mut self, place: Place, told: &MemberState, now: Duration) -> bool {
        let held = self.members.get(place);
        let (before, is_first) = (held.liveness(), held.told.generation == 0);
        let changed = self.members.join(place, told, now);
        let member = self.members.get(place);
        let (id, liveness) = (member.id, member.liveness());
        let has_spoken = member.told.heartbeat > 0;
        // What was new only to this node is not spread: otherwise a node that starts would repeat everything.
        let is_news = !is_first || liveness != Liveness::Alive || before != Liveness::Alive;
        if changed.standing && is_news {
            self.spreading.add(place, News::MemberStatus);
        }
        if liveness != before {
            self.notices.push(Notice::Liveness(id, liveness));
        }
        if changed.facts && has_spoken && is_news {
            self.spreading.add(place, News::Facts);
        }
        changed.standing
    }

    /// Accuses a node, which makes it suspect. If others suspect it already, this node joins them.
    pub(super) fn accuse(&mut self, target: Place, now: Duration) {
        let held = self.members.get(target);
        if self.leaving || held.liveness() == Liveness::Down {
            return;
        }
        let (id, mut told) = (held.id, held.told);
        told.standing.liveness = Liveness::Suspect;
        told.accusers = Accusers::one(Accuser::of(self.id));
        if self.join(target, &told, now) {
            self.notices.push(Notice::Accused(id));
        }
    }

    /// Handles an attempt in which neither the target nor any helper answered. That speaks as much against this node as
    /// against them.
    pub(super) fn without_witness(&mut self, target: Place, now: Duration) {
        self.health.worse(1);
        if mistake::is_made(Mistake::SlowObserverAccuses) {
            self.accuse(target, now);
        }
    }

    /// Declares suspects down whose suspicion was not refuted in time.
    pub(super) fn judge_suspects(&mut self, now: Duration) {
        if self.alone {
            return;
        }
        let overdue = |place: &Place| {
            let member = self.members.get(*place);
            let lasts = self.times.lasts(member.told.accusers.count());
            member
                .suspect_since
                .is_some_and(|since| now.saturating_sub(since) >= lasts)
        };
        let overdue: Vec<_> = self.members.suspects().filter(overdue).collect();
        for place in overdue {
            let held = self.members.get(place);
            let (id, mut told) = (held.id, held.told);
            told.standing.liveness = Liveness::Down;
            if self.join(place, &told, now) {
                self.notices.push(Notice::DeclaredDown(id));
            }
        }
    }

    /// Detects that this process was suspended or starved. It may then have missed answers and refutations, so pending
    /// probes are dropped and suspicions last longer.
    pub(super) fn notice_sleep(&mut self, now: Duration) {
        let interval = self.options.interval;
        let due = self.last_tick.map_or(now, |last| last + interval);
        self.last_tick = Some(now);
        let slept = now.saturating_sub(due);
        if slept < interval || mistake::is_made(Mistake::SlowObserverAccuses) {
            return;
        }
        let missed = slept.as_millis() / interval.as_millis().max(1);
        self.health
            .worse(usize::try_from(missed).unwrap_or(usize::MAX));
        self.probes.clear();
        self.members.forgive(slept);
        self.last_heard = now;
    }

    /// Detects that this node has heard from nobody for as long as it takes to declare a node down. It is then cut off,
    /// or the last one alive, and accuses nobody.
    pub(super) fn notice_solitude(&mut self, now: Duration) {
        let patience = self.times.shortest() + 2 * self.options.interval;
        let silent = now.saturating_sub(self.last_heard) >= patience;
        if silent && !self.alone && self.members.len() > 0 {
            self.alone = true;
            self.notices.push(Notice::Alone(true));
        }
    }
}
