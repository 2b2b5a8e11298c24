//! Builds the components that have tasks of their own: the coordinator, gossip, moves, delivery of hints, anti-entropy,
//! scrubs, rebuilding of lost copies, removal of tombstones, and detection of a slow disk.

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::antientropy::{AntiEntropy, AntiEntropyMetrics, Scrub, ScrubMetrics};
use annulus_cluster::coordinator::{Coordinator, CoordinatorMetrics};
use annulus_cluster::hints::{Replayer, ReplayerParts};
use annulus_cluster::membership::{Membership, MembershipMetrics, MembershipParts, OwnState};
use annulus_cluster::moves::{MoveMetrics, Moves};
use annulus_cluster::parts::NodeParts;
use annulus_cluster::reaping::{Reaper, ReapingMetrics};
use annulus_cluster::rebuild::{RebuildMetrics, Rebuilder};
use annulus_cluster::slow_disk::{Comparer, DiskStanding};
use annulus_replica::clock::ComparedClock;
use annulus_replica::storage::{DataDir, lost_database};
use prometheus_client::registry::Registry;
use tokio::time::sleep;

use super::Background;
use super::caches::Bounds;
use crate::config::Config;

/// Interval at which databases that were set aside as damaged are checked for removal.
const DAMAGED_LOOKED_AT_EVERY: Duration = Duration::from_secs(3600);

/// Interval at which the node checks that its data directory still exists. What is written after the directory was
/// removed is lost when the process ends.
const DIRECTORY_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// Builds the components that have tasks of their own, and starts those.
pub(super) struct BackgroundTasks<'a> {
    pub(super) config: &'a Config,
    pub(super) parts: &'a NodeParts,
    /// The data directory; `None` in simulations.
    pub(super) dir: Option<&'a Arc<DataDir>>,
    pub(super) disks: &'a DiskStanding,
}

impl BackgroundTasks<'_> {
    /// Starts hint delivery, anti-entropy, scrubs, rebuilding and the disk checks. They end at the background's `stop`.
    pub(super) fn start(&self, background: &Background, registry: &mut Registry) -> AntiEntropy {
        let Self { config, parts, .. } = self;
        self.deliver_hints(background);
        let options = config
            .storage
            .rebuild_options(config.limits.max_request_timeout);
        let rebuilder = Rebuilder::new(parts, options, RebuildMetrics::registered(registry));
        background.until_stopped(rebuilder.run());
        let comparer = Comparer::new(parts, config.storage.slow_disk, self.disks.clone());
        background.until_stopped(comparer.run());
        self.remove_damaged_databases(background);
        self.watch_directory(background);
        self.bound_caches(background);
        let settings = &config.anti_entropy;
        let metrics = AntiEntropyMetrics::registered(registry);
        let anti_entropy = AntiEntropy::new(parts, settings.settings(), metrics);
        anti_entropy.register(registry);
        let metrics = ScrubMetrics::registered(registry);
        let scrub = Scrub::new(parts, settings.scrub(), anti_entropy.clone(), metrics);
        let Background { links, stop, .. } = background;
        links.spawn(anti_entropy.clone().run(stop.clone()));
        links.spawn(scrub.run(stop.clone()));
        anti_entropy
    }

    /// Creates the coordinator, which carries out client requests, and starts its background tasks.
    pub(super) fn coordinator(
        &self,
        background: &Background,
        registry: &mut Registry,
    ) -> Coordinator {
        let (tasks, metrics) = (
            background.coordinator.clone(),
            CoordinatorMetrics::registered(registry),
        );
        let coordinator = Coordinator::new(self.parts, self.disks.clone(), tasks, metrics);
        background.until_stopped(coordinator.clone().settle_forever());
        background.until_stopped(coordinator.clone().watch_heat());
        coordinator
    }

    /// Creates the reaper, which removes tombstones of deleted keys.
    pub(super) fn reaper(&self, coordinator: &Coordinator, registry: &mut Registry) -> Reaper {
        let pace = self.config.reaping.pace(&self.config.limits);
        Reaper::new(
            self.parts,
            coordinator.clone(),
            pace,
            ReapingMetrics::registered(registry),
        )
    }

    /// Starts this node's part in moving partitions between nodes. It ends at the background's `stop`.
    pub(super) fn moves(&self, background: &Background, registry: &mut Registry) -> Moves {
        let Config {
            moves,
            anti_entropy,
            limits,
            ..
        } = self.config;
        let (options, metrics) = (
            moves.options(anti_entropy, limits),
            MoveMetrics::registered(registry),
        );
        let moves = Moves::new(self.parts, options, moves.bytes_per_second, metrics);
        let Background { links, stop, .. } = background;
        links.spawn(moves.clone().run(stop.clone()));
        moves
    }

    /// Creates this node's part in gossip, which reports `own` and compares `clock` with the others.
    pub(super) fn membership(
        &self,
        own: OwnState,
        clock: &ComparedClock,
        background: &Background,
        registry: &mut Registry,
    ) -> Membership {
        Membership::new(MembershipParts {
            options: self.config.gossip.clone(),
            placement: self.parts.placement.clone(),
            peers: self.parts.peers.clone(),
            view: self.parts.membership.clone(),
            own,
            clock: clock.clone(),
            randomness: self.parts.randomness.clone(),
            tasks: background.links.clone(),
            metrics: MembershipMetrics::registered(registry),
        })
    }

    fn deliver_hints(&self, background: &Background) {
        let replayer = Replayer::new(ReplayerParts {
            hints: self.parts.hints.clone(),
            peers: self.parts.peers.clone(),
            membership: self.parts.membership.clone(),
            placement: self.parts.placement.clone(),
            clock: self.parts.clock.clone(),
            randomness: self.parts.randomness.clone(),
            tasks: background.links.clone(),
            stop: background.stop.clone(),
        });
        replayer.start();
    }

    /// Ends the node when its data directory no longer exists.
    fn watch_directory(&self, background: &Background) {
        let Some(dir) = self.dir.cloned() else {
            return;
        };
        let replica = self.parts.replica.clone();
        background.until_stopped(async move {
            while dir.is_in_place() {
                sleep(DIRECTORY_LOOKED_AT_EVERY).await;
            }
            let path = dir.path().display();
            replica.end(&format!(
                "the data directory {path} was deleted or moved away"
            ));
        });
    }

    /// Keeps cache keyspaces within the bounds of their rules and of the disk. Simulations have no caches and no real
    /// disk, so nothing happens there.
    fn bound_caches(&self, background: &Background) {
        let Some(dir) = self.dir else {
            return;
        };
        let bounds = Bounds {
            keyspaces: self.parts.keyspaces.clone(),
            replica: self.parts.replica.clone(),
            data_dir: dir.path().to_owned(),
            background_percent: self.config.storage.free_space.background_percent,
        };
        background.until_stopped(bounds.keep());
    }

    /// Removes databases that were set aside as damaged, once they are old enough and all copies are complete, so that
    /// nothing in them can still be needed.
    fn remove_damaged_databases(&self, background: &Background) {
        let Some(dir) = self.dir.cloned() else {
            return;
        };
        let (replica, clock) = (self.parts.replica.clone(), self.parts.clock.clone());
        let keep = self.config.storage.rebuild.keep_damaged;
        background.until_stopped(async move {
            loop {
                if !replica.has_unsound() {
                    let (dir, now_ms) = (dir.clone(), clock.wall_ms());
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "files are removed; simulations replace whole disks"
                    )]
                    let removing = tokio::task::spawn_blocking(move || {
                        lost_database::remove_unneeded(dir.path(), now_ms, keep)
                    });
                    if let Ok(Err(error)) = removing.await {
                        tracing::warn!(%error, "a database that was set aside could not be removed");
                    }
                }
                sleep(DAMAGED_LOOKED_AT_EVERY).await; // paced: files get old slowly
            }
        });
    }
}
