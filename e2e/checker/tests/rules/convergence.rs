//! Tests of rule C6, convergence.

use annulus_checker::Rule::Convergence;
use annulus_checker::{Record, Tolerance};

use crate::scenario::{FAULTY, at_rest, breaks, dot, held, held_by_all, holds, put, records};

fn start() -> Vec<Record> {
    let mut history = records![put(1, 0, &[], dot(1, 1))];
    history.extend(held_by_all(&[(1, dot(1, 1))], &[dot(1, 1)]));
    history
}

#[test]
fn owners_differ() {
    holds(start(), FAULTY);
    let mut clocks = start();
    let state = held(4, &[(1, dot(1, 1))], &[dot(1, 1), dot(2, 1)]);
    clocks.push(Record::FinalState(state));
    breaks(Convergence, clocks, FAULTY);
    let mut absent = start();
    let mut state = held(4, &[], &[]);
    state.state = None;
    absent.push(Record::FinalState(state));
    breaks(Convergence, absent, FAULTY);
}

/// Returns what a node holds of a value with this expiry; value 0 stands for the remains of an expired one.
fn expiring(number: u128, value: u64, expires_at_ms: u64) -> Record {
    let mut state = held(number, &[(value, dot(1, 1))], &[dot(1, 1)]);
    let held = state.state.as_mut().expect("it holds a state");
    held.siblings[0].expires_at_ms = Some(expires_at_ms);
    Record::FinalState(state)
}

#[test]
fn bytes_of_expired_values_may_be_gone() {
    let value = put(1, 0, &[], dot(1, 1)).ttl_ms(5);
    let history = vec![value.into(), expiring(1, 1, 5), expiring(2, 0, 5)];
    holds(history, FAULTY);
}

#[test]
fn bytes_that_are_gone_before_their_time_are_a_difference() {
    // The owners are looked at after 1,000 s.
    let ttl_ms = 1_001_000;
    let value = put(1, 0, &[], dot(1, 1)).ttl_ms(ttl_ms);
    let history = vec![value.into(), expiring(1, 1, ttl_ms), expiring(2, 0, ttl_ms)];
    breaks(Convergence, history.clone(), FAULTY);
    let tolerant = Tolerance {
        clock_skew_us: 2_000_000,
        ..FAULTY
    };
    holds(history, tolerant);
}

#[test]
fn owners_are_compared_as_they_were_at_one_time() {
    let mut history = records![
        put(1, 0, &[], dot(1, 1)),
        put(2, 5_000, &[dot(1, 1)], dot(2, 1))
    ];
    history.extend(at_rest(2_000, &[(1, dot(1, 1))], &[dot(1, 1)]));
    history.extend(held_by_all(&[(2, dot(2, 1))], &[dot(1, 1), dot(2, 1)]));
    holds(history, FAULTY);
}
