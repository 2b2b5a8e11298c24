//! The `Ring` service.

use annulus_cluster::access::Right;
use annulus_cluster::coordinator::Coordinator;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::ring_server::Ring;
use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use annulus_ring::RingEpoch;
use prost::Message as _;
use tonic::{Request, Response, Status};

use super::{edge_for, held};
use annulus_edge::client_edge::ClientEdge;

/// The service that gives clients the placement. Cheap to clone.
#[derive(Clone)]
pub(super) struct RingService {
    pub(super) edge: ClientEdge,
    pub(super) coordinator: Coordinator,
    /// Epoch of the last placement that came with the disk from another cluster. It is not given to clients, because it
    /// would send them there.
    pub(super) brought: RingEpoch,
}

#[tonic::async_trait]
impl Ring for RingService {
    async fn get_ring(
        &self,
        call: Request<pb::GetRingRequest>,
    ) -> Result<Response<pb::GetRingResponse>, Status> {
        let edge = edge_for(&self.edge, &call);
        edge.know()?;
        let placement = self.coordinator.placement();
        let placement = placement.filter(|placement| placement.epoch() > self.brought);
        let placement = placement.ok_or_else(|| {
            let reason = "this node was not told its placement yet; try again later";
            RequestError::rejected(ErrorCode::Unavailable, reason)
        })?;
        let epoch = placement.epoch().0;
        let is_current = call.into_inner().known_epoch == epoch;
        let placement = (!is_current).then(|| (&*placement).into());
        let may_use = |name: &KeyspaceName| {
            let mut rights = [Right::Read, Right::Write].into_iter();
            rights.any(|right| edge.could(name, right))
        };
        let slotted = edge.agreement().keyspaces().with_slots().into_iter();
        let slotted = slotted.filter(may_use).map(|name| name.to_string());
        let answer = pb::GetRingResponse {
            epoch,
            placement,
            slotted_keyspaces: slotted.collect(),
        };
        let room = edge.room(answer.encoded_len())?;
        Ok(held(answer, Some(room)))
    }
}
