//! Exchanges log positions with the other nodes, so that a disk that goes back in time is recognised by evidence.
//!
//! Each reply names the sender's position, which the receiver keeps. Each message names the latest that the sender knows
//! of the receiver, which checks its disk against that.
//!
//! Invariants:
//! - a node names its position to another only after it has checked its disk against what that one knew, because the new
//!   position replaces the evidence;
//! - a copy counts for a write quorum only when another node knows a position that covers it. A reply carries one; for
//!   a coordinator's own copy, see [`Peers::find_witness`](super::Peers::find_witness).

use std::collections::BTreeMap;

use annulus_proto::peer::v1 as pb;
use annulus_replica::replica::Replica;
use annulus_replica::storage::LogPosition;
use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::placement::PlacementStore;

/// Format of the record on disk: this byte, and then the id and the position of each node.
const FORMAT: u8 = 3;

/// Most nodes outside the ring whose position is kept. One of them may join again, with an older disk.
const MOST_FORMER: usize = 64;

/// This node as a witness of the others' logs, and what they have witnessed of its own.
#[derive(Debug)]
pub struct Witness {
    replica: Replica,
    placement: PlacementStore,
    others: Mutex<Others>,
    /// The latest position of this node that another node knows.
    pub(super) witnessed: Watched<LogPosition>,
    /// The latest position for which a witness was asked.
    pub(super) asked: Mutex<LogPosition>,
}

#[derive(Debug, Default)]
struct Others {
    by_id: BTreeMap<NodeId, Other>,
    /// Whether a position has changed since the record was written.
    is_changed: bool,
}

#[derive(Debug, Default)]
struct Other {
    position: Option<LogPosition>,
    /// Whether this run has checked its disk against what that node knows of it.
    is_heard: bool,
}

impl Witness {
    /// Creates a witness that knows what the last run has stored.
    pub(super) fn new(replica: Replica, placement: PlacementStore) -> Self {
        let others = Others {
            by_id: decode(&replica.remembered()),
            is_changed: false,
        };
        Self {
            replica,
            placement,
            others: Mutex::new(others),
            witnessed: Watched::new(LogPosition::default()),
            asked: Mutex::default(),
        }
    }

    pub(super) fn own_position(&self) -> Option<LogPosition> {
        self.replica.log_position()
    }

    /// Whether this disk was checked against what that node knows of it, and lacks nothing that is known so far.
    pub(super) fn is_checked_by(&self, node: NodeId) -> bool {
        let is_heard = || {
            let others = self.others.lock();
            others.by_id.get(&node).is_some_and(|other| other.is_heard)
        };
        self.replica.begins_anew() || (is_heard() && !self.replica.is_older())
    }

    /// Returns the positions for a request, without this node's own. A second process on a copy of the disk sends requests,
    /// too, and the first would then take its disk for an older one.
    pub(super) fn for_request(&self, to: NodeId) -> pb::LogPositions {
        let known = self.others.lock().by_id.get(&to).and_then(|it| it.position);
        pb::LogPositions {
            sender: None,
            receiver: known.map(to_wire),
        }
    }

    /// Returns the positions for a message that others rely on.
    pub fn for_reply(&self, to: NodeId) -> pb::LogPositions {
        let (known, is_heard) = (self.others.lock().by_id.get(&to))
            .map_or((None, false), |other| (other.position, other.is_heard));
        let own = (is_heard || self.replica.begins_anew()).then(|| self.own_position());
        pb::LogPositions {
            sender: own.flatten().map(to_wire),
            receiver: known.map(to_wire),
        }
    }

    /// Takes the positions in a message, before anything else is done with it.
    pub fn hear(&self, from: NodeId, positions: Option<pb::LogPositions>) {
        let pb::LogPositions { sender, receiver } = positions.unwrap_or_default();
        if let Some(known) = receiver.map(from_wire) {
            self.replica.check_log(known);
            let is_own = self.own_position().is_some_and(|own| own.run == known.run);
            if is_own && known > self.witnessed.get() {
                self.witnessed.raise(known);
            }
        }
        let mut others = self.others.lock();
        if !others.by_id.contains_key(&from) && !self.is_member(from) {
            return;
        }
        let other = others.by_id.entry(from).or_default();
        other.is_heard = true;
        let position = sender.map(from_wire);
        if position > other.position {
            other.position = position;
            others.is_changed = true;
        }
    }

    fn is_member(&self, node: NodeId) -> bool {
        let placement = self.placement.current();
        placement.is_some_and(|placement| placement.index_of(node).is_some())
    }

    /// Stores the others' positions for this node's next run, if they have changed.
    pub async fn store(&self) {
        if let Some(record) = self.take_record()
            && let Err(error) = self.replica.remember(record).await
        {
            tracing::debug!(%error, "the others' log positions are not stored");
            self.others.lock().is_changed = true;
        }
    }

    fn take_record(&self) -> Option<Bytes> {
        let mut others = self.others.lock();
        if !std::mem::take(&mut others.is_changed) {
            return None;
        }
        let all = others.by_id.iter().map(|(id, other)| (other.position, *id));
        let mut former: Vec<_> = all.filter(|(_, id)| !self.is_member(*id)).collect();
        former.sort_unstable();
        for (_, id) in former.iter().rev().skip(MOST_FORMER) {
            others.by_id.remove(id);
        }
        let entries = others.by_id.iter();
        let entries =
            entries.filter_map(|(id, it)| Some([id.0.into_bytes(), it.position?.to_bytes()]));
        Some(
            [FORMAT]
                .into_iter()
                .chain(entries.flatten().flatten())
                .collect(),
        )
    }
}

/// Reads the record; nothing if it has another format.
fn decode(record: &[u8]) -> BTreeMap<NodeId, Other> {
    let entries = record.strip_prefix(&[FORMAT]).unwrap_or_default();
    let (entries, _) = entries.as_chunks::<16>().0.as_chunks();
    let entry = |[id, position]: &[[u8; 16]; 2]| {
        let position = Some(LogPosition::from_bytes(*position));
        let is_heard = false;
        (NodeId(Uuid::from_bytes(*id)), Other { position, is_heard })
    };
    entries.iter().map(entry).collect()
}

fn to_wire(LogPosition { run, written }: LogPosition) -> pb::LogPosition {
    pb::LogPosition { run, written }
}

fn from_wire(pb::LogPosition { run, written }: pb::LogPosition) -> LogPosition {
    LogPosition { run, written }
}
