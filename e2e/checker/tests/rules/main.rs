//! Tests of each rule: it finds histories that break it, and accepts those that nearly do.

mod causality;
mod convergence;
mod epochs;
mod freshness;
mod last_writer_wins;
mod linearizability;
mod lost_update;
mod phantom;
mod recording;
mod resurrection;
mod scenario;
mod unsynced;
