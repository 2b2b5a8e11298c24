//! Wrong behaviour of a comparison, which simulations inject and must detect.

use annulus_causality::KeyState;
use annulus_replica::replica::KeyAddress;

use super::comparison::Comparison;
use crate::overload::Throttle;

impl<T: Throttle> Comparison<'_, T> {
    /// Applies the other owner's state of a key as a new write. This is the injected bug
    /// [`ExchangeMints`](annulus_replica::mistake::Mistake::ExchangeMints).
    pub(super) async fn mint_pulled(&self, address: &KeyAddress, state: &KeyState) {
        let (replica, epoch) = (&self.parts.replica, self.placement.epoch());
        replica
            .mint_as_its_own(address, state, self.deadline(), epoch)
            .await;
    }
}
