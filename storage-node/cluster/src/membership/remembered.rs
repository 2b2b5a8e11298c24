//! What this node remembers about the others' disks across its own restart: pure.
//!
//! Other nodes can tell that a disk is an older copy ([`super::recognition`]). If all nodes restarted at once, that
//! knowledge would be lost. So each node keeps on its own disk the last run that it knows of every other node, and how
//! far that run had written, also for the nodes that left the ring last. The record may be some seconds old.

use std::time::Duration;

use annulus_ring::NodeId;
use bytes::Bytes;
use uuid::Uuid;

use super::facts::NodeFacts;
use super::rumor::MemberState;

/// Longest time before news of how far others have written is recorded. A new run is recorded at once.
const KEPT_EVERY: Duration = Duration::from_secs(10);

/// Format of the record.
const FORMAT: u8 = 2;

/// Bytes of an entry: a node's id, its restart count, its run, how far it had written, and the run that reported that.
const ENTRY_BYTES: usize = 16 + 8 + 4 + 8 + 8;

/// The last known run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Remembered {
    pub(super) node: NodeId,
    pub(super) generation: u64,
    pub(super) run: u32,
    pub(super) written: u64,
    pub(super) written_in: u64,
}

impl Remembered {
    pub(super) fn of(node: NodeId, told: &MemberState) -> Self {
        Self {
            node,
            generation: told.generation,
            run: told.run,
            written: told.facts.written,
            written_in: told.facts.written_in,
        }
    }

    /// Converts the entry to a statement, as if gossip had brought it.
    pub(super) fn told(&self) -> MemberState {
        MemberState {
            generation: self.generation,
            run: self.run,
            // The node had made at least one statement. With a heartbeat of 0, its facts would not be passed on.
            heartbeat: 1,
            facts: NodeFacts {
                generation: self.generation,
                written: self.written,
                written_in: self.written_in,
                ..NodeFacts::default()
            },
            ..MemberState::default()
        }
    }

    /// Returns what tells this run from all others.
    fn id(&self) -> (NodeId, u64, u32) {
        (self.node, self.generation, self.run)
    }

    fn encode(&self, record: &mut Vec<u8>) {
        record.extend_from_slice(self.node.0.as_bytes());
        record.extend_from_slice(&self.generation.to_le_bytes());
        record.extend_from_slice(&self.run.to_le_bytes());
        record.extend_from_slice(&self.written.to_le_bytes());
        record.extend_from_slice(&self.written_in.to_le_bytes());
    }

    fn decode(entry: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (node, rest) = entry.split_first_chunk::<16>()?;
        let (generation, rest) = rest.split_first_chunk::<8>()?;
        let (run, rest) = rest.split_first_chunk::<4>()?;
        let (written, rest) = rest.split_first_chunk::<8>()?;
        Some(Self {
            node: NodeId(Uuid::from_bytes(*node)),
            generation: u64::from_le_bytes(*generation),
            run: u32::from_le_bytes(*run),
            written: u64::from_le_bytes(*written),
            written_in: u64::from_le_bytes(rest.try_into().ok()?),
        })
    }
}

/// Reads the record. Returns nothing if its format is unknown.
pub(super) fn decode(record: &[u8]) -> Vec<Remembered> {
    let Some((&FORMAT, entries)) = record.split_first() else {
        return Vec::new();
    };
    let (entries, _) = entries.as_chunks();
    entries.iter().filter_map(Remembered::decode).collect()
}

/// The record that is on disk, and when it was written.
#[derive(Debug, Default)]
pub(super) struct Memory {
    kept: Vec<Remembered>,
    at: Duration,
}

impl Memory {
    /// Returns the record if it has to be written now. `known` must be in the same order each time.
    pub(super) fn due(&mut self, known: Vec<Remembered>, now: Duration) -> Option<Bytes> {
        let kept_runs = self.kept.iter().map(Remembered::id);
        let same_runs = known.iter().map(Remembered::id).eq(kept_runs);
        let can_wait = same_runs && now.saturating_sub(self.at) < KEPT_EVERY;
        if can_wait || known == self.kept {
            return None;
        }
        let mut record = vec![FORMAT];
        for run in &known {
            run.encode(&mut record);
        }
        (self.kept, self.at) = (known, now);
        Some(record.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::gossip::{Action, Gossip, Notice};
    use crate::membership::options::GossipOptions;
    use crate::membership::recognition::{OUTBID_BY, Verdict};
    use crate::membership::rumor::Rumor;
    use crate::membership::wire;

    const WITNESS: NodeId = NodeId(Uuid::from_u128(1));
    const VICTIM: NodeId = NodeId(Uuid::from_u128(2));

    fn facts(generation: u64, written: u64) -> NodeFacts {
        NodeFacts {
            generation,
            written,
            ..NodeFacts::default()
        }
    }

    fn starts(id: NodeId, facts: NodeFacts, remembered: &[u8]) -> Gossip {
        let seed = facts.generation << 32;
        let mut gossip = Gossip::new(id, facts, GossipOptions::default(), seed);
        gossip.remember(remembered);
        gossip.set_members([WITNESS, VICTIM]);
        gossip
    }

    /// The victim sends these facts about itself to the witness, in encoded messages. Returns what it learns from the
    /// answer.
    fn ask(victim: &mut Gossip, witness: &mut Gossip, says: NodeFacts) -> Vec<Notice> {
        let now = Duration::from_millis(100);
        let asks = victim.tick(now, says).into_iter().next();
        let Some(Action::Tell { probe, rumors, .. }) = asks else {
            panic!("it asks nobody")
        };
        let sent = |rumors: &[Rumor]| wire::read_rumors(&wire::rumors(rumors));
        let (answer, _) = witness.on_gossip(VICTIM, &sent(&rumors), now);
        victim.answered(probe, WITNESS, &sent(&answer), now);
        victim.take_notices()
    }

    #[test]
    fn a_disk_that_was_restored_while_all_nodes_were_down_is_known_for_it() {
        let mut witness = starts(WITNESS, facts(7, 0), b"");
        let mut victim = starts(VICTIM, facts(3, 800), b"");
        for _ in 0..2 {
            // By its second message it knows that its disk is the latest, and reports how far that is written.
            ask(&mut victim, &mut witness, facts(3, 900));
        }
        let record = witness.take_memory(Duration::ZERO).unwrap();
        for (written, verdict) in [(300, Verdict::OlderDisk), (900, Verdict::Unwitnessed)] {
            let mut witness = starts(WITNESS, facts(8, 0), &record);
            let mut victim = starts(VICTIM, facts(4, written), b"");
            let learns = ask(&mut victim, &mut witness, facts(4, 0));
            assert_eq!(learns, [Notice::Recognised(verdict)]);
        }
    }

    #[test]
    fn an_older_disk_does_not_share_its_restart_count_with_the_lost_run() {
        for run in [1, 9] {
            let mut witness = starts(WITNESS, facts(7, 0), b"");
            let mut lost = starts(VICTIM, facts(3, 900), b"");
            ask(&mut lost, &mut witness, facts(3, 900));
            let mut victim =
                Gossip::new(VICTIM, facts(3, 300), GossipOptions::default(), run << 32);
            victim.set_members([WITNESS, VICTIM]);
            let learns = ask(&mut victim, &mut witness, facts(3, 0));
            let expected = [Verdict::OlderDisk, Verdict::Outbids(3 + OUTBID_BY)];
            assert_eq!(learns, expected.map(Notice::Recognised), "run {run}");
        }
    }

    /// Returns a witness that has heard this run of the victim, which has then left the ring.
    fn after_the_victim_has_left(last: NodeFacts) -> Gossip {
        let mut witness = starts(WITNESS, facts(7, 0), b"");
        let mut victim = starts(VICTIM, last, b"");
        for _ in 0..2 {
            ask(&mut victim, &mut witness, last);
        }
        witness.set_members([WITNESS]);
        witness
    }

    #[test]
    fn a_node_that_joins_again_with_a_new_database_outbids_its_former_runs() {
        for restarts in [false, true] {
            let mut witness = after_the_victim_has_left(facts(5, 900));
            if restarts {
                let record = witness.take_memory(Duration::ZERO).unwrap_or_default();
                witness = starts(WITNESS, facts(8, 0), &record);
            }
            witness.set_members([WITNESS, VICTIM]);
            let mut victim = starts(VICTIM, facts(1, 0), b"");
            let learns = ask(&mut victim, &mut witness, facts(1, 0));
            let expected = [Notice::Recognised(Verdict::Outbids(5 + OUTBID_BY))];
            assert_eq!(learns, expected, "restarts: {restarts}");
        }
    }

    #[test]
    fn a_new_database_that_was_opened_more_often_than_the_lost_one_outbids_it_too() {
        let mut witness = after_the_victim_has_left(facts(2, 900));
        let mut victim = starts(VICTIM, facts(4, 10), b"");
        let outside = ask(&mut victim, &mut witness, facts(4, 10));
        assert_eq!(outside, [Notice::Recognised(Verdict::Unwitnessed)]);
        witness.set_members([WITNESS, VICTIM]);
        let learns = ask(&mut victim, &mut witness, facts(4, 10));
        assert_eq!(
            learns,
            [Notice::Recognised(Verdict::Outbids(4 + OUTBID_BY))]
        );
        assert_eq!(
            ask(&mut victim, &mut witness, facts(4 + OUTBID_BY, 20)),
            [],
            "once"
        );
    }

    #[test]
    fn a_snapshot_of_a_lost_database_is_older_although_it_had_starts_that_nobody_heard() {
        let mut witness = after_the_victim_has_left(facts(2, 900));
        witness.set_members([WITNESS, VICTIM]);
        let mut renewed = starts(VICTIM, facts(1, 0), b"");
        let learns = ask(&mut renewed, &mut witness, facts(1, 0));
        let [Notice::Recognised(Verdict::Outbids(raised))] = learns[..] else {
            panic!("{learns:?}");
        };
        ask(&mut renewed, &mut witness, facts(raised, 20));
        let mut restored = starts(VICTIM, facts(50, 900), b"");
        let learns = ask(&mut restored, &mut witness, facts(50, 0));
        assert_eq!(learns[0], Notice::Recognised(Verdict::OlderDisk));
    }

    #[test]
    fn a_node_that_was_added_again_does_not_serve_under_its_former_placement() {
        let under = |epoch, facts| NodeFacts {
            epoch: annulus_ring::RingEpoch(epoch),
            ..facts
        };
        let mut witness = after_the_victim_has_left(facts(5, 900));
        witness.set_members([WITNESS, VICTIM]);
        witness.tick(Duration::ZERO, under(7, facts(7, 0)));
        let mut victim = starts(VICTIM, under(3, facts(6, 900)), b"");
        assert_eq!(ask(&mut victim, &mut witness, under(3, facts(6, 900))), []);
        let learns = ask(&mut victim, &mut witness, under(7, facts(6, 900)));
        assert_eq!(learns, [Notice::Recognised(Verdict::Unwitnessed)]);
    }

    fn run(run: u32, written: u64) -> Remembered {
        Remembered {
            node: NodeId(Uuid::from_u128(7)),
            generation: 3,
            run,
            written,
            written_in: 2,
        }
    }

    #[test]
    fn a_new_run_is_noted_at_once_and_what_it_writes_now_and_then() {
        let (mut memory, at) = (Memory::default(), Duration::from_secs);
        let record = memory.due(vec![run(1, 10)], at(1)).unwrap();
        assert_eq!(decode(&record), [run(1, 10)]);
        assert_eq!(memory.due(vec![run(1, 20)], at(2)), None);
        assert!(memory.due(vec![run(2, 20)], at(3)).is_some());
        assert!(memory.due(vec![run(2, 30)], at(13)).is_some());
        assert_eq!(memory.due(vec![run(2, 30)], at(99)), None, "nothing is new");
    }

    #[test]
    fn a_record_that_is_none_says_nothing() {
        for record in [&b""[..], b"\x03abc", b"\x02abc", b"\x01abc"] {
            assert_eq!(decode(record), []);
        }
    }

    #[test]
    fn a_disk_that_was_made_whole_is_not_old_for_who_missed_that() {
        let mut witness = starts(WITNESS, facts(7, 0), b"");
        let mut victim = starts(VICTIM, facts(3, 900), b"");
        for _ in 0..2 {
            ask(&mut victim, &mut witness, facts(3, 900));
        }
        // The disk is restored, is known for it, and is made whole, but the run ends before it reports to the witness
        // how far it has written.
        let mut victim = starts(VICTIM, facts(4, 300), b"");
        let learns = ask(&mut victim, &mut witness, facts(4, 0));
        assert_eq!(learns, [Notice::Recognised(Verdict::OlderDisk)]);
        for forgets in [false, true] {
            if forgets {
                let record = witness.take_memory(Duration::ZERO).unwrap();
                witness = starts(WITNESS, facts(8, 0), &record);
            }
            let mut victim = starts(VICTIM, facts(5 + u64::from(forgets), 400), b"");
            victim.settled(4);
            let learns = ask(&mut victim, &mut witness, facts(5, 0));
            assert_eq!(learns, [Notice::Recognised(Verdict::Unwitnessed)]);
        }
    }
}
