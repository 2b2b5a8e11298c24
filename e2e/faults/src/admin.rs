//! Calls to the nodes' admin ports: status, moves, placements and comparisons of copies.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{
    GetMovesRequest, GetStatusRequest, GetStatusResponse, InstallPlacementRequest,
    ListDigestsRequest, ListVnodesRequest, Liveness, NodePhase, RequestComparisonRequest,
    SetStreamRateRequest,
};
use annulus_ring::{MoveReport, PartitionId, Placement, RingEpoch};
use annulus_ring_control::{HeldPlacement, MoveProgress, MovesReport, NodeReport};
use anyhow::{Context as _, Result};
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::transport::{Channel, Endpoint};

use crate::site::Site;

const STATUS_WITHIN: Duration = Duration::from_secs(1);
const INSTALL_WITHIN: Duration = Duration::from_secs(10);

/// Returns a node's status; `None` if it does not answer.
pub(crate) async fn status(address: &str) -> Option<GetStatusResponse> {
    let mut client = client(address).ok()?;
    let asked = client.get_status(GetStatusRequest {});
    Some(timeout(STATUS_WITHIN, asked).await.ok()?.ok()?.into_inner())
}

/// Returns what the operator's rules need of a node's status; `None` if it does not answer.
pub(crate) async fn report(address: &str) -> Result<Option<NodeReport>> {
    status(address).await.as_ref().map(read_report).transpose()
}

fn read_report(status: &GetStatusResponse) -> Result<NodeReport> {
    let holds = match status.epoch {
        0 => None,
        epoch => Some(HeldPlacement {
            cluster_id: status
                .cluster_id
                .parse()
                .context("a ring's id is no UUID")?,
            epoch: RingEpoch(epoch),
            fingerprint: status.fingerprint,
        }),
    };
    let seen = status.peers.iter().filter(|peer| {
        peer.connected && matches!(peer.liveness(), Liveness::Unspecified | Liveness::Alive)
    });
    Ok(NodeReport {
        id: status
            .node_id
            .parse()
            .ok()
            .context("a node's id is no UUID")?,
        holds,
        vnodes: status.vnodes,
        data_bytes: status.data_bytes,
        sees: seen.filter_map(|peer| peer.node_id.parse().ok()).collect(),
        hints: status.hints.iter().map(|kept| kept.hints).sum(),
        mending: status.vnodes_mending,
    })
}

/// Returns the barrier epoch that a node has acknowledged, and its reports of moves.
pub(crate) async fn moves(address: &str) -> Result<MovesReport> {
    let mut client = client(address)?;
    let asked = client.get_moves(GetMovesRequest {});
    let answer = timeout(STATUS_WITHIN, asked).await??.into_inner();
    let progress = |report| MoveProgress {
        report,
        expected_bytes: 0,
        problem: String::new(),
    };
    let reports = answer.moves.iter().map(MoveReport::try_from);
    let moves = reports.map(|report| report.map(progress));
    Ok(MovesReport {
        acknowledged: RingEpoch(answer.acked_epoch),
        moves: moves.collect::<Result<_, _>>()?,
    })
}

/// Sets the rate limit of a node's moves, for sending and receiving.
pub(crate) async fn set_stream_rate(address: &str, bytes_per_second: u64) -> Result<()> {
    let request = SetStreamRateRequest { bytes_per_second };
    timeout(STATUS_WITHIN, client(address)?.set_stream_rate(request)).await??;
    Ok(())
}

/// Returns whether a node serves requests.
pub(crate) async fn serves(address: &str) -> bool {
    let status = status(address).await;
    status.is_some_and(|status| status.phase() == NodePhase::Serving)
}

/// Returns the ids of a node's vnodes, by partition; empty if it does not answer.
pub(crate) async fn vnodes(address: &str) -> BTreeMap<u32, u64> {
    let asked = async {
        let mut client = client(address).ok()?;
        let listed = client.list_vnodes(ListVnodesRequest {}).await.ok()?;
        Some(listed.into_inner().vnodes)
    };
    let vnodes = timeout(STATUS_WITHIN, asked).await.ok().flatten();
    let vnodes = vnodes.unwrap_or_default().into_iter();
    vnodes
        .map(|vnode| (vnode.partition, vnode.vnode_id))
        .collect()
}

/// Sends a placement to a node. The node has it on disk when this returns.
pub(crate) async fn install(address: &str, placement: &Placement) -> Result<()> {
    let request = InstallPlacementRequest {
        placement: Some(placement.into()),
    };
    let mut client = client(address)?;
    let asked = client.install_placement(request);
    timeout(INSTALL_WITHIN, asked)
        .await
        .context("no answer in time")?
        .with_context(|| format!("install the placement at {address}"))?;
    Ok(())
}

/// Asks every node to compare each of its copies with those of the other owners now.
pub(crate) async fn compare_all(site: &Site, placement: &Placement) -> Result<()> {
    for node in 0..placement.nodes().len() {
        let mut client = client(&site.addresses(node).admin)?;
        let status = client.get_status(GetStatusRequest {}).await?.into_inner();
        let own = status.node_id.parse().ok();
        let own = own.and_then(|own| placement.index_of(own));
        let own = own.context("the node is not in the placement")?;
        for partition in placement.partitions_of(own) {
            let owners = placement.owners(partition).iter();
            for other in owners.filter(|other| **other != own) {
                let request = RequestComparisonRequest {
                    partition: u32::from(partition.0),
                    node_id: placement.node(*other).id.to_string(),
                };
                client.request_comparison(request).await?;
            }
        }
    }
    Ok(())
}

/// Digests of records, by keyspace and key. For a member of a typed value, its name follows the key.
pub(crate) type KeyDigests = BTreeMap<(String, Vec<u8>), u64>;

/// Returns the digests that a node lists for its copy of a partition.
pub(crate) async fn digests(address: &str, partition: PartitionId) -> Result<KeyDigests> {
    let request = ListDigestsRequest {
        partition: u32::from(partition.0),
    };
    let mut parts = client(address)?.list_digests(request).await?.into_inner();
    let mut digests = KeyDigests::new();
    while let Some(part) = timeout(STATUS_WITHIN, parts.next()).await? {
        let part = part?.digests.into_iter();
        digests.extend(part.map(|of| {
            let member = Some(&of.member[..]).filter(|member| !member.is_empty());
            let name: Vec<&[u8]> = [&of.key[..]].into_iter().chain(member).collect();
            ((of.keyspace, name.join(&0)), of.digest)
        }));
    }
    Ok(digests)
}

/// Returns how many vnodes a node has scrubbed since its start; 0 if it does not answer.
pub(crate) async fn scrubbed_vnodes(address: &str) -> u64 {
    const NAME: &str = "annulus_node_scrubbed_vnodes_total ";
    let metrics = async {
        let http = reqwest::Client::builder().tls_certs_only([]).build()?;
        let answer = http.get(format!("http://{address}/metrics")).send().await?;
        answer.text().await
    };
    let metrics = metrics.await.unwrap_or_default();
    let value = metrics.lines().find_map(|line| line.strip_prefix(NAME));
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}

fn client(address: &str) -> Result<AdminClient<Channel>> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(STATUS_WITHIN);
    Ok(AdminClient::new(endpoint.connect_lazy()))
}
