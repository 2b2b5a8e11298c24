//! Converts rumors to and from messages.
//!
//! Invariant: a rumor that can't be read is left out, never guessed, since a newer program may send more than this one
//! knows.

use std::time::Duration;

use annulus_proto::peer::v1 as pb;
use annulus_ring::{NodeId, RingEpoch};
use bytes::Bytes;
use uuid::Uuid;

use super::facts::{DiskState, NodeFacts, ProgramVersion};
use super::rumor::{Accuser, Accusers, MemberState, MemberStatus, Rumor};
use super::runs::{NEVER, Seen};
use super::spreading::MAX_RUMORS;
use super::view::Liveness;

/// Most rumors that are read from one message: twice what a node sends, so that newer versions may add some.
const MAX_READ: usize = 2 * MAX_RUMORS;

pub fn node(id: NodeId) -> Bytes {
    Bytes::copy_from_slice(id.0.as_bytes())
}

pub(crate) fn read_node(bytes: &[u8]) -> Option<NodeId> {
    Uuid::from_slice(bytes).ok().map(NodeId)
}

pub fn rumors(rumors: &[Rumor]) -> Vec<pb::Rumor> {
    rumors.iter().map(rumor).collect()
}

pub(super) fn read_rumors(rumors: &[pb::Rumor]) -> Vec<Rumor> {
    rumors
        .iter()
        .take(MAX_READ)
        .filter_map(read_rumor)
        .collect()
}

fn rumor(rumor: &Rumor) -> pb::Rumor {
    let MemberState {
        generation,
        run,
        heartbeat,
        facts,
        standing,
        accusers,
    } = rumor.told;
    let accuses = standing.liveness == Liveness::Suspect;
    pb::Rumor {
        node: node(rumor.node),
        generation,
        refutations: standing.refutations,
        liveness: match standing.liveness {
            Liveness::Alive => pb::Liveness::Unspecified,
            Liveness::Suspect => pb::Liveness::Suspect,
            Liveness::Down => pb::Liveness::Down,
        }
        .into(),
        accusers: accusers
            .iter()
            .filter(|_| accuses)
            .map(|accuser| accuser.0)
            .collect(),
        heartbeat,
        facts: (heartbeat > 0).then(|| write_facts(&facts)),
        run,
        silent_ms: rumor.seen.map(|seen| milliseconds(seen.silent)),
        came_first: rumor.seen.is_some_and(|seen| seen.came_first),
    }
}

fn read_rumor(rumor: &pb::Rumor) -> Option<Rumor> {
    let liveness = match rumor.liveness() {
        pb::Liveness::Unspecified => Liveness::Alive,
        pb::Liveness::Suspect => Liveness::Suspect,
        pb::Liveness::Down => Liveness::Down,
    };
    let mut accusers = Accusers::default();
    for accuser in &rumor.accusers {
        accusers.add(Accuser(*accuser));
    }
    let facts = rumor.facts.as_ref();
    let told = MemberState {
        generation: rumor.generation,
        run: rumor.run,
        heartbeat: if facts.is_some() { rumor.heartbeat } else { 0 },
        facts: facts.map_or_default(read_facts),
        standing: MemberStatus {
            refutations: rumor.refutations,
            liveness,
        },
        accusers,
    };
    let node = read_node(&rumor.node)?;
    let seen = rumor.silent_ms.map(|silent| Seen {
        silent: if silent == u32::MAX {
            NEVER
        } else {
            Duration::from_millis(silent.into())
        },
        came_first: rumor.came_first,
    });
    Some(Rumor { node, told, seen })
}

/// Converts a time to milliseconds, capped at `u32::MAX` (seven weeks), which is as good as any longer time.
fn milliseconds(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

fn write_facts(facts: &NodeFacts) -> pb::NodeFacts {
    pb::NodeFacts {
        generation: facts.generation,
        requests_in_flight: facts.requests_in_flight,
        disk: match facts.disk {
            DiskState::Ok => pb::DiskState::Unspecified,
            DiskState::Low => pb::DiskState::Low,
            DiskState::Full => pb::DiskState::Full,
            DiskState::Damaged => pb::DiskState::Damaged,
            DiskState::Hung => pb::DiskState::Hung,
        }
        .into(),
        hint_backlog_bytes: facts.hint_backlog_bytes,
        epoch: facts.epoch.0,
        fingerprint: facts.fingerprint,
        version: facts.version.as_str().to_owned(),
        speaks: facts.speaks,
        reads_placements: facts.reads_placements,
        keyspaces: facts.keyspaces,
    }
}

fn read_facts(facts: &pb::NodeFacts) -> NodeFacts {
    NodeFacts {
        generation: facts.generation,
        requests_in_flight: facts.requests_in_flight,
        disk: match facts.disk() {
            pb::DiskState::Unspecified => DiskState::Ok,
            pb::DiskState::Low => DiskState::Low,
            pb::DiskState::Full => DiskState::Full,
            pb::DiskState::Damaged => DiskState::Damaged,
            pb::DiskState::Hung => DiskState::Hung,
        },
        hint_backlog_bytes: facts.hint_backlog_bytes,
        epoch: RingEpoch(facts.epoch),
        fingerprint: facts.fingerprint,
        version: ProgramVersion::new(&facts.version),
        speaks: facts.speaks,
        reads_placements: facts.reads_placements,
        keyspaces: facts.keyspaces,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rumor_survives_the_wire_and_a_nameless_one_is_left_out() {
        let original = Rumor {
            node: NodeId(Uuid::from_u128(7)),
            told: MemberState {
                generation: 3,
                run: 71,
                heartbeat: 9,
                facts: NodeFacts {
                    generation: 2,
                    requests_in_flight: 40,
                    disk: DiskState::Full,
                    hint_backlog_bytes: 1 << 40,
                    epoch: RingEpoch(5),
                    fingerprint: u64::MAX,
                    version: ProgramVersion::new("0.2.0-rc.1"),
                    speaks: 3,
                    reads_placements: 2,
                    keyspaces: 7,
                },
                standing: MemberStatus {
                    refutations: 2,
                    liveness: Liveness::Suspect,
                },
                accusers: Accusers::one(Accuser(77)),
            },
            seen: Some(Seen {
                silent: Duration::from_millis(1500),
                came_first: true,
            }),
        };
        let mut written = rumors(&[original, original]);
        written[1].node = Bytes::from_static(b"short");
        assert_eq!(read_rumors(&written), [original]);
    }
}
