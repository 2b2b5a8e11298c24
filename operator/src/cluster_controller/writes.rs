//! Writes a cluster's objects to the API server, and deletes them, without touching those of others.

pub(super) mod admitted;
pub(super) mod adoption;
pub(super) mod apply;
pub(super) mod clashes;
pub(super) mod covers;
pub(super) mod deletion;
pub(super) mod given_up;
pub(super) mod ownership;
pub(super) mod secrets;
pub(super) mod sites;
pub(super) mod write_error;
