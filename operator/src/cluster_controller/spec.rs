//! The spec of a KVCluster: completes it, validates it, and keeps the fields that the operator shares with people.

pub(super) mod accept;
pub(super) mod amend;
pub(super) mod connections;
pub(super) mod former_pools;
pub(super) mod missing_pools;
pub(super) mod pod_templates;
pub(super) mod scale;
pub(super) mod spelling;
pub(super) mod units;
pub(super) mod validate;
