//! The `Copies` service: lets backups read this node's copies, and write back what they hold. It also lists and
//! accepts what they have lost.
//!
//! As with requests of other nodes, nothing is read or written under a placement in which the partition had another
//! owner. Reads are limited to the rate of moves, which is lowered in favour of clients.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{KeyState, VnodeId};
use annulus_cluster::moves::Direction;
use annulus_cluster::overload::Throttle as _;
use annulus_cluster::parts::NodeParts;
use annulus_cluster::peer::wire;
use annulus_cluster::rebuild::Loss;
use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::copies_server::Copies;
use annulus_proto::model::{ErrorCode, FieldRefused, Key, KeyspaceName, RequestError};
use annulus_replica::hash_tree::LEAVES;
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError, SlicesWanted, StoredState};
use annulus_replica::storage::Sum;
use annulus_replica::storage::key_encoding::Member;
use annulus_replica::types::member_brought;
use annulus_ring::{PartitionId, Placement, RingEpoch};
use futures::stream::{self, StreamExt as _};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::Sources;

/// Largest message in bytes, in each direction: a key of the largest size, with some room.
pub(super) const MAX_STATES_BYTES: usize = 64 << 20;

/// Largest page in bytes, whatever the caller asks for; a single larger state is still sent.
const MAX_PAGE_BYTES: u64 = 4 << 20;

/// Number of pages read at a time; further requests wait. This leaves most read threads to clients.
const PAGES_AT_ONCE: usize = 2;

/// Number of merges of one request that run at a time.
const MERGES_AT_ONCE: usize = 256;

/// Longest time that a merge waits for its turn.
const MERGED_WITHIN: Duration = Duration::from_secs(30);

/// The service that reads and writes this node's copies.
#[derive(Debug)]
pub(super) struct CopiesService {
    sources: Arc<Sources>,
    pages: Semaphore,
}

impl CopiesService {
    pub(super) fn new(sources: Arc<Sources>) -> Self {
        let pages = Semaphore::new(PAGES_AT_ONCE);
        Self { sources, pages }
    }

    /// Checks that the partition still has the same owners as under the caller's placement, and that the site is whole.
    fn check(&self, epoch: RingEpoch, partition: PartitionId) -> Result<(), RequestError> {
        if self.sources.joining().is_some() {
            let message = "this site is joining others, which send it all data: back it up once it has joined, and \
                           restore nothing into it";
            return Err(RequestError::rejected(ErrorCode::Conflict, message));
        }
        let held = self.sources.node.placement.in_use();
        let Some(held) = held.filter(|held| held.placement.epoch() >= epoch) else {
            let message = format!("this node does not hold placement epoch {epoch} yet");
            return Err(RequestError::rejected(ErrorCode::Behind, message));
        };
        if held.admits(epoch, Some(partition)) {
            return Ok(());
        }
        let message = format!("partition {partition} has changed since placement epoch {epoch}");
        Err(RequestError::rejected(ErrorCode::StaleEpoch, message))
    }

    async fn sums(&self, asked: pb::ReadSumsRequest) -> Result<Vec<Sum>, RequestError> {
        let epoch = RingEpoch(asked.epoch);
        let partition = wire::read_partition(asked.partition)?;
        self.check(epoch, partition)?;
        let sums = self.sources.node.replica.slice_sums(partition).await?;
        self.check(epoch, partition)?;
        Ok(sums)
    }

    async fn page(
        &self,
        asked: pb::ReadStatesRequest,
    ) -> Result<pb::ReadStatesResponse, RequestError> {
        let epoch = RingEpoch(asked.epoch);
        let partition = wire::read_partition(asked.partition)?;
        self.check(epoch, partition)?;
        let partitions = self.sources.node.placement.require()?.partitions();
        let pace = self.sources.moves.pace();
        let most = pace.cap_page(asked.limit_bytes.min(MAX_PAGE_BYTES));
        let wanted = SlicesWanted {
            slices: asked.first_slice..asked.end_slice,
            after: Some(asked.after).filter(|after| !after.is_empty()),
            bytes: usize::try_from(most).unwrap_or(usize::MAX),
        };
        let _turn = self.pages.acquire().await; // never closed
        let replica = &self.sources.node.replica;
        let page = replica.slices(partitions, partition, wanted).await?;
        self.check(epoch, partition)?;
        let bytes = |stored: &StoredState| stored.key.as_bytes().len() + stored.state.len();
        let bytes: usize = page.states.iter().map(bytes).sum();
        pace.towards(Direction::Out).spend(bytes).await;
        Ok(pb::ReadStatesResponse {
            records: page.states.into_iter().map(write_record).collect(),
            hash: page.sum.hash,
            last: page.last,
        })
    }

    async fn merge_all(&self, asked: pb::MergeStatesRequest) -> Result<u64, RequestError> {
        let epoch = RingEpoch(asked.epoch);
        let placement = self.sources.node.placement.require()?;
        if !self.sources.node.replica.has_room_for_background() {
            return Err(ReplicaError::DiskFull.into());
        }
        if !asked.source_cluster_id.is_empty() {
            let source = Uuid::parse_str(&asked.source_cluster_id);
            let source = source.map_err(|_| not_a_uuid("source_cluster_id"))?;
            self.sources
                .agreement
                .note_restore(source.to_string())
                .await?;
        }
        let deadline = self.sources.now() + MERGED_WITHIN;
        let records = asked.records.into_iter();
        let merges = records.map(|record| self.merge(record, (&placement, epoch), deadline));
        let mut merges = stream::iter(merges).buffer_unordered(MERGES_AT_ONCE);
        let mut changed = 0;
        while let Some(merged) = merges.next().await {
            changed += u64::from(merged?);
        }
        Ok(changed)
    }

    /// Merges one record. Returns whether it changed this node's copy.
    async fn merge(
        &self,
        record: pb::KeyRecord,
        (placement, epoch): (&Placement, RingEpoch),
        deadline: Instant,
    ) -> Result<bool, RequestError> {
        let keyspace = KeyspaceName::new(&record.keyspace)?;
        let keyspace = self.sources.agreement.find(&keyspace, deadline).await?;
        let address = KeyAddress::of(placement, keyspace, Key::new(record.key)?);
        self.check(epoch, address.partition())?;
        let state = KeyState::decode(&record.state);
        let state = state.map_err(|error| FieldRefused::invalid("state", error.to_string()))?;
        let mut member = None;
        if !record.member.is_empty() {
            let brought = Member::new(record.member)?;
            member = member_brought(placement.hash_seed(), brought, &state);
            if member.is_none() {
                return Ok(false); // it is deleted, and this ring has nothing that it could hide
            }
        }
        let (node, partition) = (&self.sources.node, address.partition());
        let is_shared = node.site_notes.ships(address.keyspace());
        let _marking = is_shared.then(|| Marking { node, partition });
        let merge = Merge {
            address: address.with_member(member),
            state,
            deadline,
            fence: epoch,
        };
        Ok(node.replica.merge(merge).await?.changed)
    }
}

/// Marks a partition for all other sites when it is dropped.
///
/// No owner has minted a restored state, so none has noted it. A merge that is given up may still be written. A mark
/// before the merge would not do: a comparison could remove it without having seen the state.
struct Marking<'a> {
    node: &'a NodeParts,
    partition: PartitionId,
}

impl Drop for Marking<'_> {
    fn drop(&mut self) {
        for site in self.node.site_notes.sites() {
            site.may_lack_all(self.partition, self.node.clock.now());
        }
    }
}

#[tonic::async_trait]
impl Copies for CopiesService {
    async fn read_sums(
        &self,
        call: Request<pb::ReadSumsRequest>,
    ) -> Result<Response<pb::ReadSumsResponse>, Status> {
        let sums = self.sums(call.into_inner()).await?;
        let held = (0..).zip(sums).filter(|(_, sum)| *sum != Sum::ZERO);
        let slices = held.map(|(slice, sum)| pb::SliceSum {
            slice,
            hash: sum.hash,
            keys: sum.keys,
        });
        Ok(Response::new(pb::ReadSumsResponse {
            slices: slices.collect(),
        }))
    }

    async fn read_states(
        &self,
        call: Request<pb::ReadStatesRequest>,
    ) -> Result<Response<pb::ReadStatesResponse>, Status> {
        let page = self.page(call.into_inner()).await?;
        Ok(Response::new(page))
    }

    async fn merge_states(
        &self,
        call: Request<pb::MergeStatesRequest>,
    ) -> Result<Response<pb::MergeStatesResponse>, Status> {
        let changed = self.merge_all(call.into_inner()).await?;
        Ok(Response::new(pb::MergeStatesResponse { changed }))
    }

    async fn list_losses(
        &self,
        _: Request<pb::ListLossesRequest>,
    ) -> Result<Response<pb::ListLossesResponse>, Status> {
        let losses = self.sources.repairs.losses().await?;
        let losses = losses.into_iter().map(write_loss).collect();
        Ok(Response::new(pb::ListLossesResponse { losses }))
    }

    async fn accept_loss(
        &self,
        call: Request<pb::AcceptLossRequest>,
    ) -> Result<Response<pb::AcceptLossResponse>, Status> {
        let asked = call.into_inner();
        let vnode = (
            wire::read_partition(asked.partition)?,
            VnodeId(asked.vnode_id),
        );
        let gone: Result<_, _> = asked.gone_owners.iter().map(|id| id.parse()).collect();
        let gone = gone.map_err(|_| not_a_uuid("gone_owners"))?;
        let loss = self.sources.repairs.accept_loss(vnode, &gone).await?;
        let loss = loss.map(write_loss);
        Ok(Response::new(pb::AcceptLossResponse { loss }))
    }
}

fn not_a_uuid(field: &'static str) -> FieldRefused {
    FieldRefused::invalid(field, "must be a UUID in text form")
}

fn write_loss(loss: Loss) -> pb::Loss {
    pb::Loss {
        partition: loss.partition.0.into(),
        vnode_id: loss.vnode.0,
        share: loss.leaves.len() as f64 / f64::from(LEAVES),
        silent_owners: loss.silent.iter().map(ToString::to_string).collect(),
        doubtful_records: loss.doubtful,
        doubtful_keys: loss.named.into_iter().map(write_record).collect(),
        missing_records: loss.missing,
    }
}

fn write_record(stored: StoredState) -> pb::KeyRecord {
    pb::KeyRecord {
        keyspace: stored.keyspace.as_str().to_owned(),
        key: stored.key.to_bytes(),
        state: stored.state,
        member: stored.member.map_or_default(|member| member.to_bytes()),
    }
}
