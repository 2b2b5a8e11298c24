//! The service for other sites: what their nodes send is merged into the copies of all owners here.
//!
//! Invariant: another site only reaches records of keyspaces that both sites share.
//!
//! Leaves to others: who is let in (`listener`), how owners are reached (`coordinator`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_cluster::coordinator::Coordinator;
use annulus_cluster::peer::MAX_MESSAGE_BYTES;
use annulus_cluster::site_notes::SiteNotes;
use annulus_cluster::sites::{CALL_TIMEOUT, MOST_RECORDS, read_keyspace, read_record};
use annulus_proto::model::{Consistency, ErrorCode, RequestError};
use annulus_proto::site::v1::sites_server::{Sites, SitesServer};
use annulus_proto::site::v1::{
    CompareRequest, CompareResponse, MergeRequest, MergeResponse, RecordDigest, RecordState,
    ShareRequest, ShareResponse,
};
use annulus_replica::clock::Clock;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::Replica;
use axum::Router;
use futures::stream::{self, StreamExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

/// Most calls worked on at a time; more are refused, and the other site retries them.
const MOST_CALLS: usize = 32;

/// Number of records of one call that are processed at a time. They are processed in any order, so that one that stalls
/// keeps no others from being started.
const AT_ONCE: usize = 64;

/// The parts that the service for other sites is built from.
pub(crate) struct SitesDoor {
    /// Name of this site, as the other sites know it.
    pub(crate) name: String,
    pub(crate) coordinator: Coordinator,
    pub(crate) keyspaces: Arc<Keyspaces>,
    pub(crate) notes: SiteNotes,
    pub(crate) replica: Replica,
    pub(crate) clock: Arc<dyn Clock>,
}

/// gRPC service for nodes of other sites.
struct SitesService {
    parts: SitesDoor,
    calls: Semaphore,
}

impl fmt::Debug for SitesService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SitesService").finish_non_exhaustive()
    }
}

impl SitesDoor {
    /// Returns the router with everything that is served to other sites.
    pub(crate) fn router(self) -> Router {
        let service = SitesService {
            parts: self,
            calls: Semaphore::new(MOST_CALLS),
        };
        let service = SitesServer::new(service)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        Routes::new(service).into_axum_router()
    }
}

impl SitesService {
    /// Admits a call if it is addressed to this site and comes from a known one.
    fn admit(
        &self,
        (from, to): (&str, &str),
        records: usize,
    ) -> Result<SemaphorePermit<'_>, Status> {
        if to != self.parts.name {
            let message = format!("this is site {:?}, not {to:?}", self.parts.name);
            return Err(Status::failed_precondition(message));
        }
        let others = self.parts.notes.sites();
        if !others.iter().any(|site| site.name() == from) {
            let message = format!("site {from:?} is not among sites.others here");
            return Err(Status::permission_denied(message));
        }
        if records > MOST_RECORDS {
            let message = format!("a call has {MOST_RECORDS} records at most");
            return Err(Status::invalid_argument(message));
        }
        let busy = || Status::resource_exhausted("this node has much to do; try again, or another");
        if self.parts.replica.is_busy() {
            return Err(busy());
        }
        self.calls.try_acquire().map_err(|_| busy())
    }

    fn deadline(&self, within_ms: u32) -> Instant {
        let within = Duration::from_millis(within_ms.into());
        self.parts.clock.now() + within.min(CALL_TIMEOUT)
    }

    async fn merge_one(
        &self,
        sent: RecordState,
        terms: (Option<Consistency>, Instant),
    ) -> Result<(), RequestError> {
        let known = (&*self.parts.keyspaces, &self.parts.notes);
        let record = read_record(sent.record, known)?;
        let state = KeyState::decode(&sent.state);
        let state = state.map_err(|error| {
            let message = format!("state: {error}");
            RequestError::rejected(ErrorCode::InvalidArgument, message)
        })?;
        self.parts.coordinator.take_in(record, state, terms).await
    }

    async fn is_same(&self, sent: RecordDigest, deadline: Instant) -> Result<bool, RequestError> {
        let known = (&*self.parts.keyspaces, &self.parts.notes);
        let record = read_record(sent.record, known)?;
        let own = self.parts.coordinator.digest(record, deadline).await?;
        Ok(own == Some(sent.digest))
    }
}

#[tonic::async_trait]
impl Sites for SitesService {
    async fn share(
        &self,
        request: Request<ShareRequest>,
    ) -> Result<Response<ShareResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        let _call = self.admit(sites, request.keyspaces.len())?;
        let known = (&*self.parts.keyspaces, &self.parts.notes);
        let mut refused = Vec::new();
        for (place, shared) in (0_u32..).zip(&request.keyspaces) {
            match read_keyspace((&shared.name, &shared.conflict), known) {
                Ok(_) => {}
                Err(error)
                    if matches!(error.code, ErrorCode::InvalidArgument | ErrorCode::Conflict) =>
                {
                    refused.push(place);
                }
                // This node does not know the keyspace yet, but another node may.
                Err(error) => return Err(Status::unavailable(error.to_string())),
            }
        }
        let placement = self.parts.coordinator.placement();
        let placement = placement.ok_or_else(|| {
            Status::unavailable("this node has not been told its placement yet; try another")
        })?;
        Ok(Response::new(ShareResponse {
            refused,
            cluster_id: placement.cluster_id().to_string(),
        }))
    }

    async fn merge(
        &self,
        request: Request<MergeRequest>,
    ) -> Result<Response<MergeResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        let _call = self.admit(sites, request.states.len())?;
        let deadline = self.deadline(request.within_ms);
        let by_majority = request.by_majority;
        let level = by_majority.then_some(Consistency::Quorum);
        let merges = (0_u32..)
            .zip(request.states)
            .map(|(place, sent)| async move {
                let merged = self.merge_one(sent, (level, deadline)).await;
                let refusal = merged.map_or_else(
                    |error| {
                        tracing::debug!(%error, "a state of another site was not taken");
                        error.code.as_str().to_owned()
                    },
                    |()| String::new(),
                );
                (place, refusal)
            });
        let merges = stream::iter(merges).buffer_unordered(AT_ONCE);
        let refusals: BTreeMap<_, _> = merges.collect().await;
        Ok(Response::new(MergeResponse {
            refusals: refusals.into_values().collect(),
            by_majority,
        }))
    }

    async fn compare(
        &self,
        request: Request<CompareRequest>,
    ) -> Result<Response<CompareResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        let _call = self.admit(sites, request.records.len())?;
        let deadline = self.deadline(request.within_ms);
        let looks = (0_u32..)
            .zip(request.records)
            .map(|(place, sent)| async move {
                // A record that can't be read now counts as different: it is sent, and refused then if it still can't
                // be read.
                let is_same = self.is_same(sent, deadline).await.unwrap_or(false);
                (!is_same).then_some(place)
            });
        let looks = stream::iter(looks).buffer_unordered(AT_ONCE);
        let differing = looks.filter_map(std::future::ready).collect().await;
        Ok(Response::new(CompareResponse { differing }))
    }
}
