//! The client that callers use to read and write keys.

mod keyspaces;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use annulus_proto::cluster::v1::{GetStateRequest, State};
use annulus_proto::kv::v1::{
    DeleteRequest, GetRequest, GetRingRequest, ListKeysRequest, PutRequest, RequestId,
};
use annulus_proto::model::{Consistency, ErrorCode, Key, KeyspaceName};
use annulus_ring::Placement;
use bytes::Bytes;
use futures::stream::{self, Stream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::answer::{Cursor, KeyPage, Reading, Removal, Writing};
use crate::attempts::Attempts;
use crate::clock;
use crate::context::Context;
use crate::error::ClientError;
use crate::operation::Operation;
use crate::options::{ClientOptions, DeleteOptions, GetOptions, ListOptions, PutOptions, Routing};
use crate::retry::RetryPolicy;
use crate::ring_view::RingView;
use crate::route::{Address, order};
use crate::session::Session;

/// Shortest time between two refreshes of the placement.
const REFRESH_PAUSE: Duration = Duration::from_secs(1);

/// Client that reads and writes keys over all nodes of a cluster. Cheap to clone; clones share connections, the known
/// placement and the retry budget.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    attempts: Attempts,
    ring: RingView,
    /// Random id of this client; with `sequence` it identifies each write.
    id: u64,
    sequence: AtomicU64,
    /// Counter that spreads requests evenly over equivalent nodes.
    turn: AtomicUsize,
    refreshing: AtomicBool,
    stop: CancellationToken,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Client {
    /// Connects to the cluster that the given nodes (client gRPC, `host:port`) belong to. With `Routing::Owner` it
    /// fetches the placement at once and fails if no node can be reached; with `Routing::Endpoint` it connects at the
    /// first request.
    pub async fn connect<E, A>(endpoints: E, options: ClientOptions) -> Result<Self, ClientError>
    where
        E: IntoIterator<Item = A>,
        A: AsRef<str>,
    {
        let endpoints: Vec<Address> = endpoints
            .into_iter()
            .map(|address| Address::from(address.as_ref()))
            .collect();
        if endpoints.is_empty() {
            return Err(ClientError::invalid(
                "no endpoint given; give one HOST:PORT at least",
            ));
        }
        let shared = Shared {
            attempts: Attempts::new(options),
            ring: RingView::new(endpoints),
            id: clock::random_id(),
            sequence: AtomicU64::new(clock::random_id()),
            turn: AtomicUsize::new(0),
            refreshing: AtomicBool::new(false),
            stop: CancellationToken::new(),
        };
        let client = Self {
            shared: Arc::new(shared),
        };
        if client.shared.routing() == Routing::Owner {
            client.ring().await?;
        }
        Ok(client)
    }

    /// Reads a key. An absent key is not an error: the reading then has no values.
    pub async fn get(&self, key: &Key, options: &GetOptions) -> Result<Reading, ClientError> {
        let request = GetRequest {
            keyspace: options.keyspace.to_string(),
            key: key.to_bytes(),
            read_consistency: to_wire(options.consistency),
            min_context: Context::to_wire(options.min_context.as_ref()),
        };
        match self
            .send(&options.keyspace, key, &request, options.timeout)
            .await
        {
            Ok(response) => Ok(response.into()),
            Err(error) if error.code == ErrorCode::NotFound => Ok(Reading {
                context: error.context,
                ..Reading::default()
            }),
            Err(error) => Err(error),
        }
    }

    /// Writes a key.
    pub async fn put(
        &self,
        key: &Key,
        value: impl Into<Bytes>,
        options: &PutOptions,
    ) -> Result<Writing, ClientError> {
        let request = PutRequest {
            keyspace: options.keyspace.to_string(),
            key: key.to_bytes(),
            value: value.into(),
            context: Context::to_wire(options.context.as_ref()),
            ttl: options.ttl.map(|ttl| {
                i64::try_from(ttl.seconds()).expect("a time to live is ten years at most")
            }),
            write_consistency: to_wire(options.consistency),
            request_id: Some(self.next_request_id()),
            sloppy: options.sloppy,
            condition: options.condition.clone().map(Into::into),
            tried_ms: 0,
        };
        let response = self
            .send(&options.keyspace, key, &request, options.timeout)
            .await?;
        Ok(response.into())
    }

    /// Deletes a key.
    pub async fn delete(&self, key: &Key, options: &DeleteOptions) -> Result<Removal, ClientError> {
        let request = DeleteRequest {
            keyspace: options.keyspace.to_string(),
            key: key.to_bytes(),
            context: Context::to_wire(options.context.as_ref()),
            read_consistency: to_wire(options.read_consistency),
            write_consistency: to_wire(options.write_consistency),
            request_id: Some(self.next_request_id()),
            sloppy: options.sloppy,
            condition: options.condition.clone().map(Into::into),
            tried_ms: 0,
        };
        match self
            .send(&options.keyspace, key, &request, options.timeout)
            .await
        {
            Ok(response) => Ok(response.into()),
            Err(error) if error.code == ErrorCode::NotFound => Ok(Removal {
                deleted: false,
                context: error.context,
                sloppy: false,
            }),
            Err(error) => Err(error),
        }
    }

    /// Returns one page of a keyspace's keys. Start with `None`, continue with [`KeyPage::next`]. All pages together
    /// contain each key at most once, and every key that existed during the whole listing.
    pub async fn list(
        &self,
        after: Option<&Cursor>,
        options: &ListOptions,
    ) -> Result<KeyPage, ClientError> {
        let request = ListKeysRequest {
            keyspace: options.keyspace.to_string(),
            prefix: options.prefix.clone(),
            after: after.map_or_default(|cursor| cursor.0.clone()),
            limit: options.limit.unwrap_or_default(),
            read_consistency: to_wire(options.consistency),
        };
        Ok(self.ask_any(&request, options.timeout).await?.try_into()?)
    }

    /// Streams all pages of a listing in order; the first error ends the stream.
    pub fn list_all(
        &self,
        options: ListOptions,
    ) -> impl Stream<Item = Result<Vec<Key>, ClientError>> + Send + use<> {
        let begin = Some((self.clone(), options, None));
        stream::try_unfold(begin, |at| async move {
            let Some((client, options, after)) = at else {
                return Ok(None);
            };
            let page = client.list(after.as_ref(), &options).await?;
            let next = page.next.map(|next| (client, options, Some(next)));
            Ok(Some((page.keys, next)))
        })
    }

    /// Starts a session, which reads its own writes and never reads an older state than before, at any consistency
    /// level. `strong` keyspaces have no contexts: there, a read of one copy may be old.
    pub fn session(&self) -> Session {
        Session::new(self.clone())
    }

    /// Fetches the current placement from a node.
    pub async fn ring(&self) -> Result<Arc<Placement>, ClientError> {
        self.shared.fetch_ring().await
    }

    /// Returns the cluster's state as one of its nodes sees it. Works without a quorum, too.
    pub async fn state(&self) -> Result<State, ClientError> {
        let answer = self.ask_any(&GetStateRequest {}, None).await?;
        Ok(answer.state.unwrap_or_default())
    }

    /// Returns the timeout of requests that set none.
    pub(crate) fn timeout(&self) -> Duration {
        self.shared.attempts.options.timeout
    }

    pub(crate) async fn send<O: Operation>(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        operation: &O,
        time: Option<Duration>,
    ) -> Result<O::Answer, ClientError> {
        let shared = &self.shared;
        let (owners, others) = shared.candidates(keyspace.as_str(), key.as_bytes());
        let route = shared.route(&owners, &others, O::IS_WRITE);
        let result = shared.attempts.run(&route, operation, time).await;
        self.notice(result.as_ref().ok().and_then(|it| it.epoch), &route);
        result.map(|it| it.answer)
    }

    /// Sends a request that any node can answer.
    async fn ask_any<O: Operation>(
        &self,
        request: &O,
        time: Option<Duration>,
    ) -> Result<O::Answer, ClientError> {
        let shared = &self.shared;
        let (_, coordinators) = shared.candidates("", b""); // it concerns no single key
        let route = shared.route(&[], &coordinators, false);
        Ok(shared.attempts.run(&route, request, time).await?.answer)
    }

    /// Refreshes the placement in the background if an answer has another epoch, or the first owner seems gone.
    fn notice(&self, epoch: Option<u64>, route: &[Address]) {
        let shared = &self.shared;
        if shared.routing() == Routing::Endpoint {
            return;
        }
        if let Some(epoch) = epoch {
            shared.ring.see_epoch(epoch);
        }
        let owner_gone = route
            .first()
            .is_some_and(|owner| shared.attempts.pool.is_avoided(owner, clock::now()));
        // A cluster that was founded again counts its epochs from the start.
        let is_older = epoch.is_some_and(|epoch| epoch < shared.ring.epoch());
        if shared.ring.is_behind() || is_older || owner_gone {
            self.refresh_in_background();
        }
    }

    fn refresh_in_background(&self) {
        if self.shared.refreshing.swap(true, Ordering::AcqRel) {
            return;
        }
        let weak = Arc::downgrade(&self.shared);
        let stop = self.shared.stop.clone();
        let refresh = async move {
            if let Some(shared) = weak.upgrade()
                && let Err(error) = shared.fetch_ring().await
            {
                warn!(%error, "the placement could not be refreshed; going on with the old one");
            }
            sleep(REFRESH_PAUSE).await;
            if let Some(shared) = weak.upgrade() {
                shared.refreshing.store(false, Ordering::Release);
            }
        };
        tokio::spawn(async move {
            stop.run_until_cancelled(refresh).await;
        });
    }

    fn next_request_id(&self) -> RequestId {
        let sequence = self.shared.sequence.fetch_add(1, Ordering::Relaxed);
        let annulus_causality::RequestId { client, sequence } =
            annulus_causality::RequestId::dated(self.shared.id, sequence);
        RequestId { client, sequence }
    }
}

impl Shared {
    fn routing(&self) -> Routing {
        self.attempts.options.routing
    }

    fn route(&self, owners: &[Address], others: &[Address], is_write: bool) -> Vec<Address> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let now = clock::now();
        order(owners, others, is_write, turn, |address| {
            self.attempts.pool.is_avoided(address, now)
        })
    }

    /// Returns the key's owners, if requests are to go there, and other nodes that can coordinate.
    fn candidates(&self, keyspace: &str, key: &[u8]) -> (Vec<Address>, Vec<Address>) {
        match self.routing() {
            Routing::Owner => self.ring.candidates(keyspace, key),
            Routing::Endpoint => (Vec::new(), self.ring.endpoints().to_vec()),
        }
    }

    async fn fetch_ring(&self) -> Result<Arc<Placement>, ClientError> {
        let (_, known) = self.ring.candidates("", b"");
        let mut placement = self.ask_ring(&known).await?;
        let is_foreign = |it: &Placement| self.ring.is_of_other_cluster(it);
        if placement.as_ref().is_some_and(is_foreign) {
            // Another cluster may have got a node's address. Only the endpoints say which cluster is meant.
            // A connection that was made meanwhile would lead there for good, whatever DNS says later.
            self.attempts.pool.close_all();
            placement = self.ask_ring(self.ring.endpoints()).await?;
        }
        if let Some(placement) = placement {
            self.ring.learn(placement);
        }
        self.ring.placement().ok_or_else(|| {
            ClientError::invalid("the node has no placement yet; wait until the cluster is ready")
        })
    }

    /// Asks one of these nodes for its placement; `None`: it has the known epoch.
    async fn ask_ring(&self, nodes: &[Address]) -> Result<Option<Placement>, ClientError> {
        let route = self.route(&[], nodes, false);
        let request = GetRingRequest {
            known_epoch: self.ring.epoch(),
        };
        // Uses the default retry policy: even for a caller who wants each request sent only once, one node that is
        // down must not prevent fetching the placement.
        let policy = RetryPolicy::default();
        let response = self
            .attempts
            .run_by(&policy, &route, &request, None)
            .await?;
        let Some(placement) = response.answer.placement else {
            return Ok(None);
        };
        let placement = Placement::try_from(placement).map_err(|refused| {
            ClientError::invalid(format!("the node's placement is refused: {refused}"))
        })?;
        let (epoch, nodes) = (response.answer.epoch, placement.nodes().len());
        debug!(epoch, nodes, "a node has sent its placement");
        Ok(Some(placement))
    }
}

pub(crate) fn to_wire(consistency: Option<Consistency>) -> String {
    consistency.map_or_default(|level| level.to_string())
}
