//! Tests of rule C1, no lost update.

use annulus_checker::Rule::NoLostUpdate;
use annulus_checker::{FinalState, Record};

use crate::scenario::{
    CALM, FAULTY, Op, REAPING, at_rest, breaks, delete, dot, get, held_by_all, holds, put, records,
};

#[test]
fn acknowledged_value_that_nobody_replaced_and_nobody_holds() {
    let mut history = records![put(1, 0, &[], dot(1, 1)), put(2, 100, &[], dot(2, 1))];
    history.extend(held_by_all(&[(2, dot(2, 1))], &[dot(1, 1), dot(2, 1)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn a_sloppy_write_may_stay_unseen_but_not_be_lost() {
    let sloppy = put(1, 0, &[], dot(1, 1)).r_w(2, 0);
    let mut history = records![sloppy, put(2, 100, &[], dot(2, 1))];
    history.extend(held_by_all(&[(2, dot(2, 1))], &[dot(2, 1)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn acknowledged_event_that_no_owner_knows_is_lost_whoever_replaced_it() {
    let replacing = put(2, 100, &[dot(1, 1)], dot(2, 1)).unknown();
    let mut history = records![put(1, 0, &[], dot(1, 1)), replacing];
    history.extend(held_by_all(&[(2, dot(2, 1))], &[dot(2, 1)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn a_lost_delete_is_a_lost_update() {
    let mut history = records![
        put(1, 0, &[], dot(1, 1)),
        delete(2, 100, &[dot(1, 1)], dot(2, 1))
    ];
    history.extend(held_by_all(&[(1, dot(1, 1))], &[dot(1, 1)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn one_owner_that_forgot_the_value_but_knows_the_event_loses_it_for_all() {
    let mut history = records![put(1, 0, &[], dot(1, 1))];
    history.extend(held_by_all(&[(1, dot(1, 1))], &[dot(1, 1)]));
    let hole = crate::scenario::held(4, &[], &[dot(1, 1)]);
    history.push(annulus_checker::Record::FinalState(hole));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn what_is_left_of_a_value_is_no_value_before_its_time_is_over() {
    // The owners are looked at after 1,000 s.
    for (ttl_ms, is_lost) in [(1_001_000, true), (999_000, false)] {
        let value = put(1, 0, &[], dot(1, 1)).ttl_ms(ttl_ms);
        let mut history = records![value];
        for mut record in held_by_all(&[(0, dot(1, 1))], &[dot(1, 1)]) {
            if let Record::FinalState(FinalState {
                state: Some(held), ..
            }) = &mut record
            {
                held.siblings[0].expires_at_ms = Some(ttl_ms);
            }
            history.push(record);
        }
        if is_lost {
            breaks(NoLostUpdate, history, FAULTY);
        } else {
            holds(history, FAULTY);
        }
    }
}

#[test]
fn a_context_that_was_sent_before_the_value_was_written_replaced_nothing() {
    let unknown = delete(1, 0, &[dot(3, 1)], dot(3, 2)).unknown();
    let mut history = records![unknown, put(2, 100, &[], dot(1, 1))];
    history.extend(held_by_all(&[], &[dot(1, 1), dot(3, 2)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn replaced_values_are_not_lost() {
    let replacing = put(2, 100, &[dot(1, 1)], dot(2, 1));
    for replacing in [replacing.clone(), replacing.unknown()] {
        let mut history = records![put(1, 0, &[], dot(1, 1)), replacing];
        history.extend(held_by_all(&[(2, dot(2, 1))], &[dot(1, 1), dot(2, 1)]));
        holds(history, FAULTY);
    }
}

#[test]
fn rejected_writes_replace_nothing() {
    let rejected = put(2, 100, &[dot(1, 1)], dot(2, 1)).rejected();
    let mut history = records![put(1, 0, &[], dot(1, 1)), rejected];
    history.extend(held_by_all(&[], &[dot(1, 1)]));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn a_delete_without_context_may_have_seen_it() {
    for blind in [
        delete(2, 100, &[], dot(2, 1)),
        delete(2, 5, &[], dot(2, 1)),
        delete(2, 0, &[], dot(2, 1)).unknown(),
    ] {
        let mut history = records![put(1, 1, &[], dot(1, 1)), blind];
        history.extend(held_by_all(&[(0, dot(2, 1))], &[dot(1, 1), dot(2, 1)]));
        holds(history, CALM);
    }
}

#[test]
fn a_delete_without_context_that_was_over_before_did_not_see_it() {
    let mut history = records![delete(1, 0, &[], dot(2, 1)), put(2, 20, &[], dot(1, 1))];
    history.extend(held_by_all(&[(0, dot(2, 1))], &[dot(1, 1), dot(2, 1)]));
    breaks(NoLostUpdate, history.clone(), CALM);
    // Some owner may have got the forwarded delete, read later, and its answer was lost.
    holds(history, FAULTY);
}

#[test]
fn expired_values_may_be_gone() {
    let mut history = records![put(1, 0, &[], dot(1, 1)).ttl_ms(5_000)];
    history.extend(held_by_all(&[], &[dot(1, 1)]));
    holds(history, FAULTY);
}

#[test]
fn a_request_that_was_written_twice_is_replaced_by_either_dot() {
    // The put was acknowledged as 1:1. Its other event 2:1 is not recorded, but the last write's context covers it.
    let mut history = records![
        put(1, 0, &[], dot(1, 1)),
        get(2, 100, &[(1, dot(1, 1))], &[dot(1, 1)]).bare(),
        put(3, 200, &[dot(2, 1)], dot(3, 1)),
    ];
    history.extend(held_by_all(
        &[(3, dot(3, 1))],
        &[dot(1, 1), dot(2, 1), dot(3, 1)],
    ));
    holds(history.clone(), FAULTY);
    breaks(NoLostUpdate, history, CALM);
}

#[test]
fn an_event_that_was_seen_before_is_nobody_later() {
    // Like the case above, but 2:1 was in a context before the first put began.
    let mut history = records![
        get(9, 0, &[], &[dot(2, 1)]),
        put(1, 100, &[], dot(1, 1)),
        put(3, 200, &[dot(2, 1)], dot(3, 1)),
    ];
    history.extend(held_by_all(
        &[(3, dot(3, 1))],
        &[dot(1, 1), dot(2, 1), dot(3, 1)],
    ));
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn a_key_that_was_left_deleted_may_be_forgotten() {
    let mut history = records![
        put(1, 0, &[], dot(1, 1)),
        delete(2, 100, &[dot(1, 1)], dot(2, 1))
    ];
    history.extend(held_by_all(&[], &[]));
    holds(history.clone(), REAPING);
    breaks(NoLostUpdate, history, FAULTY);
}

#[test]
fn a_key_that_was_written_meanwhile_is_remembered() {
    let again = || put(3, 500_000, &[dot(2, 1)], dot(3, 1));
    for (again, is_known) in [(again(), true), (again().unknown(), false)] {
        let mut history = records![
            put(1, 0, &[], dot(1, 1)),
            delete(2, 100, &[dot(1, 1)], dot(2, 1)),
            again
        ];
        history.extend(held_by_all(&[], &[]));
        if is_known {
            breaks(NoLostUpdate, history, REAPING);
        } else {
            holds(history, REAPING);
        }
    }
}

#[test]
fn a_value_that_was_lost_between_two_storms_is_missed_although_it_was_written_over_later() {
    let known = [dot(1, 1), dot(2, 1)];
    let lived = |values: &[_]| {
        let mut history = records![
            put(1, 0, &[], dot(1, 1)),
            put(2, 10_000, &[dot(1, 1)], dot(2, 1))
        ];
        history.extend(at_rest(5_000, values, &[dot(1, 1)]));
        history.extend(held_by_all(&[(2, dot(2, 1))], &known));
        history
    };
    breaks(NoLostUpdate, lived(&[]), FAULTY);
    holds(lived(&[(1, dot(1, 1))]), FAULTY);
}

#[test]
fn where_events_are_known_a_delete_takes_nothing_that_is_younger_than_its_own() {
    let lived = |delete: Op| {
        let value = put(2, 20, &[], dot(1, 1)).events(&[(dot(1, 1), 25)]);
        let mut history = records![delete, value];
        history.extend(held_by_all(&[], &[dot(1, 1), dot(2, 1)]));
        history
    };
    let deleted = || delete(1, 0, &[], dot(2, 1));
    holds(lived(deleted()), FAULTY);
    holds(lived(deleted().events(&[(dot(2, 1), 30)])), FAULTY);
    breaks(
        NoLostUpdate,
        lived(deleted().events(&[(dot(2, 1), 5)])),
        FAULTY,
    );
    // A delete with an unknown outcome that no node carried out.
    holds(lived(deleted().unknown()), FAULTY);
    breaks(NoLostUpdate, lived(deleted().unknown().events(&[])), FAULTY);
}

#[test]
fn where_events_are_known_a_strange_one_is_no_second_name() {
    let known = [dot(1, 1), dot(2, 1), dot(3, 1)];
    let lived = |value: Op| {
        let mut history = records![value, put(3, 200, &[dot(2, 1)], dot(3, 1))];
        history.extend(held_by_all(&[(3, dot(3, 1))], &known));
        history
    };
    let value = || put(1, 0, &[], dot(1, 1));
    let both = [(dot(1, 1), 5), (dot(2, 1), 8)];
    holds(lived(value()), FAULTY);
    holds(lived(value().events(&both)), FAULTY);
    breaks(NoLostUpdate, lived(value().events(&both[..1])), FAULTY);
}

#[test]
fn what_was_written_after_a_key_was_forgotten_is_remembered() {
    let lived = |values: &[_], known: &[_]| {
        let mut history = records![
            put(1, 0, &[], dot(1, 1)),
            delete(2, 100, &[dot(1, 1)], dot(2, 1)),
            put(3, 800_000, &[], dot(3, 1)),
        ];
        history.extend(held_by_all(values, known));
        history
    };
    holds(lived(&[(3, dot(3, 1))], &[dot(3, 1)]), REAPING);
    breaks(NoLostUpdate, lived(&[], &[]), REAPING);
}
