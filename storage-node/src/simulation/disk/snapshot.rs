//! Snapshots of a disk, and restoring them.

use annulus_replica::storage::MemoryEngine;

use super::{Medium, SimDisk};

/// Durable data of a disk at some time.
#[derive(Debug)]
pub struct DiskSnapshot(MemoryEngine);

impl SimDisk {
    /// Returns a snapshot of the durable data.
    pub fn snapshot(&self) -> DiskSnapshot {
        DiskSnapshot(self.0.medium.lock().durable.copy())
    }

    /// Restores the disk from a snapshot.
    pub fn restore(&self, snapshot: DiskSnapshot) {
        let mut medium = self.0.medium.lock();
        *medium = Medium {
            run: medium.run + 1,
            forgetful: medium.forgetful,
            live: snapshot.0.copy(),
            durable: snapshot.0,
            ..Medium::default()
        };
    }
}
