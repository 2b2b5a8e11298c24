//! Wrong behaviour of the reaper, which simulations inject and must detect.

use annulus_replica::replica::{Finding, ReclaimStep};

use super::{Reaper, Scan};

impl Reaper {
    /// Removes a tombstone from this node's copy without asking the other owners. This is the injected bug
    /// [`ReapByAgeAlone`](annulus_replica::mistake::Mistake::ReapByAgeAlone).
    pub(super) async fn remove_here(&self, scan: &Scan, finding: &Finding) {
        let vnodes = self.parts.replica.vnodes();
        let own = vnodes
            .iter()
            .find(|vnode| vnode.partition == scan.partition);
        let Some(vnode) = own.map(|own| own.vnode_id) else {
            return;
        };
        let digest = finding.state.record_digest();
        let record = (&finding.key, finding.member.as_ref());
        if let Some(address) = self.address(&scan.placement, &finding.keyspace, record) {
            self.step(scan, address, ReclaimStep::Remove { digest, vnode })
                .await;
        }
    }
}
