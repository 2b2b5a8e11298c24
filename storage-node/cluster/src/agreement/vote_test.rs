//! Random histories of a ring whose nodes change the document at the same time, lose messages, join and leave. They
//! check that no version ever has two documents.

use std::collections::{BTreeMap, BTreeSet};

use annulus_replica::keyspace::change::{Change, Ring};
use annulus_replica::keyspace::document::Document;
use annulus_replica::keyspace::{KeyspaceRules, Levels};
use annulus_ring::NodeId;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use uuid::Uuid;

use super::vote::{Answer, Ballot, Record, Tally, Vote};

fn node(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

/// A proposer between two of its steps.
struct Proposer {
    node: NodeId,
    ballot: Ballot,
    base: Document,
    wanted: Document,
    /// The document that it asks nodes to accept, from the second step on; `None` before.
    proposal: Option<Document>,
}

struct World {
    chance: SmallRng,
    records: BTreeMap<NodeId, Record>,
    members: BTreeSet<NodeId>,
    proposers: Vec<Proposer>,
    /// The decided documents, by version.
    decided: BTreeMap<u64, Document>,
    names: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let members: BTreeSet<_> = (1..=4).map(node).collect();
        let first = Document::first(members.clone(), []);
        let mut record = Record::default();
        record.learn(&first);
        Self {
            chance: SmallRng::seed_from_u64(seed),
            records: members.iter().map(|id| (*id, record.clone())).collect(),
            members,
            proposers: Vec::new(),
            decided: [(1, first)].into(),
            names: 0,
        }
    }

    fn any_member(&mut self) -> NodeId {
        let at = self.chance.random_range(0..self.members.len());
        *self.members.iter().nth(at).unwrap()
    }

    fn begin(&mut self) {
        let node = self.any_member();
        let Some(base) = self.records[&node].document.clone() else {
            return;
        };
        self.names += 1;
        let name = format!("k{}", self.names);
        let change = Change::Create {
            name: annulus_proto::model::KeyspaceName::new(&name).unwrap(),
            rules: KeyspaceRules::default(),
            manager: String::new(),
        };
        let ring = Ring {
            members: self.members.clone(),
            staying: self.members.clone(),
            copies: 3,
            levels: Levels::QUORUM,
            shared: BTreeSet::new(),
        };
        let wanted = base.after(&change, &ring).unwrap().unwrap();
        let ballot = Ballot {
            round: self.chance.random_range(1..20),
            lot: self.chance.random(),
        };
        self.proposers.push(Proposer {
            node,
            ballot,
            base,
            wanted,
            proposal: None,
        });
    }

    /// Does one step of one proposer: it asks all nodes, and some messages are lost in either direction.
    fn step(&mut self) {
        if self.proposers.is_empty() {
            return;
        }
        let at = self.chance.random_range(0..self.proposers.len());
        let mut proposer = self.proposers.swap_remove(at);
        let vote = Vote {
            ballot: proposer.ballot,
            base: proposer.base.clone(),
            proposal: proposer.proposal.clone(),
        };
        let mut tally = Tally::new(&proposer.base, &self.members);
        for (id, record) in &mut self.records {
            if self.chance.random_bool(0.15) {
                continue; // it does not hear of it
            }
            let answer = record.vote(&vote);
            if self.chance.random_bool(0.9) {
                tally.hear(*id, answer);
            }
        }
        if let Some(decided) = &tally.decided {
            let record = self.records.get_mut(&proposer.node);
            return record.unwrap().learn(decided);
        }
        if !tally.is_enough() {
            return; // whoever wants it still begins anew
        }
        match proposer.proposal.take() {
            None => {
                proposer.proposal = Some(tally.proposal(&proposer.wanted));
                self.proposers.push(proposer);
            }
            Some(decided) => {
                let known = self.decided.entry(decided.version);
                assert_eq!(*known.or_insert_with(|| decided.clone()), decided);
                let record = self.records.get_mut(&proposer.node);
                record.unwrap().learn(&decided);
            }
        }
    }

    /// Makes a node join or leave, but only once the present nodes are the voters, as upkeep ensures.
    fn change_members(&mut self) {
        let (_, latest) = self.decided.last_key_value().unwrap();
        if latest.voters != self.members {
            return;
        }
        if self.members.len() > 3 && self.chance.random_bool(0.5) {
            let gone = self.any_member();
            self.members.remove(&gone);
        } else {
            let new = node(self.records.len() as u128 + 1);
            self.members.insert(new);
            self.records.insert(new, Record::default());
        }
    }
}

#[test]
fn of_no_version_are_there_two_documents() {
    let mut versions = 0;
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..200 {
            match world.chance.random_range(0..20) {
                0..4 => world.begin(),
                4 => world.change_members(),
                _ => world.step(),
            }
        }
        versions += world.decided.len();
    }
    assert!(versions > 1_200, "{versions}: it comes forward");
}

#[test]
fn a_vote_is_for_the_larger_ballot_and_tells_what_was_accepted() {
    let ring = Ring {
        members: [node(1)].into(),
        staying: [node(1)].into(),
        copies: 1,
        levels: Levels::QUORUM,
        shared: BTreeSet::new(),
    };
    let base = Document::first(ring.staying.clone(), []);
    let change = Change::Create {
        name: annulus_proto::model::KeyspaceName::new("a").unwrap(),
        rules: KeyspaceRules::default(),
        manager: String::new(),
    };
    let next = base.after(&change, &ring).unwrap().unwrap();
    let ask = |round, proposal: Option<&Document>| Vote {
        ballot: Ballot { round, lot: 0 },
        base: base.clone(),
        proposal: proposal.cloned(),
    };
    let mut record = Record::default();
    assert_eq!(record.vote(&ask(2, None)), Answer::Yes(None));
    let outbid = record.vote(&ask(1, Some(&next)));
    assert!(matches!(outbid, Answer::No(ballot) if ballot.round == 2));
    assert_eq!(record.vote(&ask(2, Some(&next))), Answer::Yes(None));
    let told = record.vote(&ask(3, None));
    let Answer::Yes(Some(accepted)) = told else {
        panic!("{told:?}");
    };
    let members = ring.members.clone();
    let mut tally = Tally::new(&base, &members);
    tally.hear(node(1), Answer::Yes(Some(accepted)));
    assert_eq!(tally.proposal(&base), next);
    record.learn(&next);
    assert_eq!(record.vote(&ask(9, None)), Answer::Decided(next));
}
