//! A node's vote on the next document of keyspaces, and whether there are enough votes: pure.
//!
//! Each version is decided separately, by Paxos. A proposer collects promises, adopts what any of those nodes accepted
//! before, and asks the nodes to accept it. It is decided once enough nodes have accepted it under one
//! [ballot](Ballot).
//!
//! Enough means more than half of the voters, which the previous version names, or else all nodes of the ring. The
//! latter is for a ring that has lost most of its voters: if something was decided without any of the present nodes,
//! none of them can know it.

use std::collections::BTreeSet;

use annulus_replica::keyspace::document::Document;
use annulus_ring::NodeId;
use serde::{Deserialize, Serialize};

/// Identifies one attempt to decide on the next version. The larger one takes precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub(super) round: u64,
    /// Random number of the attempt, so that no two have the same ballot, not even those of one node before and after a
    /// restart.
    pub(super) lot: u64,
}

/// A proposer's request to a voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Vote {
    pub(super) ballot: Ballot,
    /// The document in force, which the proposal follows.
    pub(super) base: Document,
    /// The proposed next document; `None`: the proposer asks for a promise first.
    #[serde(default)]
    pub(super) proposal: Option<Document>,
}

/// A voter's answer to a proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Answer {
    /// The voter agrees. If it was asked for a promise, it returns what it accepted before.
    Yes(Option<Accepted>),
    /// The voter refuses, because it has given a promise under this higher ballot.
    No(Ballot),
    /// The voter knows that a later document is already in force.
    Decided(Document),
}

/// A document that one node accepted. It is decided only once enough nodes have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Accepted {
    ballot: Ballot,
    document: Document,
}

/// What a node stores on its disk: the document in force, and its vote on the next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The latest document that the node knows to be decided.
    pub(super) document: Option<Document>,
    /// Highest ballot that the node promised for the next version. It accepts nothing under lower ones.
    promised: Option<Ballot>,
    accepted: Option<Accepted>,
}

impl Record {
    /// Takes over a decided document, if it is later than the one held.
    pub(super) fn learn(&mut self, document: &Document) {
        let held = self.document.as_ref();
        if held.is_none_or(|held| document.replaces(held)) {
            *self = Self {
                document: Some(document.clone()),
                ..Self::default()
            };
        }
    }

    /// Returns the ballot under which this node last voted on the next version, if it did.
    pub(super) fn promised(&self) -> Option<Ballot> {
        self.promised
    }

    /// Casts the vote. The answer may only be sent once the record is durable.
    pub(super) fn vote(&mut self, vote: &Vote) -> Answer {
        self.learn(&vote.base);
        if let Some(held) = self.document.as_ref().filter(|held| **held != vote.base) {
            return Answer::Decided(held.clone());
        }
        if let Some(promised) = self.promised.filter(|promised| *promised > vote.ballot) {
            return Answer::No(promised);
        }
        self.promised = Some(vote.ballot);
        let Some(proposal) = &vote.proposal else {
            return Answer::Yes(self.accepted.clone());
        };
        self.accepted = Some(Accepted {
            ballot: vote.ballot,
            document: proposal.clone(),
        });
        Answer::Yes(None)
    }
}

/// Returns whether these nodes are enough to decide on the successor of `base`.
pub(super) fn is_quorum(
    nodes: &BTreeSet<NodeId>,
    base: &Document,
    members: &BTreeSet<NodeId>,
) -> bool {
    let all = !members.is_empty() && members.is_subset(nodes);
    all || 2 * base.voters.intersection(nodes).count() > base.voters.len()
}

/// Returns whether these nodes share one with each set that [`is_quorum`].
pub(super) fn meets_each_quorum(
    nodes: &BTreeSet<NodeId>,
    base: &Document,
    members: &BTreeSet<NodeId>,
) -> bool {
    is_quorum(nodes, base, members)
        || 2 * base.voters.intersection(nodes).count() == base.voters.len()
}

/// Counts the answers to one request of a proposer.
#[derive(Debug)]
pub(super) struct Tally<'a> {
    base: &'a Document,
    members: &'a BTreeSet<NodeId>,
    yes: BTreeSet<NodeId>,
    accepted: Option<Accepted>,
    /// The highest ballot because of which a voter refused.
    pub(super) outbid: Option<Ballot>,
    /// The latest document that is in force already, according to the voters.
    pub(super) decided: Option<Document>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(base: &'a Document, members: &'a BTreeSet<NodeId>) -> Self {
        Self {
            base,
            members,
            yes: BTreeSet::new(),
            accepted: None,
            outbid: None,
            decided: None,
        }
    }

    pub(super) fn hear(&mut self, from: NodeId, answer: Answer) {
        match answer {
            Answer::Yes(accepted) => {
                self.yes.insert(from);
                let ballot = |accepted: &Option<Accepted>| accepted.as_ref().map(|it| it.ballot);
                if ballot(&accepted) > ballot(&self.accepted) {
                    self.accepted = accepted;
                }
            }
            Answer::No(ballot) => self.outbid = self.outbid.max(Some(ballot)),
            Answer::Decided(document) => {
                let known = self.decided.as_ref();
                if known.is_none_or(|known| document.replaces(known)) {
                    self.decided = Some(document);
                }
            }
        }
    }

    /// Returns whether enough nodes have agreed.
    pub(super) fn is_enough(&self) -> bool {
        is_quorum(&self.yes, self.base, self.members)
    }

    /// Returns the document to propose: the latest that any of these nodes accepted, or else the one that the proposer
    /// wants.
    pub(super) fn proposal(self, wanted: &Document) -> Document {
        self.accepted
            .map_or_else(|| wanted.clone(), |it| it.document)
    }
}
