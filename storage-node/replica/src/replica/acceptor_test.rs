use std::collections::BTreeMap;

use annulus_causality::{Actor, KeyEpoch, VnodeId};
use proptest::prelude::*;

use super::*;

fn ballot(round: u64, proposer: u64) -> Ballot {
    Ballot::new(round, Actor::new(VnodeId(proposer), KeyEpoch(1)))
}

fn key(number: u8) -> Bytes {
    Bytes::copy_from_slice(&[number])
}

/// Creates promises with a lease that is long enough for the test.
fn leased() -> Promises {
    let mut promises = Promises::default();
    promises.lease_granted(1_000);
    promises
}

#[test]
fn nothing_is_accepted_under_a_smaller_ballot_than_was_promised() {
    let (mut promises, key) = (leased(), key(1));
    let (first, second) = (ballot(3, 1), ballot(3, 2));
    assert_eq!(promises.check_promise(&key, None, second), Ok(()));
    promises.promise(&key, second);
    let overtaken = Err(Overtaken { round: 3 });
    assert_eq!(promises.check_accept(&key, None, first), overtaken);
    assert_eq!(promises.check_promise(&key, None, second), overtaken);
    assert_eq!(promises.check_accept(&key, None, second), Ok(()));
    promises.accepted(&key, second);
    let held = Some(second);
    assert_eq!(promises.check_accept(&key, held, first), overtaken);
    assert_eq!(promises.check_promise(&key, held, ballot(4, 1)), Ok(()));
}

#[test]
fn a_promise_needs_a_lease_and_a_start_without_memory_refuses_all_of_it() {
    let (mut promises, key) = (Promises::default(), key(1));
    let end = promises.needs_lease(5).expect("there is none yet");
    promises.lease_granted(end);
    assert_eq!(promises.needs_lease(end - 1), None);
    promises.promise(&key, ballot(5, 1));
    let again = Promises::after(end);
    let overtaken = Err(Overtaken { round: end });
    let below = ballot(end - 1, 9);
    assert_eq!(again.check_accept(&key, None, below), overtaken);
    assert_eq!(again.check_promise(&key, None, below), overtaken);
    assert_eq!(again.check_promise(&key, None, ballot(end, 1)), Ok(()));
}

#[test]
fn a_lease_is_renewed_before_it_ends() {
    let (mut promises, key) = (Promises::default(), key(1));
    let first = 1_000_000_000;
    let end = promises.needs_lease(first).unwrap();
    promises.lease_granted(end);
    promises.promise(&key, ballot(first, 1));
    assert_eq!(promises.renewal(), None);
    promises.promise(&key, ballot(end - 1, 1));
    assert!(promises.renewal().unwrap() > end);
}

#[test]
fn own_rounds_are_the_time_unless_more_was_met() {
    let mut promises = Promises::after(50);
    assert_eq!(promises.next_round(0, 100), 100);
    assert_eq!(promises.next_round(0, 100), 101);
    assert_eq!(promises.next_round(200, 100), 201);
    assert!(promises.is_reachable(201 + MOST_AHEAD_US, 100));
    assert!(!promises.is_reachable(202 + MOST_AHEAD_US, 100));
}

#[test]
fn a_stop_in_order_hands_over_no_more_than_was_promised() {
    let mut promises = leased();
    assert_eq!(promises.last_word(), 0);
    promises.promise(&key(1), ballot(7, 1));
    promises.promise(&key(2), ballot(4, 1));
    assert_eq!(promises.last_word(), 8);
    promises.accepted(&key(1), ballot(7, 1));
    assert_eq!(promises.last_word(), 5);
}

#[test]
fn a_record_stays_while_more_is_promised() {
    let (mut promises, key) = (leased(), key(1));
    let held = ballot(5, 1);
    assert!(promises.lets_go(&key, held));
    promises.promise(&key, ballot(6, 1));
    assert!(!promises.lets_go(&key, held));
    assert!(Promises::after(6).lets_go(&key, held));
}

/// One step in the life of an owner. Rounds are given relative to the present time, in units of 250 ms.
#[derive(Debug, Clone)]
enum Step {
    Prepare(u8, i64, u64),
    Accept(u8, i64, u64),
    Propose(u8),
    /// The owner stops, cleanly or not, and starts again.
    Restart {
        cleanly: bool,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let about = || (0..12_u8, -20..8_i64, 1..4_u64);
    let step = prop_oneof![
        6 => about().prop_map(|(key, ahead, by)| Step::Prepare(key, ahead, by)),
        6 => about().prop_map(|(key, ahead, by)| Step::Accept(key, ahead, by)),
        2 => (0..12_u8).prop_map(Step::Propose),
        1 => any::<bool>().prop_map(|cleanly| Step::Restart { cleanly }),
    ];
    prop::collection::vec(step, 1..120)
}

/// The promises and accepted ballots for one key, never forgotten: the reference for the test.
#[derive(Debug, Clone, Copy, Default)]
struct Memory {
    promised: Option<Ballot>,
    accepted: Option<Ballot>,
}

/// An owner, the lease on its disk, and the complete memory that it is compared with.
#[derive(Default)]
struct Owner {
    now_us: u64,
    promises: Promises,
    /// The end of the lease on disk.
    end: u64,
    memory: BTreeMap<u8, Memory>,
}

impl Owner {
    fn round(&self, ahead: i64) -> u64 {
        self.now_us.saturating_add_signed(250_000 * ahead)
    }

    fn promise(&mut self, number: u8, ballot: Ballot) {
        let memory = self.memory.entry(number).or_default();
        let (key, accepted) = (key(number), memory.accepted);
        if self.promises.check_promise(&key, accepted, ballot).is_err() {
            return;
        }
        if let Some(end) = self.promises.needs_lease(ballot.round) {
            self.end = end;
            self.promises.lease_granted(end);
        }
        self.promises.promise(&key, ballot);
        let known = memory.promised.max(accepted);
        assert!(Some(ballot) > known, "{ballot} promised after {known:?}");
        memory.promised = Some(ballot);
    }

    fn accept(&mut self, number: u8, ballot: Ballot) {
        let memory = self.memory.entry(number).or_default();
        let (key, accepted) = (key(number), memory.accepted);
        if self.promises.check_accept(&key, accepted, ballot).is_ok() {
            let known = memory.promised.max(accepted);
            assert!(Some(ballot) >= known, "{ballot} accepted after {known:?}");
            self.promises.accepted(&key, ballot);
            memory.accepted = Some(ballot);
        }
    }

    fn propose(&mut self, number: u8) {
        let accepted = self.memory.get(&number).and_then(|it| it.accepted);
        let above = accepted.map_or(0, |it| it.round);
        let own = ballot(self.promises.next_round(above, self.now_us), 7);
        let checked = self.promises.check_promise(&key(number), accepted, own);
        assert_eq!(checked, Ok(()), "its own ballot is above all that it knows");
        self.promise(number, own);
    }

    fn restart(&mut self, cleanly: bool) {
        if cleanly {
            self.end = self.promises.last_word();
        }
        self.promises = Promises::after(self.end);
    }
}

proptest! {
    /// Even if promises are forgotten, by a restart or because there are too many, none is broken.
    #[test]
    fn no_promise_is_broken(steps in steps()) {
        let mut owner = Owner { now_us: 1_000_000_000, ..Owner::default() };
        for step in steps {
            owner.now_us += 300_000;
            match step {
                Step::Prepare(key, ahead, by) => owner.promise(key, ballot(owner.round(ahead), by)),
                Step::Accept(key, ahead, by) => owner.accept(key, ballot(owner.round(ahead), by)),
                Step::Propose(key) => owner.propose(key),
                Step::Restart { cleanly } => owner.restart(cleanly),
            }
        }
    }
}
