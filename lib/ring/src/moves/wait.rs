//! Reasons why moves wait, with a text for each.

use std::fmt;

use derive_more::Display;

use super::id::MoveId;
use super::stage::Stage;
use crate::epoch::RingEpoch;

/// A move that cannot go on now, and the reason.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
#[display("{id} {stage}: {reason}")]
pub struct Wait {
    /// The move that waits.
    pub id: MoveId,
    /// Current stage of the move.
    pub stage: Stage,
    /// Reason why it waits.
    pub reason: WaitReason,
}

/// Reason why a move waits. Nodes are given by name, for people to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The joining owner has not created its vnode yet.
    Ready {
        /// The joining owner.
        node: String,
    },
    /// Nodes have not acknowledged the epoch at which the move entered its stage.
    Barrier {
        /// Names of the nodes that have not acknowledged it.
        nodes: Vec<String>,
        /// The epoch to acknowledge.
        epoch: RingEpoch,
    },
    /// The joining owner has not copied all data from enough sources.
    Stream(Lack),
    /// A node's copy has not compared equal with enough sources.
    Verify(Lack),
    /// The leaver may have data that new owners lack.
    Drain {
        /// The leaver.
        node: String,
        /// Names of the owners that may lack data.
        to: Vec<String>,
    },
    /// The leaver has not deleted its copy.
    Clean {
        /// The leaver.
        node: String,
    },
}

/// Sources that a node has still to synchronise with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lack {
    /// Name of the node that copies, or whose copy is compared.
    pub node: String,
    /// Names of the nodes that it can still synchronise with.
    pub sources: Vec<String>,
    /// Number of sources that are still needed.
    pub needed: usize,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready { node } => write!(f, "{node} has not made its vnode"),
            Self::Barrier { nodes, epoch } => {
                let have = if nodes.len() == 1 { "has" } else { "have" };
                let nodes = nodes.join(", ");
                write!(f, "barrier: {nodes} {have} not acknowledged epoch {epoch}")
            }
            Self::Stream(lack) => {
                let sources = some_of(&lack.sources, lack.needed);
                write!(f, "{} has yet to copy from {sources}", lack.node)
            }
            Self::Verify(lack) => {
                let sources = some_of(&lack.sources, lack.needed);
                write!(f, "{} has yet to compare with {sources}", lack.node)
            }
            Self::Drain { node, to } => {
                write!(f, "{node} drains: {} may lack something", to.join(", "))
            }
            Self::Clean { node } => write!(f, "{node} has not deleted its replica"),
        }
    }
}

/// Names the sources, and says how many of them are needed unless all are.
fn some_of(sources: &[String], needed: usize) -> String {
    if needed < sources.len() {
        return format!("{needed} of these nodes: {}", sources.join(", "));
    }
    match sources {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => sources.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_of_sources_says_how_many_are_needed() {
        let reason = WaitReason::Stream(Lack {
            node: "node-3".to_owned(),
            sources: vec!["node-1".to_owned(), "node-2".to_owned()],
            needed: 1,
        });
        let words = "node-3 has yet to copy from 1 of these nodes: node-1, node-2";
        assert_eq!(reason.to_string(), words);
    }

    #[test]
    fn sources_that_are_all_needed_are_listed_with_one_and() {
        let sources = ["a", "b", "c"].map(str::to_owned);
        let listed = [1, 2, 3].map(|count| some_of(&sources[..count], count));
        assert_eq!(listed, ["a", "a and b", "a, b and c"]);
    }
}
