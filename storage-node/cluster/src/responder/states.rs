//! Returns the states of a replica page by page: to an owner that has lost its own data, to a node that is joining in a
//! move, or, without the values, to a node that lists keys.

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::peer::v1::{ScanHeads, ScanStates, reply};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::StatesPage;
use annulus_ring::{PartitionId, Stage};

use super::{Admitted, Answer, RETRY_AFTER};
use crate::membership::wire::read_node;
use crate::moves::Direction;
use crate::overload::Throttle as _;
use crate::peer::wire;

/// Most bytes of one page, whatever the caller asks for, unless a single state is larger.
const MAX_PAGE_BYTES: usize = 4 << 20;

impl Admitted<'_> {
    pub(super) async fn scan_states(&self, scan: ScanStates) -> Answer {
        let partition = wire::read_partition(scan.partition)?;
        let after = Some(scan.after).filter(|after| !after.is_empty());
        let bytes = usize::try_from(scan.limit_bytes).unwrap_or(usize::MAX);
        let bytes = bytes.min(MAX_PAGE_BYTES);
        let page = if self.stamp.session.is_some() {
            self.check_source(partition)?;
            self.paced_states(partition, after, bytes).await?
        } else {
            let older = read_node(&scan.older_owner);
            let states = self.node.replica.states_for(older, partition, after, bytes);
            self.in_time(states).await??
        };
        Ok(reply::Body::ScanStates(wire::states(page)))
    }

    pub(super) async fn scan_heads(&self, scan: ScanHeads) -> Answer {
        let (partition, wanted) = wire::read_heads_wanted(scan)?;
        let page = self
            .in_time(self.node.replica.heads(partition, wanted))
            .await??;
        Ok(reply::Body::ScanStates(wire::states(page)))
    }

    /// Checks that this replica is ready to be copied to a joining owner: every write that it does not contain yet must
    /// have been sent to the joining owner as well.
    fn check_source(&self, partition: PartitionId) -> Result<(), RequestError> {
        let mv = self.placement.move_of(partition);
        let acknowledged = self.node.placement.acknowledged();
        let is_settled = mv.is_some_and(|mv| mv.stage >= Stage::Stream && acknowledged >= mv.since);
        if is_settled || mistake::is_made(Mistake::SnapshotBeforeBarrier) {
            return Ok(());
        }
        let message = "older writes of the partition are not settled on this node yet";
        Err(RequestError::rejected(ErrorCode::Unavailable, message))
    }

    async fn paced_states(
        &self,
        partition: PartitionId,
        after: Option<bytes::Bytes>,
        bytes: usize,
    ) -> Result<StatesPage, RequestError> {
        let pace = &self.node.move_pace;
        let Some(_given) = pace.give() else {
            let message = "all of its streams for moves are in use";
            return Err(RequestError::overloaded(message, RETRY_AFTER));
        };
        // A page waits for the pages before it. If it waited for its own bytes, a large one would never be in time.
        let outgoing = pace.towards(Direction::Out);
        self.in_time(outgoing.spend(0)).await?;
        let most = outgoing.page_bytes(pace.cap_page(bytes as u64));
        let bytes = bytes.min(usize::try_from(most).unwrap_or(usize::MAX));
        let states = self.node.replica.states(partition, after, bytes);
        let mut page = self.in_time(states).await??;
        if bytes == 0 {
            let promised = self.node.replica.promised_below(partition);
            page.promised_below = self.in_time(promised).await??;
        }
        outgoing.charge(page.bytes());
        Ok(page)
    }
}
