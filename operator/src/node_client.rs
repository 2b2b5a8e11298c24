//! Client of the nodes' admin gRPC.
//!
//! [`NodeClient`] is the interface that the reconcile loop needs; [`GrpcNodeClient`] talks to real nodes. Every call
//! has a deadline, and opens its own connection: a node is asked only a few times a minute, and by then a pod's address
//! may belong to another pod.

mod health;
mod keyspaces;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{
    Access, GetMovesRequest, GetMovesResponse, GetPlacementRequest, GetStatusRequest,
    GetStatusResponse, HintBacklog, InstallAccessRequest, InstallPlacementRequest, Liveness,
    MoveReport as WireMove, NodePhase as WirePhase, PeerStatus, SetStreamRateRequest,
    WithholdReadinessRequest,
};
use annulus_proto::root_cause;
use annulus_ring::{MoveReport, NodeId, PartitionId, Placement, RingEpoch};
use annulus_ring_control::{HeldPlacement, MoveProgress, MovesReport};
use annulus_tls::{Dialer, Target};
use derive_more::Display;
use itertools::Itertools as _;
use thiserror::Error;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use crate::crd::NodePhase;
pub(crate) use crate::node_client::health::{Health, Room};
pub(crate) use crate::node_client::keyspaces::{KeyspaceClient, KeyspaceFailure};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Age in milliseconds from which on a hint shows that a node has been away for more than a short disturbance. Nodes
/// report ages in steps of 10 s.
const LASTING_MS: u64 = 20_000;
/// Largest message that is accepted, in bytes. The largest placement (1024 nodes, 16,384 partitions) takes less than 1
/// MiB.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// Address of a node's admin service, and how to connect to it.
#[derive(Clone, Debug, Display)]
#[display("{at}")]
pub(crate) struct NodeAddress {
    /// The address as `host:port`.
    pub(crate) at: String,
    /// The operator's own certificate, and the identity that it expects of the node; `None` for a plain connection.
    pub(crate) encryption: Option<(Dialer, Target)>,
}

/// Reason why a call to a node failed.
#[derive(Debug, Error)]
pub(crate) enum NodeError {
    /// The address is invalid.
    #[error("{0:?} is not an address")]
    Address(String),
    /// The node did not answer, or not in time. The request may have been carried out.
    #[error("the node does not answer: {0}")]
    Unreachable(String),
    /// The node refused the request. Nothing has changed.
    #[error("the node refused: {0}")]
    Refused(String),
    /// The answer cannot be understood.
    #[error("the node's answer cannot be understood: {0}")]
    Answer(String),
}

/// Report of a node about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeReport {
    /// Identity of the node, which is stored on its disk.
    pub(crate) id: NodeId,
    /// Name of the node.
    pub(crate) name: String,
    /// Cluster that the node runs for, as `namespace/name`; empty if it does not say.
    pub(crate) cluster_name: String,
    /// The placement that it holds, if it has one.
    pub(crate) holds: Option<HeldPlacement>,
    /// Phase that the node is in.
    pub(crate) phase: NodePhase,
    /// Latest format of placements that it can read; 0 stands for the first.
    pub(crate) reads_placements: u32,
    /// Number of partitions that it holds a copy of.
    pub(crate) vnodes: u32,
    /// Number of copies that it no longer owns and has not deleted yet.
    pub(crate) copies_aside: u32,
    /// Size of its data in bytes.
    pub(crate) data_bytes: u64,
    /// Free space of its disk in bytes.
    pub(crate) disk_free_bytes: u64,
    /// Size of its disk in bytes; 0 if not known.
    pub(crate) disk_total_bytes: u64,
    /// Other members that it is connected to and believes to be alive.
    pub(crate) sees: BTreeSet<NodeId>,
    /// Number of hints: writes that it keeps for owners that are away.
    pub(crate) hints: u64,
    /// Number of hints that it keeps for each node, if the oldest has waited for a while.
    pub(crate) owes: BTreeMap<NodeId, u64>,
    /// Number of its copies that were complete once, and are being repaired or filled again.
    pub(crate) mending: u32,
    /// Partitions of these copies; empty if the node's version does not report them.
    pub(crate) mends: BTreeSet<PartitionId>,
    /// Problems that it reports.
    pub(crate) health: Health,
    /// Default consistency levels of its reads and writes, as the spec writes them.
    pub(crate) levels: [String; 2],
    /// Consistency levels of reads and writes in the node's keyspaces, which may have their own.
    pub(crate) keyspace_levels: Vec<[String; 2]>,
    /// Number of comparisons with other owners that it has not completed in time.
    pub(crate) comparisons_overdue: u32,
    /// Number of times that its data directory has been opened.
    pub(crate) generation: u64,
    /// Version of its program.
    pub(crate) version: String,
    /// Identifier of the certificates and terms that it uses; empty if it has none, or is just changing them.
    pub(crate) certificates: String,
    /// Why it can't use the files of its certificate, and goes on with earlier ones; empty if it uses them.
    pub(crate) certificate_refused: String,
    /// Why the node can't use the certificate in `spec.tls.clientSecret`, and goes on with an earlier one.
    /// Empty if it uses the certificate.
    pub(crate) client_certificate_refused: String,
    /// Identifier of the list of users that it was told since its start; empty if it was told none.
    pub(crate) access: String,
}

impl NodeReport {
    /// Returns the part of the report that decisions about the ring depend on.
    pub(crate) fn of_ring(&self) -> annulus_ring_control::NodeReport {
        annulus_ring_control::NodeReport {
            id: self.id,
            holds: self.holds,
            vnodes: self.vnodes,
            data_bytes: self.data_bytes,
            sees: self.sees.clone(),
            hints: self.hints,
            mending: self.mending,
        }
    }
}

/// Client of the nodes' admin service.
pub(crate) trait NodeClient: Send + Sync + 'static {
    /// Returns the node's report about itself.
    fn status(
        &self,
        address: &NodeAddress,
    ) -> impl Future<Output = Result<NodeReport, NodeError>> + Send;
    /// Returns the placement that the node holds.
    fn placement(
        &self,
        address: &NodeAddress,
    ) -> impl Future<Output = Result<Placement, NodeError>> + Send;
    /// Hands a placement to the node, which has written it to its disk when this returns. Idempotent.
    fn install(
        &self,
        address: &NodeAddress,
        placement: &Placement,
    ) -> impl Future<Output = Result<(), NodeError>> + Send;
    /// Returns the node's progress in the moves that it takes part in.
    fn moves(
        &self,
        address: &NodeAddress,
    ) -> impl Future<Output = Result<MovesReport, NodeError>> + Send;
    /// Limits the rate at which moves send and receive data, until the node's next start.
    fn set_stream_rate(
        &self,
        address: &NodeAddress,
        bytes_per_second: u64,
    ) -> impl Future<Output = Result<(), NodeError>> + Send;
    /// Has the node be not ready during the next `seconds`, whenever it is connected to no other; 0 ends that.
    fn withhold_readiness(
        &self,
        address: &NodeAddress,
        seconds: u32,
    ) -> impl Future<Output = Result<(), NodeError>> + Send;
    /// Tells the node the users and their rights, which it has written to its disk when this returns. Idempotent.
    fn install_access(
        &self,
        address: &NodeAddress,
        access: &Access,
    ) -> impl Future<Output = Result<(), NodeError>> + Send;
}

/// Client that speaks gRPC to real nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct GrpcNodeClient;

impl GrpcNodeClient {
    async fn channel(address: &NodeAddress) -> Result<Channel, NodeError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| NodeError::Address(address.at.clone()))?
            .connect_timeout(CONNECT_TIMEOUT);
        let channel = match &address.encryption {
            Some((dialer, target)) => dialer.connect(&endpoint, target.clone()).await,
            None => endpoint.connect().await,
        };
        channel.map_err(|error| {
            NodeError::Unreachable(format!("connect to {address}: {}", root_cause(&error)))
        })
    }

    async fn connect(address: &NodeAddress) -> Result<AdminClient<Channel>, NodeError> {
        Ok(AdminClient::new(Self::channel(address).await?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES))
    }
}

impl NodeClient for GrpcNodeClient {
    async fn status(&self, address: &NodeAddress) -> Result<NodeReport, NodeError> {
        let mut client = Self::connect(address).await?;
        let answer = in_time(client.get_status(GetStatusRequest {})).await;
        report(answer.map_err(refusal)?)
    }

    async fn placement(&self, address: &NodeAddress) -> Result<Placement, NodeError> {
        let mut client = Self::connect(address).await?;
        let answer = in_time(client.get_placement(GetPlacementRequest {})).await;
        let document = answer
            .map_err(refusal)?
            .placement
            .ok_or_else(|| NodeError::Answer("the placement is missing".to_owned()))?;
        Placement::try_from(document).map_err(|error| NodeError::Answer(error.to_string()))
    }

    async fn install(&self, address: &NodeAddress, placement: &Placement) -> Result<(), NodeError> {
        let mut client = Self::connect(address).await?;
        let request = InstallPlacementRequest {
            placement: Some(placement.into()),
        };
        let answer = in_time(client.install_placement(request)).await;
        answer.map(drop).map_err(refusal)
    }

    async fn moves(&self, address: &NodeAddress) -> Result<MovesReport, NodeError> {
        let mut client = Self::connect(address).await?;
        let answer = in_time(client.get_moves(GetMovesRequest {})).await;
        moves(answer.map_err(refusal)?)
    }

    async fn set_stream_rate(
        &self,
        address: &NodeAddress,
        bytes_per_second: u64,
    ) -> Result<(), NodeError> {
        let mut client = Self::connect(address).await?;
        let request = SetStreamRateRequest { bytes_per_second };
        let answer = in_time(client.set_stream_rate(request)).await;
        answer.map(drop).map_err(refusal)
    }

    async fn withhold_readiness(
        &self,
        address: &NodeAddress,
        seconds: u32,
    ) -> Result<(), NodeError> {
        let mut client = Self::connect(address).await?;
        let request = WithholdReadinessRequest { seconds };
        let answer = in_time(client.withhold_readiness(request)).await;
        answer.map(drop).map_err(refusal)
    }

    async fn install_access(
        &self,
        address: &NodeAddress,
        access: &Access,
    ) -> Result<(), NodeError> {
        let mut client = Self::connect(address).await?;
        let access = Some(access.clone());
        let request = InstallAccessRequest { access };
        let answer = in_time(client.install_access(request)).await;
        answer.map(drop).map_err(refusal)
    }
}

/// Waits for the whole answer of a call, for [`CALL_TIMEOUT`] at most. A channel's own timeout ends with the answer's head.
async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("no answer within {CALL_TIMEOUT:?}"));
    let answer = timeout(CALL_TIMEOUT, call).await.map_err(late)?;
    answer.map(Response::into_inner)
}

#[expect(clippy::needless_pass_by_value, reason = "a function for map_err")]
fn refusal(status: Status) -> NodeError {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::FailedPrecondition | Code::InvalidArgument | Code::NotFound | Code::Unimplemented => {
            NodeError::Refused(text)
        }
        _ => NodeError::Unreachable(text),
    }
}

/// Reads a node's report. A report that contradicts itself is refused.
fn report(answer: GetStatusResponse) -> Result<NodeReport, NodeError> {
    let id = answer
        .node_id
        .parse()
        .map_err(|_| NodeError::Answer(format!("node_id {:?} is not a UUID", answer.node_id)))?;
    let holds = match answer.epoch {
        0 => None,
        epoch => Some(HeldPlacement {
            cluster_id: answer.cluster_id.parse().map_err(|_| {
                NodeError::Answer(format!("cluster_id {:?} is not a UUID", answer.cluster_id))
            })?,
            epoch: RingEpoch(epoch),
            fingerprint: answer.fingerprint,
        }),
    };
    let (phase, health) = (phase(answer.phase()), Health::of(&answer));
    let keyspace_levels = answer.keyspace_levels.into_iter();
    Ok(NodeReport {
        id,
        name: answer.name,
        cluster_name: answer.cluster_name,
        holds,
        phase,
        reads_placements: answer.reads_placements,
        vnodes: answer.vnodes,
        copies_aside: answer.copies_aside,
        data_bytes: answer.data_bytes,
        disk_free_bytes: answer.disk_free_bytes,
        disk_total_bytes: answer.disk_total_bytes,
        sees: answer.peers.iter().filter_map(seen).collect(),
        hints: total(answer.hints.iter().map(|kept| kept.hints)),
        owes: answer.hints.iter().filter_map(owed).collect(),
        mending: answer.vnodes_mending,
        mends: partitions(&answer.partitions_mending),
        health,
        levels: [answer.default_read, answer.default_write],
        keyspace_levels: keyspace_levels.map(|it| [it.read, it.write]).collect(),
        comparisons_overdue: answer.comparisons_overdue,
        generation: answer.generation,
        version: answer.version,
        certificates: answer.certificates,
        certificate_refused: answer.certificate_refused,
        client_certificate_refused: answer.client_certificate_refused,
        access: answer.access,
    })
}

/// Reads the numbers of partitions. Those that no partition can have are left out.
fn partitions(numbers: &[u32]) -> BTreeSet<PartitionId> {
    let numbers = numbers
        .iter()
        .filter_map(|number| u16::try_from(*number).ok());
    numbers.map(PartitionId).collect()
}

/// Adds up numbers that a node reports, without overflow, because a node may report anything.
fn total(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

/// Returns the node that hints are kept for, and their number, if the oldest has waited for a while.
fn owed(kept: &HintBacklog) -> Option<(NodeId, u64)> {
    let target = kept.target.parse().ok()?;
    (kept.hints > 0 && kept.oldest_age_ms >= LASTING_MS).then_some((target, kept.hints))
}

/// Returns the id of a peer if it is connected and believed to be alive.
fn seen(peer: &PeerStatus) -> Option<NodeId> {
    let alive = matches!(peer.liveness(), Liveness::Unspecified | Liveness::Alive);
    let id = peer.node_id.parse().ok()?;
    (peer.connected && alive).then_some(id)
}

/// Reads the reports of moves. If one cannot be read, all are refused: a stage change that is decided by half of a
/// report would be wrong.
fn moves(answer: GetMovesResponse) -> Result<MovesReport, NodeError> {
    Ok(MovesReport {
        acknowledged: RingEpoch(answer.acked_epoch),
        moves: answer.moves.into_iter().map(one_move).try_collect()?,
    })
}

fn one_move(wire: WireMove) -> Result<MoveProgress, NodeError> {
    let report = MoveReport::try_from(&wire);
    Ok(MoveProgress {
        report: report.map_err(|error| NodeError::Answer(error.to_string()))?,
        expected_bytes: wire.expected_bytes,
        problem: wire.problem,
    })
}

fn phase(phase: WirePhase) -> NodePhase {
    match phase {
        WirePhase::Unspecified | WirePhase::Starting => NodePhase::Starting,
        WirePhase::WaitingForPlacement => NodePhase::WaitingForPlacement,
        WirePhase::Serving => NodePhase::Serving,
        WirePhase::Draining => NodePhase::Draining,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{pause, sleep};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_report_before_the_first_placement_holds_none() {
        let answer = GetStatusResponse {
            node_id: Uuid::from_u128(7).to_string(),
            phase: WirePhase::WaitingForPlacement.into(),
            ..GetStatusResponse::default()
        };
        let report = report(answer).unwrap();
        assert_eq!(report.holds, None);
        assert_eq!(report.phase, NodePhase::WaitingForPlacement);
    }

    #[test]
    fn numbers_that_no_node_can_have_are_summed_up_all_the_same() {
        let kept = HintBacklog {
            hints: u64::MAX,
            ..HintBacklog::default()
        };
        let answer = GetStatusResponse {
            node_id: Uuid::from_u128(7).to_string(),
            hints: vec![kept; 2],
            ..GetStatusResponse::default()
        };
        assert_eq!(report(answer).unwrap().hints, u64::MAX);
    }

    #[test]
    fn a_node_sees_who_is_connected_and_not_suspect() {
        let peer = |id: u128, connected, liveness: Liveness| PeerStatus {
            node_id: Uuid::from_u128(id).to_string(),
            connected,
            liveness: liveness.into(),
            ..PeerStatus::default()
        };
        let answer = GetStatusResponse {
            node_id: Uuid::from_u128(7).to_string(),
            peers: vec![
                peer(1, true, Liveness::Alive),
                peer(2, false, Liveness::Alive),
                peer(3, true, Liveness::Suspect),
            ],
            ..GetStatusResponse::default()
        };
        let sees = report(answer).unwrap().sees;
        assert_eq!(sees, BTreeSet::from([NodeId(Uuid::from_u128(1))]));
    }

    #[test]
    fn a_report_of_moves_is_taken_whole_or_not_at_all() {
        let source = Uuid::from_u128(3);
        let wire = |id: &str, from: &str| GetMovesResponse {
            acked_epoch: 9,
            moves: vec![WireMove {
                id: id.to_owned(),
                streamed_from: vec![from.to_owned()],
                ..WireMove::default()
            }],
            ..GetMovesResponse::default()
        };
        let read = moves(wire("e8-p7", &source.to_string())).unwrap();
        assert_eq!(read.acknowledged, RingEpoch(9));
        assert_eq!(read.moves[0].report.streamed.from, [NodeId(source)]);
        for broken in [wire("seven", &source.to_string()), wire("e8-p7", "three")] {
            assert!(matches!(moves(broken), Err(NodeError::Answer(_))));
        }
    }

    #[tokio::test]
    async fn who_does_not_answer_is_told_with_the_cause() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = NodeAddress {
            at: free.local_addr().unwrap().to_string(),
            encryption: None,
        };
        drop(free);
        let error = GrpcNodeClient.status(&address).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&address.at), "{text}");
        assert!(text.to_lowercase().contains("connection refused"), "{text}");
    }

    async fn read_until(connection: &mut TcpStream, end: &[u8]) {
        let mut read = Vec::new();
        while !read.ends_with(end) {
            read.push(connection.read_u8().await.unwrap());
        }
    }

    #[tokio::test]
    async fn a_call_fails_if_the_node_dies_within_its_answer() {
        fails_after_the_head(false).await;
    }

    #[tokio::test]
    async fn a_call_fails_if_its_answer_never_ends() {
        fails_after_the_head(true).await;
    }

    /// Asks a node that sends the head of its answer, and then nothing, or one byte a second.
    async fn fails_after_the_head(trickles: bool) {
        // Frames of HTTP/2.
        const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
        const HEAD_OF_REQUEST: &[u8] = b"\x01\x04\0\0\0\x01";
        const HEAD_OF_ANSWER: &[u8] = b"\0\0\x01\x01\x04\0\0\0\x01\x88";
        const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0all read";
        const START_OF_LONG_MESSAGE: &[u8] = b"\0\0\x05\0\0\0\0\0\x01\0\0\x01\0\0";
        const ONE_BYTE: &[u8] = b"\0\0\x01\0\0\0\0\0\x01\0";
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress {
            at: node.local_addr().unwrap().to_string(),
            encryption: None,
        };
        let asking = tokio::spawn(async move { GrpcNodeClient.status(&address).await.err() });
        let (mut connection, _) = node.accept().await.unwrap();
        connection.set_nodelay(true).unwrap();
        connection.write_all(SETTINGS).await.unwrap();
        read_until(&mut connection, HEAD_OF_REQUEST).await;
        let begun = [HEAD_OF_ANSWER, PING].concat();
        connection.write_all(&begun).await.unwrap();
        read_until(&mut connection, b"all read").await;
        pause();
        tokio::spawn(async move {
            let (mut next, later) = if trickles {
                (START_OF_LONG_MESSAGE, ONE_BYTE)
            } else {
                Default::default()
            };
            while connection.write_all(next).await.is_ok() {
                next = later;
                sleep(Duration::from_secs(1)).await; // paced: as a node that trickles
            }
        });
        let ended = timeout(Duration::from_secs(60), asking).await;
        let error = ended.expect("the call ends").unwrap();
        assert!(
            matches!(error, Some(NodeError::Unreachable(_))),
            "{error:?}"
        );
    }

    #[test]
    fn a_report_that_contradicts_itself_is_refused() {
        let id = Uuid::from_u128(7).to_string();
        for (node_id, cluster_id) in [("seven", ""), (id.as_str(), ""), (id.as_str(), "c")] {
            let answer = GetStatusResponse {
                node_id: node_id.to_owned(),
                cluster_id: cluster_id.to_owned(),
                epoch: 1,
                ..GetStatusResponse::default()
            };
            assert!(matches!(report(answer), Err(NodeError::Answer(_))));
        }
    }
}
