//! Takes tombstones of shared keyspaces through the two phases at the other sites, after this site's owners have
//! confirmed them.

use annulus_replica::replica::KeyAddress;
use annulus_ring::Placement;

use super::phases::ReapRound;
use super::reaper::Reaper;
use super::site_phases::{pause, verdict, verdict_of};
use super::tally::{Blocked, Reason};
use crate::peer::NamedTombstone;
use crate::site_notes::Obstacle;
use crate::sites::SiteAnswer;

impl Reaper {
    /// Carries out phase 1 at the other sites. The round keeps what they all confirm, and waits as long as they need.
    ///
    /// Returns the verdict on each tombstone that the round had.
    pub(super) async fn confirm_at_sites(
        &mut self,
        placement: &Placement,
        round: &mut ReapRound,
    ) -> Vec<Result<(), Blocked>> {
        let asked = std::mem::take(&mut round.tombstones);
        if let Err(blocked) = self.owners(placement).members_name_same_sites().await {
            return vec![Err(blocked); asked.len()];
        }
        let own = (self.sites.own_name(), placement.cluster_id());
        let group = self.parts.site_notes.group(own);
        let named = (&asked[..], &*self.parts.keyspaces);
        let answers = self.sites.confirm(group, named).await;
        round.not_before = self.parts.clock.now() + pause(self.pace.settle_sites, &answers);
        self.complete_at_sites(placement, &asked, &answers).await;
        let mut verdicts = Vec::with_capacity(asked.len());
        for (place, named) in asked.into_iter().enumerate() {
            let verdict = verdict(place, &answers);
            round.tombstones.extend(verdict.is_ok().then_some(named));
            verdicts.push(verdict.map_err(|obstacle| Reason::Site(obstacle).into()));
        }
        let answers = answers.into_iter().flatten();
        round.receipts = answers.map(|answer| answer.receipt).collect();
        verdicts
    }

    /// Sends each site the tombstones that it lacks.
    async fn complete_at_sites(
        &mut self,
        placement: &Placement,
        asked: &[NamedTombstone],
        answers: &[Result<SiteAnswer, Obstacle>],
    ) {
        for (site, answer) in answers.iter().enumerate() {
            let lacking = asked.iter().enumerate();
            let addresses: Vec<KeyAddress> = lacking
                .filter(|(place, _)| verdict_of(*place, answer) == Err(Obstacle::Differs))
                .filter_map(|(_, it)| self.address(placement, &it.keyspace, (&it.key, None)))
                .collect();
            let (own, now) = (&self.parts.replica, self.parts.clock.now());
            self.sites.complete(site, (&addresses, own), now).await;
        }
    }

    /// Carries out phase 2 at the other sites. The round keeps the tombstones that are gone at all of them.
    pub(super) async fn remove_at_sites(&mut self, round: &mut ReapRound) {
        let receipts = std::mem::take(&mut round.receipts);
        let named = (&round.tombstones[..], &*self.parts.keyspaces);
        let mut gone = self.sites.remove(receipts, named).await.into_iter();
        round.tombstones.retain(|_| gone.next() == Some(true));
    }
}
