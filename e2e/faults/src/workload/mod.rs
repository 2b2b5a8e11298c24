//! Clients that send random requests to any node, keep sessions, retry, and record all answers.
//!
//! | module | owns |
//! |---|---|
//! | [`ask`] | one request with its parameters and interface, drawn from the seed |
//! | [`client`] | a client's session: draws requests, sends them, retries, records |
//! | [`grpc`], [`http`] | sending a request over one interface, and its answer in the checker's form |

pub(crate) mod ask;
pub(crate) mod client;
pub(crate) mod grpc;
pub(crate) mod http;

use annulus_causality::Context;
use annulus_checker::Outcome;

/// Result of a request.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) outcome: Outcome,
    /// Causal context of the answer, to be sent with a later request for the same key.
    pub(crate) context: Option<Context>,
}

impl Answer {
    pub(crate) const UNKNOWN: Self = Self {
        outcome: Outcome::Unknown,
        context: None,
    };
    pub(crate) const REJECTED: Self = Self {
        outcome: Outcome::Rejected,
        context: None,
    };

    pub(crate) fn is_ok(&self) -> bool {
        !matches!(self.outcome, Outcome::Rejected | Outcome::Unknown)
    }
}
