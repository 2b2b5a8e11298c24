//! Decides whether this node may vouch for its disk, depending on what the other nodes know of it.
//!
//! After a restart, a node answers nothing until it has checked its disk against what all nodes in reach know
//! of it. A node with an older disk (a restored snapshot) keeps its data, under new vnode ids, until its copies
//! are complete again. A second process with the same identity ends. Until it is certain that there is no such process,
//! this node has no vote in agreements between the owners of a key, because the votes of both would count as one.
//!
//! A node that serves among others while some have not answered, may be on an older disk. So it
//! takes new vnode ids first.
//!
//! If all disks of a ring are restored, none of its nodes can tell, but other sites still have the dots that they have
//! forgotten. So a node that shares keyspaces with other sites takes new vnode ids whenever no node has heard its run
//! before.

use std::sync::Arc;

use annulus_cluster::membership::Verdict;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{Replica, ReplicaError, VnodeIds};
use annulus_replica::watched::Watched;
use annulus_ring::Placement;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Most verdicts of other nodes that wait to be acted on. There is one per start, and few later.
const WAITING: usize = 16;

/// Lets the replica answer only while nothing speaks against it.
#[derive(Debug, Clone)]
struct Switch {
    replica: Replica,
    reasons: Arc<Mutex<Reasons>>,
}

/// What decides whether the node vouches for its disk.
#[derive(Debug)]
struct Reasons {
    /// Whether other nodes know, or may yet know, that this disk is an older copy.
    is_in_doubt: bool,
    ids: VnodeIds,
    /// Whether the node has vouched for its disk in this run.
    has_served: bool,
}

impl Switch {
    fn change(&self, change: impl FnOnce(&mut Reasons)) {
        let mut reasons = self.reasons.lock();
        change(&mut reasons);
        let vouches = !reasons.is_in_doubt && reasons.ids != VnodeIds::Suspect;
        self.replica.set_vouches(vouches);
        reasons.has_served |= self.replica.vouches();
    }
}

impl Reasons {
    fn take(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::Latest | Verdict::Unwitnessed | Verdict::Unchecked => self.is_in_doubt = false,
            Verdict::Met => self.is_in_doubt = true,
            Verdict::Forgotten
            | Verdict::LaterRun
            | Verdict::Twin
            | Verdict::Sole
            | Verdict::Outbids(_) => {}
        }
        self.ids = match (self.ids, verdict) {
            (VnodeIds::NeedAnswers | VnodeIds::NeedWitness, Verdict::Unchecked)
            | (VnodeIds::NeedWitness, Verdict::Unwitnessed) => VnodeIds::Suspect,
            (ids, _) => ids,
        };
    }
}

/// Takes the verdicts that follow from what other nodes know of this node's disk.
#[derive(Debug)]
pub(crate) struct Verdicts {
    switch: Switch,
    sender: mpsc::Sender<Verdict>,
}

impl Verdicts {
    /// Lets the node answer, or not answer, at once: the next request may already be there. The rest is left to the
    /// task, because it goes to disk.
    pub(crate) fn take(&self, verdict: Verdict) {
        if verdict == Verdict::LaterRun {
            return self.switch.replica.lacks_a_run();
        }
        self.switch.change(|reasons| reasons.take(verdict));
        // There is room for many more verdicts than others send. Without one of them the node may answer nothing until
        // it starts again, but it never answers wrongly.
        if self.sender.try_send(verdict).is_err() {
            tracing::warn!(?verdict, "nobody acts on what the others know of this disk");
        }
    }
}

/// Decides whether the node vouches for its disk at its start; must be called before anything is served. `placement` is
/// the one found on the disk.
///
/// Returns what takes the verdicts of other nodes, whether the node vouches for its disk, and the task that acts on
/// the verdicts, which runs for as long as there may be any.
pub(crate) fn begin(
    replica: &Replica,
    placement: Option<&Placement>,
) -> (
    Verdicts,
    Arc<Watched<bool>>,
    impl Future<Output = ()> + Send + use<>,
) {
    // Without a placement, nobody knows whether there are others.
    let has_others = placement.is_none_or(|placement| placement.nodes().len() > 1);
    // A disk that was never used before holds nothing that could be outdated.
    let is_used = replica.generation() > 1;
    replica.set_sole(!is_used || !has_others);
    let ids = match replica.ids_at_start() {
        VnodeIds::NeedAnswers if !has_others => VnodeIds::Safe,
        ids => ids,
    };
    let is_in_doubt = ids != VnodeIds::Safe;
    replica.set_vouches(!is_in_doubt);
    let switch = Switch {
        replica: replica.clone(),
        reasons: Arc::new(Mutex::new(Reasons {
            is_in_doubt,
            ids,
            has_served: !is_in_doubt,
        })),
    };
    let vouches = Arc::new(Watched::new(!is_in_doubt));
    let (sender, verdicts) = mpsc::channel(WAITING);
    let acting = switch.clone().run(verdicts, vouches.clone());
    (Verdicts { switch, sender }, vouches, acting)
}

impl Switch {
    /// Acts on verdicts for as long as there may be any. `vouches` becomes true once the node vouches for its disk.
    async fn run(self, mut verdicts: mpsc::Receiver<Verdict>, vouches: Arc<Watched<bool>>) {
        loop {
            let acted = tokio::select! {
                biased; // a verdict may rest on the same answer that has shown the loss
                () = self.replica.finds_loss() => self.make_up_for_loss().await,
                verdict = verdicts.recv() => match verdict {
                    Some(verdict) => self.act(verdict).await,
                    None => return,
                },
            };
            if let Err(error) = acted {
                // The verdict must be on disk, or the next start would not know of it.
                let reason = format!("this node can't note what the others know of it: {error}");
                self.replica.end_for(&error, &reason);
                return;
            }
            vouches.set(self.replica.vouches());
        }
    }

    async fn act(&self, verdict: Verdict) -> Result<(), ReplicaError> {
        let replica = &self.replica;
        match verdict {
            Verdict::Latest | Verdict::Unwitnessed | Verdict::Unchecked => self.settle_ids().await?,
            Verdict::Met | Verdict::LaterRun => {}
            Verdict::Forgotten => tracing::warn!(
                "the other nodes hold a later placement and know nothing of this node, so it was probably removed: it \
                 serves nothing until it is added to the ring again"
            ),
            Verdict::Sole => replica.set_sole(true),
            Verdict::Outbids(generation) => replica.raise_generation(generation).await?,
            Verdict::Twin if mistake::is_made(Mistake::TwinStays) => {}
            Verdict::Twin => replica.end(
                "another process runs as this node, with a copy of its data directory, and was there first: one \
                 directory is one node; give this one an empty directory to make it a node of its own",
            ),
        }
        Ok(())
    }

    /// Acts on another node's evidence of writes that this disk lacks.
    async fn make_up_for_loss(&self) -> Result<(), ReplicaError> {
        if !self.replica.is_older() {
            return self.replica.make_up_for_loss().await;
        }
        tracing::error!(
            "this disk is an older copy of this node's: its replicas get new ids and are repaired from the others"
        );
        if self.reasons.lock().has_served {
            self.replica.count_older_disk_served();
            tracing::error!(
                "this node has answered from that disk while the nodes that knew better were away: since its start, \
                 reads may have missed acknowledged writes, and locks may have been granted twice"
            );
        }
        // The disks of the nodes that say so may be older ones, too.
        self.change(|reasons| {
            if reasons.ids == VnodeIds::NeedWitness {
                reasons.ids = VnodeIds::Suspect;
            }
        });
        self.replica.make_up_for_loss().await?;
        self.settle_ids().await?;
        // Vnodes in doubt answer nothing until they are filled, whatever the remaining nodes know.
        self.change(|reasons| reasons.is_in_doubt = false);
        Ok(())
    }

    /// Gives the vnodes new ids if they are suspect, and stores that they are safe.
    async fn settle_ids(&self) -> Result<(), ReplicaError> {
        let ids = self.reasons.lock().ids;
        match ids {
            VnodeIds::Safe | VnodeIds::NeedAnswers => return Ok(()),
            VnodeIds::NeedWitness => self.replica.confirm_ids().await?,
            VnodeIds::Suspect => {
                tracing::info!(
                    "no node confirms that this disk is the latest: its replicas keep their data under new ids"
                );
                self.replica.rename_vnodes().await?;
            }
        }
        self.change(|reasons| reasons.ids = VnodeIds::Safe);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock, SystemClock};
    use annulus_replica::entropy::SystemRandomness;
    use annulus_replica::replica::ReplicaOptions;
    use annulus_replica::storage::{
        Batch, Engine as _, LogPosition, MemoryEngine, Persistence, RocksEngine, RocksOptions,
        Space, Store,
    };
    use prometheus_client::registry::Registry;

    use super::*;

    #[tokio::test]
    async fn a_new_database_names_positions_above_those_of_the_lost_one() {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let (options, mut registry) = (ReplicaOptions::default(), Registry::default());
        let (store, randomness) = (Store::in_memory(), Arc::new(SystemRandomness));
        let replica = Replica::start(&options, store, &clock, randomness, &mut registry).unwrap();
        let (verdicts, _, acting) = begin(&replica, None);
        let mut later = replica.log_position().unwrap();
        later.run += 1 << 50;
        replica.check_log(later);
        assert!(replica.log_position().is_none() && !replica.is_older());
        drop(verdicts);
        acting.await;
        assert!(replica.log_position() > Some(later));
    }

    #[tokio::test]
    async fn a_disk_that_has_served_before_it_is_found_older_is_reported() {
        let (clock, engine): (Arc<dyn Clock>, _) =
            (Arc::new(SystemClock), Arc::new(MemoryEngine::default()));
        let start = |registry: &mut Registry| {
            let (store, randomness) = (
                Store::over(engine.clone()).unwrap(),
                Arc::new(SystemRandomness),
            );
            Replica::start(
                &ReplicaOptions::default(),
                store,
                &clock,
                randomness,
                registry,
            )
            .unwrap()
        };
        let before = start(&mut Registry::default());
        let mut known = before.log_position().unwrap();
        before.stop().await.unwrap();

        let mut registry = Registry::default();
        let replica = start(&mut registry);
        let (verdicts, _, acting) = begin(&replica, None);
        verdicts.take(Verdict::Latest);
        replica.check_log(known);
        replica.check_log(LogPosition {
            run: u64::MAX,
            ..known
        });
        assert!(replica.vouches(), "neither is evidence of a loss");
        known.written += 1_000;
        replica.check_log(known);
        assert!(!replica.vouches());
        drop(verdicts);
        acting.await;
        let mut metrics = String::new();
        prometheus_client::encoding::text::encode(&mut metrics, &registry).unwrap();
        assert!(metrics.contains("older_disks_served_total 1\n"));
    }

    /// Damages the tables of a database, and writes more until a compaction has met that and stops all writes.
    fn fail_a_compaction(engine: &RocksEngine, directory: &std::path::Path) {
        let mut batch = Batch::new();
        batch.put(Space::Meta, &b"a"[..], vec![0]);
        batch.put(Space::Meta, &b"z"[..], vec![0]); // tables of one key would only be moved
        let write_table = || {
            engine.write(&batch, Persistence::Buffered)?;
            engine.flush()
        };
        write_table().unwrap();
        for file in directory.read_dir().unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|kind| kind == "sst") {
                let mut content = std::fs::read(&path).unwrap();
                content[0] ^= 0x40;
                std::fs::write(path, content).unwrap();
            }
        }
        // Long before the last one, writes wait for the compaction.
        assert!((0..100).any(|_| write_table().is_err()));
    }

    #[tokio::test]
    async fn a_verdict_that_damage_keeps_from_the_disk_ends_the_node_as_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &RocksOptions::default());
        let engine = Arc::new(engine.unwrap());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let (options, mut registry) = (ReplicaOptions::default(), Registry::default());
        let (store, randomness) = (
            Store::over(engine.clone()).unwrap(),
            Arc::new(SystemRandomness),
        );
        let replica = Replica::start(&options, store, &clock, randomness, &mut registry).unwrap();
        fail_a_compaction(&engine, directory.path());
        let (verdicts, _, acting) = begin(&replica, None);
        verdicts.take(Verdict::Outbids(9));
        drop(verdicts);
        acting.await;
        let _ = replica.stop().await; // it can't be a clean one
        assert!(replica.database_is_damaged());
    }

    fn after(ids: VnodeIds, verdicts: &[Verdict]) -> (bool, VnodeIds) {
        let is_in_doubt = true;
        let mut reasons = Reasons {
            is_in_doubt,
            ids,
            has_served: false,
        };
        for verdict in verdicts {
            reasons.take(*verdict);
        }
        (reasons.is_in_doubt, reasons.ids)
    }

    #[test]
    fn ids_are_replaced_if_other_nodes_have_not_answered() {
        for ids in [VnodeIds::NeedAnswers, VnodeIds::NeedWitness] {
            assert_eq!(
                after(ids, &[Verdict::Unchecked]),
                (false, VnodeIds::Suspect)
            );
        }
        let answered = after(VnodeIds::NeedAnswers, &[Verdict::Unwitnessed]);
        assert_eq!(answered, (false, VnodeIds::NeedAnswers));
    }

    #[test]
    fn beside_other_sites_ids_are_replaced_without_a_witness() {
        let (latest, alone) = ([Verdict::Latest], [Verdict::Unwitnessed]);
        assert_eq!(
            after(VnodeIds::NeedWitness, &latest),
            (false, VnodeIds::NeedWitness)
        );
        assert_eq!(
            after(VnodeIds::NeedWitness, &alone),
            (false, VnodeIds::Suspect)
        );
        assert_eq!(
            after(VnodeIds::Suspect, &latest),
            (false, VnodeIds::Suspect)
        );
        assert_eq!(after(VnodeIds::Safe, &alone), (false, VnodeIds::Safe));
        let met = [Verdict::Unwitnessed, Verdict::Met];
        assert_eq!(
            after(VnodeIds::NeedWitness, &met),
            (true, VnodeIds::Suspect)
        );
    }
}
