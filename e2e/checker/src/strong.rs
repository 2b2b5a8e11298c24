//! Operations on keys of `strong` keyspaces, whose owners agree on each change. Such a key is a register: it holds one
//! value at a time, or none.
//!
//! Rejected requests and reads without an answer are left out: they have changed nothing.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::operation::{KeyName, OperationId, ValueId};

/// One request for a `strong` key, all attempts together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StrongOperation {
    /// Number of the operation, unique in its history among operations of all kinds.
    pub id: OperationId,
    /// Number of the client.
    pub client: u64,
    /// Keyspace and key.
    pub key: KeyName,
    /// Start of the first attempt, in microseconds of the recorder's clock.
    pub invoked_at_us: u64,
    /// Time at which the answer arrived. None: there was no answer, so the request may take effect at any later time,
    /// or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at_us: Option<u64>,
    /// Kind of the request, with its answer.
    pub kind: StrongKind,
}

/// Kind of a request, with its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum StrongKind {
    /// A read with its answer.
    Read {
        /// The value; none if the key has none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<ValueId>,
        /// Version of the value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
    },
    /// A write or a delete.
    Change {
        /// The value, which no other write has; none for a delete.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<ValueId>,
        /// Condition of the change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        condition: Option<StrongCondition>,
        /// Time to live in microseconds; none: it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl_us: Option<u64>,
        /// Result of the change, as the client was told.
        outcome: ChangeOutcome,
    },
}

/// Condition of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StrongCondition {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key's value has this version.
    Version(u64),
}

/// Result of a change, as the client was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ChangeOutcome {
    /// The change was made.
    Made {
        /// Version of the key after the change; not reported for deletes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
    },
    /// The condition did not hold, and nothing was changed.
    Unmet {
        /// Version that the key had; none if it had no value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        current: Option<u64>,
    },
    /// The change may have been made, may still be made, or never will be.
    Unknown,
}

impl StrongOperation {
    /// Returns the value that the operation writes.
    pub fn written(&self) -> Option<&ValueId> {
        match &self.kind {
            StrongKind::Change { value, .. } => value.as_ref(),
            StrongKind::Read { .. } => None,
        }
    }
}

impl fmt::Display for StrongOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id, key, client, ..
        } = self;
        write!(f, "{id} client {client}: ")?;
        match &self.kind {
            StrongKind::Read { value, version } => {
                write!(f, "get {key}: ")?;
                match (value, version) {
                    (Some(value), Some(version)) => write!(f, "{value}, version {version}")?,
                    (Some(value), None) => write!(f, "{value}")?,
                    (None, _) => f.write_str("nothing")?,
                }
            }
            StrongKind::Change {
                value,
                condition,
                outcome,
                ..
            } => {
                match value {
                    Some(value) => write!(f, "put {key} = {value}")?,
                    None => write!(f, "delete {key}")?,
                }
                if let Some(condition) = condition {
                    write!(f, " if {condition:?}")?;
                }
                write!(f, ": {outcome:?}")?;
            }
        }
        write!(f, " [{}..", self.invoked_at_us)?;
        if let Some(completed) = self.completed_at_us {
            write!(f, "{completed}")?;
        }
        f.write_str("us]")
    }
}
