//! Wrong behaviour of the sender and the receiver of hints, which simulations inject and must detect.

use annulus_replica::replica::{Merge, Replica};

use crate::peer::{HintReceipt, PeerFailure};

/// Counts hints as delivered once they are sent, so those not yet durable at the receiver may be lost. This is the
/// injected bug [`HintRemovedBeforeSync`](annulus_replica::mistake::Mistake::HintRemovedBeforeSync).
pub(super) fn count_as_applied(
    sent: impl Future<Output = Result<Vec<HintReceipt>, PeerFailure>> + Send + 'static,
    hints: usize,
) -> Vec<HintReceipt> {
    tokio::spawn(sent);
    vec![HintReceipt::Applied; hints]
}

/// Applies the state of a hint as a new write. This is the injected bug
/// [`ReplayMints`](annulus_replica::mistake::Mistake::ReplayMints).
pub(super) async fn mint(replica: &Replica, hint: &Merge) {
    replica
        .mint_as_its_own(&hint.address, &hint.state, hint.deadline, hint.fence)
        .await;
}
