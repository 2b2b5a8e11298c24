//! Tests of rule C8, linearizability.

use annulus_checker::Rule::Linearizability;
use annulus_checker::{
    ChangeOutcome, KeyName, OperationId, Record, StrongCondition, StrongKind, StrongOperation,
    ValueId,
};

use crate::scenario::{FAULTY, breaks, holds};

/// Returns a request that lasts from one millisecond to another.
fn asked(id: u64, (from_ms, to_ms): (u64, u64), kind: StrongKind) -> Record {
    let is_unknown = matches!(
        kind,
        StrongKind::Change {
            outcome: ChangeOutcome::Unknown,
            ..
        }
    );
    Record::Strong(StrongOperation {
        id: OperationId(id),
        client: id,
        key: KeyName::new("locks", "k"),
        invoked_at_us: from_ms * 1_000,
        completed_at_us: (!is_unknown).then_some(to_ms * 1_000),
        kind,
    })
}

fn value(name: &str) -> Option<ValueId> {
    (!name.is_empty()).then(|| name.into())
}

/// Returns a read; an empty name means that the key has no value.
fn get(id: u64, time: (u64, u64), name: &str, version: u64) -> Record {
    let (value, version) = (value(name), (version > 0).then_some(version));
    asked(id, time, StrongKind::Read { value, version })
}

/// Returns a write, or a delete if the name is empty.
fn change(
    id: u64,
    time: (u64, u64),
    name: &str,
    condition: Option<StrongCondition>,
    outcome: ChangeOutcome,
) -> Record {
    let kind = StrongKind::Change {
        value: value(name),
        condition,
        ttl_us: None,
        outcome,
    };
    asked(id, time, kind)
}

fn put(id: u64, time: (u64, u64), name: &str, version: u64) -> Record {
    change(id, time, name, None, made(version))
}

fn made(version: u64) -> ChangeOutcome {
    ChangeOutcome::Made {
        version: (version > 0).then_some(version),
    }
}

fn unmet(version: u64) -> ChangeOutcome {
    ChangeOutcome::Unmet {
        current: (version > 0).then_some(version),
    }
}

#[test]
fn a_read_shows_what_was_last_written() {
    let written = || vec![put(1, (0, 10), "a", 1), put(2, (20, 30), "b", 2)];
    let with = |read: Record| [written(), vec![read]].concat();
    holds(with(get(3, (40, 50), "b", 2)), FAULTY);
    holds(with(get(3, (25, 50), "a", 1)), FAULTY);
    breaks(Linearizability, with(get(3, (40, 50), "a", 1)), FAULTY);
    breaks(Linearizability, with(get(3, (40, 50), "", 0)), FAULTY);
    breaks(Linearizability, with(get(3, (0, 15), "b", 2)), FAULTY);
    breaks(Linearizability, with(get(3, (40, 50), "c", 3)), FAULTY);
    breaks(Linearizability, with(get(3, (40, 50), "b", 7)), FAULTY);
}

#[test]
fn reads_do_not_go_back() {
    let reads = |first: &str, second: &str| {
        let version = |name: &str| if name == "a" { 1 } else { 2 };
        vec![
            put(1, (0, 10), "a", 1),
            put(2, (20, 100), "b", 2),
            get(3, (30, 40), first, version(first)),
            get(4, (50, 60), second, version(second)),
        ]
    };
    holds(reads("a", "b"), FAULTY);
    breaks(Linearizability, reads("b", "a"), FAULTY);
}

#[test]
fn of_two_who_want_an_absent_key_one_gets_it() {
    let absent = Some(StrongCondition::Absent);
    let tries = |second: ChangeOutcome| {
        vec![
            change(1, (0, 100), "a", absent, made(1)),
            change(2, (0, 100), "b", absent, second),
        ]
    };
    holds(tries(unmet(1)), FAULTY);
    breaks(Linearizability, tries(made(2)), FAULTY);
    let too_late = vec![
        put(1, (0, 10), "a", 1),
        change(2, (20, 30), "b", absent, unmet(0)),
    ];
    breaks(Linearizability, too_late, FAULTY);
}

#[test]
fn no_increment_is_lost() {
    let over = |version| Some(StrongCondition::Version(version));
    let counted = |second: ChangeOutcome| {
        vec![
            put(1, (0, 10), "one", 1),
            change(2, (20, 50), "two", over(1), made(2)),
            change(3, (20, 50), "two again", over(1), second),
        ]
    };
    holds(counted(unmet(2)), FAULTY);
    breaks(Linearizability, counted(made(3)), FAULTY);
}

#[test]
fn what_nobody_knows_of_may_happen_later_once_or_never() {
    let unknown = |id, at, name| change(id, (at, at), name, None, ChangeOutcome::Unknown);
    let begun = || vec![put(1, (0, 10), "a", 1), unknown(2, 20, "b")];
    let with = |reads: Vec<Record>| [begun(), reads].concat();
    holds(with(vec![get(3, (30, 40), "a", 1)]), FAULTY);
    holds(
        with(vec![get(3, (30, 40), "a", 1), get(4, (900, 910), "b", 2)]),
        FAULTY,
    );
    breaks(
        Linearizability,
        with(vec![get(3, (30, 40), "b", 2), get(4, (50, 60), "a", 1)]),
        FAULTY,
    );
    let twice = vec![
        get(3, (30, 40), "b", 2),
        put(4, (50, 60), "c", 3),
        get(5, (70, 80), "b", 2),
    ];
    breaks(Linearizability, with(twice), FAULTY);
    let deleted = |reads: Vec<Record>| {
        let begun = vec![put(1, (0, 10), "a", 1), unknown(2, 20, "")];
        [begun, reads].concat()
    };
    holds(deleted(vec![get(3, (30, 40), "", 0)]), FAULTY);
    let gone_twice = vec![
        get(3, (30, 40), "", 0),
        put(4, (50, 60), "c", 3),
        get(5, (70, 80), "", 0),
    ];
    breaks(Linearizability, deleted(gone_twice), FAULTY);
}

#[test]
fn a_value_may_be_gone_once_its_time_is_over() {
    let kind = StrongKind::Change {
        value: value("a"),
        condition: None,
        ttl_us: Some(1_000_000),
        outcome: made(1),
    };
    let written = || asked(1, (0, 10), kind.clone());
    holds(vec![written(), get(2, (1_000, 1_010), "", 0)], FAULTY);
    breaks(
        Linearizability,
        vec![written(), get(2, (500, 510), "", 0)],
        FAULTY,
    );
    let after_end = vec![
        written(),
        get(2, (1_000, 1_010), "", 0),
        get(3, (1_020, 1_030), "a", 1),
    ];
    breaks(Linearizability, after_end, FAULTY);
}

#[test]
fn many_at_once_are_judged() {
    let mut records = Vec::new();
    for round in 0..100 {
        let at = round * 100;
        for client in 0..6 {
            let id = round * 7 + client + 1;
            let name = format!("v{id}");
            records.push(put(id, (at, at + 90), &name, id));
        }
        let last = round * 7 + 6;
        records.push(get(
            round * 7 + 7,
            (at + 92, at + 95),
            &format!("v{last}"),
            last,
        ));
    }
    holds(records, FAULTY);
}
