//! Connections to another site, and the calls over them.
//!
//! A new connection is made after a failure (to the next address), when the certificates change, and from time to time,
//! so that load balancers can spread the connections. A node that does not reach the owners there counts as a failure,
//! too, although it answers.

use std::collections::BTreeSet;
use std::error::Error;
use std::iter::successors;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::ErrorCode;
use annulus_proto::site::v1::sites_client::SitesClient;
use annulus_proto::site::v1::{
    CompareRequest, ConfirmTombstonesRequest, ConfirmTombstonesResponse, GetFillingRequest,
    GetFillingResponse, MergeRequest, MergeResponse, RecordDigest, RecordState,
    RemoveTombstonesRequest, RemoveTombstonesResponse, ShareRequest, ShareResponse, SharedKeyspace,
};
use annulus_replica::replica::ReplicaError;
use annulus_tls::{BetweenSites, SiteCertificates};
use itertools::Itertools as _;
use prost::Message as _;
use tokio::time::{Instant, timeout};
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::call_size::{CallSize, LEAST_BYTES};
use super::time::HeardTime;
use super::{CALL_TIMEOUT, MOST_UNPACKED_BYTES, SitesParts};
use crate::backoff::Backoff;
use crate::peer::{MAX_MESSAGE_BYTES, endpoint};
use crate::site_notes::{STATE_LIFETIME, SiteLacks};

/// Timeout for making a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two keepalive pings on a connection, and the timeout for the answer.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// How much earlier than [`CALL_TIMEOUT`] the site answers. A key that stalls there is then refused by itself, instead
/// of failing the whole call.
const ANSWERS_EARLIER: Duration = Duration::from_secs(5);

/// Time after which a connection is replaced.
const LASTS: Duration = Duration::from_secs(600);

/// Time after which a connection is replaced whose node does not reach the owners. If no node of the site does, this
/// limits how often new connections are made.
const LASTS_IN_VAIN: Duration = Duration::from_secs(1);

/// Pauses after failed calls.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(200),
    longest: Duration::from_secs(5),
};

/// Sizes of the calls that are compressed, in bytes. Smaller ones are not worth it, and larger ones are rare.
const COMPRESSED: Range<usize> = 4 << 10..MOST_UNPACKED_BYTES / 2;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum WayError {
    /// No connection could be made.
    #[error("connect to {address}: {cause}")]
    Connect { address: String, cause: String },
    /// No answer came, or the site refused the whole call.
    #[error("{} ({:?})", .0.message(), .0.code())]
    Call(#[from] Status),
    /// The answer does not match the request.
    #[error("its answer does not fit what was asked")]
    Odd,
    /// The states did not arrive within their lifetime.
    #[error("the states arrived too late to be merged")]
    Late,
    /// The site's version does not know what it was asked.
    #[error("its version of Annulus is too old for this; upgrade it")]
    TooOld,
    /// The site did not accept some of the records.
    #[error("it refused {count} records, one with {code}")]
    Refused { count: usize, code: String },
    /// This node's own replica can't be read.
    #[error(transparent)]
    Own(#[from] ReplicaError),
}

/// How closely a site looks when records are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// A majority of its owners has to hold the same state.
    Thorough,
    /// One owner is enough, since the records were probably sent already.
    Routine,
}

struct Connected {
    client: SitesClient<Channel>,
    until: Instant,
    made_with: Option<Arc<BetweenSites>>,
    /// Whether the node at the other end has said that it takes compressed calls. Earlier versions don't.
    takes_zstd: bool,
}

impl Connected {
    /// Returns whether the connection may still be used: it is not too old, and was made with the present certificates.
    fn is_good(&self, now: Instant, held: Option<&Arc<BetweenSites>>) -> bool {
        let is_same = match (&self.made_with, held) {
            (Some(made_with), Some(held)) => Arc::ptr_eq(made_with, held),
            _ => true,
        };
        is_same && now < self.until
    }
}

/// One connection to another site, which is replaced when necessary.
pub(super) struct Way {
    parts: SitesParts,
    site: Arc<SiteLacks>,
    next: usize,
    failures: u32,
    /// Whether the site itself has refused a call since the last success.
    was_refused: bool,
    connected: Option<Connected>,
    /// The time of the node that last answered. It is forgotten with the connection, before the clocks can drift apart.
    heard: Option<HeardTime>,
    call_size: CallSize,
}

impl Way {
    /// Creates a connection to a site, which is made at the first call. `first`: index of the address to try first.
    pub(super) fn new(parts: &SitesParts, site: &Arc<SiteLacks>, first: usize) -> Self {
        Self {
            parts: parts.clone(),
            site: site.clone(),
            next: first,
            failures: 0,
            was_refused: false,
            connected: None,
            heard: None,
            call_size: CallSize::FULL,
        }
    }

    /// Creates a connection to each other site.
    pub(super) fn to_each(parts: &SitesParts) -> Vec<Self> {
        let sites = parts.node.site_notes.sites().iter();
        sites.map(|site| Self::new(parts, site, 0)).collect()
    }

    /// Returns the name of the site.
    pub(super) fn site_name(&self) -> &str {
        self.site.name()
    }

    /// Returns the number of bytes from which a call of [`Self::merge`] should take no further state.
    pub(super) fn call_bytes(&self) -> usize {
        self.call_size.bytes()
    }

    /// Asks which of these keyspaces the site does not accept. Returns their indexes, and the rest of the answer.
    pub(super) async fn share(
        &mut self,
        keyspaces: Vec<SharedKeyspace>,
        cluster_id: String,
    ) -> Result<(Vec<usize>, ShareResponse), WayError> {
        let asked = keyspaces.len();
        let (from, to) = self.ends();
        let request = ShareRequest {
            from,
            to,
            keyspaces,
            cluster_id,
        };
        let mut client = self.client().await?;
        let mut answer = self.answer(client.share(request)).await?;
        Ok((places(std::mem::take(&mut answer.refused), asked)?, answer))
    }

    /// Sends states for the site to merge. Returns the reason for each that it refused, and an empty text for the
    /// others. `read_at`: when the reading of the first one began.
    pub(super) async fn merge(
        &mut self,
        states: Vec<RecordState>,
        read_at: Instant,
    ) -> Result<Vec<String>, WayError> {
        let terms = (read_at + STATE_LIFETIME, false);
        let bytes = states.iter().map(|it| it.state.len()).sum();
        self.client().await?;
        if self.heard.is_none() && bytes > LEAST_BYTES {
            // Without the time of the node that answers, the states would be sent twice.
            self.call_merge(Vec::new(), terms).await?;
        }
        let began = self.now();
        let merged = self.merge_by(states, terms).await;
        match &merged {
            Ok(_) => self.call_size.arrived(bytes, self.now() - began),
            Err(WayError::Late | WayError::Call(_)) => self.call_size.failed(bytes),
            Err(_) => {}
        }
        merged
    }

    /// Sends states like [`Self::merge`], which a majority of the site's owners has to hold by the deadline.
    pub(super) async fn merge_awaited(
        &mut self,
        states: Vec<RecordState>,
        deadline: Instant,
    ) -> Result<Vec<String>, WayError> {
        self.merge_by(states, (deadline, true)).await
    }

    async fn merge_by(
        &mut self,
        states: Vec<RecordState>,
        terms @ (deadline, by_majority): (Instant, bool),
    ) -> Result<Vec<String>, WayError> {
        let sent = states.len();
        let mut answer = self.call_merge(states.clone(), terms).await?;
        if answer.is_late && self.now() < deadline {
            // The time of the node that answers was not known. Now it is.
            answer = self.call_merge(states, terms).await?;
        }
        if answer.is_late {
            return Err(WayError::Late);
        }
        if by_majority && !answer.by_majority {
            return Err(WayError::TooOld);
        }
        if answer.refusals.len() != sent {
            return Err(WayError::Odd);
        }
        if reaches_no_owners(&answer.refusals) {
            self.leave_soon();
        }
        Ok(answer.refusals)
    }

    async fn call_merge(
        &mut self,
        states: Vec<RecordState>,
        (deadline, by_majority): (Instant, bool),
    ) -> Result<MergeResponse, WayError> {
        let mut client = self.client().await?;
        let own = self.parts.node.placement.current();
        let not_after = self.heard.map(|heard| heard.convert(deadline));
        let (from, to) = self.ends();
        let request = MergeRequest {
            from,
            to,
            within_ms: within_ms(),
            states,
            by_majority,
            not_after: Some(not_after.unwrap_or_default()),
            cluster_id: own.map_or_default(|it| it.cluster_id().to_string()),
        };
        let takes_zstd = self.connected.as_ref().is_some_and(|it| it.takes_zstd);
        if takes_zstd && COMPRESSED.contains(&request.encoded_len()) {
            client = client.send_compressed(CompressionEncoding::Zstd);
        }
        let answer = self.answer(client.merge(request)).await?;
        // Each connection may lead elsewhere, so it is not enough to know who answers the comparisons.
        self.site.met(&answer.cluster_id);
        let at = self.now();
        self.heard = answer.time.map(|told| HeardTime { told, at });
        if let Some(connected) = &mut self.connected {
            connected.takes_zstd = answer.takes_zstd;
        }
        Ok(answer)
    }

    /// Sends digests of records. Returns the indexes of those that the site holds in another state, each with whether
    /// it has no record at all.
    pub(super) async fn compare(
        &mut self,
        records: Vec<RecordDigest>,
        check: Check,
    ) -> Result<Vec<(usize, bool)>, WayError> {
        let sent = records.len();
        let (from, to) = self.ends();
        let request = CompareRequest {
            from,
            to,
            within_ms: within_ms(),
            records,
            is_routine: check == Check::Routine,
        };
        let mut client = self.client().await?;
        let answer = self.answer(client.compare(request)).await?;
        let absent: BTreeSet<_> = places(answer.absent, sent)?.into_iter().collect();
        let differing = places(answer.differing, sent)?.into_iter();
        Ok(differing.map(|at| (at, absent.contains(&at))).collect())
    }

    /// Asks the site to confirm tombstones. The names of the two sites are filled in.
    pub(super) async fn confirm_tombstones(
        &mut self,
        mut request: ConfirmTombstonesRequest,
    ) -> Result<ConfirmTombstonesResponse, WayError> {
        (request.from, request.to) = self.ends();
        let mut client = self.client().await?;
        self.answer(client.confirm_tombstones(request)).await
    }

    /// Asks the site to remove tombstones. The names of the two sites are filled in.
    pub(super) async fn remove_tombstones(
        &mut self,
        mut request: RemoveTombstonesRequest,
    ) -> Result<RemoveTombstonesResponse, WayError> {
        (request.from, request.to) = self.ends();
        let mut client = self.client().await?;
        self.answer(client.remove_tombstones(request)).await
    }

    /// Asks how much of its data the site has sent to this one. The names of the two sites are filled in.
    pub(super) async fn get_filling(
        &mut self,
        mut request: GetFillingRequest,
    ) -> Result<GetFillingResponse, WayError> {
        (request.from, request.to) = self.ends();
        let mut client = self.client().await?;
        let answer = self.answer(client.get_filling(request)).await;
        answer.map_err(|error| match error {
            WayError::Call(status) if status.code() == Code::Unimplemented => WayError::TooOld,
            other => other,
        })
    }

    /// Counts the bytes of states that were sent, and those of the site's answers that are refusals.
    pub(super) fn count(&self, bytes: usize, refusals: &[String]) {
        let (site, metrics) = (self.site.name(), &self.parts.metrics);
        metrics.sent(site, bytes);
        for code in refusals.iter().filter(|code| !code.is_empty()) {
            metrics.refused(site, code);
        }
    }

    /// Returns how long to wait after a failure. Of several failures in a row, only the first is logged, and the first
    /// refusal by the site, which says what somebody has to mend.
    pub(super) fn pause(&mut self, error: &WayError) -> Duration {
        self.site.called(false, self.now());
        let is_refusal = matches!(error, WayError::Call(status)
            if matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied));
        let is_first_refusal = is_refusal && !std::mem::replace(&mut self.was_refused, true);
        if self.failures == 0 || is_first_refusal {
            tracing::warn!(site = self.site.name(), %error, "another site is not reached; it is tried again");
        }
        let pause = BACKOFF.pause(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Notes that a call succeeded, so that the next failure has a short pause again.
    pub(super) fn succeeded(&mut self) {
        self.was_refused = false;
        if std::mem::take(&mut self.failures) > 0 {
            tracing::info!(site = self.site.name(), "another site is reached again");
        }
    }

    /// Returns the names of this site and of the other one.
    fn ends(&self) -> (String, String) {
        (
            self.parts.settings.name.clone(),
            self.site.name().to_owned(),
        )
    }

    fn now(&self) -> Instant {
        self.parts.node.clock.now()
    }

    /// Waits for the answer to a call. If the call fails, the connection ends.
    async fn answer<T>(
        &mut self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, WayError> {
        let answer = timeout(CALL_TIMEOUT, call).await;
        let answer =
            answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer came in time")));
        if answer.is_ok() {
            self.site.called(true, self.now());
        } else {
            self.connected = None;
            self.next = self.next.wrapping_add(1);
        }
        Ok(answer?.into_inner())
    }

    /// Lets the connection end soon. The next one leads to the next address, or wherever a load balancer leads it.
    pub(super) fn leave_soon(&mut self) {
        let soon = self.now() + LASTS_IN_VAIN;
        if let Some(connected) = &mut self.connected
            && connected.until > soon
        {
            connected.until = soon;
            self.next = self.next.wrapping_add(1);
        }
    }

    async fn client(&mut self) -> Result<SitesClient<Channel>, WayError> {
        let now = self.now();
        let certificates = self.parts.certificates.as_ref();
        let held = certificates.map(SiteCertificates::held);
        if let Some(connected) = &self.connected
            && connected.is_good(now, held.as_ref())
        {
            return Ok(connected.client.clone());
        }
        let addresses = self.parts.settings.others.get(self.site.name());
        let addresses = addresses.map_or_default(Vec::as_slice);
        let place = self.next % addresses.len().max(1);
        let address = addresses.get(place).cloned().unwrap_or_default();
        let connecting = async {
            let endpoint = endpoint(&address, CONNECT_TIMEOUT, (KEEP_ALIVE, KEEP_ALIVE))?;
            let network = &self.parts.network;
            network
                .connect_to_site(&endpoint, &address, certificates)
                .await
        };
        let connected = match timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => connected.map_err(|error| told(&error)),
            Err(_) => Err(format!("no connection within {CONNECT_TIMEOUT:?}")),
        };
        let channel = connected.map_err(|cause| {
            self.next = self.next.wrapping_add(1);
            WayError::Connect { address, cause }
        })?;
        let client = SitesClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        self.heard = None;
        self.connected = Some(Connected {
            client: client.clone(),
            until: now + LASTS,
            made_with: held,
            takes_zstd: false,
        });
        Ok(client)
    }
}

/// Returns whether a node refused all records because it does not reach enough of their owners. Another node may.
fn reaches_no_owners(refusals: &[String]) -> bool {
    let is_out_of_reach = |code: &String| {
        matches!(
            code.parse::<ErrorCode>(),
            Ok(ErrorCode::QuorumUnavailable | ErrorCode::Unavailable | ErrorCode::Timeout)
        )
    };
    !refusals.is_empty() && refusals.iter().all(is_out_of_reach)
}

/// Checks indexes from an answer. Fails if one is beyond what was sent.
fn places(told: Vec<u32>, sent: usize) -> Result<Vec<usize>, WayError> {
    let place = |place: u32| usize::try_from(place).ok().filter(|place| *place < sent);
    let places: Option<Vec<_>> = told.into_iter().map(place).collect();
    places.ok_or(WayError::Odd)
}

/// Returns the error's message with those of its causes, since the error itself only says that there was one.
fn told(error: &dyn Error) -> String {
    successors(Some(error), |&error| error.source()).join(": ")
}

/// Returns how long the site may work on a call.
fn within_ms() -> u32 {
    let within = CALL_TIMEOUT.saturating_sub(ANSWERS_EARLIER);
    u32::try_from(within.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_site_answers_for_each_record_before_this_node_gives_up_on_all() {
        let within = Duration::from_millis(within_ms().into());
        assert!(within >= CALL_TIMEOUT / 2 && within + ANSWERS_EARLIER <= CALL_TIMEOUT);
    }

    #[test]
    fn a_node_that_takes_anything_or_has_another_reason_is_not_left() {
        let is_left = |codes: &[&str]| {
            let refusals: Vec<_> = codes.iter().map(|code| (*code).to_owned()).collect();
            reaches_no_owners(&refusals)
        };
        assert!(is_left(&["quorum_unavailable", "timeout"]));
        assert!(!is_left(&["quorum_unavailable", ""]));
        assert!(!is_left(&["quorum_unavailable", "too_large"]));
        assert!(!is_left(&[]));
    }
}
