use annulus_causality::{Actor, KeyEpoch, RequestId, VnodeId};

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn ballot(round: u64) -> Ballot {
    Ballot::new(round, Actor::new(VnodeId(1), KeyEpoch(1)))
}

fn request(sequence: u64) -> RequestId {
    RequestId {
        client: 1,
        sequence,
    }
}

fn change(value: Option<&'static str>, condition: Option<Condition>) -> Intent {
    Intent::Change(Change {
        value: value.map(Into::into),
        ttl: None,
        ends_at_ms: None,
        condition,
        request_id: request(99),
    })
}

/// What a key holds with this value, written a second ago by request 1.
fn holding(value: Option<&'static str>, expires_at_ms: Option<u64>) -> KeyState {
    let write = NewWrite {
        content: value.map_or(Content::Tombstone, |value| Content::Value(value.into())),
        stamp: HlcStamp::at_ms(NOW_MS - 1000),
        expires_at_ms,
        request_id: Some(request(1)),
    };
    KeyState::changed_under(None, ballot(1), write)
}

fn settled(state: Option<KeyState>) -> MajorityState {
    MajorityState {
        state: state.map(Arc::new),
        is_settled: true,
    }
}

fn decide_now(told: &MajorityState, intent: &Intent) -> Decision {
    decide_for(told, intent, false)
}

fn decide_for(told: &MajorityState, intent: &Intent, is_again: bool) -> Decision {
    let moment = Moment {
        now_ms: NOW_MS,
        tried_since: HlcStamp::at_ms(NOW_MS),
        is_again,
    };
    decide(told, intent, ballot(9), moment, &Followed::default())
}

fn accepted(decision: Decision) -> (Arc<KeyState>, Agreed) {
    match decision {
        Decision::Accept(state, agreed) => (state, agreed),
        other => panic!("nothing is to be accepted: {other:?}"),
    }
}

fn version(state: &KeyState) -> u64 {
    version_at(state.max_stamp().unwrap())
}

#[test]
fn a_change_is_made_where_its_condition_holds_and_else_nothing() {
    let there = holding(Some("a"), None);
    let held = version(&there);
    let rows = [
        (None, true, true),
        (Some(Condition::Absent), false, true),
        (Some(Condition::Present), true, false),
        (Some(Condition::Version(held)), true, false),
        (Some(Condition::Version(held + 1)), false, false),
        (Some(Condition::Value("a".into())), true, false),
        (Some(Condition::Value("b".into())), false, false),
    ];
    for (condition, is_met_there, is_met_without) in rows {
        for (state, is_met, now) in [
            (Some(there.clone()), is_met_there, Some(held)),
            (Some(holding(None, None)), is_met_without, None),
            (None, is_met_without, None),
        ] {
            let told = settled(state);
            let decision = decide_now(&told, &change(Some("new"), condition.clone()));
            if is_met {
                let (state, agreed) = accepted(decision);
                let (version, existed) = (version(&state), now.is_some());
                assert_eq!(agreed, Agreed::Changed { version, existed });
                assert!(version > now.unwrap_or(0));
                assert_eq!(state.ballot(), Some(ballot(9)));
            } else {
                let unmet = Agreed::Unmet { version: now };
                assert_eq!(decision, Decision::Answer(unmet), "{condition:?} {told:?}");
            }
        }
    }
}

#[test]
fn nothing_is_answered_that_a_majority_does_not_hold() {
    let told = MajorityState {
        is_settled: false,
        ..settled(Some(holding(Some("a"), None)))
    };
    let (state, agreed) = accepted(decide_now(&told, &Intent::Look));
    assert_eq!(agreed, Agreed::Holds(state.clone()));
    assert_eq!(state.ballot(), Some(ballot(9)));
    assert_eq!(version(&state), version(told.state.as_ref().unwrap()));
    let unmet = change(Some("b"), Some(Condition::Absent));
    let (again, agreed) = accepted(decide_now(&told, &unmet));
    assert_eq!(again, state);
    assert!(matches!(agreed, Agreed::Unmet { .. }));
}

#[test]
fn a_value_whose_time_is_over_is_deleted_before_anybody_is_told_so() {
    let told = settled(Some(holding(Some("a"), Some(NOW_MS))));
    let (state, agreed) = accepted(decide_now(&told, &Intent::Look));
    assert!(state.siblings()[0].content.is_tombstone());
    assert_eq!(agreed, Agreed::Holds(state));
    let taken = change(Some("b"), Some(Condition::Absent));
    let (state, agreed) = accepted(decide_now(&told, &taken));
    assert!(!state.is_deleted(NOW_MS));
    assert!(matches!(agreed, Agreed::Changed { existed: false, .. }));
    let held = change(Some("b"), Some(Condition::Present));
    let (state, agreed) = accepted(decide_now(&told, &held));
    assert!(state.is_deleted(NOW_MS));
    assert_eq!(agreed, Agreed::Unmet { version: None });
}

#[test]
fn a_request_that_changed_the_key_is_answered_as_it_was_then() {
    let first = holding(Some("a"), None);
    let write = NewWrite {
        content: Content::Tombstone,
        stamp: HlcStamp::at_ms(NOW_MS),
        expires_at_ms: None,
        request_id: Some(request(2)),
    };
    let later = KeyState::changed_under(Some(&first), ballot(2), write);
    let again = Intent::Change(Change {
        value: Some("a".into()),
        ttl: None,
        ends_at_ms: None,
        condition: Some(Condition::Absent),
        request_id: request(1),
    });
    let done = Agreed::Changed {
        version: version(&first),
        existed: true,
    };
    let decision = decide_now(&settled(Some(later)), &again);
    assert_eq!(decision, Decision::Answer(done));
}

#[test]
fn a_delete_of_nothing_changes_nothing() {
    let nothing = Agreed::Changed {
        version: 0,
        existed: false,
    };
    for state in [None, Some(holding(None, None))] {
        let decision = decide_now(&settled(state), &change(None, None));
        assert_eq!(decision, Decision::Answer(nothing.clone()));
    }
}

#[test]
fn whatever_an_earlier_try_left_on_its_way_is_buried_before_the_answer() {
    let told = settled(Some(holding(Some("a"), None)));
    let unmet = change(Some("b"), Some(Condition::Absent));
    let (state, agreed) = accepted(decide_for(&told, &unmet, true));
    assert_eq!(state.ballot(), Some(ballot(9)));
    assert!(matches!(agreed, Agreed::Unmet { .. }));
    let (state, agreed) = accepted(decide_for(&settled(None), &change(None, None), true));
    assert!(state.changed_by(request(99)).is_some(), "it is known again");
    assert!(matches!(agreed, Agreed::Changed { existed: false, .. }));
}

#[test]
fn settling_gives_every_key_a_new_ballot_and_leaves_what_it_holds() {
    for state in [
        None,
        Some(holding(None, None)),
        Some(holding(Some("a"), None)),
    ] {
        let told = settled(state.clone());
        let (settled, _) = accepted(decide_now(&told, &Intent::Settle));
        assert_eq!(settled.ballot(), Some(ballot(9)));
        let value = |state: &KeyState| state.live(NOW_MS).next().map(|it| it.content.clone());
        assert_eq!(value(&settled), state.as_ref().and_then(value));
    }
}
