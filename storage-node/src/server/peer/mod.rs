//! The service for other nodes, on the peer port.
//!
//! | module | owns |
//! |---|---|
//! | [`service`] | the gRPC service: batches of requests and replies |
//! | [`first_frame`] | the size limit on a caller's first message |
//!
//! Invariant: a request is only carried out by the node and in the cluster that it is meant for.
//!
//! Leaves to others: the messages, and asking other nodes (`peer`); what is answered (`responder`).

mod first_frame;
mod service;

#[cfg(test)]
mod tests;

pub(crate) use service::PeerService;
