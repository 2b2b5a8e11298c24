//! Decides which nodes to talk to, and what to tell them: pure.

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::{Action, Gossip, Notice};
use crate::membership::facts::NodeFacts;
use crate::membership::members::Place;
use crate::membership::rumor::Rumor;
use crate::membership::view::Liveness;

/// Number of intervals between messages to a node that is down. They let a ring that was split find together again.
const KNOCK_EVERY: u64 = 4;

/// Fewest intervals between two reports of facts that change all the time, such as load and backlogs.
const CASUAL_FACTS_EVERY: u64 = 10;

impl Gossip {
    /// Sends messages to the next members in turn that are not down; if all are down, to the next ones in turn. A
    /// starting node asks all members at once.
    pub(super) fn talk(&mut self, actions: &mut Vec<Action>) {
        let before = actions.len();
        if self.recognition.is_asking() {
            let all = 0..self.members.len();
            actions.extend(all.map(|place| self.tell(place)));
            return;
        }
        self.talk_to(actions, |liveness| liveness != Liveness::Down);
        if actions.len() == before {
            self.talk_to(actions, |_| true);
        }
    }

    fn talk_to(&mut self, actions: &mut Vec<Action>, wanted: impl Fn(Liveness) -> bool) {
        let most = self.options.fanout.min(self.members.len());
        let mut chosen = Vec::with_capacity(most);
        for _ in 0..self.members.len() {
            if chosen.len() == most {
                return;
            }
            let place = self.next_in_turn();
            // The order may have been shuffled meanwhile.
            if wanted(self.members.get(place).liveness()) && !chosen.contains(&place) {
                chosen.push(place);
                actions.push(self.tell(place));
            }
        }
    }

    /// Returns the next member to talk to: each one once per round, in an order that is shuffled for every round.
    fn next_in_turn(&mut self) -> Place {
        if self.next >= self.order.len() {
            self.order.shuffle(&mut self.chance);
            self.next = 0;
        }
        self.next += 1;
        self.order[self.next - 1]
    }

    /// Sends a message to a random member that is down, once every `KNOCK_EVERY` intervals.
    pub(super) fn probe_down_member(&mut self, actions: &mut Vec<Action>) {
        if !self.ticks.is_multiple_of(KNOCK_EVERY) {
            return;
        }
        let down = |place: &Place| self.members.get(*place).liveness() == Liveness::Down;
        let down: Vec<_> = (0..self.members.len()).filter(down).collect();
        if !down.is_empty() {
            let place = down[self.chance.random_range(0..down.len())];
            actions.push(self.tell(place));
        }
    }

    fn tell(&mut self, place: Place) -> Action {
        Action::Tell {
            to: self.members.get(place).id,
            probe: self.probes.begin(place),
            rumors: self.message(Some(place)),
            within: self.health.stretch(self.options.probe_timeout),
        }
    }

    /// Composes a message: first what this node reports about itself, then accusations against the receiver, so that it
    /// is the first to hear of them, then other news.
    pub(super) fn message(&mut self, to: Option<Place>) -> Vec<Rumor> {
        let mut places = Vec::with_capacity(8);
        let accused = |place: &Place| self.members.get(*place).liveness() != Liveness::Alive;
        places.extend(to.filter(accused));
        self.spreading.fill(&mut places);
        let own = Rumor::new(self.id, self.own);
        let others = places.into_iter().map(|place| self.members.rumor(place));
        std::iter::once(own).chain(others).collect()
    }

    /// Reports this node as down while its disk hangs, since it can't acknowledge anything, and as alive when the disk
    /// works again.
    pub(super) fn stand_back(&mut self, hangs: bool) {
        let standing = &mut self.own.standing;
        if self.leaving || hangs == (standing.liveness == Liveness::Down) {
            return;
        }
        if hangs {
            standing.liveness = Liveness::Down;
        } else {
            standing.refutations = standing.refutations.saturating_add(1);
            standing.liveness = Liveness::Alive;
            self.notices.push(Notice::Refuted);
        }
        self.own.heartbeat += 1;
    }

    /// Updates what this node reports about itself: important changes at once, the others only every few intervals.
    pub(super) fn say(&mut self, facts: NodeFacts) {
        let said = &self.own.facts;
        let is_news = (facts.disk, facts.epoch, facts.fingerprint, facts.keyspaces)
            != (said.disk, said.epoch, said.fingerprint, said.keyspaces);
        let is_due = facts != *said && self.ticks >= self.casual_facts_at;
        if is_news || is_due {
            self.own.facts = facts;
            self.own.heartbeat += 1;
            self.casual_facts_at = self.ticks + CASUAL_FACTS_EVERY;
        }
    }

    /// Picks random members that are alive, to be asked to reach the target.
    pub(super) fn choose_helpers(&mut self, target: Place) -> Vec<Place> {
        let able = |place: &Place| {
            *place != target && self.members.get(*place).liveness() == Liveness::Alive
        };
        let mut able: Vec<_> = (0..self.members.len()).filter(able).collect();
        let (chosen, _) = able.partial_shuffle(&mut self.chance, self.options.helpers);
        chosen.to_vec()
    }
}
