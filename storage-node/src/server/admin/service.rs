//! The `Admin` service.

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::AccessError;
use annulus_cluster::antientropy::{ComparisonStatus, Reason};
use annulus_cluster::coordinator::HotKey;
use annulus_cluster::moves::MoveReport;
use annulus_cluster::peer::wire;
use annulus_cluster::placement::{InstallError, PlacementRefused};
use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::admin_server::Admin;
use annulus_proto::model::{ErrorCode, FieldRefused, RequestError};
use annulus_proto::ring::v1::MoveStage;
use annulus_replica::clock::milliseconds;
use annulus_replica::replica::{DigestPage, Rebuilding, Replica, ReplicaError};
use annulus_replica::storage::Sum;
use annulus_ring::{NodeId, PartitionId, Placement};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};

use super::Sources;

/// The service through which the operator manages this node.
#[derive(Debug, Clone)]
pub(super) struct AdminService {
    pub(super) sources: Arc<Sources>,
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn get_status(
        &self,
        _: Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        Ok(Response::new(self.sources.gather().await))
    }

    async fn get_placement(
        &self,
        _: Request<pb::GetPlacementRequest>,
    ) -> Result<Response<pb::GetPlacementResponse>, Status> {
        let held = self.sources.node.placement.current().ok_or_else(|| {
            let reason = "this node was not told its placement yet";
            RequestError::rejected(ErrorCode::NotFound, reason)
        })?;
        Ok(Response::new(pb::GetPlacementResponse {
            placement: Some((&*held).into()),
        }))
    }

    async fn install_placement(
        &self,
        call: Request<pb::InstallPlacementRequest>,
    ) -> Result<Response<pb::InstallPlacementResponse>, Status> {
        let offered = call.into_inner().placement;
        let offered = offered.ok_or_else(|| invalid("placement", "is missing"))?;
        let offered = Placement::try_from(offered)
            .map_err(|refused| invalid("placement", &refused.to_string()))?;
        let installed = self.sources.node.placement.install(offered).await;
        let installed = installed.map_err(|error| write_install_error(&error))?;
        Ok(Response::new(pb::InstallPlacementResponse {
            epoch: installed.epoch.0,
        }))
    }

    async fn list_vnodes(
        &self,
        _: Request<pb::ListVnodesRequest>,
    ) -> Result<Response<pb::ListVnodesResponse>, Status> {
        let comparisons = self.sources.anti_entropy.statuses();
        let mut vnodes = Vec::new();
        for vnode in self.sources.node.replica.vnodes() {
            let tree = match tree_of(&self.sources.node.replica, vnode.partition).await {
                Ok(tree) => tree,
                Err(ReplicaError::Corrupt { .. }) => Sum::default(),
                // The node gave up this vnode after it was listed.
                Err(ReplicaError::NotOwner { .. }) => continue,
                Err(error) => return Err(RequestError::from(error).into()),
            };
            let own = comparisons
                .iter()
                .filter(|comparison| comparison.partition == vnode.partition);
            vnodes.push(pb::Vnode {
                partition: vnode.partition.0.into(),
                vnode_id: vnode.vnode_id.0,
                min_valid_epoch: vnode.min_valid_epoch,
                epochs_left: vnode.epochs_left,
                tree_hash: tree.hash,
                tree_keys: tree.keys,
                comparisons: own.map(write_comparison).collect(),
                serving: vnode.is_serving,
                damaged: vnode.is_damaged || vnode.has_unproven,
                rebuilding: vnode.rebuilding.as_ref().map(write_rebuilding),
            });
        }
        Ok(Response::new(pb::ListVnodesResponse { vnodes }))
    }

    type ListDigestsStream = BoxStream<'static, Result<pb::ListDigestsResponse, Status>>;

    async fn list_digests(
        &self,
        call: Request<pb::ListDigestsRequest>,
    ) -> Result<Response<Self::ListDigestsStream>, Status> {
        let partition = wire::read_partition(call.into_inner().partition)?;
        let pages = pages(self.sources.node.replica.clone(), partition);
        Ok(Response::new(pages))
    }

    async fn request_comparison(
        &self,
        call: Request<pb::RequestComparisonRequest>,
    ) -> Result<Response<pb::RequestComparisonResponse>, Status> {
        let pb::RequestComparisonRequest { partition, node_id } = call.into_inner();
        let partition = wire::read_partition(partition)?;
        let peer = node_id.parse();
        let peer = peer.map_err(|_| invalid("node_id", "must be a UUID in text form"))?;
        let anti_entropy = &self.sources.anti_entropy;
        if anti_entropy.request(partition, peer, Reason::Asked) {
            return Ok(Response::new(pb::RequestComparisonResponse {}));
        }
        let reason = "this node and that one are not both owners of the partition";
        Err(RequestError::rejected(ErrorCode::NotFound, reason).into())
    }

    async fn get_moves(
        &self,
        _: Request<pb::GetMovesRequest>,
    ) -> Result<Response<pb::GetMovesResponse>, Status> {
        let (moves, placement) = (&self.sources.moves, &self.sources.node.placement);
        // Read first, because the acknowledged epoch only grows.
        let acked_epoch = placement.acknowledged().0;
        Ok(Response::new(pb::GetMovesResponse {
            epoch: placement.epoch().0,
            acked_epoch,
            bytes_per_second: moves.pace().bytes_per_second(),
            moves: moves.report().iter().map(write_move).collect(),
        }))
    }

    async fn list_hot_keys(
        &self,
        _: Request<pb::ListHotKeysRequest>,
    ) -> Result<Response<pb::ListHotKeysResponse>, Status> {
        let hot = self.sources.coordinator.hot_keys();
        Ok(Response::new(pb::ListHotKeysResponse {
            hot_keys: hot.iter().map(write_hot_key).collect(),
        }))
    }

    async fn set_stream_rate(
        &self,
        call: Request<pb::SetStreamRateRequest>,
    ) -> Result<Response<pb::SetStreamRateResponse>, Status> {
        let bytes_per_second = call.into_inner().bytes_per_second;
        if bytes_per_second == 0 {
            return Err(invalid("bytes_per_second", "must be 1 or more"));
        }
        let moves = &self.sources.moves;
        if moves.pace().bytes_per_second() != bytes_per_second {
            moves.pace().set(bytes_per_second);
            tracing::info!(bytes_per_second, "the rate of moves was changed");
        }
        Ok(Response::new(pb::SetStreamRateResponse {}))
    }

    async fn withhold_readiness(
        &self,
        call: Request<pb::WithholdReadinessRequest>,
    ) -> Result<Response<pb::WithholdReadinessResponse>, Status> {
        let time = Duration::from_secs(call.into_inner().seconds.into());
        self.sources.withheld.set(time, self.sources.now());
        Ok(Response::new(pb::WithholdReadinessResponse {}))
    }

    async fn install_access(
        &self,
        call: Request<pb::InstallAccessRequest>,
    ) -> Result<Response<pb::InstallAccessResponse>, Status> {
        let offered = call.into_inner().access;
        let offered = offered.ok_or_else(|| invalid("access", "is missing"))?;
        let issue = offered.issue.clone();
        let installed = self.sources.access.install(offered).await;
        installed.map_err(|error| match error {
            AccessError::Refused(refused) => RequestError::from(refused),
            AccessError::File { .. } => {
                tracing::error!(%error, "store the access rules");
                RequestError::rejected(ErrorCode::Unavailable, error.to_string())
            }
        })?;
        tracing::info!(issue, "the access rules have changed");
        Ok(Response::new(pb::InstallAccessResponse {}))
    }
}

fn write_hot_key(hot: &HotKey) -> pb::HotKey {
    pb::HotKey {
        keyspace: hot.keyspace.given().to_owned(),
        key: hot.key.to_bytes(),
        kind: hot.used.as_str().to_owned(),
        per_second: hot.per_second,
        times_average: hot.times_average,
    }
}

fn write_move(report: &MoveReport) -> pb::MoveReport {
    let ids = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect();
    pb::MoveReport {
        id: report.id.to_string(),
        stage: MoveStage::from(report.stage).into(),
        ready: report.ready,
        streamed_bytes: report.streamed.bytes,
        streamed_keys: report.streamed.keys,
        streamed_from: ids(&report.streamed.from),
        expected_bytes: report.expected_bytes,
        verified: ids(&report.verified),
        drained: ids(&report.drained),
        cleaned: report.cleaned,
        problem: report.obstacle.clone().unwrap_or_default(),
    }
}

/// Returns the sum of a vnode's tree. One that does not serve has no hash to compare, but may have keys.
async fn tree_of(replica: &Replica, partition: PartitionId) -> Result<Sum, ReplicaError> {
    match replica.tree_root(partition).await {
        Err(ReplicaError::Rebuilding { .. } | ReplicaError::Unrecognised { .. }) => {
            let keys = replica.stored_keys(partition).await?;
            Ok(Sum { hash: 0, keys })
        }
        tree => tree,
    }
}

fn write_rebuilding(rebuilding: &Rebuilding) -> pb::Rebuilding {
    let sources = || rebuilding.sources.values();
    let read = sources().filter(|source| source.done).count();
    pb::Rebuilding {
        origin: rebuilding.origin.as_str().to_owned(),
        since_ms: rebuilding.since_ms,
        owners_read: u32::try_from(read).unwrap_or(u32::MAX),
        keys: sources().map(|source| source.keys).sum(),
        bytes: sources().map(|source| source.bytes).sum(),
    }
}

/// Streams the digests of a partition's keys. Each page is read when the previous one was sent.
fn pages(
    replica: Replica,
    partition: PartitionId,
) -> BoxStream<'static, Result<pb::ListDigestsResponse, Status>> {
    stream::try_unfold(Some(None::<Bytes>), move |position| {
        let replica = replica.clone();
        async move {
            let Some(after) = position else {
                return Ok(None);
            };
            let page = replica.digests(partition, after).await;
            let page = page.map_err(RequestError::from)?;
            let next = page.next.clone().map(Some);
            Ok(Some((write_page(page), next)))
        }
    })
    .boxed()
}

fn write_page(page: DigestPage) -> pb::ListDigestsResponse {
    let digests = page.digests.into_iter().map(|entry| pb::KeyDigest {
        keyspace: entry.keyspace.as_str().to_owned(),
        key: entry.key.to_bytes(),
        member: entry.member.map_or_default(|member| member.to_bytes()),
        digest: entry.digest,
    });
    pb::ListDigestsResponse {
        digests: digests.collect(),
    }
}

fn write_comparison(status: &ComparisonStatus) -> pb::Comparison {
    pb::Comparison {
        node_id: status.peer.to_string(),
        compared_ms_ago: status.compared_ago.map(milliseconds),
        lag_ms: milliseconds(status.lag),
    }
}

fn invalid(field: &'static str, reason: &str) -> Status {
    FieldRefused::invalid(field, reason).into()
}

/// Returns the status for a placement that was not installed: `FAILED_PRECONDITION` if the node holds a newer or
/// conflicting one, an invalid argument if it can never be installed here.
fn write_install_error(error: &InstallError) -> Status {
    let code = match error {
        InstallError::Refused(
            PlacementRefused::Older { .. } | PlacementRefused::SameEpochOtherContent { .. },
        ) => ErrorCode::StaleEpoch,
        InstallError::Refused(_) => ErrorCode::InvalidArgument,
        InstallError::AwaitsOperator
        | InstallError::File(_)
        | InstallError::DataDir(_)
        | InstallError::Vnodes { .. } => {
            tracing::error!(%error, "install a placement");
            ErrorCode::Unavailable
        }
    };
    RequestError::rejected(code, error.to_string()).into()
}
