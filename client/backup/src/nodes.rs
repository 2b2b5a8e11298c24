//! The nodes whose copies are read or filled, according to the current placement.
//!
//! Temporary failures are retried with the newest placement, because nodes restart and partitions move while a command
//! runs.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{
    GetStatusResponse, KeyRecord, MergeStatesRequest, ReadStatesRequest, ReadStatesResponse,
    ReadSumsRequest, SliceSum,
};
use annulus_proto::model::{Consistency, ErrorCode, RequestError};
use annulus_proto::{broke_off, read_status};
use annulus_ring::{Node, NodeId, NodeIndex, PartitionId, Placement};
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex as Lock;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::clock;
use crate::format::Manifest;
use crate::format::Origin;
use crate::keyspaces::Kept;
use crate::objects::OBJECT_BYTES;
use crate::watcher::Watcher;

/// Time for which temporary failures are retried.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two attempts.
pub const PAUSE: Duration = Duration::from_millis(250);

/// Timeout for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Largest number of nodes that are asked for their status concurrently.
const ASKED_AT_ONCE: usize = 32;

/// Time after which the user is told what the command waits for, and then again and again.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// Shortest time between two checks of failing nodes. After a check, a node that hangs is left out, and one that is
/// back is used again.
const LOOKED_AT: Duration = Duration::from_secs(10);

/// Smallest assumed size of a key, in bytes.
const LEAST_KEY_BYTES: u64 = 16;

/// Largest message with states of keys, in bytes: a key at its size limit, with some room.
const MAX_STATES_BYTES: usize = 64 << 20;

/// The way to a cluster.
pub trait Cluster: Send + Sync {
    /// Returns the present placement.
    fn placement(&self) -> LocalBoxFuture<'_, anyhow::Result<Arc<Placement>>>;

    /// Returns the keyspaces that a backup has to keep. Fails if the cluster should not be backed up now.
    fn keyspaces(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Kept>>>;

    /// Returns a node's status, or why there is none. It must not wait for long.
    fn status<'a>(
        &'a self,
        node: &'a Node,
    ) -> LocalBoxFuture<'a, Result<GetStatusResponse, String>>;

    /// Returns a connection to a node's admin port, which is made at the first call.
    fn connect(&self, node: &Node) -> anyhow::Result<Channel>;

    /// Puts the user's credentials on a call, if there are any.
    fn sign(&self, _call: &mut MetadataMap) {}
}

/// Error of a request to one node.
#[derive(Debug, thiserror::Error)]
#[error("{node}: {error}")]
pub(crate) struct NodeFailed {
    /// Name of the node.
    pub(crate) node: String,
    error: RequestError,
}

/// The nodes of a cluster, with the placement that is currently known.
#[derive(derive_more::Debug)]
#[debug("Nodes {{ .. }}")]
pub struct Nodes<'a> {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) watcher: &'a dyn Watcher,
    held: Mutex<Arc<Held>>,
    /// Time of the last message about what the command waits for.
    told: Lock<Option<Instant>>,
}

/// A placement, with its nodes that answer.
pub(crate) struct Held {
    cluster: Arc<dyn Cluster>,
    pub(crate) placement: Arc<Placement>,
    /// Each node of the placement, in its order, or the reason why it does not answer.
    members: Vec<Result<Member, String>>,
    /// The clusters of all that have answered at the nodes' addresses.
    clusters: Vec<Uuid>,
    asked: Instant,
}

#[derive(Clone)]
struct Member {
    copies: CopiesClient<Channel>,
    status: GetStatusResponse,
}

impl<'a> Nodes<'a> {
    /// Asks a cluster for its nodes. The watcher is told about all work with them.
    pub async fn of(cluster: Arc<dyn Cluster>, watcher: &'a dyn Watcher) -> anyhow::Result<Self> {
        Ok(Self {
            held: Mutex::new(Arc::new(Held::ask(cluster.clone()).await?)),
            cluster,
            watcher,
            told: Lock::default(),
        })
    }

    /// Returns the id of the cluster, and the name that its nodes report.
    pub async fn origin(&self) -> Origin {
        let held = self.held().await;
        Origin {
            id: held.placement.cluster_id(),
            name: held.cluster_name().unwrap_or_default().to_owned(),
        }
    }

    /// Fails if a node says that the cluster is neither to be backed up nor restored into, as while it joins other sites.
    pub async fn check_willing(&self) -> anyhow::Result<()> {
        let (held, partition) = (self.held().await, PartitionId(0));
        for owner in held.placement.owners(partition) {
            match held.sums(*owner, partition).await {
                Err(failed) if failed.error.code == ErrorCode::Conflict => {
                    return Err(failed.into());
                }
                _ => {} // the work itself meets other failures, and waits for their end
            }
        }
        Ok(())
    }

    /// Fails if nodes of another cluster than this one answer by now.
    pub(crate) async fn check_cluster(&self, origin: &Origin) -> anyhow::Result<()> {
        let (held, cluster) = (Held::ask(self.cluster.clone()).await?, origin.id);
        if let Some(other) = held.clusters.iter().find(|id| **id != cluster) {
            anyhow::bail!(
                "cluster {other} has taken the place of {cluster}, so no backup was made"
            );
        }
        if let Some(name) = held.cluster_name().filter(|name| *name != origin.name) {
            anyhow::bail!(
                "the cluster is named {name:?} now, which no node said at the start, so no backup was made; run this again"
            );
        }
        Ok(())
    }

    /// Waits until hinted writes, which other nodes accepted for owners that were down, have reached these owners.
    pub(crate) async fn settle(&self) -> anyhow::Result<()> {
        let (since, mut holders) = (clock::now(), BTreeMap::new());
        loop {
            let held = self.held().await;
            holders = held.kept_for_others(holders);
            let Some(kept) = holders.values().next() else {
                return Ok(());
            };
            if since.elapsed() >= PATIENCE {
                anyhow::bail!(
                    "{kept}, and the backup would lack them: see with `annulus status` why they are not delivered"
                );
            }
            self.tell_wait(since, kept);
            sleep(PAUSE).await;
            self.look_again(&held).await?;
        }
    }

    /// Returns the last known placement and nodes.
    pub(crate) async fn held(&self) -> Arc<Held> {
        self.held.lock().await.clone()
    }

    /// Asks the nodes again, unless that has happened since `seen`.
    pub(crate) async fn look_again(&self, seen: &Held) -> anyhow::Result<()> {
        let mut held = self.held.lock().await;
        if ptr::eq(Arc::as_ptr(&held), seen) {
            *held = Arc::new(Held::ask(self.cluster.clone()).await?);
        }
        Ok(())
    }

    /// Reports that some nodes of `seen` failed while the work went on without them. Checks all nodes again if the last
    /// check is old enough: each node that hangs costs up to a minute per request, so it is left out until it answers a
    /// status request.
    pub(crate) async fn some_failed(&self, seen: &Held) {
        if seen.asked.elapsed() >= LOOKED_AT {
            // If no node answers, the next piece of work reports it.
            let _ = self.look_again(seen).await;
        }
    }

    /// Tells the user from time to time what the command has been waiting for since then.
    pub(crate) fn tell_wait(&self, since: Instant, what: &impl Display) {
        let mut told = self.told.lock();
        if told.map_or(since, |told| told.max(since)).elapsed() >= TOLD_EVERY {
            *told = Some(clock::now());
            let left = PATIENCE.saturating_sub(since.elapsed()).as_secs();
            self.watcher
                .say(&format!("waiting for up to {left} s more: {what}"));
        }
    }

    /// Does some work with the nodes. Temporary failures are retried for a minute after the first one.
    pub(crate) async fn insist<T>(
        &self,
        work: impl AsyncFn(&Held) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.insist_while_advancing(|| 0, work).await
    }

    /// Does long work like [`Self::insist`]. The minute begins anew whenever an attempt has raised `done`.
    pub(crate) async fn insist_while_advancing<T>(
        &self,
        done: impl Fn() -> usize,
        work: impl AsyncFn(&Held) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut first = None;
        loop {
            let (held, before) = (self.held().await, done());
            let error = match work(held.as_ref()).await {
                Err(error) if may_pass(&error) => error,
                ended => return ended,
            };
            first = first.filter(|_| done() == before);
            // The time counts from the first failure: a node that hung has already cost up to a minute, and others may
            // replace it.
            let since = *first.get_or_insert(clock::now());
            if since.elapsed() >= PATIENCE {
                return Err(error);
            }
            self.tell_wait(since, &error);
            sleep(PAUSE).await;
            // If no node answers, the next attempt reports it.
            let _ = self.look_again(&held).await;
        }
    }
}

fn may_pass(error: &anyhow::Error) -> bool {
    let failed = error.downcast_ref::<NodeFailed>();
    failed.is_some_and(|failed| failed.error.is_retryable())
}

/// Refuses the status of another node that has got this one's address. Its copies would count twice.
fn own_status(node: &Node, status: GetStatusResponse) -> Result<GetStatusResponse, String> {
    if status.node_id == node.id.to_string() {
        return Ok(status);
    }
    let (address, other) = (&node.addresses.admin, &status.node_id);
    Err(format!("another node listens at {address}: {other}"))
}

impl Held {
    async fn ask(cluster: Arc<dyn Cluster>) -> anyhow::Result<Self> {
        let asked = clock::now();
        let placement = cluster.placement().await?;
        let statuses = placement.nodes().iter().map(|node| cluster.status(node));
        let statuses: Vec<_> = stream::iter(statuses)
            .buffered(ASKED_AT_ONCE)
            .collect()
            .await;
        let answers = statuses.iter().flatten();
        let clusters = answers.filter_map(|it| it.cluster_id.parse::<Uuid>().ok());
        let clusters: Vec<Uuid> = clusters.collect();
        let mut members = Vec::new();
        for (node, status) in placement.nodes().iter().zip(statuses) {
            let copies = CopiesClient::new(cluster.connect(node)?)
                .max_decoding_message_size(MAX_STATES_BYTES)
                .max_encoding_message_size(MAX_STATES_BYTES);
            let status = status.and_then(|status| own_status(node, status));
            members.push(status.map(|status| Member { copies, status }));
        }
        Ok(Self {
            cluster,
            placement,
            members,
            clusters,
            asked,
        })
    }

    /// Returns how many of a partition's `owners` copies must be read so that each acknowledged write is in at least
    /// one of them, for writes with the default consistency and for those at a quorum, which any keyspace may ask for.
    pub(crate) fn needed(&self, owners: usize) -> usize {
        let held_by = |status: &GetStatusResponse| {
            let level = status.default_write.parse::<Consistency>().ok();
            level.and_then(|level| level.resolve(owners))
        };
        let defaults = self.statuses().filter_map(held_by);
        owners + 1 - defaults.fold(owners / 2 + 1, usize::min)
    }

    /// Returns the approximate number of keys that fill an object.
    pub(crate) fn keys_of_an_object(&self) -> u64 {
        let keys: u64 = self.statuses().map(|status| status.keys).sum();
        let bytes: u64 = self.statuses().map(|status| status.data_bytes).sum();
        let key_bytes = (bytes / keys.max(1)).max(LEAST_KEY_BYTES);
        (OBJECT_BYTES as u64 / key_bytes).max(1)
    }

    /// Describes the hints (writes for owners that lack them) of each node that holds some.
    ///
    /// A node that does not answer is taken to hold what it held `before`.
    fn kept_for_others(&self, mut before: BTreeMap<NodeId, String>) -> BTreeMap<NodeId, String> {
        let nodes = self.placement.nodes().iter().zip(&self.members);
        let kept = nodes.filter_map(|(node, member)| match member {
            Ok(member) => Some((node.id, self.kept_by(&member.status)?)),
            Err(_) => before.remove_entry(&node.id),
        });
        kept.collect()
    }

    fn kept_by(&self, status: &GetStatusResponse) -> Option<String> {
        let kept = status.hints.iter().find(|kept| kept.sloppy > 0)?;
        let target = kept.target.parse().ok();
        let target = target.and_then(|id| self.placement.node_by_id(id));
        let target = target.map_or(&kept.target, |node| &node.name);
        let (node, count) = (&status.name, kept.sloppy);
        Some(format!("{node} keeps {count} writes for {target}"))
    }

    /// Returns the checksums of a node's copy.
    pub(crate) async fn sums(
        &self,
        node: NodeIndex,
        partition: PartitionId,
    ) -> Result<Vec<SliceSum>, NodeFailed> {
        let asked = ReadSumsRequest {
            partition: partition.0.into(),
            epoch: self.placement.epoch().0,
        };
        let sums = self.call(node, CopiesClient::read_sums, asked).await?;
        Ok(sums.slices)
    }

    /// Returns some keys' states from a node's copy.
    pub(crate) async fn states(
        &self,
        node: NodeIndex,
        asked: ReadStatesRequest,
    ) -> Result<ReadStatesResponse, NodeFailed> {
        self.call(node, CopiesClient::read_states, asked).await
    }

    /// Merges keys' states from a backup into a node's copies.
    pub(crate) async fn merge(
        &self,
        node: NodeIndex,
        (source, records): (&Manifest, Vec<KeyRecord>),
    ) -> Result<(), NodeFailed> {
        let asked = MergeStatesRequest {
            epoch: self.placement.epoch().0,
            records,
            source_cluster_id: source.cluster.id.to_string(),
        };
        self.call(node, CopiesClient::merge_states, asked).await?;
        Ok(())
    }

    /// Returns the cluster's name, which may be empty; `None`: no node has answered.
    fn cluster_name(&self) -> Option<&str> {
        let names = self.statuses().map(|status| status.cluster_name.as_str());
        names.max() // nodes of earlier programs report none
    }

    fn statuses(&self) -> impl Iterator<Item = &GetStatusResponse> {
        let answering = self.members.iter().flatten();
        answering.map(|member| &member.status)
    }

    /// Calls a method of a node, with the user's credentials and within [`ANSWER_TIMEOUT`].
    async fn call<A, T>(
        &self,
        node: NodeIndex,
        method: impl AsyncFnOnce(&mut CopiesClient<Channel>, Request<A>) -> Result<Response<T>, Status>,
        asked: A,
    ) -> Result<T, NodeFailed> {
        let failed = |error| {
            let node = self.placement.node(node).name.clone();
            NodeFailed { node, error }
        };
        let mut copies = match &self.members[usize::from(node.0)] {
            Ok(member) => member.copies.clone(),
            Err(why) => return Err(failed(RequestError::rejected(ErrorCode::Unavailable, why))),
        };
        let mut request = Request::new(asked);
        self.cluster.sign(request.metadata_mut());
        let error = match timeout(ANSWER_TIMEOUT, method(&mut copies, request)).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) if broke_off(&status) => {
                let why = format!("the connection broke: {}", status.message());
                RequestError::unknown(ErrorCode::Unavailable, why)
            }
            Ok(Err(status)) => read_status(&status),
            Err(_) => RequestError::unknown(ErrorCode::Timeout, "no answer"),
        };
        Err(failed(error))
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::admin::v1::HintBacklog;
    use annulus_proto::write_status;
    use annulus_ring::{
        Capacity, HashSeed, NodeAddresses, NodeState, PartitionCount, ReplicationFactor, Zone,
        found,
    };

    use super::*;

    /// A cluster of three nodes that nobody reaches.
    struct Away;

    impl Cluster for Away {
        fn placement(&self) -> LocalBoxFuture<'_, anyhow::Result<Arc<Placement>>> {
            let nodes = [1_u128, 2, 3].map(|number| Node {
                id: NodeId(Uuid::from_u128(number)),
                name: format!("node-{number}"),
                addresses: NodeAddresses {
                    grpc: format!("node-{number}:9600"),
                    http: format!("node-{number}:9601"),
                    peer: format!("node-{number}:9602"),
                    admin: format!("node-{number}:9603"),
                },
                zone: Zone::from("z1"),
                capacity: Capacity::ONE,
                state: NodeState::Active,
            });
            let partitions = PartitionCount::new(64).unwrap();
            let copies = ReplicationFactor::new(3).unwrap();
            let placement = found(Uuid::from_u128(9), HashSeed(7), partitions, copies, &nodes);
            let placement = Arc::new(placement.unwrap());
            Box::pin(async move { Ok(placement) })
        }

        fn keyspaces(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Kept>>> {
            Box::pin(async { Ok(Vec::new()) })
        }

        fn status<'a>(
            &'a self,
            _: &'a Node,
        ) -> LocalBoxFuture<'a, Result<GetStatusResponse, String>> {
            Box::pin(async { Err("no answer".to_owned()) })
        }

        fn connect(&self, _: &Node) -> anyhow::Result<Channel> {
            Ok(Channel::from_static("http://127.0.0.1:1").connect_lazy())
        }
    }

    #[tokio::test]
    async fn a_connection_that_a_node_gives_up_is_no_final_error() {
        let cluster = Arc::new(Misled(|| Ok(keeping(0))));
        let held = Held::ask(cluster).await.unwrap();
        let mut before_the_answer = Status::internal("h2 protocol error: http2 error");
        before_the_answer.set_source(Arc::new(std::io::Error::other("GOAWAY")));
        let within_the_answer = Status::internal("Unexpected EOF decoding stream.");
        let defect = write_status(&RequestError::unknown(ErrorCode::Internal, "a defect"));
        for (status, passes) in [
            (before_the_answer, true),
            (within_the_answer, true),
            (defect, false),
        ] {
            let answer = held.call::<(), ()>(NodeIndex(0), async |_, _| Err(status), ());
            let error = anyhow::Error::from(answer.await.unwrap_err());
            assert_eq!(may_pass(&error), passes, "{error}");
        }
    }

    /// The cluster of [`Away`], if all its addresses lead to the node whose status this function returns.
    struct Misled<F>(F);

    impl<F: Fn() -> Result<GetStatusResponse, String> + Send + Sync> Cluster for Misled<F> {
        fn placement(&self) -> LocalBoxFuture<'_, anyhow::Result<Arc<Placement>>> {
            Away.placement()
        }

        fn keyspaces(&self) -> LocalBoxFuture<'_, anyhow::Result<Vec<Kept>>> {
            Away.keyspaces()
        }

        fn status<'a>(
            &'a self,
            _: &'a Node,
        ) -> LocalBoxFuture<'a, Result<GetStatusResponse, String>> {
            Box::pin(async { self.0() })
        }

        fn connect(&self, node: &Node) -> anyhow::Result<Channel> {
            Away.connect(node)
        }
    }

    /// Returns the status of the first node, which keeps `sloppy` writes that it was counted for.
    fn keeping(sloppy: u64) -> GetStatusResponse {
        GetStatusResponse {
            node_id: NodeId(Uuid::from_u128(1)).to_string(),
            hints: vec![HintBacklog {
                sloppy,
                ..HintBacklog::default()
            }],
            ..GetStatusResponse::default()
        }
    }

    #[tokio::test]
    async fn a_node_that_answers_at_the_address_of_another_counts_once() {
        let cluster = Arc::new(Misled(|| Ok(keeping(0))));
        let held = Held::ask(cluster).await.unwrap();
        let used = held.members.iter().filter(|member| member.is_ok());
        assert_eq!(used.count(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_a_node_keeps_are_waited_for_while_it_is_silent() {
        for (silent_for, settles) in [(PATIENCE / 2, true), (PATIENCE * 2, false)] {
            let began = clock::now();
            let cluster = Misled(move || match began.elapsed() {
                time if time < PAUSE => Ok(keeping(3)),
                time if time < silent_for => Err("no answer".to_owned()),
                _ => Ok(keeping(0)),
            });
            let nodes = Nodes::of(Arc::new(cluster), &()).await.unwrap();
            assert_eq!(nodes.settle().await.is_ok(), settles);
            assert!(began.elapsed() >= silent_for.min(PATIENCE));
        }
    }
}
