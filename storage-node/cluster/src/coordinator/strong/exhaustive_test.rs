//! Every interleaving of changes and a read of one key, while one of its three owners is exchanged, and while its
//! tombstone is forgotten.
//!
//! A state is: what each node has promised and accepted, and of which epoch it knows; how far the move or the
//! reaping is; and how far the requests are. Messages are taken in any order, late or never. Whose answers are
//! enough is asked of the code, for each stage of a real move. All states that can be reached are visited; in none
//! may an answer have been given that no order of the changes explains. Each rule that is left out has to show.
//!
//! Ballots are numbers here. Of two, the one that was begun under the later placement is larger, for rounds are
//! times.

use std::collections::HashSet;
use std::sync::Arc;

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::KeyAddress;
use annulus_ring::{Change, NodeIndex, PartitionId, Placement, PlannedMove, Stage};

use super::propose::majorities;
use crate::coordinator::quorum::Verdict;
use crate::placement::examples::placement_of;

const P: PartitionId = PartitionId(0);

/// Number of nodes. The first three own the partition, and the last one joins in place of the first.
const NODES: usize = 4;
const LEAVER: usize = 0;
const JOINER: usize = 3;

/// Number of placement epochs: before the move; while both sets of owners are needed; after it.
const EPOCHS: usize = 3;

/// Ballot number that means that nothing was accepted, or that it is forgotten.
const NOTHING: u8 = 0;
/// Ballot of a value from before the delete, which a late message brings.
const LATE: u8 = 1;
/// Ballot of the tombstone.
const DELETED: u8 = 2;
/// Ballot of the first of two changes, each of which builds on what it finds; the second has the next number.
const FIRST: u8 = 3;

/// Scenario of a search: what happens to the owners, and which requests there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scene {
    /// An owner is exchanged, and there are two changes.
    ChangesInMove,
    /// An owner is exchanged, and there are a change and a read.
    ReadInMove,
    /// An owner is exchanged. There are two changes from before that, and a read.
    LeftoversInMove,
    /// All owners hold a tombstone, which is forgotten, and there are two changes and a read.
    Reaping,
}

/// Rule of the protocol that is left out, to show that the search finds what goes wrong without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    /// S3: a majority of the old owners decides alone.
    BothMajorities,
    /// S4: late copies are refused where more was promised.
    Refusal,
    /// S8: what is promised is not forgotten with the tombstone.
    Promises,
    /// S8: whatever was under way has ended before tombstones go.
    Pause,
    /// A node refuses requests of an earlier placement than it knows.
    Fence,
    /// The leaver is copied only when it refuses requests from before the move.
    Barrier,
    /// S12: the joining owner keeps the leaver's promises.
    Inheritance,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Node {
    epoch: u8,
    promised: u8,
    accepted: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    ToCome,
    /// A change asks for promises, or a read asks what nodes hold.
    Asks,
    /// A change asks nodes to accept it.
    Sends,
    /// The client is told the result. Some nodes may still accept the change.
    MajorityState,
}

/// A change or a read. `who`: bits of the nodes that have answered in this phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Request {
    phase: Phase,
    epoch: u8,
    who: u8,
    /// Ballot of the state that a change builds on, or that a read shows.
    found: u8,
    /// Only for a read: the ballot of what a client was told before the read began.
    least: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    nodes: [Node; NODES],
    /// The latest epoch that there is.
    published: u8,
    /// The joining node has the leaver's copy, and a vote.
    is_filled: bool,
    /// All owners have confirmed the tombstone.
    is_confirmed: bool,
    /// All requests from before the delete have ended.
    has_paused: bool,
    changes: [Request; 2],
    read: Request,
}

impl State {
    /// A joiner serves once it has its copies.
    fn serves(&self, node: usize) -> bool {
        node != JOINER || self.is_filled
    }

    fn first(scene: Scene) -> Self {
        let mut state = Self::default();
        if scene == Scene::Reaping {
            for owner in &mut state.nodes[..3] {
                (owner.promised, owner.accepted) = (DELETED, DELETED);
            }
        }
        state
    }

    /// Returns, as bits, the ballots of all changes that the state accepted under this ballot contains.
    fn history(&self, ballot: u8) -> u8 {
        match ballot {
            NOTHING | DELETED => 0,
            LATE => 1 << LATE,
            _ => {
                let built_on = self.changes[usize::from(ballot - FIRST)].found;
                (1 << ballot) | self.history(built_on)
            }
        }
    }

    fn told(&self) -> impl Iterator<Item = u8> {
        let ballots = FIRST..;
        let changes = ballots.zip(&self.changes);
        let told = changes.filter(|(_, change)| change.phase == Phase::MajorityState);
        told.map(|(ballot, _)| ballot)
    }

    /// Whether no order of the changes explains what clients were told.
    fn is_wrong(&self) -> bool {
        let mut seen: Vec<u8> = self.told().map(|ballot| self.history(ballot)).collect();
        if self.read.phase == Phase::MajorityState {
            let shown = self.history(self.read.found);
            // A later ballot that an owner has accepted can still win.
            let undoes = |it: &Node| {
                it.accepted > self.read.found && shown & !self.history(it.accepted) != 0
            };
            if self.history(self.read.least) & !shown != 0 || self.nodes.iter().any(undoes) {
                return true;
            }
            seen.push(shown);
        }
        let differ = |one: u8, other: u8| one & !other != 0 && other & !one != 0;
        let has_risen = seen.iter().any(|it| it & (1 << LATE) != 0);
        has_risen
            || seen
                .iter()
                .any(|one| seen.iter().any(|it| differ(*one, *it)))
    }
}

/// For each epoch: which sets of nodes are a quorum, and which nodes are asked.
struct Rules {
    enough: [[bool; 1 << NODES]; EPOCHS],
    asked: [u8; EPOCHS],
}

impl Rules {
    /// Takes the rules from the code under test, at each stage of a real move.
    fn of_move() -> Self {
        let before = placement_of(4, 1);
        let id = |node: usize| before.node(NodeIndex(u16::try_from(node).unwrap())).id;
        let start = Change::Start(PlannedMove {
            partition: P,
            add: Some(id(JOINER)),
            remove: Some(id(LEAVER)),
            lost: false,
        });
        let mut placement = before.apply(&[start]).unwrap();
        let id = placement.moves()[0].id;
        let mut all = vec![Self::at(&placement)];
        for stage in [
            Stage::Dual,
            Stage::Stream,
            Stage::Verify,
            Stage::ReadNew,
            Stage::Commit,
        ] {
            placement = placement.apply(&[Change::Enter { id, stage }]).unwrap();
            all.push(Self::at(&placement));
        }
        all.dedup();
        let all: [_; EPOCHS] = all.try_into().expect("the sets change twice");
        Self {
            enough: all.map(|(enough, _)| enough),
            asked: all.map(|(_, asked)| asked),
        }
    }

    fn at(placement: &Placement) -> ([bool; 1 << NODES], u8) {
        let name = KeyspaceName::new("locks").unwrap();
        let keyspace = Arc::new(Keyspace::new(name, ConflictPolicy::Strong));
        let keys = (0..).map(|number: u32| Key::new(number.to_string()).unwrap());
        let mut addresses = keys.map(|key| KeyAddress::of(placement, keyspace.clone(), key));
        let address = addresses.find(|it| it.partition() == P).unwrap();
        let is_enough = |nodes: usize| {
            let mut tally = majorities(placement, &address);
            for node in (0..NODES).filter(|node| nodes & (1 << node) != 0) {
                tally.ack(NodeIndex(u16::try_from(node).unwrap()));
            }
            tally.verdict() == Verdict::Reached
        };
        let targets = placement.write_sets(P).targets();
        let asked = targets.fold(0, |asked, node| asked | (1 << node.0));
        (std::array::from_fn(is_enough), asked)
    }
}

struct Search {
    scene: Scene,
    without: Without,
    rules: Rules,
    seen: HashSet<State>,
    open: Vec<State>,
}

impl Search {
    fn push(&mut self, state: State) {
        if self.seen.insert(state) {
            self.open.push(state);
        }
    }

    /// The first state that is wrong, if there is one.
    fn run(mut self) -> Option<State> {
        self.push(State::first(self.scene));
        while let Some(state) = self.open.pop() {
            if state.is_wrong() {
                return Some(state);
            }
            if self.scene == Scene::Reaping {
                self.reap(state);
            } else {
                self.go_on_moving(state);
            }
            self.repair(state);
            self.change(state, 0);
            if self.scene != Scene::ReadInMove {
                self.change(state, 1);
            }
            if self.scene != Scene::ChangesInMove {
                self.read(state);
            }
        }
        None
    }

    fn is_enough(&self, request: Request) -> bool {
        self.rules.enough[usize::from(request.epoch)][usize::from(request.who)]
    }

    fn is_asked(&self, node: usize, epoch: u8) -> bool {
        self.rules.asked[usize::from(epoch)] & (1 << node) != 0
    }

    /// A request of that epoch arrives at a node that has not answered it yet; `None`: it is refused.
    fn arrive(&self, mut state: State, node: usize, request: Request) -> Option<State> {
        let epoch = request.epoch;
        let knows = state.nodes[node].epoch;
        let is_refused = knows > epoch && self.without != Without::Fence;
        let has_answered = request.who & (1 << node) != 0;
        if is_refused || has_answered || !self.is_asked(node, epoch) || !state.serves(node) {
            return None;
        }
        state.nodes[node].epoch = knows.max(epoch);
        Some(state)
    }

    /// The operator waits for who joins and who leaves, and for nobody else.
    fn go_on_moving(&mut self, state: State) {
        let [leaver, joiner] = [LEAVER, JOINER].map(|node| state.nodes[node].epoch);
        let is_over = state.is_filled && leaver >= 1 && joiner >= 1;
        if state.published == 0 || (state.published == 1 && is_over) {
            self.push(State {
                published: state.published + 1,
                ..state
            });
        }
        for node in [LEAVER, JOINER] {
            let mut next = state;
            next.nodes[node].epoch += 1;
            if next.nodes[node].epoch <= state.published {
                self.push(next);
            }
        }
        let is_fenced = leaver >= 1 || self.without == Without::Barrier;
        if !state.is_filled && joiner >= 1 && is_fenced {
            let mut next = state;
            next.is_filled = true;
            let (copied, copy) = (state.nodes[LEAVER], &mut next.nodes[JOINER]);
            (copy.accepted, copy.promised) = (copied.accepted, copied.promised);
            if self.without == Without::Inheritance {
                copy.promised = copied.accepted;
            }
            self.push(next);
        }
    }

    /// Two phases: all owners confirm the tombstone; after a pause each forgets it, unless anything has changed.
    fn reap(&mut self, state: State) {
        let owners = 0..3;
        let holds = |node: usize| state.nodes[node].accepted == DELETED;
        if owners.clone().all(holds) {
            self.push(State {
                is_confirmed: true,
                ..state
            });
        }
        self.push(State {
            has_paused: true,
            ..state
        });
        for node in owners {
            let Node {
                promised, accepted, ..
            } = state.nodes[node];
            let mut next = state;
            let may_go = state.has_paused || self.without == Without::Pause;
            let is_free = promised == DELETED || self.without == Without::Promises;
            if state.is_confirmed && may_go && is_free && holds(node) {
                next.nodes[node] = Node::default();
                self.push(next);
            } else if !state.has_paused && accepted == NOTHING && promised <= LATE {
                (next.nodes[node].promised, next.nodes[node].accepted) = (LATE, LATE);
                self.push(next);
            }
        }
    }

    /// A state comes to another owner by hint, repair or comparison. Tombstones don't, to who has nothing.
    fn repair(&mut self, state: State) {
        for (from, to) in (0..NODES * NODES).map(|pair| (pair / NODES, pair % NODES)) {
            let (source, target) = (state.nodes[from], state.nodes[to]);
            let is_later = source.accepted > target.accepted && source.accepted != DELETED;
            let is_refused = source.accepted < target.promised && self.without != Without::Refusal;
            let epoch = source.epoch;
            let both = [from, to];
            let take_part = |node| state.serves(node) && self.is_asked(node, epoch);
            if is_later && !is_refused && target.epoch <= epoch && both.into_iter().all(take_part) {
                let mut next = state;
                next.nodes[to] = Node {
                    epoch,
                    promised: target.promised.max(source.accepted),
                    accepted: source.accepted,
                };
                self.push(next);
            }
        }
    }

    fn change(&mut self, state: State, which: usize) {
        let change = state.changes[which];
        let ballot = [FIRST, FIRST + 1][which];
        if change.phase == Phase::ToCome {
            let other = state.changes[1 - which];
            let is_leftover = self.scene == Scene::LeftoversInMove;
            let last = if is_leftover { 0 } else { state.published };
            for epoch in 0..=last {
                let in_order = if which == 0 {
                    epoch <= other.epoch
                } else {
                    epoch >= other.epoch
                };
                if in_order || other.phase == Phase::ToCome {
                    let mut next = state;
                    (next.changes[which].phase, next.changes[which].epoch) = (Phase::Asks, epoch);
                    self.push(next);
                }
            }
            return;
        }
        for node in 0..NODES {
            let Node {
                promised, accepted, ..
            } = state.nodes[node];
            let Some(mut next) = self.arrive(state, node, change) else {
                continue;
            };
            let mut answered = change;
            answered.who |= 1 << node;
            if change.phase == Phase::Asks && promised < ballot {
                next.nodes[node].promised = ballot;
                answered.found = change.found.max(accepted);
                next.changes[which] = answered;
                self.push(next);
                if self.is_enough(answered) {
                    (answered.phase, answered.who) = (Phase::Sends, 0);
                    next.changes[which] = answered;
                    self.push(next);
                }
            } else if change.phase != Phase::Asks && promised <= ballot {
                (next.nodes[node].promised, next.nodes[node].accepted) = (ballot, ballot);
                if self.is_enough(answered) {
                    answered.phase = Phase::MajorityState;
                }
                next.changes[which] = answered;
                self.push(next);
            }
        }
    }

    /// Reads in one round, which is over when enough nodes hold the same. Which state that will be is guessed when it
    /// begins.
    fn read(&mut self, state: State) {
        let read = state.read;
        if read.phase == Phase::ToCome {
            let mut held: Vec<u8> = state.nodes.iter().map(|node| node.accepted).collect();
            held.push(NOTHING);
            for (epoch, found) in (0..=state.published)
                .flat_map(|epoch| held.iter().map(move |found| (epoch, *found)))
            {
                let read = Request {
                    phase: Phase::Asks,
                    epoch,
                    who: 0,
                    found,
                    least: state.told().max().unwrap_or(NOTHING),
                };
                self.push(State { read, ..state });
            }
        }
        if read.phase != Phase::Asks {
            return;
        }
        for node in (0..NODES).filter(|node| state.nodes[*node].accepted == read.found) {
            let Some(mut next) = self.arrive(state, node, read) else {
                continue;
            };
            next.read.who |= 1 << node;
            if self.is_enough(next.read) {
                next.read = Request {
                    phase: Phase::MajorityState,
                    epoch: 0,
                    who: 0,
                    ..read
                };
            }
            self.push(next);
        }
    }
}

fn first_wrong(scene: Scene, without: Without) -> Option<State> {
    let made = (without == Without::BothMajorities).then_some(Mistake::OneSetDecides);
    let _made = mistake::make(made);
    let search = Search {
        scene,
        without,
        rules: Rules::of_move(),
        seen: HashSet::new(),
        open: Vec::new(),
    };
    search.run()
}

#[test]
fn while_an_owner_is_exchanged_all_answers_have_an_order() {
    assert_eq!(first_wrong(Scene::ChangesInMove, Without::Nothing), None);
    assert_eq!(first_wrong(Scene::ReadInMove, Without::Nothing), None);
    assert_eq!(first_wrong(Scene::LeftoversInMove, Without::Nothing), None);
}

#[test]
fn while_a_deleted_key_is_forgotten_all_answers_have_an_order() {
    assert_eq!(first_wrong(Scene::Reaping, Without::Nothing), None);
}

#[test]
fn each_rule_that_is_left_out_shows() {
    for (scene, without) in [
        (Scene::ReadInMove, Without::BothMajorities),
        (Scene::ReadInMove, Without::Fence),
        (Scene::ReadInMove, Without::Barrier),
        (Scene::LeftoversInMove, Without::Inheritance),
        (Scene::Reaping, Without::Refusal),
        (Scene::Reaping, Without::Promises),
        (Scene::Reaping, Without::Pause),
    ] {
        assert!(first_wrong(scene, without).is_some(), "{without:?}");
    }
}
