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
use annulus_proto::model::{ErrorCode, FieldRefused, Key, KeyspaceName, RequestError};
use annulus_proto::peer::v1::{
    DigestReply, DigestsReply, FindFirstTry, Gossip, InstallPlacement, InstallPlacementReply,
    KeyRef, Merge, MergeReason, MergeReply, PeerError, Publish, PublishReply, Reach, ReachReply,
    Read, ReadDigests, ReadReply, Reply, Request, Write, WriteReply, reply, request,
};
use annulus_replica::clock::{Clock, milliseconds};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge as ReplicaMerge, Merged, Replica, ReplicaError};
use annulus_replica::versions;
use annulus_ring::{NodeId, Placement, PlacementError, RingEpoch};
use futures::future::try_join_all;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use self::admission::Stamp;
use crate::agreement::Agreement;
use crate::coordinator::{Coordinator, MOST_TOGETHER, Said};
use crate::hints::Hints;
use crate::membership::Membership;
use crate::moves::MovePace;
use crate::parts::NodeParts;
use crate::peer::{Peers, Quorum, QuorumWrite, wire};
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
    peers: Peers,
    coordinator: Coordinator,
    hints: Hints,
    membership: Membership,
    disks: DiskStanding,
    move_pace: MovePace,
    clock: Arc<dyn Clock>,
    forwarded_writes: Semaphore,
    tree_reads: Semaphore,
}

/// A request that the placement in use has admitted, with all that its answer is made from.
struct Admitted<'a> {
    node: &'a Inner,
    placement: Arc<Placement>,
    stamp: Stamp,
    deadline: Instant,
}

type Answer = Result<reply::Body, RequestError>;

impl Responder {
    /// Creates a responder from the parts of a node.
    pub fn new(
        parts: &NodeParts,
        coordinator: Coordinator,
        agreement: Option<Agreement>,
        (membership, disks, move_pace): (Membership, DiskStanding, MovePace),
    ) -> Self {
        Self(Arc::new(Inner {
            placement: parts.placement.clone(),
            keyspaces: parts.keyspaces.clone(),
            agreement,
            replica: parts.replica.clone(),
            peers: parts.peers.clone(),
            coordinator,
            hints: parts.hints.clone(),
            membership,
            disks,
            move_pace,
            clock: parts.clock.clone(),
            forwarded_writes: Semaphore::new(MAX_FORWARDED_WRITES),
            tree_reads: Semaphore::new(tree::MAX_TREE_READS),
        }))
    }

    pub fn placement(&self) -> &PlacementStore {
        &self.0.placement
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
    pub fn respond(&self, from: NodeId, request: Request) -> impl Future<Output = Reply> {
        let deadline = self.0.clock.now() + Duration::from_millis(request.deadline_ms.into());
        self.0.peers.witness().hear(from, request.logs);
        self.respond_by(from, request, deadline)
    }

    async fn respond_by(&self, from: NodeId, request: Request, deadline: Instant) -> Reply {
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
            Some(_) if deadline <= self.0.clock.now() => {
                let message = "a node got the request after its deadline";
                Err(RequestError::rejected(ErrorCode::Timeout, message))
            }
            Some(body) => {
                self.0.membership.asked();
                self.learn_keyspace(&body, deadline).await;
                let acted = self.act(body, epoch, &request.session, deadline).await;
                // Its refusals have their form for the wire already.
                Ok(acted.unwrap_or_else(|refusal| reply::Body::Error(*refusal)))
            }
            // A request without a body is of a kind that only later versions know.
            None => Err(unsupported("the request")),
        };
        let body = answer.unwrap_or_else(|error| reply::Body::Error(wire::peer_error(&error)));
        Reply {
            id: request.id,
            logs: Some(self.0.peers.witness().for_reply(from)),
            body: Some(body),
        }
    }

    async fn act(
        &self,
        body: request::Body,
        epoch: RingEpoch,
        session: &str,
        deadline: Instant,
    ) -> Result<reply::Body, Box<PeerError>> {
        use request::Body;
        let admitted = self.admit(&body, epoch, session, deadline)?;
        let fenced = match &body {
            Body::Write(_) | Body::Propose(_) => false,
            Body::Types(asked) => !types::is_update(asked),
            _ => true,
        };
        // Large futures are on the heap: otherwise each read would be as large as they are.
        let answer = match body {
            Body::Read(read) => admitted.read(read).await,
            Body::Digest(read) => admitted.digest(read.key).await,
            Body::Digests(read) => Box::pin(admitted.digests(read)).await,
            Body::Merge(merge) => admitted.merge(merge).await,
            Body::Write(write) => Box::pin(admitted.write(write)).await,
            Body::FindFirstTry(asked) => Box::pin(admitted.first_try(asked)).await,
            Body::HintCredit(asked) => Ok(admitted.hint_credit(asked)),
            Body::DeliverHints(hints) => Box::pin(admitted.deliver_hints(hints)).await,
            Body::SloppyRoom(asked) => Ok(admitted.sloppy_room(asked)),
            Body::KeepSloppy(kept) => Box::pin(admitted.keep_sloppy(kept)).await,
            Body::ReadTree(read) => Box::pin(admitted.read_tree(read)).await,
            Body::ReadLeaves(read) => Box::pin(admitted.read_leaves(read)).await,
            Body::ScanStates(scan) => Box::pin(admitted.scan_states(scan)).await,
            Body::ScanHeads(scan) => Box::pin(admitted.scan_heads(scan)).await,
            Body::AskDisk(_) => Ok(reply::Body::Disk(wire::disk_report(self.0.disks.own()))),
            Body::ConfirmTombstones(confirm) => {
                Box::pin(admitted.confirm_tombstones(confirm)).await
            }
            Body::RemoveTombstones(remove) => Box::pin(admitted.remove_tombstones(remove)).await,
            Body::CountHints(count) => admitted.count_hints(count),
            Body::ForgetCaches(forget) => Box::pin(admitted.forget_caches(forget)).await,
            Body::Types(asked) => Box::pin(admitted.ask_types(asked)).await,
            Body::Prepare(prepare) => Box::pin(admitted.prepare(prepare)).await,
            Body::Accept(accept) => Box::pin(admitted.accept(accept)).await,
            Body::Propose(propose) => Box::pin(admitted.propose(propose)).await,
            // These need no placement, and `respond_by` has answered them.
            Body::InstallPlacement(_)
            | Body::Gossip(_)
            | Body::Reach(_)
            | Body::ShareKeyspaces(_)
            | Body::VoteKeyspaces(_)
            | Body::Publish(_) => return Err(refusal(&unsupported("the request"))),
        };
        if fenced && !mistake::is_made(Mistake::FenceOnlyBefore) {
            if matches!(&answer, Err(error) if error.code == ErrorCode::StaleEpoch) {
                // Fences rise before their placement is in use. Without that placement the caller would ask again at once.
                let installed = self.0.placement.between_installations();
                drop(admitted.in_time(installed).await);
            }
            self.still_admits(admitted.stamp)?;
        }
        answer.map_err(|error| refusal(&error))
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

    async fn install(&self, install: InstallPlacement) -> Answer {
        let offered = install
            .placement
            .ok_or_else(|| FieldRefused::invalid("placement", "is missing"))?;
        let offered = Placement::try_from(offered).map_err(|error| match error {
            annulus_proto::PlacementRefused::Whole(PlacementError::Format(format)) => {
                unsupported(&format!("placements of format {format}"))
            }
            _ => FieldRefused::invalid("placement", error.to_string()).into(),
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
                return Err(RequestError::unknown(code, error.to_string()));
            }
        };
        Ok(reply::Body::InstallPlacement(InstallPlacementReply {
            epoch: epoch.0,
        }))
    }

    fn gossip(&self, gossip: &Gossip) -> Answer {
        Ok(reply::Body::Gossip(self.0.membership.on_gossip(gossip)?))
    }

    fn publish(&self, said: &Publish) -> Answer {
        let said = Said {
            keyspace: KeyspaceName::from_stored(&said.keyspace)?,
            channel: said.channel.clone(),
            message: said.message.clone(),
        };
        let listeners = self.0.coordinator.say_here(&said);
        Ok(reply::Body::Publish(PublishReply { listeners }))
    }

    async fn reach(&self, reach: &Reach, deadline: Instant) -> Answer {
        let reached = self.0.membership.reach(reach, deadline).await?;
        Ok(reply::Body::Reach(ReachReply { reached }))
    }
}

impl Admitted<'_> {
    async fn read(&self, read: Read) -> Answer {
        let address = self.address(read.key)?;
        let state = self.in_time(self.node.replica.read(&address)).await??;
        let state = state.as_ref().map(KeyState::encode);
        let ancestries = if read.ancestries {
            self.node.replica.ancestries(&address)
        } else {
            Vec::new()
        };
        let ancestries = ancestries.iter().map(wire::ancestry).collect();
        Ok(reply::Body::Read(ReadReply { state, ancestries }))
    }

    async fn digest(&self, key: Option<KeyRef>) -> Answer {
        let address = self.address(key)?;
        let digest = self.in_time(self.node.replica.digest(&address)).await??;
        Ok(reply::Body::Digest(DigestReply { digest }))
    }

    /// Reads the digests of several keys. Their partitions are checked one by one, after the reads.
    async fn digests(&self, read: ReadDigests) -> Answer {
        check_count("keys", read.keys.len(), MOST_TOGETHER)?;
        let keyspace = KeyspaceName::from_stored(&read.keyspace)?;
        let keyspace = self.node.keyspaces.get(&keyspace)?;
        let replica = &self.node.replica;
        let digests = read.keys.into_iter().map(async |key| {
            let address = KeyAddress::of(&self.placement, keyspace.clone(), Key::new(key)?);
            let digest = replica.digest(&address).await?;
            replica.check_fence(address.partition(), self.stamp.epoch)?;
            Ok::<_, RequestError>(DigestReply { digest })
        });
        let digests = self.in_time(try_join_all(digests)).await??;
        Ok(reply::Body::Digests(DigestsReply { digests }))
    }

    async fn merge(&self, merge: Merge) -> Answer {
        let merging = self.node.replica.merge(self.check_merge(merge)?);
        let Merged { changed, differs } = merging.await?;
        Ok(reply::Body::Merge(MergeReply { changed, differs }))
    }

    /// Decodes a merge, and refuses one that this node can't take.
    fn check_merge(&self, merge: Merge) -> Result<ReplicaMerge, RequestError> {
        let is_background = merge.reason() == MergeReason::AntiEntropy;
        let address = self.address(merge.key)?;
        let state = wire::state_in("state", &merge.state)?;
        if merge.lifetime_ms > 0 {
            let lifetime = Duration::from_millis(merge.lifetime_ms.into());
            self.check_stamp(&state, lifetime)?;
        }
        let can_wait = is_background && state.value_bytes() > 0;
        if can_wait && !self.node.replica.has_room_for_background() {
            return Err(ReplicaError::DiskFull.into());
        }
        Ok(ReplicaMerge {
            address,
            state,
            deadline: self.deadline,
            fence: self.stamp.epoch,
        })
    }

    /// Refuses a client's write whose timestamp comes from a clock that is behind. If it was acknowledged, it might
    /// lose to the value that it was to replace. A node that doubts its own clock refuses none.
    fn check_stamp(&self, state: &KeyState, lifetime: Duration) -> Result<(), ReplicaError> {
        let age_ms = milliseconds(lifetime.saturating_sub(self.time_left()));
        match (state.max_stamp(), self.node.clock.trusted_ms()) {
            (Some(stamp), Ok(now_ms)) => Ok(stamp.check_behind(now_ms, age_ms)?),
            _ => Ok(()),
        }
    }

    async fn first_try(&self, asked: FindFirstTry) -> Answer {
        let (client, sequence) = (asked.request_client, asked.request_sequence);
        let (address, id) = (self.address(asked.key)?, RequestId { client, sequence });
        let found = self.node.replica.first_try(&address, id);
        let found = self.in_time(found).await??;
        Ok(reply::Body::FirstTry(wire::first_try(found)))
    }

    fn forwarding_permit(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        self.node.forwarded_writes.try_acquire().map_err(|_| {
            let message =
                format!("{MAX_FORWARDED_WRITES} writes of other nodes are under way here");
            RequestError::overloaded(message, RETRY_AFTER)
        })
    }

    async fn write(&self, write: Write) -> Answer {
        let _permit = self.forwarding_permit()?;
        let owners = usize::from(self.placement.replication_factor().get());
        let (keyspace, key, member) = wire::read_key_ref(write.key)?;
        if member.is_some() {
            return Err(FieldRefused::invalid("member", "is written with its key").into());
        }
        let write = QuorumWrite {
            keyspace,
            key,
            value: write.value,
            context: wire::read_clock(&write.clock),
            ttl: wire::read_ttl(write.ttl)?,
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
            first_tried_ms: write.retry_since_ms.unwrap_or(0),
            is_retry: write.retry_since_ms.is_some(),
            sloppy: write.sloppy,
        };
        let coordinator = &self.node.coordinator;
        let answer = coordinator.write_for_peer(write, self.deadline).await?;
        Ok(reply::Body::Write(WriteReply {
            clock: wire::clock(&answer.clock),
            version: answer.version,
            existed: answer.existed,
            sloppy: answer.sloppy,
        }))
    }

    fn address(&self, key: Option<KeyRef>) -> Result<KeyAddress, RequestError> {
        let (keyspace, key, member) = wire::read_key_ref(key)?;
        let keyspace = self.node.keyspaces.get(&keyspace)?;
        Ok(KeyAddress::of(&self.placement, keyspace, key).with_member(member))
    }

    fn time_left(&self) -> Duration {
        let now = self.node.clock.now();
        self.deadline.saturating_duration_since(now)
    }

    /// Runs a read, and rejects it if the deadline passes. Not for writes, since a late one may have had an effect.
    async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, RequestError> {
        timeout_at(self.deadline, work).await.map_err(|_| {
            let message = "the replica did not read within the deadline";
            RequestError::rejected(ErrorCode::Timeout, message)
        })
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

/// Refuses a request that names more than `most` things in a field.
fn check_count(field: &'static str, count: usize, most: usize) -> Result<(), FieldRefused> {
    if count > most {
        return Err(FieldRefused::invalid(
            field,
            format!("are {count}, at most {most}"),
        ));
    }
    Ok(())
}

fn refusal(error: &RequestError) -> Box<PeerError> {
    Box::new(wire::peer_error(error))
}

/// Returns the refusal of a request that only a later version knows. Nothing happened, and the request is valid.
fn unsupported(what: &str) -> RequestError {
    let program = versions::own().program;
    let message = format!("this node runs version {program}, which does not know {what}");
    RequestError::rejected(ErrorCode::Unsupported, message)
}
