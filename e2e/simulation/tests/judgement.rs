//! Passes the recording of a simulation to the checker.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;

use annulus_causality::{Actor, KeyEpoch, VersionVector, VnodeId};
use annulus_checker::{
    Attempt, Consistency, Coverage, Found, History, KeyName, KeyspacePromise, Kind, Operation,
    OperationId, Outcome, Policy, Record, Tolerance, ValueId, Written, json_lines,
};
use annulus_node::simulation::{REAP_AGE, UNSYNCED_KEYSPACE};

use crate::broken::Broken;

/// Largest jump of a wall clock, in milliseconds.
pub(crate) const JUMP_MS: i64 = annulus_node::simulation::DRIFTS_BY_AT_MOST_MS;

/// Tolerance for the order of writes in last-writer-wins keyspaces, in microseconds: a put that begins this long after
/// another one was acknowledged certainly has the larger version. Clocks that nodes trust may be wrong by up to half a
/// second, because the clocks they are compared with are not exact either.
const ORDER_US: u64 = 1_000_000;

/// Returns how much of the history could be checked, or the first violation. `kills`: whether processes end without
/// writing out their data. `spoils_clocks`: whether a wall clock is wrong by more than nodes tolerate.
pub(crate) fn judge(
    mut records: Vec<Record>,
    kills: bool,
    spoils_clocks: bool,
) -> Result<Coverage, Broken> {
    records.push(Record::Keyspace(KeyspacePromise {
        keyspace: UNSYNCED_KEYSPACE.to_owned(),
        may_lose_acknowledged: kills,
    }));
    if let Some(path) = std::env::var_os("ANNULUS_RECORD") {
        write(&records, Path::new(&path)).expect("the recording is written");
    }
    let tolerance = Tolerance {
        clock_skew_us: if spoils_clocks {
            2_000 * JUMP_MS.unsigned_abs()
        } else {
            500_000
        },
        deadline_us: 10_000_000,
        lost_answers: true,
        reap_age_us: u64::try_from(REAP_AGE.as_micros()).expect("seconds"),
        order_us: ORDER_US,
    };
    let history = History::new(records, tolerance).expect("the recording is sound");
    let (found, coverage) = annulus_checker::check_and_count(&history);
    match found.into_iter().next() {
        None => Ok(coverage),
        Some(violation) => Err(Broken {
            rule: violation.rule.to_string(),
            key: violation.key.as_ref().map(ToString::to_string),
            what: describe(&history, &violation),
        }),
    }
}

fn write(records: &[Record], path: &Path) -> std::io::Result<()> {
    let mut writer = json_lines::Writer::new(BufWriter::new(File::create(path)?))?;
    for record in records {
        writer.write(record)?;
    }
    writer.finish().map(drop)
}

fn describe(history: &History, violation: &annulus_checker::Violation) -> String {
    let mut text = violation.to_string();
    for operation in violation
        .operations
        .iter()
        .filter_map(|id| history.describe(*id))
    {
        text.extend(["\n  ".to_owned(), operation]);
    }
    text
}

const SECOND_US: u64 = 1_000_000;

fn operation(id: u64, at_us: u64, kind: Kind, outcome: Outcome) -> Record {
    Record::Operation(Operation {
        id: OperationId(id),
        client: id,
        session: id,
        key: KeyName::new("kv", "k"),
        policy: Policy::Siblings,
        kind,
        consistency: Consistency::QUORUM,
        request: None,
        attempts: vec![Attempt {
            invoked_at_us: at_us,
            completed_at_us: Some(at_us + 1_000),
            outcome,
        }],
        events: None,
    })
}

/// Returns a history in which a value with a time to live of five seconds is missing after three.
fn gone_two_seconds_early() -> Vec<Record> {
    let dot = Actor::new(VnodeId(1), KeyEpoch(1)).dot(1);
    let clock = VersionVector::from(dot);
    let put = Kind::Put {
        value: ValueId("v1".to_owned()),
        context: None,
        ttl_us: Some(5 * SECOND_US),
    };
    let written = Outcome::Written(Written {
        context: Some(clock.clone()),
        dot: Some(dot),
        version: None,
    });
    let found = Outcome::Found(Found {
        values: Vec::new(),
        context: Some(clock),
        version: None,
    });
    vec![
        operation(1, 0, put, written),
        operation(2, 3 * SECOND_US, Kind::Get { min_context: None }, found),
    ]
}

#[test]
fn values_may_go_early_only_where_clocks_are_spoilt() {
    let judged = judge(gone_two_seconds_early(), false, false);
    assert!(judged.is_err(), "half a second is all that clocks are off");
    let judged = judge(gone_two_seconds_early(), false, true);
    assert!(judged.is_ok(), "{judged:?}");
}
