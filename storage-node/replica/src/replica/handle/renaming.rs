//! Gives vnodes new ids: all, if other nodes or sites may have dots that this disk has forgotten (rule V1); and those
//! that have nearly used up their key epochs.
//!
//! Invariant: before a run of a site's node speaks to other nodes, its disk records that the ids are in question. So a
//! run that ends before it has a witness or new ids leaves the renaming to the next one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_causality::VnodeId;

use super::Replica;
use crate::mistake::{self, Mistake};
use crate::replica::ReplicaError;
use crate::replica::stage::StageChange;
use crate::replica::vnode::Vnode;
use crate::storage::{Batch, Engine, EngineError, Persistence, Space};

/// Key of the record, which a disk has once it has been part of a site: [`Replica::renamed_at_ms`], little-endian, and
/// a byte that is 1 while the ids are in question.
const KEY: &[u8] = b"vnode-ids";

/// Number of key epochs below which a vnode gets a new id. They last for minutes at any rate of writes.
const FEW_EPOCHS: u32 = 1 << 27;

/// Whether the vnodes may name events under their present ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VnodeIds {
    /// The ids may be used: they are new in this run, or nobody can have dots of theirs that this disk lacks.
    Safe,
    /// The ids may be used if the other nodes of the ring know of no later run.
    NeedAnswers,
    /// The ids may be used if another node has heard the run before.
    NeedWitness,
    /// The ids must be replaced before the vnodes name events.
    Suspect,
}

/// What a start has found out about the vnodes' ids.
#[derive(Debug)]
pub(super) struct Renaming {
    at_start: VnodeIds,
    /// Whether the disk has been part of a site. Only then is the record kept.
    had_sites: bool,
    renamed_at_ms: AtomicU64,
}

impl Renaming {
    /// Reads the record, and stores that the ids are in question if they are. `is_used`: the disk has had earlier runs.
    pub(super) fn begin(
        engine: &dyn Engine,
        has_sites: bool,
        is_used: bool,
    ) -> Result<Self, EngineError> {
        let found = engine.get(Space::Meta, KEY)?;
        // Sites that were taken out of the configuration may come back.
        let had_sites = has_sites || found.is_some();
        let (at_ms, flag) = match found.as_deref().and_then(<[u8]>::split_first_chunk) {
            Some((at_ms, flag)) => (u64::from_le_bytes(*at_ms), flag.first().copied()),
            None => (0, None),
        };
        let at_start = match (had_sites, flag) {
            _ if !is_used => VnodeIds::Safe,
            (false, _) => VnodeIds::NeedAnswers,
            (true, Some(1)) => VnodeIds::Suspect,
            (true, _) => VnodeIds::NeedWitness,
        };
        if had_sites {
            engine.write(&record(at_ms, is_used), Persistence::Synced)?;
        }
        let renamed_at_ms = AtomicU64::new(at_ms);
        Ok(Self {
            at_start,
            had_sites,
            renamed_at_ms,
        })
    }
}

fn record(at_ms: u64, is_in_question: bool) -> Batch {
    let record = [&at_ms.to_le_bytes()[..], &[u8::from(is_in_question)]];
    Batch::of_meta(KEY, record.concat())
}

impl Replica {
    /// Returns whether the vnodes could keep their ids when this run began.
    pub fn ids_at_start(&self) -> VnodeIds {
        self.shared.renaming.at_start
    }

    /// Stores that the vnodes' ids are no longer in question, because this run has a witness.
    pub async fn confirm_ids(&self) -> Result<(), ReplicaError> {
        self.settle_ids(self.renamed_at_ms()).await
    }

    /// Gives all vnodes new ids, so that they repeat no dot even if this disk is an older copy. They keep their data
    /// and stay complete. On disk when this returns.
    pub async fn rename_vnodes(&self) -> Result<(), ReplicaError> {
        let vnodes = self.shared.vnodes.all().into_iter();
        for vnode in vnodes.filter(|_| !mistake::is_made(Mistake::UnwitnessedKeepsIds)) {
            self.rename(&vnode).await?;
        }
        let next = self.renamed_at_ms().saturating_add(1);
        self.settle_ids(self.shared.clock.wall_ms().max(next)).await
    }

    /// Gives new ids, and so new key epochs, to vnodes that have few left; call it every few seconds. One that runs out
    /// is rebuilt instead.
    pub async fn rename_spent_vnodes(&self) -> Result<(), ReplicaError> {
        for spent in self
            .vnodes()
            .iter()
            .filter(|it| it.epochs_left < FEW_EPOCHS)
        {
            self.rename(&self.shared.vnode(spent.partition)?).await?;
            tracing::info!(partition = %spent.partition, "vnode had few key epochs left, and has a new id");
        }
        Ok(())
    }

    async fn rename(&self, vnode: &Arc<Vnode>) -> Result<(), ReplicaError> {
        let rename = StageChange::Rename(VnodeId(self.shared.randomness.u64()));
        match self.change_patiently(vnode, rename).await {
            // The vnode has begun again meanwhile, under a new id.
            Err(ReplicaError::Rebuilding { .. }) => Ok(()),
            renamed => renamed,
        }
    }

    /// Returns when [`Self::rename_vnodes`] last ended, in milliseconds since 1970; 0: never. The number grows each
    /// time, whatever the clock shows. Only a node of a site keeps it over restarts.
    pub fn renamed_at_ms(&self) -> u64 {
        self.shared.renaming.renamed_at_ms.load(Ordering::Acquire)
    }

    async fn settle_ids(&self, renamed_at_ms: u64) -> Result<(), ReplicaError> {
        // An empty batch syncs the new ids, too.
        let had_sites = self.shared.renaming.had_sites;
        let batch = had_sites.then(|| record(renamed_at_ms, false));
        let (engine, batch) = (self.shared.engine.clone(), batch.unwrap_or_default());
        let kept = self.on_disk_patiently(move || engine.write(&batch, Persistence::Synced));
        kept.await??;
        let known = &self.shared.renaming.renamed_at_ms;
        known.store(renamed_at_ms, Ordering::Release);
        Ok(())
    }
}
