//! Scheduled backups: their CronJob, and the Jobs that it makes.

pub(super) mod schedule;
pub(super) mod stuck_jobs;
