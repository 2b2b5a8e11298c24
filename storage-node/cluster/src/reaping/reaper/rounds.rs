//! Takes the tombstones that a scan has gathered through the two phases: all owners confirm them, and later remove them.

use std::sync::Arc;

use annulus_replica::keyspace::Keyspace;
use annulus_replica::metrics::gauged;
use annulus_ring::Placement;
use itertools::Itertools as _;
use tokio::time::sleep_until;

use super::{Reaper, Scan};
use crate::reaping::candidate::Candidate;
use crate::reaping::phases::{Next, ReapRound, confirm};
use crate::reaping::tally::{Blocked, Reason};

impl Reaper {
    /// Starts phase 1 for the gathered tombstones.
    pub(super) async fn begin_round(&mut self, scan: &mut Scan) {
        let mut gathered = std::mem::take(&mut scan.candidates);
        if gathered.is_empty() {
            return;
        }
        self.pay_for_changes(gathered.iter().map(Candidate::cost).sum())
            .await;
        while self.rounds.is_full() {
            let due = self.rounds.front().map(|round| round.not_before);
            sleep_until(due.unwrap_or_else(|| self.parts.clock.now())).await;
            self.finish_rounds().await;
        }
        self.spare_for_hints(scan, &mut gathered).await;
        if !gathered.is_empty()
            && let Err(blocked) = self.confirm_round(scan, &gathered).await
        {
            for candidate in &gathered {
                scan.tally.block(blocked, candidate.amount());
            }
        }
    }

    /// Takes out the tombstones that hints may still contradict (rule T5). Those of other keyspaces go on.
    async fn spare_for_hints(&self, scan: &mut Scan, gathered: &mut Vec<Candidate>) {
        let named: Vec<_> = gathered.iter().map(Candidate::named).collect();
        let owners = self.owners(&scan.placement);
        if let Err(blocked) = owners.check_hints(scan.partition, &named).await {
            for spared in gathered.extract_if(.., |it| !owners.is_strict(it.places().0)) {
                scan.tally.block(blocked, spared.amount());
            }
        }
    }

    async fn confirm_round(
        &mut self,
        scan: &mut Scan,
        gathered: &[Candidate],
    ) -> Result<(), Blocked> {
        let placement = scan.placement.clone();
        let named: Vec<_> = gathered.iter().map(Candidate::named).collect();
        let names = named.iter().map(|it| &it.keyspace).unique();
        let keyspaces = names.filter_map(|name| self.parts.keyspaces.get(name).ok());
        let keyspaces: Vec<_> = keyspaces.collect();
        let answers = self.owners(&placement).ask_all(&scan.owners, &named).await;
        let found = confirm(named.len(), &answers)?;
        for (place, node) in &found.damaged {
            let amount = gathered[*place].amount();
            scan.tally.block(Reason::Damaged.at(*node), amount);
        }
        let mut are_prompt = true;
        for place in &found.different {
            let amount = gathered[*place].amount();
            scan.tally.block(Reason::CopiesDiffer.into(), amount);
            are_prompt = are_prompt && self.mend_all(scan, &gathered[*place]).await;
        }
        let confirmed = found.confirmed.iter().map(|at| &gathered[*at]);
        let (shared, own): (Vec<_>, Vec<_>) = confirmed.partition(|it| self.may_be_shared(it));
        let [own, mut with_sites] = [&own, &shared].map(|candidates| {
            ReapRound::new(
                (scan.partition, placement.epoch()),
                self.parts.placement.node(),
                found.vnodes.clone(),
                candidates.iter().map(|it| it.named()).collect(),
                (self.parts.clock.now(), self.pace.settle),
            )
        });
        if !shared.is_empty() {
            let verdicts = self.confirm_at_sites(&placement, &mut with_sites).await;
            for (candidate, verdict) in shared.into_iter().zip(verdicts) {
                if let Err(blocked) = verdict {
                    scan.tally.block(blocked, candidate.amount());
                }
            }
        }
        for round in [own, with_sites] {
            let is_in_round = |it: &&Arc<Keyspace>| {
                round
                    .tombstones
                    .iter()
                    .any(|named| named.keyspace == it.name)
            };
            let theirs: Vec<_> = keyspaces.iter().filter(is_in_round).cloned().collect();
            self.record_removal(&placement, theirs).await?;
            self.rounds.push(round);
        }
        self.metrics.waiting.set(gauged(self.rounds.bytes() as u64));
        Ok(())
    }

    /// Returns whether other sites may hold a key. Of a keyspace that was just deleted, nobody knows.
    fn may_be_shared(&self, candidate: &Candidate) -> bool {
        match self.parts.keyspaces.get(candidate.places().0) {
            Ok(keyspace) => self.is_shared(&keyspace),
            Err(_) => !self.parts.site_notes.sites().is_empty(),
        }
    }

    /// Makes the owners' replicas equal for each record that the candidate names. Gives up, and returns `false`, once a
    /// request has timed out: each further one would take as long.
    async fn mend_all(&mut self, scan: &Scan, different: &Candidate) -> bool {
        let (keyspace, key, members) = different.places();
        for (place, member) in members.into_iter().enumerate() {
            if place > 0 {
                self.pay_for_changes(1).await; // for the first one it is done
            }
            if let Some(address) = self.address(&scan.placement, keyspace, (key, member)) {
                let owners = self.owners(&scan.placement);
                let deadline = owners.deadline();
                owners.mend(&scan.owners, &address).await;
                if self.parts.clock.now() >= deadline {
                    return false;
                }
            }
        }
        true
    }

    /// Carries out phase 2 for the rounds that are due.
    pub(super) async fn finish_rounds(&mut self) {
        while let Some(round) = self.rounds.front() {
            let Some(held) = self.parts.placement.in_use() else {
                return;
            };
            let placement = held.placement.clone();
            let unchanged = held.admits(round.epoch, Some(round.partition));
            match round.next(unchanged, self.parts.clock.now()) {
                Next::Wait(_) => return,
                Next::Void => {
                    self.rounds.pop();
                }
                Next::Remove => {
                    if let Some(round) = self.rounds.pop() {
                        self.remove(&placement, round).await;
                    }
                }
            }
            self.metrics.waiting.set(gauged(self.rounds.bytes() as u64));
        }
    }

    async fn remove(&mut self, placement: &Placement, mut round: ReapRound) {
        let owners = self.owners(placement);
        // A removal that only some owners make has to be undone, record by record.
        let holders: Vec<_> = round.vnodes.iter().map(|(owner, _)| *owner).collect();
        let checked = owners.check(round.partition, &holders, &round.tombstones);
        if let Err(blocked) = checked.await {
            tracing::debug!(?blocked, "reaping waits");
            return;
        }
        if !round.receipts.is_empty() {
            self.remove_at_sites(&mut round).await;
        }
        let mut left = round.tombstones;
        for (owner, vnode) in round.vnodes {
            if left.is_empty() {
                return;
            }
            let mut gone = match self.owners(placement).remove_at(owner, vnode, &left).await {
                Ok(gone) => gone.into_iter(),
                Err(reason) => {
                    tracing::debug!(%owner, ?reason, "reaping is left half done");
                    return;
                }
            };
            // If an owner's record has changed, the remaining owners keep theirs, since the key is live again.
            left.retain(|_| gone.next() == Some(true));
        }
        let reaped: u64 = left.iter().map(|named| named.records as u64).sum();
        self.metrics.reaped.inc_by(reaped);
        self.status.reaped(reaped);
    }
}
