//! What the client protocols gRPC, HTTP and Redis have in common.
//!
//! Owns: the limit on concurrent requests, deadlines, the lookup of keyspaces, the limit on the size of values, which
//! part of a key's state a reader sees, the metrics of requests.
//!
//! Invariant: a keyspace can only be obtained here, and only after a check of the client's rights in it.
//!
//! Leaves to others: who may do what (`access`), the form of requests and answers (`http`, `grpc`, `redis`), how a
//! request is carried out (`coordinator`).

mod admission;
mod types;

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_cluster::access::{Access, Login, Right};
use annulus_cluster::agreement::Agreement;
use annulus_cluster::coordinator::{
    Coordinator, Found, Get, HotKey, KeyCopies, List, Listed, Said, WriteRequest, Written,
};
use annulus_cluster::overload::Overload;
use annulus_proto::model::{
    Condition, Consistency, ErrorCode, FieldRefused, Key, KeyspaceName, RequestError,
};
use annulus_replica::clock::Clock;
use annulus_replica::keyspace::change::Change;
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::version_of;
use bytes::Bytes;
use http::{Extensions, HeaderMap};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

pub use self::admission::Admitted;
pub use self::types::{MOST_NAMES, page_limit, update_refused, usual_expiry};
use super::answer_bytes::{AnswerBytes, AnswerRoom};
use super::contexts::Contexts;
use super::phase::Phase;
use super::request_bytes::RequestBytes;
use crate::Limits;
use crate::request_metrics::{Operation, RequestMetrics};
use crate::traces::{Parent, Span, Traces};

/// Timeout for other nodes to pass on a message that a client publishes.
const LONGEST_SAYING: Duration = Duration::from_secs(1);

/// The services shared by all client protocols, the login of the client that asks, and the trace that its request
/// belongs to. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("ClientEdge {{ .. }}")]
pub struct ClientEdge(Arc<Parts>, Option<Arc<Login>>, Option<Parent>);

/// The parts that a client edge is built from.
pub struct Parts {
    /// Carries requests out.
    pub coordinator: Coordinator,
    /// Changes keyspaces.
    pub agreement: Agreement,
    /// Users and their rights.
    pub access: Access,
    /// Signs and verifies causal contexts.
    pub contexts: Contexts,
    /// Whether the node serves.
    pub phase: watch::Receiver<Phase>,
    /// The configured limits.
    pub limits: Limits,
    /// Source of deadlines and timestamps.
    pub clock: Arc<dyn Clock>,
    /// Metrics of requests.
    pub metrics: RequestMetrics,
    /// Queue of spans for the collector.
    pub traces: Traces,
    /// Adaptive limit on concurrent requests.
    pub overload: Overload,
    /// Memory budget for requests.
    pub request_bytes: RequestBytes,
    /// Memory budget for responses.
    pub answer_bytes: AnswerBytes,
    /// Tasks of requests from batch streams, and of changes of keyspaces. They continue whatever their client does.
    pub requests: TaskTracker,
}

/// The part of a key's state that a reader sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// Live values; empty if the key is absent, deleted or expired. At most one in `lww` keyspaces.
    pub siblings: Vec<ShownSibling>,
    /// Clock that covers all siblings, and deletes.
    pub clock: VersionVector,
    /// Version of the key; 0 in keyspaces with siblings.
    pub version: u64,
}

/// One of the values that a reader sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownSibling {
    /// The sibling's bytes.
    pub value: Bytes,
    /// Clock that covers this value, and what the same vnode wrote before it.
    pub clock: VersionVector,
    /// Remaining lifetime in seconds, rounded up; `None` if it does not expire.
    pub ttl: Option<u32>,
}

impl Shown {
    fn bytes(&self) -> usize {
        self.siblings.iter().map(|one| one.value.len()).sum()
    }
}

impl ClientEdge {
    /// Creates the edge that all ports share.
    pub fn new(parts: Parts) -> Self {
        Self(Arc::new(parts), None, None)
    }

    /// Returns this edge for the client that sent a request with these headers and extensions, and for the trace that
    /// it names. If the client had to log in before the request was read, the login is in the extensions, and is not
    /// read again.
    #[must_use]
    pub fn asked_in(mut self, headers: &HeaderMap, extensions: &Extensions) -> Self {
        let logged_in = extensions.get::<Arc<Login>>().cloned();
        self.1 = logged_in.or_else(|| Login::read(headers, extensions).map(Arc::new));
        self.2 = self.0.traces.parent(headers);
        self
    }

    /// Reads who sent a request, and refuses clients that are not known users. `None`: clients need not log in.
    pub fn log_in(
        &self,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<Option<Arc<Login>>, RequestError> {
        if !self.0.access.asks() {
            return Ok(None);
        }
        let edge = self.clone().asked_by(Login::read(headers, extensions));
        edge.know()?;
        Ok(edge.1)
    }

    /// Returns the name of the user that the client has logged in as; `None` without a valid login.
    pub fn user(&self) -> Option<String> {
        self.0.access.user(self.1.as_deref())
    }

    /// Returns this edge for the client with this login; `None` if the client did not identify itself.
    #[must_use]
    pub fn asked_by(self, login: Option<Login>) -> Self {
        Self(self.0, login.map(Arc::new), self.2)
    }

    /// Refuses clients that are not known users, where clients must log in.
    pub fn know(&self) -> Result<(), RequestError> {
        self.judge(None)
    }

    /// Whether the client is a known user, or need not log in. For callers that refuse it later, so that refusals are
    /// not logged twice.
    pub fn is_known(&self) -> bool {
        self.0.access.judge(self.1.as_deref(), None).is_ok()
    }

    /// Publishes a message to all listeners, at any node. Returns how many have received it.
    pub async fn say(&self, _: Admitted, said: &Said) -> Result<u64, RequestError> {
        self.ready()?;
        let deadline = self.0.clock.now() + LONGEST_SAYING;
        Ok(self.0.coordinator.say(said, deadline).await)
    }

    /// Refuses a client that lacks this right in a keyspace.
    pub fn may(&self, name: &KeyspaceName, right: Right) -> Result<(), RequestError> {
        self.judge(Some((name, right)))
    }

    /// Whether the client has this right in a keyspace. For callers that leave out what the client may not see, so that
    /// refusals are not logged.
    pub fn could(&self, name: &KeyspaceName, right: Right) -> bool {
        let judged = self.0.access.judge(self.1.as_deref(), Some((name, right)));
        judged.is_ok()
    }

    /// Checks the client's login and, if `wanted` is given, its right in a keyspace. Refusals are counted and logged.
    fn judge(&self, wanted: Option<(&KeyspaceName, Right)>) -> Result<(), RequestError> {
        let access = &self.0.access;
        access
            .judge(self.1.as_deref(), wanted)
            .inspect_err(|error| {
                self.0.metrics.deny(error.code.as_str());
                if let Some(refused) = access.refusals.count(self.0.clock.now()) {
                    let last = &error.message;
                    tracing::warn!(target: "audit", refused, last, "clients were refused");
                }
            })
    }

    /// Returns the rules of a keyspace if the client has this right in it. May ask other nodes for a keyspace that this
    /// node does not know.
    pub async fn keyspace(
        &self,
        name: &KeyspaceName,
        right: Right,
    ) -> Result<Arc<Keyspace>, RequestError> {
        self.may(name, right)?;
        self.0.coordinator.site_notes().admit(name)?;
        // Reads would miss keys, and the restore could replace or lose writes.
        if self.0.agreement.keyspaces().has_restore_mark() && !name.marks_a_restore() {
            let message = "a backup is being restored into this cluster, and not all keys are there yet; try again \
                           when the restore has ended, or see `annulus status`";
            return Err(RequestError::rejected(ErrorCode::Unavailable, message));
        }
        let deadline = self.0.clock.now() + self.0.limits.default_request_timeout;
        self.0.agreement.find(name, deadline).await
    }

    /// Returns the rules of a keyspace if the client has this right in it, as [`Self::keyspace`], but only considers
    /// keyspaces that this node already knows.
    pub fn known_keyspace(
        &self,
        name: &KeyspaceName,
        right: Right,
    ) -> Result<Arc<Keyspace>, RequestError> {
        self.may(name, right)?;
        self.0.agreement.keyspaces().named(name)
    }

    /// Returns the ring's keyspaces. Callers must first check what the client [may](Self::may) do: the right to read in
    /// a keyspace includes seeing its rules, the right to write in it includes creating, changing and deleting it.
    pub fn agreement(&self) -> &Agreement {
        &self.0.agreement
    }

    /// Creates, changes or deletes a keyspace, and records in the audit log who did it. Callers must first check what
    /// the client may do.
    pub async fn change(&self, change: &Change, deadline: Instant) -> Result<(), RequestError> {
        let (verb, name) = match change {
            Change::Create { name, .. } => ("create", name),
            Change::Set { name, .. } => ("change", name),
            Change::Delete { name, .. } => ("delete", name),
            Change::Voters | Change::Histories(_) => {
                return self.0.agreement.change(change, deadline).await;
            }
        };
        let deed = format!("{verb} keyspace {name}");
        // The user may have been removed by the time the change is done.
        let who = self.0.access.name(self.1.as_deref());
        let (parts, change) = (self.0.clone(), change.clone());
        // The change goes on if its client goes away, so its line in the log must not depend on the client either.
        let changing = self.0.requests.spawn(async move {
            let changed = parts.agreement.change(&change, deadline).await;
            let outcome = match &changed {
                Ok(()) => "ok",
                Err(error) => error.code.as_str(),
            };
            let audit = parts.access.store.audit();
            audit.tell(&who, &deed, outcome, parts.clock.now());
            changed
        });
        changing
            .await
            .expect("changing does not panic and nobody aborts it")
    }

    /// Returns the hot keys: those that clients of this node recently requested far more often than others. Only keys
    /// that this client may read are included.
    pub fn hot_keys(&self) -> Vec<HotKey> {
        let hot = self.0.coordinator.hot_keys();
        let may_read = |hot: &&HotKey| self.could(&hot.keyspace, Right::Read);
        hot.iter().filter(may_read).cloned().collect()
    }

    /// Returns the copy of a key that each owner holds.
    pub async fn copies(
        &self,
        admitted: &Admitted,
        keyspace: &Keyspace,
        (key, timeout): (Key, Option<Duration>),
    ) -> Result<KeyCopies, RequestError> {
        self.ready()?;
        let deadline = self.deadline(admitted, timeout);
        let coordinator = &self.0.coordinator;
        coordinator.copies_of(&keyspace.name, key, deadline).await
    }

    /// Reserves memory for an answer that is already made. It must be kept until the client has the answer.
    pub fn room(&self, bytes: usize) -> Result<AnswerRoom, RequestError> {
        self.0.answer_bytes.take(bytes)
    }

    /// Reserves memory for an answer that can't be refused, as far as there is any.
    pub fn room_up_to(&self, bytes: usize) -> Option<AnswerRoom> {
        self.0.answer_bytes.take_up_to(bytes)
    }

    /// Returns what signs and verifies causal contexts.
    pub fn contexts(&self) -> &Contexts {
        &self.0.contexts
    }

    /// Returns the configured limits.
    pub fn limits(&self) -> &Limits {
        &self.0.limits
    }

    /// Returns the metrics of client requests.
    pub fn metrics(&self) -> &RequestMetrics {
        &self.0.metrics
    }

    /// Returns the memory budget for responses.
    pub fn answer_bytes(&self) -> &AnswerBytes {
        &self.0.answer_bytes
    }

    /// Returns the memory budget for requests.
    pub fn request_bytes(&self) -> &RequestBytes {
        &self.0.request_bytes
    }

    /// Returns the tracker of running requests, which a draining node waits for.
    pub fn requests(&self) -> &TaskTracker {
        &self.0.requests
    }

    /// Reads a key. The returned room must be kept until the client has the answer.
    pub async fn get(
        &self,
        admitted: Admitted,
        keyspace: Arc<Keyspace>,
        get: Get,
    ) -> Result<(Shown, AnswerRoom), RequestError> {
        self.ready()?;
        let level = get.read.unwrap_or(keyspace.read);
        let found = self.0.coordinator.get(get).await;
        let shown = found.and_then(|found| {
            let shown = show(&keyspace, &found);
            let room = self.0.answer_bytes.take(shown.bytes())?;
            Ok((shown, room))
        });
        let outcome = match &shown {
            Ok((shown, _)) if shown.siblings.is_empty() => ErrorCode::NotFound.as_str(),
            Ok((shown, _)) => {
                if keyspace.conflict == ConflictPolicy::Siblings {
                    self.0.metrics.observe_siblings(shown.siblings.len());
                }
                "ok"
            }
            Err(error) => error.code.as_str(),
        };
        self.observe(&admitted, Operation::Get, &keyspace, level, outcome);
        shown
    }

    /// Lists a page of keys. Its duration is not used to detect overload, because it depends on how much there is to
    /// read.
    pub async fn list(
        &self,
        admitted: Admitted,
        keyspace: &Keyspace,
        list: List,
    ) -> Result<Listed, RequestError> {
        self.ready()?;
        let level = list.read.unwrap_or(keyspace.read);
        let listed = self.0.coordinator.list(list).await;
        let outcome = listed.as_ref();
        let outcome = outcome.map_or_else(|error| error.code.as_str(), |_| "ok");
        let took = self.0.clock.now() - admitted.arrived;
        self.note(Operation::List, keyspace, level, outcome, took);
        listed
    }

    /// Writes or deletes a key. If the client goes away its request ends here, but a write that has begun is completed:
    /// the owner that creates the new version continues in a task of its own.
    pub async fn write(
        &self,
        admitted: Admitted,
        request: WriteRequest,
    ) -> Result<Written, RequestError> {
        self.ready()?;
        let (keyspace, is_delete) = (request.keyspace.clone(), request.value.is_none());
        // A client that may not read could find out the value by comparing.
        if let Some(Condition::Value(_)) = request.condition {
            self.may(&keyspace.name, Right::Read)?;
        }
        let level = request.write.unwrap_or(keyspace.write);
        let mut written = self.0.coordinator.write(request).await;
        if let (Ok(written), ConflictPolicy::Siblings) = (&mut written, keyspace.conflict) {
            written.version = 0;
        }
        let outcome = match &written {
            Ok(written) if is_delete && !written.existed => ErrorCode::NotFound.as_str(),
            Ok(_) => "ok",
            Err(error) => error.code.as_str(),
        };
        let operation = if is_delete {
            Operation::Delete
        } else {
            Operation::Put
        };
        self.observe(&admitted, operation, &keyspace, level, outcome);
        written
    }

    /// Fails as long as the node can't serve requests for keys.
    pub fn ready(&self) -> Result<(), RequestError> {
        match *self.0.phase.borrow() {
            // A draining node still answers requests that arrive over open connections.
            Phase::Serving | Phase::Draining { has_served: true } => Ok(()),
            Phase::WaitingForPlacement
            | Phase::Draining { has_served: false }
            | Phase::OtherRing => Err(RequestError {
                retry_after: Some(self.0.limits.overload_retry_after),
                ..RequestError::rejected(
                    ErrorCode::Unavailable,
                    "this node does not serve yet: it waits for its placement or for other nodes; try again later or another node",
                )
            }),
        }
    }

    fn observe(
        &self,
        admitted: &Admitted,
        operation: Operation,
        keyspace: &Keyspace,
        level: Consistency,
        outcome: &'static str,
    ) {
        let now = self.0.clock.now();
        let took = now - admitted.arrived;
        if outcome == "ok" || outcome == ErrorCode::NotFound.as_str() {
            self.0.overload.answered(now - admitted.placed, now);
        }
        self.note(operation, keyspace, level, outcome, took);
    }

    /// Records a request in the metrics, and in the trace that it belongs to.
    fn note(
        &self,
        operation: Operation,
        keyspace: &Keyspace,
        level: Consistency,
        outcome: &'static str,
        took: Duration,
    ) {
        let name = &keyspace.name;
        let metrics = &self.0.metrics;
        metrics.observe(operation, name, level, outcome, took);
        if let Some(parent) = self.2 {
            let span = Span {
                operation,
                keyspace: name.given().to_owned(),
                outcome,
                ended_ms: self.0.clock.wall_ms(),
                took,
            };
            self.0.traces.add(parent, span);
        }
    }
}

/// Refuses a value that is larger than its keyspace allows.
pub fn check_value(keyspace: &Keyspace, bytes: usize) -> Result<(), FieldRefused> {
    let limit = keyspace.max_value_bytes;
    if bytes <= limit {
        return Ok(());
    }
    let reason = format!(
        "has {bytes} bytes; keyspace {} allows {limit}",
        keyspace.name
    );
    Err(FieldRefused::too_large("value", reason))
}

fn show(keyspace: &Keyspace, found: &Found) -> Shown {
    let Found { state, now_ms } = found;
    let live = state.live(*now_ms);
    let (shown, version): (Vec<_>, _) = match keyspace.conflict {
        ConflictPolicy::Siblings | ConflictPolicy::Types => (live.collect(), 0),
        // There can be several values only while replicas disagree.
        ConflictPolicy::Lww | ConflictPolicy::Strong => {
            let last = live.max_by_key(|sibling| (sibling.stamp, sibling.dot));
            (last.into_iter().collect(), version_of(state))
        }
    };
    // In strongly consistent keyspaces the version says what was seen, so there is no clock.
    let seen = |clock: VersionVector| {
        if keyspace.is_strong() {
            VersionVector::default()
        } else {
            clock
        }
    };
    let siblings = shown.into_iter().filter_map(|sibling| {
        let value = sibling.value(*now_ms)?.clone();
        Some(ShownSibling {
            value,
            clock: seen(sibling.dot.into()),
            ttl: sibling.expires_at_ms.map(|at| seconds_left(at, *now_ms)),
        })
    });
    Shown {
        siblings: siblings.collect(),
        clock: seen(state.context()),
        version,
    }
}

fn seconds_left(expires_at_ms: u64, now_ms: u64) -> u32 {
    let left = expires_at_ms.saturating_sub(now_ms).div_ceil(1000);
    u32::try_from(left).unwrap_or(u32::MAX)
}

/// Returns the error for a key that does not exist. For a deleted key, it carries the context.
pub fn not_found(context: Bytes) -> RequestError {
    RequestError {
        context: (!context.is_empty()).then_some(context),
        ..RequestError::rejected(ErrorCode::NotFound, "there is no such key")
    }
}
