//! Scheduled backups with their Jobs, and the restore into a new cluster.

pub(super) mod restore;
pub(super) mod schedule;
pub(super) mod stuck_jobs;
