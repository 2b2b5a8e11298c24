//! Tests of the replica, over an engine that can be delayed, damaged and made to fail.

mod caches;
mod committing;
mod costs;
mod damage;
mod fencing;
mod fixture;
mod rebuilding;
mod reclaiming;
mod request_ids;
mod restarting;
mod skipping;
mod trees;
mod types;
mod versions;
mod voting;
