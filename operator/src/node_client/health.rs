//! What a node reports about its own problems, and about other nodes.

use std::collections::{BTreeMap, BTreeSet};

use annulus_proto::admin::v1::{GetStatusResponse, PeerStatus, RepairsNeeded};
use annulus_ring::NodeId;

/// Time after its start, in milliseconds, during which a node's doubts about its clock and its missing connections are
/// no fault. It compares clocks for some seconds, and DNS may name its former address for half a minute.
const SETTLED_AFTER_MS: u64 = 60_000;

/// Problems that a node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Health {
    /// Free space of its disk.
    pub(crate) room: Room,
    /// Whether its disk is slow, compared with those of the other nodes.
    pub(crate) disk_slow: bool,
    /// Whether its clock differs from the others, so that it gives no timestamps to writes.
    pub(crate) clock_wrong: bool,
    /// Whether it has heard too few others to judge its clock, so that it gives no timestamps to writes.
    pub(crate) hears_too_few: bool,
    /// Whether a certificate that it presents has expired.
    pub(crate) certificate_expired: bool,
    /// Whether it refuses requests in shared keyspaces, because its site is new and waits for their data.
    pub(crate) site_joining: bool,
    /// Number of its copies that lack some keys, because they are being repaired or filled by a move.
    pub(crate) unsound: u32,
    /// Whether it has run for long enough to have found the other nodes.
    pub(crate) has_settled: bool,
    /// Other members that it has no connection to.
    pub(crate) disconnected: BTreeSet<NodeId>,
    /// Other nodes whose disks hang, as those nodes reported last.
    pub(crate) hung: BTreeSet<NodeId>,
    /// Other nodes that lack writes which nobody keeps for them, with the number of partitions concerned.
    pub(crate) repairs: BTreeMap<NodeId, u32>,
}

/// Free space of a disk, in three steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Room {
    /// Enough for now, or not known.
    #[default]
    Enough,
    /// Too little space for background work to add data: copies are not repaired.
    Little,
    /// None: writes of values are refused.
    Full,
}

impl Health {
    pub(super) fn of(answer: &GetStatusResponse) -> Self {
        let peers = |is_meant: fn(&&PeerStatus) -> bool| {
            let meant = answer.peers.iter().filter(is_meant);
            meant.filter_map(|peer| peer.node_id.parse().ok()).collect()
        };
        let has_settled = answer.uptime_ms >= SETTLED_AFTER_MS;
        // Without a placement it knows nobody to compare its clock with.
        let doubts_clock = !answer.clock_problem.is_empty() && answer.epoch > 0 && has_settled;
        let hears_too_few = doubts_clock && answer.clock_unheard;
        Self {
            room: match answer.disk_room.as_str() {
                "no_values" => Room::Full,
                "no_background" => Room::Little,
                _ => Room::Enough,
            },
            disk_slow: answer.disk_slow,
            clock_wrong: doubts_clock && !hears_too_few,
            hears_too_few,
            certificate_expired: !answer.certificate_expired.is_empty(),
            site_joining: answer.site_joining,
            unsound: answer.vnodes_unsound,
            has_settled,
            disconnected: peers(|peer| !peer.connected),
            hung: peers(|peer| peer.disk == "hung"),
            repairs: answer.repairs.iter().filter_map(needed).collect(),
        }
    }
}

fn needed(repairs: &RepairsNeeded) -> Option<(NodeId, u32)> {
    let target = repairs.target.parse().ok()?;
    (repairs.partitions > 0).then_some((target, repairs.partitions))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn what_ails_a_node_is_read_from_its_status() {
        let hung = PeerStatus {
            node_id: Uuid::from_u128(7).to_string(),
            disk: "hung".into(),
            ..PeerStatus::default()
        };
        let mut answer = GetStatusResponse {
            disk_room: "no_values".into(),
            clock_problem: "this node's wall clock is 900 ms behind those of most nodes".into(),
            epoch: 1,
            uptime_ms: 5_000,
            peers: vec![hung, PeerStatus::default()],
            ..GetStatusResponse::default()
        };
        let health = Health::of(&answer);
        assert_eq!(health.room, Room::Full);
        assert_eq!(health.hung, BTreeSet::from([NodeId(Uuid::from_u128(7))]));
        assert_eq!(health.disconnected, health.hung);
        assert!(!health.clock_wrong, "it has just started");
        answer.uptime_ms = SETTLED_AFTER_MS;
        assert!(Health::of(&answer).clock_wrong);
        answer.epoch = 0;
        assert!(!Health::of(&answer).clock_wrong, "it waits to join");
        assert_eq!(
            Health::of(&GetStatusResponse::default()),
            Health::default(),
            "an earlier release says nothing of it"
        );
    }

    #[test]
    fn a_clock_that_was_compared_with_too_few_is_not_called_wrong() {
        let answer = GetStatusResponse {
            clock_problem: "in any words".into(),
            clock_unheard: true,
            epoch: 1,
            uptime_ms: SETTLED_AFTER_MS,
            ..GetStatusResponse::default()
        };
        let health = Health::of(&answer);
        assert!(health.hears_too_few && !health.clock_wrong);
    }
}
