//! A recording in the form that rules read: validated and indexed, with its tolerances.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use annulus_ring::{Placement, PlacementError};
use thiserror::Error;

use crate::operation::{Kind, Operation, OperationId, Outcome, RequestName, ValueId};
use crate::record::{FinalState, NodeEpoch, Record};
use crate::strong::StrongOperation;

/// Deviations that the rules must allow for, given how the recording was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// Largest difference between nodes' wall clocks or stamps and the recorder's clock, in microseconds. A value may
    /// be hidden this long before its time to live is over, and shown this long after.
    pub clock_skew_us: u64,
    /// Longest time between the start of an attempt and the moment a node begins to carry it out, in microseconds: the
    /// attempt's deadline, plus the longest delay of a message or pause of a process in the run.
    pub deadline_us: u64,
    /// Whether answers between client, coordinator and owner could get lost, so that a second owner wrote the same
    /// request under a second dot. `false` only in runs without faults. Irrelevant for operations whose
    /// [events](Operation::events) are recorded.
    pub lost_answers: bool,
    /// Smallest age at which a tombstone may be removed together with its clock, in microseconds.
    pub reap_age_us: u64,
    /// Only in last-writer-wins keyspaces: if a put begins at least this long after another one was acknowledged, it
    /// has the larger version. In microseconds.
    pub order_us: u64,
}

impl Default for Tolerance {
    /// Returns one second of clock skew, the longest deadline that a node grants (30 s), lost answers, the default reap
    /// age of a node (24 h), and one second between writes whose order must be kept.
    fn default() -> Self {
        Self {
            clock_skew_us: 1_000_000,
            deadline_us: 30_000_000,
            lost_answers: true,
            reap_age_us: 24 * 3_600 * 1_000_000,
            order_us: 1_000_000,
        }
    }
}

/// Reason why records are not a valid history. The recording is wrong, not the store.
#[derive(Debug, Error)]
pub enum HistoryError {
    /// Two operations have the same number.
    #[error("operation {0} is recorded twice")]
    DuplicateOperation(OperationId),
    /// Two puts write the same value, so a value that a read shows would not identify its put.
    #[error("operations {first} and {second} write the same value {value}; each put needs its own")]
    DuplicateValue {
        /// The value.
        value: ValueId,
        /// One of the two operations.
        first: OperationId,
        /// The other operation.
        second: OperationId,
    },
    /// Two operations have the same request id: retries must be recorded as attempts of one operation.
    #[error(
        "operations {first} and {second} have the same request id: retries are attempts of one operation"
    )]
    DuplicateRequest {
        /// One of the two operations.
        first: OperationId,
        /// The other operation.
        second: OperationId,
    },
    /// An operation has no attempts, has an answer of the wrong kind, or ends before it begins.
    #[error("operation {operation}: {what}")]
    Malformed {
        /// The operation.
        operation: OperationId,
        /// What is wrong.
        what: &'static str,
    },
    /// A recorded placement is invalid.
    #[error("recorded placement: {0}")]
    Placement(#[from] PlacementError),
}

/// A validated recording, ready to be judged by the rules.
#[derive(Clone, Debug, Default)]
pub struct History {
    tolerance: Tolerance,
    operations: Vec<Operation>,
    strong: Vec<StrongOperation>,
    by_id: HashMap<OperationId, usize>,
    final_states: Vec<FinalState>,
    placements: Vec<Placement>,
    node_epochs: Vec<NodeEpoch>,
    /// Names of keyspaces that may lose acknowledged writes.
    lossy: BTreeSet<String>,
}

impl History {
    /// Creates a history from records. Fails if they contradict each other.
    pub fn new(
        records: impl IntoIterator<Item = Record>,
        tolerance: Tolerance,
    ) -> Result<Self, HistoryError> {
        let mut history = Self {
            tolerance,
            ..Self::default()
        };
        for record in records {
            match record {
                Record::Operation(operation) => history.operations.push(operation),
                Record::Strong(operation) => history.strong.push(operation),
                Record::FinalState(state) => history.final_states.push(state),
                Record::Placement(document) => {
                    history.placements.push(Placement::try_from(*document)?);
                }
                Record::NodeEpoch(epoch) => history.node_epochs.push(epoch),
                Record::Keyspace(promise) => {
                    if promise.may_lose_acknowledged {
                        history.lossy.insert(promise.keyspace);
                    }
                }
            }
        }
        history
            .operations
            .sort_by_key(|operation| (operation.invoked_at_us(), operation.id));
        check(&history.operations)?;
        check_strong(&history.operations, &history.strong)?;
        let numbered = history.operations.iter().enumerate();
        history.by_id = numbered.map(|(at, operation)| (operation.id, at)).collect();
        Ok(history)
    }

    /// Returns the tolerances of the history.
    pub fn tolerance(&self) -> Tolerance {
        self.tolerance
    }

    /// Returns all operations, sorted by start time.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns the operation with this number.
    pub fn operation(&self, id: OperationId) -> Option<&Operation> {
        self.by_id.get(&id).map(|&at| &self.operations[at])
    }

    /// Returns all operations on keys of `strong` keyspaces, whose owners agree on each change, as recorded.
    pub fn strong_operations(&self) -> &[StrongOperation] {
        &self.strong
    }

    /// Describes the operation with this number, of any kind, for people.
    pub fn describe(&self, id: OperationId) -> Option<String> {
        let strong = || self.strong.iter().find(|operation| operation.id == id);
        let usual = self.operation(id).map(ToString::to_string);
        usual.or_else(|| strong().map(ToString::to_string))
    }

    /// Returns the states of keys that nodes held at rest.
    pub fn final_states(&self) -> &[FinalState] {
        &self.final_states
    }

    /// Returns the placements, as recorded.
    pub fn placements(&self) -> &[Placement] {
        &self.placements
    }

    /// Returns the epochs at which nodes were seen, as recorded.
    pub fn node_epochs(&self) -> &[NodeEpoch] {
        &self.node_epochs
    }

    /// Returns whether the keyspace may lose acknowledged writes.
    pub fn may_lose(&self, keyspace: &str) -> bool {
        self.lossy.contains(keyspace)
    }
}

fn check(operations: &[Operation]) -> Result<(), HistoryError> {
    let mut ids = HashSet::new();
    let mut values: BTreeMap<&ValueId, OperationId> = BTreeMap::new();
    let mut requests: HashMap<RequestName, OperationId> = HashMap::new();
    for operation in operations {
        let id = operation.id;
        if !ids.insert(id) {
            return Err(HistoryError::DuplicateOperation(id));
        }
        if let Some(value) = operation.value()
            && let Some(first) = values.insert(value, id)
        {
            return Err(HistoryError::DuplicateValue {
                value: value.clone(),
                first,
                second: id,
            });
        }
        if let Some(request) = operation.request
            && let Some(first) = requests.insert(request, id)
        {
            return Err(HistoryError::DuplicateRequest { first, second: id });
        }
        check_attempts(operation).map_err(|what| HistoryError::Malformed {
            operation: id,
            what,
        })?;
    }
    Ok(())
}

fn check_strong(usual: &[Operation], strong: &[StrongOperation]) -> Result<(), HistoryError> {
    let mut ids: HashSet<OperationId> = usual.iter().map(|operation| operation.id).collect();
    let mut values: BTreeMap<&ValueId, OperationId> = BTreeMap::new();
    for operation in strong {
        let id = operation.id;
        if !ids.insert(id) {
            return Err(HistoryError::DuplicateOperation(id));
        }
        if let Some(value) = operation.written()
            && let Some(first) = values.insert(value, id)
        {
            return Err(HistoryError::DuplicateValue {
                value: value.clone(),
                first,
                second: id,
            });
        }
    }
    Ok(())
}

fn check_attempts(operation: &Operation) -> Result<(), &'static str> {
    if operation.attempts.is_empty() {
        return Err("there is no attempt");
    }
    for attempt in &operation.attempts {
        let fits = matches!(
            (&operation.kind, &attempt.outcome),
            (_, Outcome::Rejected | Outcome::Unknown)
                | (Kind::Put { .. }, Outcome::Written(_))
                | (Kind::Delete { .. }, Outcome::Deleted(_))
                | (Kind::Get { .. }, Outcome::Found(_))
        );
        if !fits {
            return Err("an attempt has an answer to another kind of operation");
        }
        match attempt.completed_at_us {
            Some(completed) if completed < attempt.invoked_at_us => {
                return Err("an attempt ends before it begins");
            }
            None if attempt.is_ok() => return Err("an answered attempt has no time of completion"),
            _ => {}
        }
    }
    Ok(())
}
