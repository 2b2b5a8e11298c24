//! A simulated next version of the program, for tests of rings that run two versions.
//!
//! A process with `ANNULUS_NODE_NEXT_VERSION` in its environment reports a later version than it has. All its
//! messages contain fields that no version knows, and each of its streams to another node begins with a request that
//! no version knows. With the value `data` it also marks data directories with the next format. Only builds with
//! debug assertions can do that: no release does.

use std::sync::LazyLock;

use annulus_proto::next_version;
use annulus_proto::peer::v1::{Reply, Request, reply};
use annulus_ring::NodeId;

use super::{PRESENT, Versions};

const VARIABLE: &str = "ANNULUS_NODE_NEXT_VERSION";

/// Number of the request that no version knows; all others are numbered from 1.
const UNKNOWN: u64 = 0;

static OWN: LazyLock<Versions> = LazyLock::new(|| {
    let Some(wanted) = std::env::var_os(VARIABLE) else {
        return PRESENT;
    };
    next_version::speak();
    Versions {
        program: concat!(env!("CARGO_PKG_VERSION"), "+next"),
        data: PRESENT.data + u32::from(wanted == "data"),
        peer: PRESENT.peer + 1,
        placements: PRESENT.placements + 1,
    }
});

/// Returns the versions of this process.
pub fn own() -> Versions {
    *OWN
}

/// Returns the first request that the simulated next version sends on each stream. The other node can only tell that
/// it does not know this kind of request.
pub fn unknown_request() -> Option<Request> {
    let request = Request {
        id: UNKNOWN,
        deadline_ms: 1_000,
        ..Request::default()
    };
    (own() != PRESENT).then_some(request)
}

/// Logs that the other node refused that request, and why.
pub fn note_refusal(peer: NodeId, reply: &Reply) {
    if let (UNKNOWN, Some(reply::Body::Error(error))) = (reply.id, &reply.body) {
        tracing::info!(%peer, code = error.code, "the peer refuses what it does not know; going on without");
    }
}
