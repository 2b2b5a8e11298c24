//! Drops the bytes of expired values, and of members that are gone with their key.

use annulus_replica::replica::{Finding, ReclaimStep, Reclaimed};

use super::{Reaper, Scan};

impl Reaper {
    /// Drops expired values from this node's own replica. Each owner does this for itself.
    pub(super) async fn drop_expired(&mut self, scan: &mut Scan, finding: &Finding) {
        if finding.member.is_some() && !self.is_cut_sure(scan, finding).await {
            return;
        }
        let Some(reclaim) = self.step(scan, finding, ReclaimStep::DropExpired) else {
            return;
        };
        self.pay_for_changes(1).await;
        if let Ok(Reclaimed::Dropped { values, bytes }) = self.parts.replica.reclaim(reclaim).await
        {
            self.metrics.values_dropped.inc_by(values as u64);
            self.metrics.bytes_dropped.inc_by(bytes as u64);
            self.status.dropped(values as u64);
        }
    }

    /// Returns whether this node's record of a member's key says truly which members are gone. A deletion does. An expiry
    /// does only if no owner knows of a later one; no repair would bring back members that were dropped by mistake.
    async fn is_cut_sure(&self, scan: &mut Scan, member: &Finding) -> bool {
        let Some(key) = self.address(&scan.placement, &member.keyspace, (&member.key, None)) else {
            return false;
        };
        let Ok(Some(own)) = self.parts.replica.read(&key).await else {
            return false;
        };
        if own.ended(self.parts.clock.wall_ms()).is_none() {
            return true;
        }
        if let Some((_, is_sure)) = scan.expired.as_ref().filter(|(asked, _)| *asked == own) {
            return *is_sure;
        }
        let owners = self.owners();
        let is_sure = scan.blocked.is_none()
            && owners
                .know_no_more(&scan.placement, &scan.owners, (&key, &own))
                .await;
        scan.expired = Some((own, is_sure));
        is_sure
    }
}
