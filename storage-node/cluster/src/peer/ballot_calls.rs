//! Requests to peers about keys on whose value the owners agree by consensus, and their messages.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Actor, Ballot, KeyEpoch, RequestId, VnodeId};
use annulus_proto::model::{Condition, FieldRefused, TimeToLive};
use annulus_proto::peer::v1::{self as pb, condition::Kind, propose_reply, request};
use annulus_replica::replica::{KeyAddress, Vote};
use bytes::Bytes;
use tokio::time::Instant;

use super::intent::{Agreed, Change, Intent, Wanted};
use super::peers::{Peer, PeerFailure, reply_of};
use super::wire;

/// Longest time for which a request can have been retried. A peer that reports more has a fault, or a wrong clock.
const LONGEST_TRIED: Duration = Duration::from_hours(24);

impl Peer<'_> {
    /// Asks an owner to promise a ballot (the first phase of consensus).
    pub async fn prepare(self, address: &KeyAddress, ballot: Ballot) -> Result<Vote, PeerFailure> {
        let body = request::Body::Prepare(pb::Prepare {
            key: Some(wire::record_ref(address)),
            ballot: Some(write_ballot(ballot)),
        });
        let reply = self.ask(body, reply_of!(Vote)).await?;
        if reply.overtaken > 0 {
            let round = reply.overtaken;
            return Ok(Vote::Overtaken { round });
        }
        let accepted = wire::read_state(reply.accepted.as_ref());
        let accepted = accepted.map_err(|error| self.sent_bad("state", &error))?;
        let accepted = accepted.map(Arc::new);
        Ok(Vote::Promised { ballot, accepted })
    }

    /// Asks an owner to accept a state, in causality's encoding (the second phase of consensus). If this succeeds, the
    /// state is durable there.
    pub async fn accept(self, address: &KeyAddress, state: Bytes) -> Result<Vote, PeerFailure> {
        let body = request::Body::Accept(pb::Accept {
            key: Some(wire::record_ref(address)),
            state,
        });
        let reply = self.ask(body, reply_of!(Vote)).await?;
        Ok(match reply.overtaken {
            0 => Vote::Accepted,
            round => Vote::Overtaken { round },
        })
    }

    /// Asks an owner to propose what a client wants.
    pub async fn propose(self, wanted: &Wanted) -> Result<Agreed, PeerFailure> {
        let lifetime = self.deadline.saturating_duration_since(wanted.tried);
        let body = request::Body::Propose(pb::Propose {
            key: Some(wire::key_ref(&wanted.keyspace, &wanted.key, None)),
            change: match &wanted.intent {
                Intent::Change(change) => Some(write_change(change)),
                Intent::Look | Intent::Settle => None,
            },
            settle: wanted.intent == Intent::Settle,
            lifetime_ms: wire::milliseconds(lifetime),
            again: wanted.is_again,
        });
        let reply = self.ask(body, reply_of!(Propose)).await?;
        read_agreed(reply).map_err(|error| self.sent_bad("answer", &error))
    }
}

fn write_ballot(ballot: Ballot) -> pb::Ballot {
    pb::Ballot {
        round: ballot.round,
        vnode: ballot.proposer.vnode.0,
        key_epoch: ballot.proposer.epoch.0,
    }
}

pub fn read_ballot(ballot: Option<pb::Ballot>) -> Result<Ballot, FieldRefused> {
    let ballot = ballot.filter(|ballot| ballot.round > 0);
    let ballot =
        ballot.ok_or_else(|| FieldRefused::invalid("ballot", "is missing, or has no round"))?;
    let proposer = Actor::new(VnodeId(ballot.vnode), KeyEpoch(ballot.key_epoch));
    Ok(Ballot::new(ballot.round, proposer))
}

pub fn write_vote(vote: &Vote) -> pb::VoteReply {
    match vote {
        Vote::Promised { accepted, .. } => pb::VoteReply {
            overtaken: 0,
            accepted: accepted.as_ref().map(|state| state.encode()),
        },
        Vote::Accepted => pb::VoteReply::default(),
        // Never 0, which stands for a vote that was not overtaken.
        Vote::Overtaken { round } => pb::VoteReply {
            overtaken: (*round).max(1),
            accepted: None,
        },
    }
}

fn write_change(change: &Change) -> pb::Change {
    pb::Change {
        value: change.value.clone(),
        ttl: change.ttl.map_or(0, TimeToLive::seconds),
        ends_at_ms: change.ends_at_ms,
        condition: change.condition.as_ref().map(write_condition),
        request_client: change.request_id.client,
        request_sequence: change.request_id.sequence,
    }
}

/// Reads a peer's request to propose what its client wants. `left`: time until the deadline.
pub fn read_wanted(
    propose: pb::Propose,
    now: Instant,
    left: Duration,
) -> Result<Wanted, FieldRefused> {
    let (keyspace, key, _) = wire::read_key_ref(propose.key)?;
    let lifetime = Duration::from_millis(propose.lifetime_ms).min(LONGEST_TRIED);
    let tried_for = lifetime.saturating_sub(left);
    Ok(Wanted {
        keyspace,
        key,
        intent: match propose.change {
            Some(change) => Intent::Change(read_change(change)?),
            None if propose.settle => Intent::Settle,
            None => Intent::Look,
        },
        tried: now.checked_sub(tried_for).unwrap_or(now),
        is_again: propose.again,
    })
}

fn read_change(change: pb::Change) -> Result<Change, FieldRefused> {
    Ok(Change {
        value: change.value,
        ttl: wire::read_ttl(change.ttl)?,
        ends_at_ms: change.ends_at_ms,
        condition: change.condition.map(read_condition).transpose()?,
        request_id: RequestId {
            client: change.request_client,
            sequence: change.request_sequence,
        },
    })
}

fn write_condition(condition: &Condition) -> pb::Condition {
    let kind = match condition {
        Condition::Absent => Kind::Present(false),
        Condition::Present => Kind::Present(true),
        Condition::Version(version) => Kind::Version(*version),
        Condition::Value(value) => Kind::Value(value.clone()),
    };
    pb::Condition { kind: Some(kind) }
}

fn read_condition(condition: pb::Condition) -> Result<Condition, FieldRefused> {
    Ok(match condition.kind {
        Some(Kind::Present(false)) => Condition::Absent,
        Some(Kind::Present(true)) => Condition::Present,
        Some(Kind::Version(version)) => Condition::Version(version),
        Some(Kind::Value(value)) => Condition::Value(value),
        None => {
            let reason = "is of a kind that this node does not know";
            return Err(FieldRefused::invalid("condition", reason));
        }
    })
}

pub fn write_agreed(agreed: &Agreed) -> pb::ProposeReply {
    let outcome = match agreed {
        Agreed::Holds(state) => propose_reply::Outcome::Holds(state.encode()),
        Agreed::Changed { version, existed } => propose_reply::Outcome::Changed(pb::Changed {
            version: *version,
            existed: *existed,
        }),
        Agreed::Unmet { version } => propose_reply::Outcome::Unmet(pb::Unmet { version: *version }),
    };
    pb::ProposeReply {
        outcome: Some(outcome),
    }
}

fn read_agreed(reply: pb::ProposeReply) -> Result<Agreed, FieldRefused> {
    match reply.outcome {
        Some(propose_reply::Outcome::Holds(state)) => {
            Ok(Agreed::Holds(Arc::new(wire::state_in("holds", &state)?)))
        }
        Some(propose_reply::Outcome::Changed(changed)) => Ok(Agreed::Changed {
            version: changed.version,
            existed: changed.existed,
        }),
        Some(propose_reply::Outcome::Unmet(unmet)) => Ok(Agreed::Unmet {
            version: unmet.version,
        }),
        None => Err(FieldRefused::invalid("outcome", "is missing")),
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::{Key, KeyspaceName};

    use super::*;

    #[test]
    fn a_change_survives_the_wire() {
        let conditions = [
            None,
            Some(Condition::Absent),
            Some(Condition::Present),
            Some(Condition::Version(7)),
            Some(Condition::Value("".into())),
        ];
        for condition in conditions {
            let change = Change {
                value: Some("v".into()),
                ttl: Some(TimeToLive::from_seconds(5).unwrap()),
                ends_at_ms: Some(7),
                condition,
                request_id: RequestId {
                    client: 1,
                    sequence: 2,
                },
            };
            assert_eq!(read_change(write_change(&change)), Ok(change));
        }
    }

    #[test]
    fn a_condition_that_is_not_known_is_no_condition_that_holds() {
        assert!(read_condition(pb::Condition { kind: None }).is_err());
    }

    #[test]
    fn an_answer_survives_the_wire() {
        for agreed in [
            Agreed::Holds(Arc::default()),
            Agreed::Changed {
                version: 3,
                existed: true,
            },
            Agreed::Unmet { version: None },
            Agreed::Unmet { version: Some(0) },
        ] {
            assert_eq!(read_agreed(write_agreed(&agreed)), Ok(agreed));
        }
    }

    #[test]
    fn how_long_a_request_was_tried_survives_the_time_that_it_lay_around() {
        let (now, key) = (Instant::now(), Key::new("k").unwrap());
        let propose = pb::Propose {
            key: Some(wire::key_ref(&KeyspaceName::kv(), &key, None)),
            change: None,
            settle: false,
            lifetime_ms: 2_000,
            again: false,
        };
        let wanted = read_wanted(propose, now, Duration::from_millis(1_500)).unwrap();
        assert_eq!(now - wanted.tried, Duration::from_millis(500));
    }
}
