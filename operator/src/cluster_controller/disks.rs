//! Claims and volumes: how they grow, and when one counts as lost, wrong or empty.

pub(super) mod auto_grow;
pub(super) mod blank_claims;
pub(super) mod destroyed_disks;
pub(super) mod earlier_claims;
pub(super) mod ending_claims;
pub(super) mod foreign_disks;
pub(super) mod growth;
pub(super) mod lost_machines;
pub(super) mod retained_volumes;
