//! Backups: copies a cluster's keys into files, keeps and reads those, and merges them into another cluster.
//!
//! | module | owns |
//! |---|---|
//! | `making`, `partition` | making a backup; copying one partition |
//! | `slices` | which parts must be read, and from how many copies (pure) |
//! | `merging` | merging the states of several copies (pure) |
//! | `collections` | collections that are spread over several answers or objects (pure) |
//! | `objects` | splitting keys into objects, and reading them back (pure) |
//! | `format`, `encryption` | the format of files; encrypting them (pure) |
//! | `store` | reading and writing files |
//! | `keyspaces` | which keyspace a key belongs to, and the rules of keyspaces (pure) |
//! | `catalogue`, `keeping` | the backups in a place; removing old ones |
//! | `notices` | how commands that use a place at the same time learn of each other |
//! | `reading`, `restoring` | reading a backup, even if it is damaged; merging it into a cluster |
//! | `nodes` | the cluster's nodes, with retries |
//! | `rate`, `watcher` | rate limit; progress reports |
//! | `clock` | time and random numbers |
//! | `memory`, `mistake` | for tests: files in memory; bugs that a simulation must find |
//!
//! Invariants: a backup contains every write that was acknowledged before it began. A backup exists once its manifest
//! does, which is written last. No key of a damaged object is restored. Memory use is bounded, however large a
//! partition is.
//!
//! Leaves to others: how a cluster is reached ([`Cluster`]), where files are ([`Files`]), and what people are told
//! ([`Watcher`]). The `annulus` command and the simulation each bring their own.
#![forbid(unsafe_code)]

mod catalogue;
mod clock;
mod collections;
mod encryption;
mod format;
mod keeping;
mod keyspaces;
mod making;
#[cfg(any(test, feature = "simulation"))]
mod memory;
mod merging;
mod mistake;
mod nodes;
mod notices;
mod objects;
mod partition;
mod rate;
mod reading;
mod restoring;
mod slices;
mod store;
mod watcher;

pub use catalogue::Catalogue;
pub use clock::text_of_ms;
pub use encryption::{Keys, VARIABLE};
pub use format::{BACKUPS, Manifest, Origin};
pub use keeping::{Removed, remove_older};
pub use keyspaces::{Kept, RulesText};
pub use making::{Made, NewBackup};
#[cfg(feature = "simulation")]
pub use memory::Memory;
#[cfg(feature = "simulation")]
pub use mistake::Mistake;
pub use nodes::{Cluster, Nodes, PATIENCE, PAUSE};
pub use rate::Rate;
pub use reading::{Damage, Reading};
pub use restoring::{Checkpoints, restore};
pub use store::{Files, Found, Store, UNFINISHED};
pub use watcher::Watcher;

/// Number of partitions that are copied or restored concurrently.
const AT_ONCE: usize = 4;
