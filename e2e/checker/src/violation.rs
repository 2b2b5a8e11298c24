//! Violations that rules find.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::operation::{KeyName, Operation, OperationId};

/// Rules, as described in `docs/development/simulation.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rule {
    /// C1: no acknowledged update is lost.
    NoLostUpdate,
    /// C2: no replaced value reappears.
    NoResurrection,
    /// C3: no value appears that was not written.
    NoPhantom,
    /// C4: contexts cover what they should, and no more.
    Causality,
    /// C5: reads see all writes acknowledged before.
    Freshness,
    /// C6: the copies of a key converge.
    Convergence,
    /// C7: the value with the largest stamp wins.
    LastWriterWins,
    /// C8: `strong` keys are linearizable.
    Linearizability,
    /// C9: epochs never fall, and each is one placement.
    Epochs,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLostUpdate => "C1 no lost update",
            Self::NoResurrection => "C2 no resurrection",
            Self::NoPhantom => "C3 no phantom",
            Self::Causality => "C4 causality",
            Self::Freshness => "C5 freshness",
            Self::Convergence => "C6 convergence",
            Self::LastWriterWins => "C7 last writer wins",
            Self::Linearizability => "C8 linearizability",
            Self::Epochs => "C9 epochs",
        })
    }
}

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// The key, if the violation is about one.
    pub key: Option<KeyName>,
    /// Description of what happened, in one sentence.
    pub what: String,
    /// Numbers of the operations involved, the one that was wronged first.
    pub operations: Vec<OperationId>,
}

impl Violation {
    pub(crate) fn of_key<'o>(
        rule: Rule,
        key: &KeyName,
        what: String,
        operations: impl IntoIterator<Item = &'o Operation>,
    ) -> Self {
        Self {
            rule,
            key: Some(key.clone()),
            what,
            operations: operations
                .into_iter()
                .map(|operation| operation.id)
                .collect(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.rule)?;
        if let Some(key) = &self.key {
            write!(f, "{key}: ")?;
        }
        f.write_str(&self.what)
    }
}
