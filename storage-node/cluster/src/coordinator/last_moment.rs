//! How long a request waits for its turn on a busy key. Pure.

use annulus_proto::model::{ErrorCode, RequestError};
use tokio::time::Instant;

/// Returns the time at which a request stops waiting for its turn: when an eighth of its time is left.
///
/// A request that gives up then can still report that nothing was written. On a busy key all requests wait until this
/// moment, and those that get their turn have the time to use it.
pub(super) fn last_moment(now: Instant, deadline: Instant) -> Instant {
    deadline - deadline.saturating_duration_since(now) / 8
}

/// Returns the error of a request whose [`last_moment`] has passed.
pub(super) fn missed_turn() -> RequestError {
    let message = "other requests about the key took all the time";
    RequestError::rejected(ErrorCode::Timeout, message)
}
