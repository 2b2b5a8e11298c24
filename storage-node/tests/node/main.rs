//! Tests of nodes from outside: real ports on loopback, real peers, both storage engines.
#![expect(clippy::disallowed_methods, reason = "tests of real sockets")]
#![expect(clippy::unwrap_used, reason = "a test that can't go on has failed")]

mod access;
mod anti_entropy;
mod bad_input;
mod batch;
mod caches;
mod clocks;
mod cluster;
mod console;
mod copied_rings;
mod copies;
mod costs;
mod damaged_files;
mod drain;
mod encrypted;
mod full_disk;
mod gossip;
mod hanging_disk;
mod hints;
mod hostile;
mod hot_keys;
mod keyspaces;
mod last_writer;
mod limits;
mod listing;
mod mending;
mod older_disks;
mod open_batches;
mod openapi;
mod overview;
mod places;
mod plain_http;
mod played_site;
mod process;
mod quorum;
mod reaping;
mod rebuilding;
mod redis;
mod refusals;
mod restored_sites;
mod siblings;
mod site_doors;
mod sites;
mod status;
mod strangers;
mod streams;
mod strong;
mod traces;
mod trio;
mod types;
mod types_under_faults;
mod way_back;
mod wrong_clocks;

annulus_test_support::no_destructors!();
