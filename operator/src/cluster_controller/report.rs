//! Gathers what is known of a cluster after a run, and writes it into statuses and events.

pub(super) mod ailments;
pub(super) mod gather_facts;
pub(super) mod reach;
pub(super) mod repairs;
pub(super) mod ring_facts;
pub(super) mod silence;
pub(super) mod site_joining;
pub(super) mod update_status;
