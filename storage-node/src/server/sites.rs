//! The service for other sites: what their nodes send is merged into the copies of all owners here.
//!
//! Invariants: another site only reaches records of keyspaces that both sites share; no state is merged after the end of
//! its lifetime.
//!
//! Leaves to others: who is let in (`listener`), how owners are reached (`coordinator`), tombstones (`reaping`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{HlcStamp, KeyState};
use annulus_cluster::coordinator::Coordinator;
use annulus_cluster::peer::{MAX_MESSAGE_BYTES, MAX_TOMBSTONES};
use annulus_cluster::reaping::ForSites;
use annulus_cluster::sites::{
    CALL_TIMEOUT, MOST_RECORDS, MOST_UNPACKED_BYTES, Meeting, OwnTime, ROUTINE_PAUSE, ROUTINE_STEP,
    SitesParts, check_donor, read_keyspace, read_record, tell_filling,
};
use annulus_proto::model::{Consistency, ErrorCode, RequestError};
use annulus_proto::site::v1::sites_server::{Sites, SitesServer};
use annulus_proto::site::v1::{
    CompareRequest, CompareResponse, ConfirmTombstonesRequest, ConfirmTombstonesResponse,
    GetFillingRequest, GetFillingResponse, MergeRequest, MergeResponse, RecordDigest, RecordState,
    RemoveTombstonesRequest, RemoveTombstonesResponse, ShareRequest, ShareResponse,
};
use annulus_replica::mistake::{self, Mistake};
use axum::Router;
use futures::stream::{self, StreamExt as _};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};
use tower::ServiceExt as _;

/// Most calls that are read or worked on at a time; more are refused, and the other site retries them.
const MOST_CALLS: usize = 32;

/// Time after which a call is given up. Its caller has given up long before.
const LONGEST_CALL: Duration = CALL_TIMEOUT.saturating_mul(2);

/// Number of records of one call that are processed at a time. They are processed in any order, so that one that stalls
/// keeps no others from being started.
const AT_ONCE: usize = 64;

/// gRPC service for nodes of other sites.
pub(crate) struct SitesDoor {
    pub(crate) sites: SitesParts,
    pub(crate) coordinator: Coordinator,
    pub(crate) reaping: ForSites,
    pub(crate) time: OwnTime,
    /// Age up to which a state is taken that comes without a deadline.
    pub(crate) recent: Duration,
}

impl SitesDoor {
    /// Returns the router with everything that is served to other sites.
    pub(crate) fn router(self) -> Router {
        let service = SitesServer::new(self)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let calls = Arc::new(Semaphore::new(MOST_CALLS));
        Router::new().fallback(move |call| serve(service.clone(), calls.clone(), call))
    }
}

/// Answers a call within the limits. They apply before its message is read, which takes the memory.
async fn serve(
    mut service: SitesServer<SitesDoor>,
    calls: Arc<Semaphore>,
    call: axum::extract::Request,
) -> http::Response<tonic::body::Body> {
    let Ok(_call) = calls.try_acquire() else {
        return busy().into_http();
    };
    if call.headers().contains_key("grpc-encoding") {
        service = service
            .accept_compressed(CompressionEncoding::Zstd)
            .max_decoding_message_size(MOST_UNPACKED_BYTES);
    }
    match timeout(LONGEST_CALL, service.oneshot(call)).await {
        Ok(Ok(answer)) => answer,
        Err(_) => Status::deadline_exceeded("the call took too long").into_http(),
    }
}

fn busy() -> Status {
    Status::resource_exhausted("this node has much to do; try again, or another")
}

impl SitesDoor {
    /// Notes which cluster calls under a site's name. Returns the id of this node's cluster.
    ///
    /// A copy of this cluster is refused: its vnodes have the same ids, so a dot could name another value there.
    fn meet(&self, from: &str, cluster_id: &str) -> Result<String, Status> {
        let placement = self.coordinator.placement();
        let own = placement.map(|placement| placement.cluster_id().to_string());
        if own.as_deref() == Some(cluster_id) {
            return Err(Status::failed_precondition(format!(
                "the disks of site {from:?} and site {:?} are copies of each other, and would lose writes together: \
                 create the new site empty, with `sites.join`",
                self.sites.settings.name
            )));
        }
        let mut others = self.sites.node.site_notes.sites().iter();
        if let Some(site) = others.find(|site| site.name() == from) {
            site.met(cluster_id);
        }
        own.ok_or_else(|| {
            Status::unavailable("this node has not been told its placement yet; try another")
        })
    }

    /// Admits a call if it is addressed to this site and comes from a known one.
    fn admit(&self, (from, to): (&str, &str), records: usize) -> Result<(), Status> {
        if to != self.sites.settings.name {
            let message = format!("this is site {:?}, not {to:?}", self.sites.settings.name);
            return Err(Status::failed_precondition(message));
        }
        let others = self.sites.node.site_notes.sites();
        if !others.iter().any(|site| site.name() == from) {
            let message =
                format!("site {from:?} is not among `sites.others` of site {to:?}: add it there");
            return Err(Status::permission_denied(message));
        }
        if records > MOST_RECORDS {
            let message = format!("a call has {MOST_RECORDS} records at most");
            return Err(Status::invalid_argument(message));
        }
        if self.sites.node.replica.is_busy() {
            return Err(busy());
        }
        Ok(())
    }

    fn deadline(&self, within_ms: u32) -> Instant {
        let within = Duration::from_millis(within_ms.into());
        self.sites.node.clock.now() + within.min(CALL_TIMEOUT)
    }

    /// Returns until when the states of a call may be merged; `None`: it is too late, or nobody can tell.
    fn merge_deadline(&self, request: &MergeRequest) -> Option<Instant> {
        let now = self.sites.node.clock.now();
        let deadline = self.deadline(request.within_ms);
        let counts = !mistake::is_made(Mistake::LateStatesMerged);
        let Some(not_after) = request.not_after.filter(|_| counts) else {
            return Some(deadline);
        };
        let left = self.time.left(not_after, now)?;
        Some(deadline.min(now + left.min(CALL_TIMEOUT)))
    }

    /// Merges one state from a cluster. `is_dated`: whether the deadline counts from the reading of the state.
    async fn merge_one(
        &self,
        (cluster, sent, is_dated): (&str, RecordState, bool),
        terms: (Option<Consistency>, Instant),
    ) -> Result<(), RequestError> {
        let known = (&*self.sites.node.keyspaces, &self.sites.node.site_notes);
        let record = read_record(sent.record, known)?;
        if let Some(donor) = sent.donor {
            check_donor(&record.0, cluster, donor)?;
        }
        let state = KeyState::decode(&sent.state);
        let state = state.map_err(|error| {
            let message = format!("state: {error}");
            RequestError::rejected(ErrorCode::InvalidArgument, message)
        })?;
        if !is_dated {
            self.check_recent(&state)?;
        }
        self.coordinator.take_in(record, state, terms).await
    }

    /// Refuses a state without a deadline unless it is as young as a hint may be. Then no tombstone of it is gone yet.
    fn check_recent(&self, state: &KeyState) -> Result<(), RequestError> {
        let written_ms = state.max_stamp().map_or(0, HlcStamp::ms);
        let age_ms = self.sites.node.clock.wall_ms().saturating_sub(written_ms);
        if Duration::from_millis(age_ms) < self.recent {
            return Ok(());
        }
        let message = "an old state without a deadline may have been deleted since; upgrade the site that sends it";
        Err(RequestError::rejected(ErrorCode::Unsupported, message))
    }

    /// Returns the digest that this site has of a record; `None`: it has no record. In a routine check, one owner's
    /// digest counts if it is the one that was sent.
    async fn digest(
        &self,
        (sent, is_routine): (RecordDigest, bool),
        deadline: Instant,
    ) -> Result<Option<u64>, RequestError> {
        let known = (&*self.sites.node.keyspaces, &self.sites.node.site_notes);
        let record = read_record(sent.record, known)?;
        let read = |level| self.coordinator.digest(record.clone(), (level, deadline));
        if is_routine && read(Consistency::One).await == Ok(Some(sent.digest)) {
            return Ok(Some(sent.digest));
        }
        read(Consistency::Quorum).await
    }

    /// Admits a call about tombstones, of which fewer fit into one call than of other records.
    fn admit_tombstones(&self, sites: (&str, &str), tombstones: usize) -> Result<(), Status> {
        if tombstones > MAX_TOMBSTONES {
            let message = format!("a call has {MAX_TOMBSTONES} tombstones at most");
            return Err(Status::invalid_argument(message));
        }
        self.admit(sites, tombstones)
    }
}

#[tonic::async_trait]
impl Sites for SitesDoor {
    async fn share(
        &self,
        request: Request<ShareRequest>,
    ) -> Result<Response<ShareResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        self.admit(sites, request.keyspaces.len())?;
        let known = (&*self.sites.node.keyspaces, &self.sites.node.site_notes);
        let cluster_id = self.meet(&request.from, &request.cluster_id)?;
        let (mut refused, mut made, mut incarnations) = (Vec::new(), Vec::new(), Vec::new());
        let mut meeting = Meeting::new(cluster_id.clone());
        for (place, shared) in (0_u32..).zip(&request.keyspaces) {
            let keyspace = match read_keyspace((&shared.name, &shared.conflict), known) {
                Ok(keyspace) => Some(keyspace),
                Err(error)
                    if matches!(error.code, ErrorCode::InvalidArgument | ErrorCode::Conflict) =>
                {
                    None
                }
                // This node does not know the keyspace yet, but another node may.
                Err(error) => return Err(Status::unavailable(error.to_string())),
            };
            made.push(keyspace.as_ref().and_then(|it| it.name.made()).unwrap_or(0));
            incarnations.push(keyspace.as_ref().map_or_default(|it| meeting.tell(it)));
            if keyspace.is_none_or(|it| meeting.hear(&it, &shared.incarnation).is_err()) {
                refused.push(place);
            }
        }
        meeting.end(&self.sites).await;
        Ok(Response::new(ShareResponse {
            refused,
            made,
            incarnations,
            unwitnessed_start_ms: self.sites.node.replica.renamed_at_ms(),
            cluster_id,
            sites: Vec::from_iter(self.sites.node.site_notes.names(&self.sites.settings.name)),
        }))
    }

    async fn merge(
        &self,
        request: Request<MergeRequest>,
    ) -> Result<Response<MergeResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        self.admit(sites, request.states.len())?;
        let cluster_id = self.meet(&request.from, &request.cluster_id)?;
        let time = || Some(self.time.tell(self.sites.node.clock.now()));
        let Some(deadline) = self.merge_deadline(&request) else {
            return Ok(Response::new(MergeResponse {
                time: time(),
                is_late: true,
                cluster_id,
                takes_zstd: true,
                ..MergeResponse::default()
            }));
        };
        let (by_majority, is_dated) = (request.by_majority, request.not_after.is_some());
        // What a site was sent while it joined must be seen by quorum reads, and must not wait for all owners.
        let is_joining = self.sites.node.site_notes.gate().is_joining();
        let level = (by_majority || is_joining).then_some(Consistency::Quorum);
        let caller = &*request.cluster_id;
        let merge = |(place, sent)| async move {
            let Err(error) = self
                .merge_one((caller, sent, is_dated), (level, deadline))
                .await
            else {
                return (place, String::new());
            };
            tracing::debug!(%error, "a state of another site was not taken");
            (place, error.code.as_str().to_owned())
        };
        let merges = (0_u32..).zip(request.states).map(merge);
        let merges = stream::iter(merges).buffer_unordered(AT_ONCE);
        let refusals: BTreeMap<_, _> = merges.collect().await;
        Ok(Response::new(MergeResponse {
            refusals: refusals.into_values().collect(),
            by_majority,
            time: time(),
            is_late: false,
            cluster_id,
            takes_zstd: true,
        }))
    }

    async fn compare(
        &self,
        request: Request<CompareRequest>,
    ) -> Result<Response<CompareResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        self.admit(sites, request.records.len())?;
        let deadline = self.deadline(request.within_ms);
        let is_routine = request.is_routine;
        let at_once = if is_routine { ROUTINE_STEP } else { AT_ONCE };
        let look = |(place, sent): (u32, RecordDigest)| async move {
            let theirs = sent.digest;
            let own = self.digest((sent, is_routine), deadline).await;
            (place, theirs, own)
        };
        let looks = (0..).zip(request.records).map(look);
        let mut looks = stream::iter(looks).buffer_unordered(at_once);
        let mut answer = CompareResponse::default();
        while let Some((place, theirs, own)) = looks.next().await {
            // A record that can't be read now counts as different: it is sent, and refused then if it still can't be
            // read.
            if own != Ok(Some(theirs)) {
                answer.differing.push(place);
            }
            if own == Ok(None) {
                answer.absent.push(place);
            }
            if is_routine && (place as usize + 1).is_multiple_of(ROUTINE_STEP) {
                sleep(ROUTINE_PAUSE).await;
            }
        }
        Ok(Response::new(answer))
    }

    async fn get_filling(
        &self,
        request: Request<GetFillingRequest>,
    ) -> Result<Response<GetFillingResponse>, Status> {
        let request = request.into_inner();
        self.admit((&request.from, &request.to), request.keyspaces.len())?;
        let filling = tell_filling(&self.sites, &request).await;
        filling.map(Response::new)
    }

    async fn confirm_tombstones(
        &self,
        request: Request<ConfirmTombstonesRequest>,
    ) -> Result<Response<ConfirmTombstonesResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        self.admit_tombstones(sites, request.tombstones.len())?;
        Ok(Response::new(self.reaping.confirm(request).await))
    }

    async fn remove_tombstones(
        &self,
        request: Request<RemoveTombstonesRequest>,
    ) -> Result<Response<RemoveTombstonesResponse>, Status> {
        let request = request.into_inner();
        let sites = (&*request.from, &*request.to);
        self.admit_tombstones(sites, request.tombstones.len())?;
        Ok(Response::new(self.reaping.remove(request).await))
    }
}
