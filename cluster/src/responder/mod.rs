//! Answers the requests of other nodes one by one, and applies the callee's rules about differing epochs.
//!
//! A request is served only if its partition has not changed since the caller's epoch. That is checked before and
//! after. A caller with an older placement of the partition is refused, and gets ours. A caller with a newer one is
//! asked for it. Requests that belong to a move are served only while our placement contains that move. The replica
//! checks the partition's fence once more around each merge.
//!
//! Leaves to others: who may send requests, and how they arrive (`server`); the messages, and sending requests to other
//! nodes (`peer`).

mod admission;
mod ballots;
mod hints;
mod keyspaces;
mod reclaiming;
mod states;
mod tree;
mod types;

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{KeyState, RequestId};
use annulus_proto::model::{ErrorCode, FieldRefused, Key, KeyspaceName, RequestError, TimeToLive};
use annulus_proto::peer::v1::{
    DigestReply, DigestsReply, Gossip, InstallPlacement, InstallPlacementReply, KeyRef, Merge,
    MergeReason, MergeReply, PeerError, Publish, PublishReply, Reach, ReachReply, Read,
    ReadDigests, ReadReply, Reply, Request, Write, WriteReply, reply, request,
};
use annulus_replica::clock::{Clock, milliseconds};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge as ReplicaMerge, Merged, Replica, ReplicaError};
use annulus_replica::versions;
use annulus_ring::{Placement, PlacementError, RingEpoch};
use futures::future::try_join_all;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use crate::agreement::Agreement;
use crate::coordinator::{Coordinator, MOST_TOGETHER, Said};
use crate::hints::Hints;
use crate::membership::Membership;
use crate::moves::MovePace;
use crate::parts::NodeParts;
use crate::peer::{Quorum, QuorumWrite, wire};
use crate::placement::{InstallError, PlacementRefused, PlacementStore};
use crate::slow_disk::DiskStanding;

/// Most writes that this node coordinates at a time on behalf of other nodes. More are refused at once. These writes
/// wait for other nodes themselves, so they must never hold up the merges that others wait for.
const MAX_FORWARDED_WRITES: usize = 2048;

/// Time after which a caller that was refused because of that limit should retry.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Answers the requests of other nodes. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Responder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    placement: PlacementStore,
    keyspaces: Arc<Keyspaces>,
    /// Agreement on the document of keyspaces; `None`: the keyspaces never change.
    agreement: Option<Agreement>,
    replica: Replica,
    coordinator: Coordinator,
    hints: Hints,
    membership: Membership,
    disks: DiskStanding,
    move_pace: MovePace,
    clock: Arc<dyn Clock>,
    forwarded_writes: Semaphore,
    tree_reads: Semaphore,
}

impl Responder {
    /// Creates a responder from the parts of a node.
    pub fn new(
        parts: &NodeParts,
        coordinator: Coordinator,
        agreement: Option<Agreement>,
        (membership, disks, move_pace): (Membership, DiskStanding, MovePace),
    ) -> Self {
        let NodeParts {
            placement,
            keyspaces,
            replica,
            hints,
            clock,
            ..
        } = parts.clone();
        let forwarded_writes = Semaphore::new(MAX_FORWARDED_WRITES);
        let tree_reads = Semaphore::new(tree::MAX_TREE_READS);
        let inner = Inner {
            placement,
            keyspaces,
            agreement,
            replica,
            coordinator,
            hints,
            membership,
            disks,
            move_pace,
            clock,
            forwarded_writes,
            tree_reads,
        };
        Self(Arc::new(inner))
    }

    pub fn placement(&self) -> &PlacementStore {
        &self.0.placement
    }

    fn hints(&self) -> &Hints {
        &self.0.hints
    }

    /// Returns this node's wall clock, in milliseconds since 1970.
    #[cfg(feature = "simulation")]
    pub fn wall_ms(&self) -> u64 {
        self.0.clock.wall_ms()
    }

    /// Returns the epoch that this node holds; `None`: it has no placement yet.
    #[cfg(feature = "simulation")]
    pub fn held_epoch(&self) -> Option<RingEpoch> {
        Some(self.0.placement.current()?.epoch())
    }

    pub fn clock(&self) -> &dyn Clock {
        self.0.clock.as_ref()
    }

    /// Answers one request, by its deadline at the latest.
    ///
    /// Its time runs from this call, not from the first poll: a stream polls nothing while it waits to send replies.
    pub fn respond(&self, request: Request) -> impl Future<Output = Reply> {
        let deadline = self.0.clock.now() + Duration::from_millis(request.deadline_ms.into());
        self.respond_by(request, deadline)
    }

    async fn respond_by(&self, request: Request, deadline: Instant) -> Reply {
        let epoch = RingEpoch(request.epoch);
        let answer = match request.body {
            Some(request::Body::InstallPlacement(install)) => Box::pin(self.install(install)).await,
            Some(request::Body::Gossip(gossip)) => self.gossip(&gossip),
            Some(request::Body::Reach(reach)) => Box::pin(self.reach(&reach, deadline)).await,
            Some(request::Body::ShareKeyspaces(shared)) => {
                Box::pin(self.share_keyspaces(shared)).await
            }
            Some(request::Body::VoteKeyspaces(asked)) => Box::pin(self.vote_keyspaces(asked)).await,
            Some(request::Body::Publish(said)) => self.publish(&said),
            // It lay around somewhere for too long, and its caller has gone on without an answer.
            Some(_) if deadline <= self.0.clock.now() => Err(too_late()),
            Some(body) => {
                self.0.membership.asked();
                self.learn_keyspace(&body, deadline).await;
                self.act(body, (epoch, &request.session), deadline).await
            }
            // A request without a body is of a kind that only later versions know.
            None => Err(unsupported("the request")),
        };
        let body = answer.unwrap_or_else(|error| reply::Body::Error(*error));
        Reply {
            id: request.id,
            body: Some(body),
        }
    }

    async fn act(
        &self,
        body: request::Body,
        (epoch, session): (RingEpoch, &str),
        deadline: Instant,
    ) -> Result<reply::Body, Box<PeerError>> {
        use request::Body;
        let session = admission::read_session(session)?;
        let (placement, stamp) = self.admit(&body, epoch, session)?;
        let fenced = match &body {
            Body::Write(_) | Body::Propose(_) => false,
            Body::Types(asked) => !types::is_update(asked),
            _ => true,
        };
        // Large futures are on the heap: otherwise each read would be as large as they are.
        let answer = match body {
            Body::Read(read) => self.read(read, &placement, deadline).await,
            Body::Digest(read) => self.digest(read.key, &placement, deadline).await,
            Body::Digests(read) => {
                Box::pin(self.digests(read, (&placement, epoch), deadline)).await
            }
            Body::Merge(merge) => self.merge(merge, &placement, epoch, deadline).await,
            Body::Write(write) => Box::pin(self.write(write, &placement, deadline)).await,
            Body::HintCredit(asked) => Ok(self.hint_credit(asked)),
            Body::DeliverHints(hints) => {
                Box::pin(self.deliver_hints(hints, &placement, deadline)).await
            }
            Body::SloppyRoom(asked) => Ok(self.sloppy_room(asked)),
            Body::KeepSloppy(kept) => Box::pin(self.keep_sloppy(kept, &placement, deadline)).await,
            Body::ReadTree(read) => Box::pin(self.read_tree(read, deadline)).await,
            Body::ReadLeaves(read) => Box::pin(self.read_leaves(read, &placement, deadline)).await,
            Body::ScanStates(scan) => {
                Box::pin(self.scan_states(scan, (session, &placement), deadline)).await
            }
            Body::ScanHeads(scan) => Box::pin(self.scan_heads(scan, deadline)).await,
            Body::AskDisk(_) => Ok(reply::Body::Disk(wire::disk_report(self.0.disks.own()))),
            Body::ConfirmTombstones(confirm) => {
                Box::pin(self.confirm_tombstones(confirm, (&placement, epoch), deadline)).await
            }
            Body::RemoveTombstones(remove) => {
                Box::pin(self.remove_tombstones(remove, (&placement, epoch), deadline)).await
            }
            Body::CountHints(count) => self.count_hints(count),
            Body::ForgetCaches(forget) => Box::pin(self.forget_caches(forget)).await,
            Body::Types(asked) => Box::pin(self.ask_types(asked, &placement, deadline)).await,
            Body::Prepare(prepare) => {
                Box::pin(self.prepare(prepare, (&placement, epoch), deadline)).await
            }
            Body::Accept(accept) => {
                Box::pin(self.accept(accept, (&placement, epoch), deadline)).await
            }
            Body::Propose(propose) => Box::pin(self.propose(propose, deadline)).await,
            // These need no placement, and `respond` has answered them.
            Body::InstallPlacement(_)
            | Body::Gossip(_)
            | Body::Reach(_)
            | Body::ShareKeyspaces(_)
            | Body::VoteKeyspaces(_)
            | Body::Publish(_) => return Err(unsupported("the request")),
        };
        if fenced && !mistake::is_made(Mistake::FenceOnlyBefore) {
            if matches!(&answer, Err(error) if error.code == ErrorCode::StaleEpoch) {
                // Fences rise before their placement is in use. Without that placement the caller would ask again at once.
                drop(in_time(deadline, self.0.placement.between_installations()).await);
            }
            self.still_admits(stamp)?;
        }
        answer.map_err(|error| Box::new(wire::peer_error(&error)))
    }

    /// Adds this node's placement to the refusal of a caller that holds an older one, and returns whether it did. The
    /// placement may be large, and many requests are refused at once when an epoch begins, so the caller of this
    /// function limits how often it is sent.
    pub fn attach_newer_placement(&self, reply: &mut Reply) -> bool {
        match (&mut reply.body, self.0.placement.current()) {
            (Some(reply::Body::Error(error)), Some(placement))
                if error.code == ErrorCode::StaleEpoch.as_str() =>
            {
                error.newer = Some((&*placement).into());
                true
            }
            _ => false,
        }
    }

    async fn read(
        &self,
        read: Read,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let address = self.address(read.key, placement)?;
        let state = in_time(deadline, self.0.replica.read(&address)).await??;
        let state = state.as_ref().map(KeyState::encode);
        let ancestries = if read.ancestries {
            self.0.replica.ancestries(&address)
        } else {
            Vec::new()
        };
        let ancestries = ancestries.iter().map(wire::ancestry).collect();
        Ok(reply::Body::Read(ReadReply { state, ancestries }))
    }

    async fn digest(
        &self,
        key: Option<KeyRef>,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let address = self.address(key, placement)?;
        let digest = in_time(deadline, self.0.replica.digest(&address)).await??;
        Ok(reply::Body::Digest(DigestReply { digest }))
    }

    /// Reads the digests of several keys. Their partitions are checked one by one, after the reads.
    async fn digests(
        &self,
        read: ReadDigests,
        (placement, epoch): (&Placement, RingEpoch),
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        if read.keys.len() > MOST_TOGETHER {
            let reason = format!("are {}, at most {MOST_TOGETHER}", read.keys.len());
            return Err(FieldRefused::invalid("keys", reason).into());
        }
        let keyspace = KeyspaceName::from_stored(&read.keyspace)?;
        let keyspace = self.0.keyspaces.get(&keyspace)?;
        let digests = read.keys.into_iter().map(async |key| {
            let address = KeyAddress::of(placement, keyspace.clone(), Key::new(key)?);
            let digest = self.0.replica.digest(&address).await?;
            self.0.replica.check_fence(address.partition(), epoch)?;
            Ok::<_, RequestError>(DigestReply { digest })
        });
        let digests = in_time(deadline, try_join_all(digests)).await??;
        Ok(reply::Body::Digests(DigestsReply { digests }))
    }

    async fn merge(
        &self,
        merge: Merge,
        placement: &Placement,
        epoch: RingEpoch,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let merging = self
            .0
            .replica
            .merge(self.check_merge(merge, placement, epoch, deadline)?);
        let Merged { changed, differs } = merging.await?;
        Ok(reply::Body::Merge(MergeReply { changed, differs }))
    }

    /// Decodes a merge, and refuses one that this node can't take.
    fn check_merge(
        &self,
        merge: Merge,
        placement: &Placement,
        epoch: RingEpoch,
        deadline: Instant,
    ) -> Result<ReplicaMerge, RequestError> {
        let is_background = merge.reason() == MergeReason::AntiEntropy;
        let address = self.address(merge.key, placement)?;
        let state = KeyState::decode(&merge.state)
            .map_err(|error| FieldRefused::invalid("state", error.to_string()))?;
        if merge.lifetime_ms > 0 {
            let lifetime = Duration::from_millis(merge.lifetime_ms.into());
            self.check_stamp(&state, lifetime, deadline)?;
        }
        let can_wait = is_background && state.value_bytes() > 0;
        if can_wait && !self.0.replica.has_room_for_background() {
            return Err(ReplicaError::DiskFull.into());
        }
        Ok(ReplicaMerge {
            address,
            state,
            deadline,
            fence: epoch,
        })
    }

    /// Refuses a client's write whose timestamp comes from a clock that is behind. If it was acknowledged, it might
    /// lose to the value that it was to replace. A node that doubts its own clock refuses none.
    fn check_stamp(
        &self,
        state: &KeyState,
        lifetime: Duration,
        deadline: Instant,
    ) -> Result<(), ReplicaError> {
        let clock = &self.0.clock;
        let left = deadline.saturating_duration_since(clock.now());
        let age_ms = milliseconds(lifetime.saturating_sub(left));
        match (state.max_stamp(), clock.trusted_ms()) {
            (Some(stamp), Ok(now_ms)) => Ok(stamp.check_behind(now_ms, age_ms)?),
            _ => Ok(()),
        }
    }

    fn forwarding_permit(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        self.0.forwarded_writes.try_acquire().map_err(|_| {
            let message =
                format!("{MAX_FORWARDED_WRITES} writes of other nodes are under way here");
            RequestError::overloaded(message, RETRY_AFTER)
        })
    }

    async fn write(
        &self,
        write: Write,
        placement: &Arc<Placement>,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let _permit = self.forwarding_permit()?;
        let owners = usize::from(placement.replication_factor().get());
        let (keyspace, key, member) = wire::read_key_ref(write.key)?;
        if member.is_some() {
            return Err(FieldRefused::invalid("member", "is written with its key").into());
        }
        let ttl = i64::try_from(write.ttl).unwrap_or(i64::MAX);
        let write = QuorumWrite {
            keyspace,
            key,
            value: write.value,
            context: wire::read_clock(&write.clock),
            ttl: (ttl != 0)
                .then(|| TimeToLive::from_seconds(ttl))
                .transpose()?,
            write_quorum: quorum(
                "write_quorum",
                write.write_quorum,
                (write.write_majority, write.write_all),
                owners,
            )?,
            read_quorum: quorum(
                "read_quorum",
                write.read_quorum,
                (write.read_majority, write.read_all),
                owners,
            )?,
            request_id: RequestId {
                client: write.request_client,
                sequence: write.request_sequence,
            },
            first_tried_ms: None,
            sloppy: write.sloppy,
        };
        let answer = self.0.coordinator.write_for_peer(write, deadline).await?;
        Ok(reply::Body::Write(WriteReply {
            clock: wire::clock(&answer.clock),
            version: answer.version,
            existed: answer.existed,
            sloppy: answer.sloppy,
        }))
    }

    async fn install(&self, install: InstallPlacement) -> Result<reply::Body, Box<PeerError>> {
        let offered = install
            .placement
            .ok_or_else(|| refused(FieldRefused::invalid("placement", "is missing")))?;
        let offered = Placement::try_from(offered).map_err(|error| match error {
            annulus_proto::PlacementRefused::Whole(PlacementError::Format(format)) => {
                unsupported(&format!("placements of format {format}"))
            }
            _ => refused(FieldRefused::invalid("placement", error.to_string())),
        })?;
        let epoch = match self.0.placement.install_from_peer(offered).await {
            Ok(installed) => installed.epoch,
            // The caller wants this node to hold at least that epoch, and it does.
            Err(InstallError::Refused(PlacementRefused::Older { held, .. })) => held,
            Err(error) => {
                let code = match error {
                    InstallError::Refused(_) => ErrorCode::InvalidArgument,
                    _ => ErrorCode::Unavailable,
                };
                return Err(Box::new(wire::peer_error(&RequestError::unknown(
                    code,
                    error.to_string(),
                ))));
            }
        };
        Ok(reply::Body::InstallPlacement(InstallPlacementReply {
            epoch: epoch.0,
        }))
    }

    fn gossip(&self, gossip: &Gossip) -> Result<reply::Body, Box<PeerError>> {
        let reply = self.0.membership.on_gossip(gossip).map_err(refused)?;
        Ok(reply::Body::Gossip(reply))
    }

    fn publish(&self, said: &Publish) -> Result<reply::Body, Box<PeerError>> {
        let said = Said {
            keyspace: KeyspaceName::from_stored(&said.keyspace).map_err(refused)?,
            channel: said.channel.clone(),
            message: said.message.clone(),
        };
        let listeners = self.0.coordinator.say_here(&said);
        Ok(reply::Body::Publish(PublishReply { listeners }))
    }

    async fn reach(&self, reach: &Reach, deadline: Instant) -> Result<reply::Body, Box<PeerError>> {
        let tried = self.0.membership.reach(reach, deadline).await;
        let reached = tried.map_err(|error| Box::new(wire::peer_error(&error)))?;
        Ok(reply::Body::Reach(ReachReply { reached }))
    }

    fn address(
        &self,
        key: Option<KeyRef>,
        placement: &Placement,
    ) -> Result<KeyAddress, RequestError> {
        let (keyspace, key, member) = wire::read_key_ref(key)?;
        let keyspace = self.0.keyspaces.get(&keyspace)?;
        Ok(KeyAddress::of(placement, keyspace, key).with_member(member))
    }
}

/// Reads a quorum of a forwarded write. If N fell since its sender counted, it needs no more than all owners.
fn quorum(
    field: &'static str,
    count: u32,
    (is_majority, is_all): (bool, bool),
    owners: usize,
) -> Result<Quorum, FieldRefused> {
    if count == 0 {
        return Err(FieldRefused::invalid(field, "is 0; at least 1 is needed"));
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(owners);
    Ok(Quorum {
        count,
        is_majority,
        is_all,
    })
}

fn refused(field: FieldRefused) -> Box<PeerError> {
    Box::new(wire::peer_error(&field.into()))
}

/// Returns the refusal of a request that only a later version knows. Nothing happened, and the request is valid.
fn unsupported(what: &str) -> Box<PeerError> {
    let program = versions::own().program;
    let message = format!("this node runs version {program}, which does not know {what}");
    let error = RequestError::rejected(ErrorCode::Unsupported, message);
    Box::new(wire::peer_error(&error))
}

fn too_late() -> Box<PeerError> {
    let message = "a node got the request after its deadline";
    let error = RequestError::rejected(ErrorCode::Timeout, message);
    Box::new(wire::peer_error(&error))
}

/// Runs a read, and rejects it if the deadline passes. Not for writes, since a late one may have had an effect.
async fn in_time<T>(deadline: Instant, work: impl Future<Output = T>) -> Result<T, RequestError> {
    timeout_at(deadline, work).await.map_err(|_| {
        RequestError::rejected(
            ErrorCode::Timeout,
            "the replica did not read within the deadline",
        )
    })
}
