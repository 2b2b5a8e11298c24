//! Wrong behaviour of a replica, which simulations inject and must detect.

use annulus_causality::{KeyState, VersionVector};
use annulus_ring::RingEpoch;
use tokio::time::Instant;

use crate::replica::{KeyAddress, Replica, Write};

impl Replica {
    /// Applies a state that another node sent as a new write. These are the injected bugs
    /// [`ReplayMints`](crate::mistake::Mistake::ReplayMints), [`RepairMints`](crate::mistake::Mistake::RepairMints) and
    /// [`ExchangeMints`](crate::mistake::Mistake::ExchangeMints).
    pub async fn mint_as_its_own(
        &self,
        address: &KeyAddress,
        state: &KeyState,
        deadline: Instant,
        fence: RingEpoch,
    ) {
        for sibling in state.siblings() {
            let write = Write {
                address: address.clone(),
                content: sibling.value(0).cloned(),
                context: VersionVector::new(),
                ttl: None,
                request_id: None,
                retry_since_ms: None,
                deadline,
                fence,
            };
            let _ = self.write(write).await; // whatever comes of a mistake
        }
    }
}
