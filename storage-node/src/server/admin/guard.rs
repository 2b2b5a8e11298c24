//! Access control of the admin port, once nodes only accept encrypted connections, and the limits on the bytes of its
//! requests.
//!
//! The node's status stays open to everyone, as its metrics are. Everything else is only for the operator, including
//! what later versions add. The operator decides who may do what from the first certificate on. Users may also make
//! backups and see hot keys if they may read in all keyspaces, and restore backups if they may write in all. Whoever
//! changes something here, or sees keys, is recorded in the audit log.

use std::sync::Arc;

use annulus_cluster::access::{Login, Right};
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use annulus_replica::clock::Clock as _;
use annulus_tls::{Clients, Identity, Role, Stage};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::Sources;
use crate::server::served::REFLECTION;
use annulus_edge::answer_bytes::AnswerPlaces;
use annulus_edge::request_bytes::RequestBytes;

/// Paths open to everyone: they change nothing, and show no key but one that holds up a move.
const OPEN: [&str; 8] = [
    "/livez",
    "/readyz",
    "/metrics",
    "/v1/status",
    "/annulus.admin.v1.Admin/GetStatus",
    "/annulus.admin.v1.Admin/GetPlacement",
    "/annulus.admin.v1.Admin/ListVnodes",
    "/annulus.admin.v1.Admin/GetMoves",
];

/// Paths of the kubelet's probes. Their answers are small, and nobody must keep it out.
const PROBES: [&str; 2] = ["/livez", "/readyz"];

/// Paths only for the operator in any case. Clients reach keyspaces through another port, where their rights are
/// checked.
const OPERATORS: [&str; 2] = [
    "/annulus.admin.v1.Admin/InstallAccess",
    "/annulus.kv.v1.Keyspaces/",
];

/// Path of the `Copies` service. It reads and writes all keys, whatever rights are checked elsewhere.
const COPIES: &str = "/annulus.admin.v1.Copies/";

/// Paths of the lists that contain keys.
const LISTS_OF_KEYS: [&str; 2] = [
    "/annulus.admin.v1.Admin/ListHotKeys",
    "/annulus.admin.v1.Admin/ListDigests",
];

/// Decides about each request on the admin port. Cheap to clone.
#[derive(Clone)]
pub(super) struct Guard {
    pub(super) sources: Arc<Sources>,
    /// Limit on the bytes of requests with copies of keys. It does not apply to the operator, whom nobody must keep
    /// out.
    pub(super) copies: RequestBytes,
    /// Limit on the bytes of all requests without copies of keys. It does not apply to the operator.
    pub(super) others: RequestBytes,
    /// Limit on the answers at paths that are open to everyone.
    pub(super) open: AnswerPlaces,
}

/// Who makes a request that is allowed.
enum Caller {
    Operator,
    User(String),
    Anyone,
}

/// Middleware that passes on a request if its caller may make it, and refuses it otherwise.
pub(super) async fn guard(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let judged = judge(&request, &guard.sources);
    let path = request.uri().path();
    match judged {
        Ok(Caller::Operator) => {
            tell(&guard.sources, "the operator", path);
            return next.run(request).await;
        }
        Ok(Caller::User(name)) => tell(&guard.sources, &name, path),
        Ok(Caller::Anyone) => {}
        Err(reason) => {
            // Not the path, which is any text of a stranger.
            let (audit, now) = (guard.sources.access.audit(), guard.sources.now());
            audit.tell(&shown(&request), "call on the admin port", "refused", now);
            let refusal = RequestError::rejected(ErrorCode::PermissionDenied, reason);
            return write_status(&refusal).into_http::<Body>().into_response();
        }
    }
    let bytes = if path.starts_with(COPIES) {
        &guard.copies
    } else {
        &guard.others
    };
    let needs_place = OPEN.contains(&path) && !PROBES.contains(&path);
    let (request, _held) = bytes.count(request);
    if needs_place {
        let answer = |request| next.run(request);
        return guard.open.answer(request, answer).await;
    }
    next.run(request).await
}

/// Returns who the caller is if it may make the request. Otherwise fails with the group that the request is reserved
/// for.
///
/// This is separate from `guard`, because a borrow of the request can't be held across an await there.
fn judge(request: &Request, sources: &Sources) -> Result<Caller, &'static str> {
    // Without certificates, everyone may do everything.
    let Some(certificates) = sources.transport.certificates() else {
        return Ok(Caller::Anyone);
    };
    let held = certificates.held();
    let caller = request.extensions().get::<Arc<Identity>>();
    let is_operator = caller.is_some_and(|caller| {
        caller.role == Role::Operator && caller.cluster == held.identity.cluster
    });
    if is_operator {
        return Ok(Caller::Operator);
    }
    let path = request.uri().path();
    let is_operators = OPERATORS.iter().any(|own| path.starts_with(own));
    let is_asked = held.terms.clients == Clients::Known && shows_keys(path);
    let is_free = held.terms.nodes != Stage::Require && !is_operators && !is_asked;
    if is_free || is_open(path) {
        return Ok(Caller::Anyone);
    }
    if let Some(login) = Login::read(request.headers(), request.extensions())
        && let Some(right) = right_everywhere(path)
        && let Some(user) = sources
            .access
            .may_everywhere(&login, right, sources.clock.wall_ms())
    {
        return Ok(Caller::User(user));
    }
    Err(if shows_keys(path) {
        "this is for users who may read (to back up, or see hot keys) or write (to restore, or accept a loss) in all keyspaces, such as \
         <cluster>-app"
    } else {
        "this is for the operator, who shows a certificate of the cluster"
    })
}

/// Returns the identity in the caller's certificate, for the audit log.
fn shown(request: &Request) -> String {
    let caller = request.extensions().get::<Arc<Identity>>();
    caller.map_or_else(
        || "somebody without a certificate".to_owned(),
        ToString::to_string,
    )
}

fn shows_keys(path: &str) -> bool {
    path.starts_with(COPIES) || LISTS_OF_KEYS.contains(&path)
}

fn tell(sources: &Sources, who: &str, path: &str) {
    if is_told(path) {
        let audit = sources.access.audit();
        audit.tell(who, path, "let in", sources.now());
    }
}

/// Whether a request is recorded in the audit log: it changes something, or shows keys.
fn is_told(path: &str) -> bool {
    let method = path.rsplit('/').next().unwrap_or_default();
    let only_looks = is_open(path) || method.starts_with("Get") || method.starts_with("List");
    shows_keys(path) || !only_looks
}

fn is_open(path: &str) -> bool {
    OPEN.contains(&path) || path.starts_with(REFLECTION)
}

/// Returns the right that a user needs in all keyspaces for this request; `None` if no right allows it.
fn right_everywhere(path: &str) -> Option<Right> {
    if LISTS_OF_KEYS.contains(&path) {
        return Some(Right::Read);
    }
    match path.strip_prefix(COPIES)? {
        "ReadSums" | "ReadStates" | "ListLosses" => Some(Right::Read),
        "MergeStates" | "AcceptLoss" => Some(Right::Write),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_to_be_harmless_is_for_the_operator() {
        let of = |method: &str| is_open(&format!("/annulus.admin.v1.Admin/{method}"));
        assert!(of("GetStatus") && is_open("/livez"));
        assert!(
            !of("ListHotKeys") && LISTS_OF_KEYS.map(right_everywhere) == [Some(Right::Read); 2]
        );
        assert!(!of("InstallPlacement") && !of("ListDigests") && !of("Later"));
        assert!(!is_open("/annulus.kv.v1.Keyspaces/DeleteKeyspace") && !is_open("/later"));
    }

    #[test]
    fn who_only_looks_how_a_node_is_leaves_no_trace() {
        assert!(!is_told("/metrics") && !is_told("/annulus.kv.v1.Keyspaces/ListKeyspaces"));
        assert!(
            LISTS_OF_KEYS.into_iter().all(is_told)
                && is_told("/annulus.admin.v1.Copies/ReadStates")
        );
        assert!(is_told("/annulus.admin.v1.Admin/InstallAccess") && is_told("/later"));
    }
}
