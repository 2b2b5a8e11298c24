//! Simulated files in which a node stores its placement and the document of its ring's keyspaces. Each write replaces a
//! whole file, and is durable at once.

use std::sync::Arc;

use annulus_ring::Placement;
use parking_lot::Mutex;

/// The simulated files of one node. Clones share the same files.
#[derive(Debug, Clone, Default)]
pub struct SimFile(Arc<Files>);

#[derive(Debug, Default)]
struct Files {
    placement: Mutex<Option<Placement>>,
    keyspaces: Mutex<Vec<u8>>,
}

impl SimFile {
    pub fn read(&self) -> Option<Placement> {
        self.0.placement.lock().clone()
    }

    pub fn write(&self, placement: &Placement) {
        *self.0.placement.lock() = Some(placement.clone());
    }

    /// Returns the document of keyspaces; empty: there is none yet.
    pub fn read_keyspaces(&self) -> Vec<u8> {
        self.0.keyspaces.lock().clone()
    }

    pub fn write_keyspaces(&self, text: Vec<u8>) {
        *self.0.keyspaces.lock() = text;
    }
}
