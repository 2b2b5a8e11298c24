//! The node's status, collected on request.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use annulus_cluster::access::AccessStore;
use annulus_cluster::agreement::Agreement;
use annulus_cluster::antientropy::AntiEntropy;
use annulus_cluster::coordinator::Coordinator;
use annulus_cluster::hints::TargetBacklog;
use annulus_cluster::membership::{Liveness, Membership, Sighting};
use annulus_cluster::moves::Moves;
use annulus_cluster::parts::NodeParts;
use annulus_cluster::peer::TonicTransport;
use annulus_cluster::reaping::{ReapingReport, ReapingStatus, turn};
use annulus_cluster::rebuild::Repairs;
use annulus_cluster::slow_disk::DiskStanding;
use annulus_proto::admin::v1::{
    self as pb, GetStatusResponse, HintBacklog, PeerStatus, ReapingBlock,
    ReapingStatus as WireReaping, RepairsNeeded,
};
use annulus_replica::clock::{Clock as _, ClockDoubt, ClockStanding, ComparedClock, milliseconds};
use annulus_replica::disk_meter::micros;
use annulus_replica::keyspace::{Keyspaces, Levels};
use annulus_replica::replica::Amount;
use annulus_replica::storage::free_space::{DiskSpace, disk_space};
use annulus_replica::versions;
use annulus_ring::{NodeId, NodeIndex, Placement, RingEpoch};
use annulus_tls::{Certificates, ClientCertificate, SiteCertificates};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Withheld;
use crate::telemetry::Metrics;
use annulus_edge::phase::Phase;

/// Time after which a node counts as ready even if it has compared its clock with too few others, provided that it
/// holds data: the others are down by then, and it can still be read from.
const OTHERS_ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Longest time that a status waits for the number of keys. It is known at once, except for a moment after a start.
const COUNTED_WITHIN: Duration = Duration::from_millis(100);

/// The parts of the node that its ports work with, and from which its status is collected.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) node: NodeParts,
    pub(crate) name: String,
    /// Name of the cluster from the configuration; empty if it has none.
    pub(crate) cluster_name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) started: Instant,
    pub(crate) clock: ComparedClock,
    /// Epoch of the last placement that came with the disk from a cluster of another name. It says nothing about this
    /// cluster.
    pub(crate) brought: RingEpoch,
    pub(crate) access: AccessStore,
    /// Certificate shown to clients, if it is a separate one.
    pub(crate) shown: Option<ClientCertificate>,
    /// The node's own certificate with the authorities of the other sites, if there are any.
    pub(crate) between_sites: Option<SiteCertificates>,
    pub(crate) transport: TonicTransport,
    pub(crate) membership: Membership,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) reaping: ReapingStatus,
    pub(crate) moves: Moves,
    pub(crate) repairs: Repairs,
    pub(crate) disks: DiskStanding,
    pub(crate) coordinator: Coordinator,
    pub(crate) consistency: Levels,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) withheld: Withheld,
    pub(crate) agreement: Agreement,
    pub(crate) metrics: Metrics,
}

/// The status as `/v1/status` returns it: the same fields as over gRPC, in JSON form.
#[derive(Debug, Serialize)]
pub(super) struct JsonStatus {
    node_id: String,
    name: String,
    cluster_id: Option<String>,
    phase: &'static str,
    epoch: u64,
    acked_epoch: u64,
    /// Fingerprint of the placement: 16 hexadecimal digits, because JSON numbers lose bits.
    fingerprint: String,
    version: String,
    /// Latest version of the protocol between nodes that this node speaks.
    speaks: u32,
    /// Latest format of placements that this node reads.
    reads_placements: u32,
    generation: u64,
    uptime_ms: u64,
    vnodes: u32,
    keys: u64,
    /// Whether `keys` was counted; false if it is an estimate.
    keys_counted: bool,
    data_bytes: u64,
    disk_free_bytes: u64,
    disk_total_bytes: u64,
    /// Longest time for which a partition was not compared with another owner, among the comparisons that this node
    /// starts.
    comparison_lag_ms: u64,
    /// Limit on `comparison_lag_ms`.
    comparison_bound_ms: u64,
    /// Number of comparisons that exceed this limit.
    comparisons_overdue: u32,
    peers: Vec<JsonPeer>,
    hints: Vec<JsonHints>,
    repairs_needed: u32,
    repairs: Vec<JsonRepairs>,
    vnodes_unsound: u32,
    vnodes_mending: u32,
    default_read: String,
    default_write: String,
    copies_aside: u32,
    disk_room: String,
    disk_slow: bool,
    disk_sync_p99_us: u64,
    disk_read_p99_us: u64,
    clock_ahead_ms: i64,
    /// Doubt about the node's clock, because of which it puts no timestamps on writes; null if there is none.
    clock_problem: Option<String>,
    reaping: JsonReaping,
}

#[derive(Debug, Serialize)]
struct JsonReaping {
    tombstones: u64,
    tombstone_bytes: u64,
    reaped: u64,
    expired_values_dropped: u64,
    passes: u64,
    blocked: Vec<JsonBlock>,
}

#[derive(Debug, Serialize)]
struct JsonBlock {
    reason: String,
    node_id: Option<String>,
    partitions: u32,
    tombstones: u64,
    tombstone_bytes: u64,
}

#[derive(Debug, Serialize)]
struct JsonPeer {
    node_id: String,
    connected: bool,
    liveness: &'static str,
    version: String,
    heard_ms_ago: Option<u64>,
    accusers: Vec<String>,
}

/// Hints kept for one node.
#[derive(Debug, Serialize)]
struct JsonHints {
    target: String,
    hints: u64,
    sloppy: u64,
    bytes: u64,
    oldest_age_ms: u64,
}

/// Partitions in which a node lacks writes for which there are no hints.
#[derive(Debug, Serialize)]
struct JsonRepairs {
    target: String,
    partitions: u32,
}

impl Sources {
    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Returns what this site waits for while it joins others; `None`: it is not joining.
    pub(crate) fn joining(&self) -> Option<String> {
        self.node.site_notes.gate().progress()
    }

    /// Says which other sites don't get this node's writes; `None`: all do.
    pub(crate) fn sites_behind(&self) -> Option<String> {
        let (now, mut behind) = (self.now(), Vec::new());
        for site in self.node.site_notes.sites() {
            let name = site.name();
            if site.is_away(now) {
                behind.push(format!("site {name} is not reached"));
            } else if site.lag(now).refused > 0 {
                behind.push(format!("site {name} does not take all shared keyspaces"));
            }
        }
        (!behind.is_empty()).then(|| behind.join("; "))
    }

    /// Returns a problem of this node's clock that is a reason for clients to use another node, although this one
    /// serves; `None` if there is none.
    pub(crate) fn clock_problem(&self) -> Option<ClockDoubt> {
        let doubt = self.clock.doubt()?;
        let uptime = self.clock.now() - self.started;
        let keeps_data = !self.node.replica.vnodes().is_empty();
        sends_clients_away(&doubt, uptime, keeps_data).then_some(doubt)
    }

    /// Says which of the certificates that this node presents has expired; `None`: none has.
    pub(crate) fn certificate_expired(&self) -> Option<&'static str> {
        let now = Duration::from_millis(self.clock.wall_ms());
        let is_over = |ends: Option<Duration>| ends.is_some_and(|ends| ends < now);
        if is_over(self.transport.certificates().and_then(Certificates::ends)) {
            return Some("its own certificate has expired");
        }
        is_over(self.shown.as_ref().and_then(ClientCertificate::ends))
            .then_some("the certificate for clients has expired")
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    pub(super) async fn gather(&self) -> GetStatusResponse {
        let counted = self.node.replica.count_keys(COUNTED_WITHIN).await;
        let replica = &self.node.replica;
        let placement = self.node.placement.current();
        let placement = placement.as_deref();
        let disk = disk_space(&self.data_dir).unwrap_or(DiskSpace {
            free_bytes: 0,
            total_bytes: 0,
        });
        let uptime = self.clock.now() - self.started;
        let estimates = replica.estimates();
        let sightings = self.membership.sightings();
        let deleted = placement.map(|placement| self.deleted(placement, &sightings));
        let reaping = write_reaping(&self.reaping.report(), deleted.unwrap_or_default());
        let lag = self.anti_entropy.lag();
        let slowness = self.disks.own();
        let unsound = replica.unsound();
        let mending = unsound.iter().filter(|vnode| vnode.had_all_keys());
        let mending: Vec<u32> = mending.map(|vnode| vnode.partition.0.into()).collect();
        let repairs = self.repairs();
        let ClockStanding { ahead_ms, doubt } = self.clock.standing();
        let versions = versions::own();
        let refused = self
            .transport
            .certificates()
            .and_then(Certificates::refusal);
        let refused = refused.or_else(|| self.between_sites.as_ref()?.refusal());
        let shown_refused = self.shown.as_ref().and_then(ClientCertificate::refusal);
        GetStatusResponse {
            node_id: self.node.placement.node().to_string(),
            name: self.name.clone(),
            cluster_id: placement.map_or_else(String::new, |it| it.cluster_id().to_string()),
            phase: self.phase().to_wire().into(),
            epoch: placement.map_or(0, |it| it.epoch().0),
            acked_epoch: self.node.placement.acknowledged().0,
            fingerprint: placement.map_or(0, Placement::fingerprint),
            version: versions.program.to_owned(),
            speaks: versions.peer,
            reads_placements: versions.placements,
            vnodes: u32::try_from(replica.vnodes().len()).unwrap_or(u32::MAX),
            data_bytes: estimates.bytes,
            disk_free_bytes: disk.free_bytes,
            disk_total_bytes: disk.total_bytes,
            generation: replica.generation(),
            uptime_ms: milliseconds(uptime),
            comparison_lag_ms: milliseconds(lag.longest),
            comparison_bound_ms: milliseconds(lag.bound),
            comparisons_overdue: u32::try_from(lag.overdue).unwrap_or(u32::MAX),
            peers: peers(&self.transport, &sightings),
            keys: counted.map_or(estimates.keys, |(keys, _)| keys),
            keys_counted: counted.is_some_and(|(_, is_exact)| is_exact),
            hints: self.hints(),
            repairs_needed: repairs.iter().map(|needed| needed.partitions).sum(),
            repairs,
            local_health: self.membership.local_health(),
            reaping: Some(reaping),
            vnodes_unsound: u32::try_from(unsound.len()).unwrap_or(u32::MAX),
            vnodes_mending: u32::try_from(mending.len()).unwrap_or(u32::MAX),
            partitions_mending: mending,
            default_read: self.consistency.read.to_string(),
            default_write: self.consistency.write.to_string(),
            keyspace_levels: levels(&self.node.keyspaces),
            site_joining: self.joining().is_some(),
            copies_aside: u32::try_from(replica.released().len()).unwrap_or(u32::MAX),
            disk_room: replica.room().as_str().to_owned(),
            disk_slow: slowness.is_slow,
            disk_sync_p99_us: micros(slowness.pace.sync),
            disk_read_p99_us: micros(slowness.pace.read),
            clock_ahead_ms: ahead_ms,
            clock_problem: doubt.map_or_default(|doubt| doubt.to_string()),
            clock_unheard: matches!(doubt, Some(ClockDoubt::Unheard { .. })),
            certificates: self.transport.certificates_issue(),
            certificate_refused: refused.unwrap_or_default(),
            client_certificate_refused: shown_refused.unwrap_or_default(),
            certificate_expired: self.certificate_expired().unwrap_or_default().to_owned(),
            access: self.access.issue(),
            cluster_name: self.cluster_name.clone(),
        }
    }

    /// Counts the tombstones in the partitions of which this node is the first live owner, so that only one node
    /// reports each partition.
    fn deleted(&self, placement: &Placement, sightings: &[Sighting]) -> Amount {
        let mut deleted = Amount::default();
        let Some(own) = self.node.placement.own_index(placement) else {
            return deleted;
        };
        let down = sightings.iter();
        let down = down.filter(|sighting| sighting.liveness == Liveness::Down);
        let down: BTreeSet<NodeId> = down.map(|sighting| sighting.node).collect();
        let is_live = |owner: NodeIndex| !down.contains(&placement.node(owner).id);
        for partition in placement.partitions().ids() {
            if turn::place(placement.owners(partition), own, is_live) == Some(0) {
                deleted.add(self.node.replica.deleted(partition));
            }
        }
        deleted
    }

    fn hints(&self) -> Vec<HintBacklog> {
        let hints = &self.node.hints;
        let backlog = |(target, kept): (NodeId, TargetBacklog)| HintBacklog {
            target: target.to_string(),
            hints: kept.hints,
            sloppy: kept.sloppy,
            bytes: kept.bytes,
            oldest_age_ms: hints.age_ms(kept.oldest_ms),
        };
        hints.backlog().into_iter().map(backlog).collect()
    }

    fn repairs(&self) -> Vec<RepairsNeeded> {
        let mut partitions: BTreeMap<NodeId, u32> = BTreeMap::new();
        for (_, target) in self.node.hints.repairs_needed() {
            *partitions.entry(target).or_default() += 1;
        }
        let needed = |(target, partitions): (NodeId, u32)| RepairsNeeded {
            target: target.to_string(),
            partitions,
        };
        partitions.into_iter().map(needed).collect()
    }

    pub(super) async fn to_json(&self) -> JsonStatus {
        let status = self.gather().await;
        let peers = status.peers.into_iter();
        JsonStatus {
            node_id: status.node_id,
            name: status.name,
            cluster_id: Some(status.cluster_id).filter(|id| !id.is_empty()),
            phase: self.phase().as_str(),
            epoch: status.epoch,
            acked_epoch: status.acked_epoch,
            fingerprint: format!("{:016x}", status.fingerprint),
            version: status.version,
            speaks: status.speaks,
            reads_placements: status.reads_placements,
            generation: status.generation,
            uptime_ms: status.uptime_ms,
            vnodes: status.vnodes,
            keys: status.keys,
            keys_counted: status.keys_counted,
            data_bytes: status.data_bytes,
            disk_free_bytes: status.disk_free_bytes,
            disk_total_bytes: status.disk_total_bytes,
            comparison_lag_ms: status.comparison_lag_ms,
            comparison_bound_ms: status.comparison_bound_ms,
            comparisons_overdue: status.comparisons_overdue,
            peers: peers
                .map(|peer| JsonPeer {
                    liveness: match peer.liveness() {
                        pb::Liveness::Unspecified | pb::Liveness::Alive => "alive",
                        pb::Liveness::Suspect => "suspect",
                        pb::Liveness::Down => "down",
                    },
                    node_id: peer.node_id,
                    connected: peer.connected,
                    version: peer.version,
                    heard_ms_ago: peer.heard_ms_ago,
                    accusers: peer.accusers,
                })
                .collect(),
            vnodes_unsound: status.vnodes_unsound,
            vnodes_mending: status.vnodes_mending,
            default_read: status.default_read,
            default_write: status.default_write,
            copies_aside: status.copies_aside,
            disk_room: status.disk_room,
            disk_slow: status.disk_slow,
            disk_sync_p99_us: status.disk_sync_p99_us,
            disk_read_p99_us: status.disk_read_p99_us,
            clock_ahead_ms: status.clock_ahead_ms,
            clock_problem: Some(status.clock_problem).filter(|problem| !problem.is_empty()),
            hints: status.hints.into_iter().map(JsonHints::from).collect(),
            repairs_needed: status.repairs_needed,
            repairs: status.repairs.into_iter().map(JsonRepairs::from).collect(),
            reaping: json_reaping(status.reaping.unwrap_or_default()),
        }
    }
}

fn levels(keyspaces: &Keyspaces) -> Vec<pb::Levels> {
    let all = keyspaces.levels().into_iter().map(|levels| pb::Levels {
        read: levels.read.to_string(),
        write: levels.write.to_string(),
    });
    all.collect()
}

impl From<HintBacklog> for JsonHints {
    fn from(kept: HintBacklog) -> Self {
        Self {
            target: kept.target,
            hints: kept.hints,
            sloppy: kept.sloppy,
            bytes: kept.bytes,
            oldest_age_ms: kept.oldest_age_ms,
        }
    }
}

impl From<RepairsNeeded> for JsonRepairs {
    fn from(needed: RepairsNeeded) -> Self {
        Self {
            target: needed.target,
            partitions: needed.partitions,
        }
    }
}

/// Whether clients should use another node because of a doubt about this one's clock. They should not if the other
/// nodes are down and this one holds data, nor if no majority of clocks agrees.
fn sends_clients_away(doubt: &ClockDoubt, uptime: Duration, keeps_data: bool) -> bool {
    match doubt {
        ClockDoubt::Wrong { .. } => true,
        // A node that has just joined holds no data: it can only ask others, and has not reached them yet.
        ClockDoubt::Unheard { .. } => !keeps_data || uptime < OTHERS_ANSWER_WITHIN,
        ClockDoubt::Disputed { .. } => false,
    }
}

/// Returns the other nodes of the placement: whether they are connected, and what gossip says of them.
fn peers(transport: &TonicTransport, sightings: &[Sighting]) -> Vec<PeerStatus> {
    let status = |(id, connected): (NodeId, bool)| {
        let at = sightings.binary_search_by_key(&id, |sighting| sighting.node);
        let sighting = at.ok().map(|at| &sightings[at]);
        PeerStatus {
            node_id: id.to_string(),
            connected,
            ..sighting.map_or_default(sighted)
        }
    };
    transport.peers().into_iter().map(status).collect()
}

fn sighted(sighting: &Sighting) -> PeerStatus {
    let ms = milliseconds;
    let facts = sighting.facts.unwrap_or_default();
    PeerStatus {
        liveness: match sighting.liveness {
            Liveness::Alive => pb::Liveness::Alive,
            Liveness::Suspect => pb::Liveness::Suspect,
            Liveness::Down => pb::Liveness::Down,
        }
        .into(),
        generation: sighting.generation,
        heartbeat: sighting.heartbeat,
        heard_ms_ago: sighting.heard_ago.map(ms),
        suspect_ms: sighting.suspect_for.map(ms),
        accusers: sighting.accusers.iter().map(NodeId::to_string).collect(),
        requests_in_flight: facts.requests_in_flight,
        disk: facts.disk.as_str().to_owned(),
        hint_backlog_bytes: facts.hint_backlog_bytes,
        epoch: facts.epoch.0,
        fingerprint: facts.fingerprint,
        version: facts.version.as_str().to_owned(),
        speaks: facts.speaks,
        reads_placements: facts.reads_placements,
        ..PeerStatus::default()
    }
}

fn write_reaping(report: &ReapingReport, deleted: Amount) -> WireReaping {
    let blocked = report.blocked.iter().map(|blocked| ReapingBlock {
        reason: blocked.blocked.reason.as_str().to_owned(),
        node_id: blocked.blocked.node.map_or_default(|node| node.to_string()),
        partitions: blocked.partitions,
        tombstones: blocked.amount.keys,
        tombstone_bytes: blocked.amount.bytes,
    });
    WireReaping {
        tombstones: deleted.keys,
        tombstone_bytes: deleted.bytes,
        reaped: report.reaped,
        expired_values_dropped: report.values_dropped,
        passes: report.passes,
        blocked: blocked.collect(),
    }
}

fn json_reaping(reaping: WireReaping) -> JsonReaping {
    let blocked = reaping.blocked.into_iter().map(|block| JsonBlock {
        reason: block.reason,
        node_id: Some(block.node_id).filter(|node| !node.is_empty()),
        partitions: block.partitions,
        tombstones: block.tombstones,
        tombstone_bytes: block.tombstone_bytes,
    });
    JsonReaping {
        tombstones: reaping.tombstones,
        tombstone_bytes: reaping.tombstone_bytes,
        reaped: reaping.reaped,
        expired_values_dropped: reaping.expired_values_dropped,
        passes: reaping.passes,
        blocked: blocked.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_not_reached_the_others_takes_clients_only_if_it_keeps_data() {
        let doubt = ClockDoubt::Unheard {
            heard: 1,
            needed: 2,
        };
        let soon = OTHERS_ANSWER_WITHIN / 2;
        let late = OTHERS_ANSWER_WITHIN * 100;
        let is_away = [(soon, true), (soon, false), (late, true), (late, false)]
            .map(|(uptime, keeps_data)| sends_clients_away(&doubt, uptime, keeps_data));
        assert_eq!(is_away, [true, true, false, true]);
    }
}
