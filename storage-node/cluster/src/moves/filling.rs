//! Fills a joining owner's replica from its sources, page by page. After an interruption it continues where it stopped.

use annulus_causality::VnodeId;
use annulus_replica::replica::{Origin, Rebuilding, StatesPage, VnodeStatus};
use annulus_ring::{NodeId, Streamed};

use super::driver::{Inner, Job, Moves};
use super::duty::Sources;
use super::{Direction, Obstacle};
use crate::rebuild::{CopyFetcher, CopyId, Fetched};

impl Moves {
    /// Copies the data of all sources. If some fail, the others are still tried, and one failure is returned.
    pub(super) async fn fill(&self, job: &Job, sources: &Sources) -> Result<(), Obstacle> {
        let status = self.sound_copy(job).await?;
        let Some(mut rebuilding) = status.rebuilding.clone() else {
            return Ok(());
        };
        self.check_quiet(job, status.vnode_id, &rebuilding)?;
        let Inner { parts, pace, .. } = &*self.0;
        let fetcher = CopyFetcher {
            parts,
            copy: &CopyId {
                placement: job.placement.clone(),
                partition: status.partition,
                incarnation: status.incarnation,
            },
            peers: &parts.peers.in_session(job.mv.id),
            throttle: &pace.towards(Direction::In),
            page_bytes: pace.cap_page(self.0.options.page_bytes),
            counters: (&self.0.metrics.filled_keys, &self.0.metrics.filled_bytes),
        };
        let mut obstacle = None;
        for node in &sources.nodes {
            if rebuilding.is_read(*node) {
                continue;
            }
            // A source that does not answer this would not send its data either.
            match fetcher.ask_about(*node).await {
                Ok(source) => self.note_source(job, (&status, &mut rebuilding), *node, &source),
                Err(failure) => {
                    let why = failure.to_string();
                    obstacle = Some(Obstacle::Source { node: *node, why });
                    continue;
                }
            }
            if let Fetched::Part(why) = fetcher.fetch(*node, &mut rebuilding).await? {
                obstacle = Some(Obstacle::Source { node: *node, why });
            }
        }
        obstacle.map_or(Ok(()), Err)
    }

    /// Makes the replica serve once it has the data of enough sources.
    pub(super) async fn make_whole(&self, job: &Job, sources: &Sources) -> Result<(), Obstacle> {
        let Some(rebuilding) = self.sound_copy(job).await?.rebuilding else {
            return Ok(());
        };
        // Only the operator knows which sources are gone for good, and it has ended STREAM with those that were read.
        // That says nothing about a replica that has lost its data since. Reads come only after enough comparisons.
        let was_judged = rebuilding.holds_all_streamed() && !streamed(&rebuilding).from.is_empty();
        let at_least = if was_judged {
            sources.at_least.min(1)
        } else {
            sources.at_least
        };
        let is_enough = |rebuilding: &Rebuilding| {
            let nodes = sources.nodes.iter();
            nodes.filter(|node| rebuilding.is_read(**node)).count() >= at_least
        };
        if !is_enough(&rebuilding) {
            self.fill(job, sources).await?;
        }
        let status = self.sound_copy(job).await?;
        let Some(rebuilding) = status.rebuilding.filter(is_enough) else {
            return Err(Obstacle::Damaged);
        };
        let Inner { parts, table, .. } = &*self.0;
        let streamed = streamed(&rebuilding);
        table.about(&job.mv, status.vnode_id, |found| found.streamed = streamed);
        let served = parts.replica.serve(status.partition, status.incarnation);
        Ok(served.await?)
    }

    /// Returns the replica that was created for the move. If it is damaged, it is emptied to start over: the old owners
    /// have all its data.
    async fn sound_copy(&self, job: &Job) -> Result<VnodeStatus, Obstacle> {
        let replica = &self.0.parts.replica;
        let copy = replica.vnode(job.mv.partition());
        let made = copy.filter(|copy| copy.joined == Some(job.mv.id));
        let copy = made.ok_or(Obstacle::NoCopy)?;
        if copy.is_damaged {
            replica.give_up(copy.partition, copy.incarnation).await?;
            return Err(Obstacle::Damaged);
        }
        Ok(copy)
    }

    /// Checks that no running request relies on data that the replica lost. This also applies to a replica that takes
    /// the place of a lost one, if there are keyspaces whose owners agree by consensus (rule S5 of
    /// `docs/design/types.md`): its owners may still be asked to accept what only the lost one had.
    fn check_quiet(
        &self,
        job: &Job,
        vnode: VnodeId,
        rebuilding: &Rebuilding,
    ) -> Result<(), Obstacle> {
        let Inner { parts, table, .. } = &*self.0;
        let now = parts.clock.now();
        let seen = if rebuilding.origin == Origin::Joining {
            let is_strong = !parts.keyspaces.strong().is_empty();
            let lost = job.mv.remove.filter(|_| job.mv.lost && is_strong);
            let Some(lost) = lost else { return Ok(()) };
            table.lost_since(job.placement.node(lost).id, now)
        } else {
            table.about(&job.mv, vnode, |found| *found.lost_at.get_or_insert(now))
        };
        if now < seen + self.0.options.longest_request {
            return Err(Obstacle::NotQuiet);
        }
        Ok(())
    }

    /// Notes how many bytes a source has, to show people the progress. If it is the leaver, the replica will keep its
    /// promises (rule S12 of `docs/design/types.md`).
    fn note_source(
        &self,
        job: &Job,
        (copy, rebuilding): (&VnodeStatus, &mut Rebuilding),
        node: NodeId,
        source: &StatesPage,
    ) {
        let Inner { parts, table, .. } = &*self.0;
        table.about(&job.mv, copy.vnode_id, |found| {
            found.expected.insert(node, source.copy_bytes);
        });
        let leaver = job.mv.remove.map(|leaver| job.placement.node(leaver).id);
        // Later promises were also made by a majority of the new owners, and would only make more copies wait for a ballot.
        if leaver == Some(node) && rebuilding.position(node).is_none() {
            rebuilding.inherit_promises(source.promised_below, parts.clock.wall_ms());
        }
    }
}

/// Returns what a replica was filled with so far.
pub(super) fn streamed(rebuilding: &Rebuilding) -> Streamed {
    let sources = || rebuilding.sources.iter();
    Streamed {
        bytes: sources().map(|(_, source)| source.bytes).sum(),
        keys: sources().map(|(_, source)| source.keys).sum(),
        from: sources()
            .filter(|(_, source)| source.done)
            .map(|(node, _)| *node)
            .collect(),
    }
}
