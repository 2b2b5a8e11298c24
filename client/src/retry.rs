//! Decides after a failed attempt whether, where and when to retry. Pure functions.
//!
//! Reads may always be repeated. So may writes, because all attempts of a write carry the same request id. Changes of
//! typed values (counters, sets, maps, lists) are repeated only if doing them twice does no harm. A write is retried
//! on the same node, which may already have minted its dot and knows the request id best, unless that node is silent,
//! unavailable, overloaded or full, or has run out of time or lacks a quorum: it may be cut off from the other owners.
//! A broken connection leads to the same node only after the first attempt.

use std::time::Duration;

use annulus_proto::model::ErrorCode;
use tokio::time::Instant;

use crate::budget::Budget;

/// Policy for retrying failed attempts. In addition to these limits, retries are at most a tenth of a client's
/// requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Largest number of attempts of one request, the first included; 1 means no retries. Default 8.
    pub max_attempts: u32,
    /// Pause before the first retry; it doubles with each retry. Default 10 ms.
    pub first_pause: Duration,
    /// Longest pause between two attempts. Default 500 ms.
    pub longest_pause: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            max_attempts: 8,
            first_pause: Duration::from_millis(10),
            longest_pause: Duration::from_millis(500),
        }
    }
}

/// How an attempt failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection: the node never saw the request.
    Unreached,
    /// The connection broke before the answer.
    Broken,
    /// No answer within the attempt's time.
    Silent,
    /// The node answered with an error.
    Answered {
        /// Error code of the answer.
        code: ErrorCode,
        /// Shortest time to wait before a retry, as the node advises.
        retry_after: Option<Duration>,
    },
}

impl Failure {
    /// Returns whether the node has answered that it can't serve in time. The cause may be the node, or the whole cluster.
    pub(crate) fn is_unable(self) -> bool {
        let codes = [
            ErrorCode::QuorumUnavailable,
            ErrorCode::Unavailable,
            ErrorCode::Timeout,
        ];
        matches!(self, Self::Answered { code, .. } if codes.contains(&code))
    }
}

/// State of a request after a failed attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AttemptState {
    /// Whether another attempt would do no harm.
    pub(crate) may_repeat: bool,
    /// Number of attempts made, the failed one included.
    pub(crate) attempts: u32,
    /// Whether some candidate node has not been tried yet.
    pub(crate) untried_nodes: bool,
    /// Time left until the [`last_start`].
    pub(crate) remaining: Duration,
}

/// Returns the time after which no retry begins.
///
/// A request that must not be repeated leaves the last quarter of its time unused. An attempt that is cut short would turn
/// a refusal into an unknown outcome, which the caller can't mend: a popped element may be lost.
pub(crate) fn last_start(began: Instant, deadline: Instant, may_repeat: bool) -> Instant {
    if may_repeat {
        return deadline;
    }
    deadline - (deadline - began) / 4
}

/// Choice of the node for the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Node {
    /// The node that was just tried.
    Same,
    /// The next candidate.
    Next,
}

/// Decision after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No further attempt: the request fails.
    GiveUp,
    /// Another attempt after a pause.
    Retry { node: Node, pause: Duration },
}

/// Decides what follows a failed attempt. Takes a token from the retry budget if the retry puts load on the cluster.
/// `jitter` is a random number in [0, 1).
pub(crate) fn decide(
    policy: &RetryPolicy,
    failure: Failure,
    state: AttemptState,
    budget: &mut Budget,
    jitter: f64,
) -> Verdict {
    if state.attempts >= policy.max_attempts || !state.may_repeat {
        return Verdict::GiveUp;
    }
    let pause = pause(policy, state.attempts, jitter);
    let (node, pause) = match failure {
        // Trying the next node at once costs nothing: the unreachable node never got the request.
        Failure::Unreached if state.untried_nodes && !state.remaining.is_zero() => {
            return Verdict::Retry {
                node: Node::Next,
                pause: Duration::ZERO,
            };
        }
        // Only once: a proxy in front of a dead node takes every connection, and then breaks it.
        Failure::Broken if state.attempts == 1 => (Node::Same, pause),
        Failure::Unreached | Failure::Silent | Failure::Broken => (Node::Next, pause),
        Failure::Answered { code, .. } if !code.is_retryable() => return Verdict::GiveUp,
        Failure::Answered { code, retry_after } => {
            (node_after(code), pause.max(retry_after.unwrap_or_default()))
        }
    };
    if pause >= state.remaining || !budget.take() {
        return Verdict::GiveUp;
    }
    Verdict::Retry { node, pause }
}

fn node_after(code: ErrorCode) -> Node {
    match code {
        ErrorCode::Overloaded
        | ErrorCode::Unavailable
        | ErrorCode::QuorumUnavailable
        | ErrorCode::DiskFull
        | ErrorCode::Timeout => Node::Next,
        _ => Node::Same,
    }
}

/// Returns an exponential backoff with jitter: between half of the pause and all of it, so that clients that failed
/// together don't retry together.
fn pause(policy: &RetryPolicy, attempts: u32, jitter: f64) -> Duration {
    let doublings = attempts.saturating_sub(1).min(16);
    let whole = policy
        .first_pause
        .saturating_mul(1 << doublings)
        .min(policy.longest_pause);
    whole.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const FRESH: AttemptState = AttemptState {
        may_repeat: true,
        attempts: 1,
        untried_nodes: true,
        remaining: Duration::from_secs(5),
    };

    fn decide_fresh(failure: Failure) -> Verdict {
        decide(
            &RetryPolicy::default(),
            failure,
            FRESH,
            &mut Budget::default(),
            0.0,
        )
    }

    fn answered(code: ErrorCode) -> Failure {
        Failure::Answered {
            code,
            retry_after: None,
        }
    }

    #[test]
    fn what_is_wrong_with_the_request_is_never_repeated() {
        for code in ErrorCode::ALL.iter().filter(|code| !code.is_retryable()) {
            assert_eq!(decide_fresh(answered(*code)), Verdict::GiveUp, "{code}");
        }
    }

    #[test]
    fn what_would_do_harm_twice_is_not_repeated() {
        let state = AttemptState {
            may_repeat: false,
            ..FRESH
        };
        let policy = RetryPolicy::default();
        let verdict = decide(&policy, Failure::Broken, state, &mut Budget::default(), 0.0);
        assert_eq!(verdict, Verdict::GiveUp);
    }

    #[test]
    fn an_absent_node_is_passed_over_at_once_and_without_cost() {
        let mut empty = Budget::default();
        while empty.take() {}
        let verdict = decide(
            &RetryPolicy::default(),
            Failure::Unreached,
            FRESH,
            &mut empty,
            0.9,
        );
        assert_eq!(
            verdict,
            Verdict::Retry {
                node: Node::Next,
                pause: Duration::ZERO
            }
        );
    }

    #[test]
    fn no_node_is_tried_after_the_last_start() {
        let state = AttemptState {
            remaining: Duration::ZERO,
            ..FRESH
        };
        let (policy, mut budget) = (RetryPolicy::default(), Budget::default());
        let verdict = decide(&policy, Failure::Unreached, state, &mut budget, 0.0);
        assert_eq!(verdict, Verdict::GiveUp);
    }

    #[test]
    fn a_broken_write_returns_to_the_node_that_may_have_minted_it() {
        assert!(matches!(
            decide_fresh(Failure::Broken),
            Verdict::Retry {
                node: Node::Same,
                ..
            }
        ));
    }

    #[test]
    fn a_node_whose_connection_breaks_again_is_left_for_another() {
        let state = AttemptState {
            attempts: 2,
            ..FRESH
        };
        let policy = RetryPolicy::default();
        let verdict = decide(&policy, Failure::Broken, state, &mut Budget::default(), 0.0);
        assert!(matches!(
            verdict,
            Verdict::Retry {
                node: Node::Next,
                ..
            }
        ));
    }

    #[test]
    fn a_silent_slow_or_overloaded_node_is_left_for_another() {
        for failure in [
            Failure::Silent,
            answered(ErrorCode::Timeout),
            answered(ErrorCode::QuorumUnavailable),
            answered(ErrorCode::Overloaded),
        ] {
            assert!(matches!(
                decide_fresh(failure),
                Verdict::Retry {
                    node: Node::Next,
                    ..
                }
            ));
        }
    }

    #[test]
    fn the_server_s_advice_is_the_shortest_pause() {
        let after = Duration::from_secs(1);
        let failure = Failure::Answered {
            code: ErrorCode::Overloaded,
            retry_after: Some(after),
        };
        assert_eq!(
            decide_fresh(failure),
            Verdict::Retry {
                node: Node::Next,
                pause: after
            }
        );
    }

    #[test]
    fn no_retry_begins_after_the_deadline() {
        let late = AttemptState {
            remaining: Duration::from_millis(4),
            ..FRESH
        };
        let verdict = decide(
            &RetryPolicy::default(),
            Failure::Broken,
            late,
            &mut Budget::default(),
            0.0,
        );
        assert_eq!(verdict, Verdict::GiveUp);
    }

    #[test]
    fn a_spent_budget_stops_retries_that_cost() {
        let mut empty = Budget::default();
        while empty.take() {}
        let verdict = decide(
            &RetryPolicy::default(),
            Failure::Broken,
            FRESH,
            &mut empty,
            0.0,
        );
        assert_eq!(verdict, Verdict::GiveUp);
    }

    proptest! {
        #[test]
        fn attempts_and_pauses_stay_within_their_bounds(attempts in 1u32..100, jitter in 0.0f64..1.0) {
            let policy = RetryPolicy::default();
            let state = AttemptState { attempts, ..FRESH };
            match decide(&policy, Failure::Broken, state, &mut Budget::default(), jitter) {
                Verdict::GiveUp => prop_assert!(attempts >= policy.max_attempts),
                Verdict::Retry { pause, .. } => {
                    prop_assert!(attempts < policy.max_attempts);
                    prop_assert!(pause <= policy.longest_pause && pause >= policy.first_pause / 2);
                }
            }
        }
    }
}
