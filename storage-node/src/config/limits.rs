//! Validation of the limits of the node's network ports.

use std::time::Duration;

use annulus_edge::Limits;

use annulus_edge::LEAST_BYTES;

use super::{ConfigError, refuse};

/// Longest deadline of a request that the removal of tombstones allows for.
pub(super) const LONGEST_DEADLINE: Duration = Duration::from_secs(30);

pub(super) fn validate(limits: &Limits) -> Result<(), ConfigError> {
    for (name, count) in [
        ("limits.max_connections", limits.max_connections),
        (
            "limits.max_concurrent_requests",
            limits.max_concurrent_requests,
        ),
        (
            "limits.min_concurrent_requests",
            limits.min_concurrent_requests,
        ),
        ("limits.max_batch_streams", limits.max_batch_streams),
        (
            "limits.max_batch_requests_in_flight",
            limits.max_batch_requests_in_flight,
        ),
        (
            "limits.max_streams_per_connection",
            limits.max_streams_per_connection as usize,
        ),
    ] {
        if !(1..=1_000_000).contains(&count) {
            return refuse(name, "must be 1 to 1,000,000");
        }
    }
    for (name, bytes) in [
        ("limits.max_request_bytes", limits.max_request_bytes),
        ("limits.max_answer_bytes", limits.max_answer_bytes),
    ] {
        if !(LEAST_BYTES..=u32::MAX as usize).contains(&bytes) {
            return refuse(name, "must be 64 MiB to 4 GiB");
        }
    }
    for (name, duration) in [
        (
            "limits.default_request_timeout",
            limits.default_request_timeout,
        ),
        ("limits.max_request_timeout", limits.max_request_timeout),
        ("limits.body_read_timeout", limits.body_read_timeout),
        ("limits.header_read_timeout", limits.header_read_timeout),
        ("limits.idle_timeout", limits.idle_timeout),
        ("limits.answer_timeout", limits.answer_timeout),
    ] {
        if duration.is_zero() {
            return refuse(name, "must be greater than zero");
        }
    }
    if limits.max_request_timeout > LONGEST_DEADLINE {
        return refuse("limits.max_request_timeout", "must be 30s at most");
    }
    if limits.default_request_timeout > limits.max_request_timeout {
        let reason = "must not be longer than limits.max_request_timeout";
        return refuse("limits.default_request_timeout", reason);
    }
    Ok(())
}
