//! Coordinators of several nodes together, over networks and disks in memory.
#![allow(
    clippy::unwrap_used,
    reason = "for tests, also those of the crates above"
)]

#[cfg(test)]
mod adds;
mod ask;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod collections;
#[cfg(test)]
mod comparisons;
#[cfg(test)]
mod costs;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod deleted_keyspaces;
#[cfg(test)]
mod deletes;
#[cfg(test)]
mod dropped_hints;
#[cfg(test)]
mod first_keyspaces;
#[cfg(test)]
mod forged;
#[cfg(test)]
mod full_disks;
#[cfg(test)]
mod half_updates;
#[cfg(test)]
mod hints;
#[cfg(test)]
mod history;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod listing;
#[cfg(test)]
mod lists;
#[cfg(test)]
mod long_clocks;
#[cfg(test)]
mod long_drains;
#[cfg(test)]
mod made_again;
#[cfg(test)]
mod missed_expiry;
#[cfg(test)]
mod missed_updates;
#[cfg(test)]
mod moves;
#[cfg(test)]
mod network;
mod node;
#[cfg(test)]
mod only_copies;
#[cfg(test)]
mod oversized;
#[cfg(test)]
mod owners_down;
#[cfg(test)]
mod placements;
#[cfg(test)]
mod reads;
#[cfg(test)]
mod reaping;
#[cfg(test)]
mod restoring;
#[cfg(test)]
mod scrubs;
mod settings;
#[cfg(test)]
mod sloppy;
#[cfg(test)]
mod slow_disks;
#[cfg(test)]
mod slow_logs;
#[cfg(test)]
mod strong;
#[cfg(test)]
mod together;
#[cfg(test)]
mod wavering_clocks;
#[cfg(test)]
mod writes;

pub use ask::Ask;
pub use node::TestNode;
