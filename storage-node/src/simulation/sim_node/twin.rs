//! A second process with a copy of a node's disk, as when a volume is cloned and both volumes are mounted.
//!
//! It sends requests as the node, and the other nodes answer them. But requests to the node reach only the first
//! process, because the placement has only one address. Clients may be connected to either.

use std::sync::Arc;

use annulus_cluster::components::ComponentMetrics;
use annulus_replica::clock::ComparedClock;
use annulus_replica::storage::StoreError;
use parking_lot::Mutex;

use super::{Running, SimNode};
use crate::simulation::chance::Chance;
use crate::simulation::disk::SimDisk;
use crate::simulation::observer::Unobserved;

/// The second process of a node, if there is one.
#[derive(Default)]
pub(super) struct Twin {
    process: Option<Arc<SimNode>>,
    /// Whether the second process handled the last write.
    had_turn: bool,
}

impl SimNode {
    /// Starts a second process with a copy of the disk, as a crash now would leave it. The copy has no observer,
    /// because it belongs to no node.
    ///
    /// # Errors
    /// When the copy can't be opened.
    pub async fn start_twin(&self) -> Result<(), StoreError> {
        let (run, name) = (self.next_run(), format!("{}'", self.name));
        let chance = Chance::new(self.seed, &format!("{name} disk {run}"));
        let process = Arc::new(Self {
            id: self.id,
            seed: self.seed,
            disk: SimDisk::new(self.id, chance, Arc::new(Unobserved)),
            compared: Mutex::new(ComparedClock::new(self.clock.clone())),
            clock: self.clock.clone(),
            network: self.network.clone(),
            trace: self.trace.clone(),
            keyspaces: self.keyspaces.clone(),
            hint_limits: self.hint_limits.clone(),
            anti_entropy: self.anti_entropy,
            metrics: ComponentMetrics::default(),
            running: Mutex::default(),
            placement: Mutex::default(),
            // Gives each run its own random stream.
            runs: Mutex::new(run),
            is_twin: true,
            twin: Mutex::default(),
            name,
        });
        process.restore(self.snapshot());
        process.start().await?;
        self.twin.lock().process = Some(process);
        Ok(())
    }

    /// Returns whether a second process is running.
    pub fn has_twin(&self) -> bool {
        let twin = self.twin.lock();
        twin.process.as_ref().is_some_and(|process| process.is_up())
    }

    /// Ends the second process if it is running.
    pub fn end_twin(&self) {
        let process = self.twin.lock().process.take();
        if let Some(process) = process {
            process.crash();
        }
    }

    /// Returns the second process, if there is one and it is its turn to handle a client's write.
    pub(super) fn twin_in_turn(&self) -> Option<Arc<Self>> {
        let mut twin = self.twin.lock();
        let process = twin.process.clone().filter(|process| process.is_up())?;
        twin.had_turn = !twin.had_turn;
        twin.had_turn.then_some(process)
    }

    /// Lets other nodes accept this process's requests from now on and, if it is the first process, reach it.
    pub(super) fn open_door(&self, running: &Running) {
        if self.is_twin {
            self.network.hear_twin(self.id, Some(running.network_run));
        } else {
            let door = running.components.responder.clone();
            self.network.open_door(self.id, running.network_run, door);
        }
    }

    pub(super) fn close_door(&self) {
        if self.is_twin {
            self.network.hear_twin(self.id, None);
        } else {
            self.network.close_door(self.id);
        }
    }
}
