//! Random histories of one key and its three owners, made of the pure parts alone: promises, polls, decisions.
//! Messages come in any order, late or never; owners crash, lose their disks and repair each other; clients lose
//! answers and ask again. The checker judges what clients were told. Each rule that is left out on purpose has to be
//! noticed.

use std::sync::Arc;

use annulus_causality::{
    Actor, Ballot, Content, HlcStamp, KeyEpoch, KeyState, NewWrite, RequestId, VnodeId,
};
use annulus_checker::{
    ChangeOutcome, History, KeyName, OperationId, Record, StrongCondition, StrongKind,
    StrongOperation, Tolerance, ValueId, check_all,
};
use annulus_proto::model::Condition;
use annulus_replica::entropy::{Randomness as _, SeededRandomness};
use annulus_replica::replica::{Promises, version_at, version_of};
use annulus_ring::NodeIndex;
use bytes::Bytes;

use super::decide::{Decision, Moment, decide};
use super::followed::Followed;
use super::poll::{Glance, GlanceResult, Poll};
use crate::coordinator::quorum::{Tally, Verdict};
use crate::peer::intent::{Agreed, Change, Intent};

const OWNERS: [NodeIndex; 3] = [NodeIndex(0), NodeIndex(1), NodeIndex(2)];
const KEY: Bytes = Bytes::from_static(b"k");
const BEGAN_MS: u64 = 1_800_000_000_000;

/// Milliseconds that one step of the simulation takes.
const STEP_MS: u64 = 100;

/// Number of steps in one random history.
const STEPS: u64 = 500;

/// Number of steps after which a request has expired.
const REQUEST_STEPS: u64 = 25;

/// Rule of the protocol that is left out, to show that the test finds what goes wrong without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    /// S5: a vnode without its data has no vote.
    Silence,
    /// S6: after a crash, a record on disk still says what may have been promised.
    Leases,
    /// S7: a request has the same name each time that it is tried.
    Names,
}

/// One owner.
#[derive(Debug, Default)]
struct Owner {
    promises: Promises,
    accepted: Option<Arc<KeyState>>,
    /// Limit on disk up to which rounds may have been promised; it survives a crash.
    lease: u64,
    vnode: u64,
    runs: u32,
    followed: Followed,
    /// Step at which the owner lost its data; `None`: it has them.
    lost_at: Option<u64>,
}

impl Owner {
    fn ballot(&self) -> Option<Ballot> {
        self.accepted.as_ref().and_then(|state| state.ballot())
    }

    fn promise(&mut self, ballot: Ballot) {
        if let Some(end) = self.promises.needs_lease(ballot.round) {
            self.lease = end;
            self.promises.lease_granted(end);
        }
        self.promises.promise(&KEY, ballot);
    }

    /// Whether it accepts a state; the round of what it has promised instead.
    fn accept(&mut self, state: &Arc<KeyState>, heeds: bool) -> Result<(), u64> {
        let ballot = state.ballot().unwrap();
        let accepted = self.ballot();
        let checked = self.promises.check_accept(&KEY, accepted, ballot);
        if let (Err(overtaken), true) = (checked, heeds) {
            return Err(overtaken.round);
        }
        self.promises.accepted(&KEY, ballot);
        if Some(ballot) > accepted {
            self.accepted = Some(state.clone());
        }
        Ok(())
    }
}

/// What a client wants.
#[derive(Debug)]
struct Request {
    intent: Intent,
    condition: Option<StrongCondition>,
    began: u64,
    /// Step at which the client was told the answer, and the answer.
    told: Option<(u64, Agreed)>,
    tries: u64,
    /// Whether the client has stopped waiting for a try that may have had an effect.
    is_doubtful: bool,
}

#[derive(Debug)]
enum Phase {
    Promising(Poll),
    Accepting(Tally, Arc<KeyState>, Agreed),
    Over,
}

/// A try of a request at an owner.
#[derive(Debug)]
struct Proposal {
    request: usize,
    intent: Intent,
    home: usize,
    is_again: bool,
    may_have_changed: bool,
    above: u64,
    ballot: Ballot,
    phase: Phase,
}

#[derive(Debug, Clone)]
enum Message {
    Prepare(Ballot),
    Accept(Arc<KeyState>),
}

struct Life {
    without: Without,
    chance: SeededRandomness,
    now: u64,
    owners: [Owner; 3],
    requests: Vec<Request>,
    proposals: Vec<Proposal>,
    /// Messages on their way: the index of the proposal, that of the owner, and the message.
    messages: Vec<(usize, usize, Message)>,
    seen: Option<u64>,
}

impl Life {
    fn new(seed: u64, without: Without) -> Self {
        let mut owners: [Owner; 3] = std::array::from_fn(|_| Owner::default());
        for (number, owner) in (1..).zip(&mut owners) {
            owner.vnode = number;
        }
        Self {
            without,
            chance: SeededRandomness::new(seed),
            now: 0,
            owners,
            requests: Vec::new(),
            proposals: Vec::new(),
            messages: Vec::new(),
            seen: None,
        }
    }

    fn live(mut self) -> Vec<Record> {
        while self.now < STEPS {
            self.now += 1;
            match self.below(1000) {
                0..70 => self.begin(),
                70..90 => self.lose_patience(),
                90..130 => self.repair(),
                130..140 => self.crash(),
                140..146 => self.lose_disk(),
                146..200 => self.fill(),
                _ => self.deliver(),
            }
        }
        self.records()
    }

    fn below(&self, end: u64) -> u64 {
        self.chance.u64() % end
    }

    fn pick(&self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap()
    }

    fn now_ms(&self) -> u64 {
        BEGAN_MS + self.now * STEP_MS
    }

    /// A client asks an owner that has nothing to do.
    fn begin(&mut self) {
        let number = self.requests.len();
        let condition = match self.below(4) {
            0 => Some(StrongCondition::Absent),
            1 => self.seen.map(StrongCondition::Version),
            _ => None,
        };
        let intent = match self.below(10) {
            0..3 => Intent::Look,
            kind => Intent::Change(Change {
                value: (kind < 9).then(|| format!("v{number}").into()),
                ttl: None,
                ends_at_ms: None,
                condition: condition.map(|condition| match condition {
                    StrongCondition::Version(version) => Condition::Version(version),
                    _ => Condition::Absent,
                }),
                request_id: RequestId {
                    client: 1,
                    sequence: number as u64,
                },
            }),
        };
        self.requests.push(Request {
            intent,
            condition,
            began: self.now,
            told: None,
            tries: 0,
            is_doubtful: false,
        });
        self.try_at_any(number);
    }

    fn try_at_any(&mut self, request: usize) {
        let home = self.pick(3);
        let is_busy = |it: &Proposal| it.home == home && !matches!(it.phase, Phase::Over);
        if self.owners[home].lost_at.is_some() || self.proposals.iter().any(is_busy) {
            return;
        }
        let asked = &mut self.requests[request];
        asked.tries += 1;
        let mut intent = asked.intent.clone();
        if let (Intent::Change(change), Without::Names) = (&mut intent, self.without) {
            change.request_id.client = asked.tries;
        }
        self.proposals.push(Proposal {
            request,
            intent,
            home,
            is_again: asked.is_doubtful,
            may_have_changed: false,
            above: 0,
            ballot: Ballot::new(0, Actor::new(VnodeId(0), KeyEpoch(0))),
            phase: Phase::Over,
        });
        self.begin_ballot(self.proposals.len() - 1);
    }

    /// A client hears nothing, and asks another owner.
    fn lose_patience(&mut self) {
        let waiting = |it: &Request| it.told.is_none() && self.now - it.began < REQUEST_STEPS;
        let last = self.requests.iter().rposition(waiting);
        if let Some(request) = last {
            self.requests[request].is_doubtful = true;
            self.try_at_any(request);
        }
    }

    fn begin_ballot(&mut self, at: usize) {
        let now_us = self.now_ms() * 1000;
        let proposal = &mut self.proposals[at];
        let owner = &mut self.owners[proposal.home];
        let accepted = owner.ballot().map_or(0, |ballot| ballot.round);
        let round = owner
            .promises
            .next_round(proposal.above.max(accepted), now_us);
        let proposer = Actor::new(VnodeId(owner.vnode), KeyEpoch(owner.runs));
        proposal.ballot = Ballot::new(round, proposer);
        owner.promise(proposal.ballot);
        let mut poll = Poll::new(Tally::of_majorities([OWNERS]));
        poll.promised(OWNERS[proposal.home], owner.accepted.clone());
        proposal.phase = Phase::Promising(poll);
        let others = (0..3).filter(|owner| *owner != proposal.home);
        let prepare = Message::Prepare(proposal.ballot);
        self.messages
            .extend(others.map(|owner| (at, owner, prepare.clone())));
    }

    /// One message arrives, or gets lost; and so may its answer.
    fn deliver(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        let next = self.pick(self.messages.len());
        let (at, to, message) = self.messages.swap_remove(next);
        let began = self.requests[self.proposals[at].request].began;
        let is_lost = self.below(100) < 5 || self.now > began + 2 * REQUEST_STEPS;
        if is_lost || self.owners[to].lost_at.is_some() {
            return;
        }
        let is_answer_lost = self.below(100) < 5;
        match message {
            Message::Prepare(ballot) => {
                let owner = &mut self.owners[to];
                let accepted = owner.ballot();
                let checked = owner.promises.check_promise(&KEY, accepted, ballot);
                if checked.is_ok() {
                    owner.promise(ballot);
                }
                let state = owner.accepted.clone();
                let proposal = &mut self.proposals[at];
                let Phase::Promising(poll) = &mut proposal.phase else {
                    return;
                };
                if is_answer_lost || proposal.ballot != ballot {
                    return;
                }
                let verdict = match checked {
                    Ok(()) => poll.promised(OWNERS[to], state),
                    Err(overtaken) => poll.refused(OWNERS[to], overtaken.round),
                };
                match verdict {
                    Verdict::Pending => {}
                    Verdict::Reached => self.decide(at),
                    Verdict::Impossible => {
                        proposal.above = poll.overtaken();
                        self.begin_again(at);
                    }
                }
            }
            Message::Accept(state) => {
                let accepted = self.owners[to].accept(&state, true);
                let proposal = &mut self.proposals[at];
                let Phase::Accepting(tally, wanted, agreed) = &mut proposal.phase else {
                    return;
                };
                if is_answer_lost || *wanted != state {
                    return;
                }
                let verdict = match accepted {
                    Ok(()) => tally.ack(OWNERS[to]),
                    Err(round) => {
                        proposal.above = proposal.above.max(round);
                        tally.fail(OWNERS[to])
                    }
                };
                match verdict {
                    Verdict::Pending => {}
                    Verdict::Reached => {
                        let agreed = agreed.clone();
                        self.owners[proposal.home].followed.learn(&state);
                        self.end(at, agreed);
                    }
                    Verdict::Impossible => self.begin_again(at),
                }
            }
        }
    }

    fn begin_again(&mut self, at: usize) {
        let began = self.requests[self.proposals[at].request].began;
        if self.now < began + REQUEST_STEPS {
            self.begin_ballot(at);
        } else {
            self.proposals[at].phase = Phase::Over;
        }
    }

    /// A majority has promised.
    fn decide(&mut self, at: usize) {
        let now_ms = self.now_ms();
        let proposal = &mut self.proposals[at];
        let Phase::Promising(poll) = std::mem::replace(&mut proposal.phase, Phase::Over) else {
            return;
        };
        let (told, request) = (poll.told(), &self.requests[proposal.request]);
        let moment = Moment {
            now_ms,
            // All clocks are right: nothing has to be allowed for their differences.
            tried_since: HlcStamp::at_ms(BEGAN_MS + request.began * STEP_MS),
            is_again: proposal.is_again || proposal.may_have_changed,
        };
        let followed = &mut self.owners[proposal.home].followed;
        let decision = decide(&told, &proposal.intent, proposal.ballot, moment, followed);
        match decision {
            Decision::Answer(agreed) => {
                if let Some(state) = &told.state {
                    followed.learn(state);
                }
                self.end(at, agreed);
            }
            Decision::CantTell => {}
            Decision::Accept(state, agreed) => {
                if let Intent::Change(change) = &proposal.intent {
                    proposal.may_have_changed |= state.changed_by(change.request_id).is_some();
                }
                let tally = Tally::of_majorities([OWNERS]);
                proposal.phase = Phase::Accepting(tally, state.clone(), agreed);
                let to_all = (0..3).map(|owner| (at, owner, Message::Accept(state.clone())));
                self.messages.extend(to_all);
            }
        }
    }

    /// The client is told, if it still listens: who asks again hears no more of the tries before. One of them may have
    /// found nothing to delete, and left no name by which the next would know that it is answered.
    fn end(&mut self, at: usize, agreed: Agreed) {
        self.proposals[at].phase = Phase::Over;
        let number = self.proposals[at].request;
        let mut later = self.proposals[at + 1..].iter();
        if later.any(|it| it.request == number) {
            return;
        }
        let request = &mut self.requests[number];
        // Versions only grow: one that is passed is wanted in vain by all tries.
        let is_certain = match (&agreed, request.condition) {
            (Agreed::Unmet { version: held }, Some(StrongCondition::Version(wanted))) => {
                !request.is_doubtful || *held > Some(wanted)
            }
            (Agreed::Unmet { .. }, _) => !request.is_doubtful,
            _ => true,
        };
        if request.told.is_none() && is_certain && self.now < request.began + REQUEST_STEPS {
            if let Agreed::Holds(state) = &agreed {
                let is_there = state.live(BEGAN_MS).next().is_some();
                self.seen = is_there.then(|| version_of(state));
            }
            request.told = Some((self.now, agreed));
        }
    }

    /// A state comes to another owner by hint, repair or comparison.
    fn repair(&mut self) {
        let (from, to) = (self.pick(3), self.pick(3));
        let state = self.owners[from].accepted.clone();
        let are_whole = [from, to]
            .iter()
            .all(|it| self.owners[*it].lost_at.is_none());
        if let Some(state) = state.filter(|_| are_whole) {
            let _ = self.owners[to].accept(&state, true); // what is refused comes again some day
        }
    }

    /// A process ends: its promises are gone, and so is what it was asked for.
    fn crash(&mut self) {
        let number = self.pick(3);
        let owner = &mut self.owners[number];
        owner.runs += 1;
        owner.followed = Followed::default();
        owner.promises = match self.without {
            Without::Leases => Promises::default(),
            _ => Promises::after(owner.lease),
        };
        self.end_proposals(number);
    }

    fn end_proposals(&mut self, home: usize) {
        for proposal in self.proposals.iter_mut().filter(|it| it.home == home) {
            proposal.phase = Phase::Over;
        }
    }

    /// One at a time loses all that it had.
    fn lose_disk(&mut self) {
        if self.owners.iter().any(|owner| owner.lost_at.is_some()) {
            return;
        }
        let number = self.pick(3);
        let old = &self.owners[number];
        self.owners[number] = Owner {
            vnode: old.vnode + 3,
            lost_at: (self.without != Without::Silence).then_some(self.now),
            ..Owner::default()
        };
        self.end_proposals(number);
    }

    /// When no request can count on what was lost any more, it is filled from the others.
    fn fill(&mut self) {
        let is_due = |owner: &Owner| {
            let waits = owner.lost_at.map(|lost_at| lost_at + 2 * REQUEST_STEPS);
            waits.is_some_and(|until| self.now > until)
        };
        let Some(number) = self.owners.iter().position(is_due) else {
            return;
        };
        let states = self
            .owners
            .iter()
            .filter_map(|owner| owner.accepted.clone());
        let latest = states.max_by_key(|state| state.ballot());
        let owner = &mut self.owners[number];
        owner.accepted = latest;
        owner.lost_at = None;
    }

    /// What clients asked, and were told.
    fn records(self) -> Vec<Record> {
        let recorded = self.requests.into_iter().enumerate();
        let recorded = recorded.filter(|(_, request)| request.tries > 0);
        let recorded = recorded.filter_map(|(number, request)| {
            let value = |bytes: &Bytes| ValueId::of(bytes);
            let kind = match (request.intent, &request.told) {
                (Intent::Change(change), told) => StrongKind::Change {
                    value: change.value.as_ref().map(value),
                    condition: request.condition,
                    ttl_us: None,
                    outcome: match told {
                        Some((_, Agreed::Changed { version, .. })) => ChangeOutcome::Made {
                            version: change.value.is_some().then_some(*version),
                        },
                        Some((_, Agreed::Unmet { version })) => {
                            ChangeOutcome::Unmet { current: *version }
                        }
                        _ => ChangeOutcome::Unknown,
                    },
                },
                (_, Some((_, Agreed::Holds(state)))) => {
                    let shown = state.live(BEGAN_MS).next();
                    StrongKind::Read {
                        value: shown.and_then(|it| it.value(BEGAN_MS)).map(value),
                        version: shown.map(|it| version_at(it.stamp)),
                    }
                }
                _ => return None,
            };
            let us = |step: u64| step * STEP_MS * 1000;
            Some(Record::Strong(StrongOperation {
                id: OperationId(number as u64),
                client: 1,
                key: KeyName::new("locks", "k"),
                invoked_at_us: us(request.began),
                completed_at_us: request.told.map(|(at, _)| us(at)),
                kind,
            }))
        });
        recorded.collect()
    }
}

/// Returns the first of this many random histories in which clients were told what no order explains.
fn first_wrong(lives: u64, without: Without) -> Option<(u64, String)> {
    (0..lives).find_map(|seed| {
        let records = Life::new(seed, without).live();
        let history = History::new(records, Tolerance::default()).unwrap();
        let found = check_all(&history).into_iter().next()?;
        let operations = found.operations.iter();
        let told = operations.filter_map(|id| history.describe(*id));
        Some((seed, format!("{found}: {:#?}", told.collect::<Vec<_>>())))
    })
}

#[test]
fn whatever_happens_the_answers_have_an_order() {
    assert_eq!(first_wrong(2_000, Without::Nothing), None);
}

#[test]
fn requests_are_answered() {
    let records = (0..20).flat_map(|seed| Life::new(seed, Without::Nothing).live());
    let is_told = |record: &Record| match record {
        Record::Strong(operation) => operation.completed_at_us.is_some(),
        _ => false,
    };
    let (told, untold): (Vec<_>, Vec<_>) = records.partition(is_told);
    assert!(told.len() > untold.len(), "{} {}", told.len(), untold.len());
}

#[test]
fn each_rule_that_is_left_out_shows() {
    for without in [Without::Silence, Without::Leases, Without::Names] {
        let found = first_wrong(20_000, without);
        assert!(found.is_some(), "{without:?} changes nothing");
    }
}

/// S4 is not for ballots, of which lives are made, but for reads in one round: they promise nothing.
#[test]
fn a_late_copy_shows_no_reader_what_a_later_ballot_has_passed_over() {
    let state = |round| {
        let write = NewWrite {
            content: Content::Value(KEY),
            stamp: HlcStamp::at_ms(BEGAN_MS + round),
            expires_at_ms: None,
            request_id: None,
        };
        let ballot = Ballot::new(round, Actor::new(VnodeId(round), KeyEpoch(0)));
        Arc::new(KeyState::changed_under(None, ballot, write))
    };
    let (early, later) = (state(1), state(2));
    for heeds in [true, false] {
        let [mut one, mut two, mut three]: [Owner; 3] = std::array::from_fn(|_| Owner::default());
        one.accept(&early, true).unwrap();
        // Neither has heard of it, so whoever proposes finds nothing there.
        two.promise(later.ballot().unwrap());
        three.promise(later.ballot().unwrap());
        assert_eq!(two.accept(&early, heeds).is_err(), heeds);
        let mut glance = Glance::new(Tally::of_majorities([OWNERS]));
        glance.digest(OWNERS[1], two.accepted.as_deref().map(KeyState::digest));
        let sight = glance.state(OWNERS[0], one.accepted.as_deref().cloned());
        // What was read is replaced by a change that was made as if it had never been.
        assert!(two.accept(&later, true).is_ok() && three.accept(&later, true).is_ok());
        assert_eq!(matches!(sight, GlanceResult::Settled(_)), !heeds);
    }
}
