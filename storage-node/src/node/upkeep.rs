//! Background maintenance of the node's data: delivery of hints, anti-entropy, scrubs, rebuilding of lost copies,
//! removal of tombstones, and detection of a slow disk.

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::antientropy::{
    AntiEntropy, AntiEntropyMetrics, AntiEntropyParts, Scrub, ScrubMetrics, ScrubParts,
};
use annulus_cluster::coordinator::{Coordinator, CoordinatorMetrics, CoordinatorParts};
use annulus_cluster::disk_pace::{Comparer, ComparerParts, DiskStanding};
use annulus_cluster::hints::{Replayer, ReplayerParts};
use annulus_cluster::membership::MembershipView;
use annulus_cluster::moves::{MoveMetrics, MovePace, Moves, MovesParts};
use annulus_cluster::peer::Peers;
use annulus_cluster::reaping::{ReaperParts, ReapingMetrics, ReapingStatus};
use annulus_cluster::rebuild::{OtherCopies, RebuildMetrics, Rebuilder, RebuilderParts};
use annulus_cluster::site_notes::SiteNotes;
use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::storage::lost_database;
use prometheus_client::registry::Registry;
use tokio::time::sleep;

use super::Background;
use super::caches::Bounds;
use super::data::Data;
use crate::config::Config;

/// Interval at which databases that were set aside as damaged are checked for removal.
const DAMAGED_LOOKED_AT_EVERY: Duration = Duration::from_secs(3600);

/// Interval at which the node checks that its data directory still exists. What is written after the directory was
/// removed is lost when the process ends.
const DIRECTORY_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// The parts that maintenance tasks are built from.
pub(super) struct Upkeep<'a> {
    pub(super) config: &'a Config,
    pub(super) data: &'a Data,
    pub(super) keyspaces: &'a Arc<Keyspaces>,
    pub(super) peers: &'a Peers,
    pub(super) membership: &'a MembershipView,
    pub(super) disks: &'a DiskStanding,
    pub(super) site_notes: &'a SiteNotes,
    pub(super) clock: &'a Arc<dyn Clock>,
    pub(super) randomness: &'a Arc<dyn Randomness>,
}

impl Upkeep<'_> {
    /// Starts hint delivery, anti-entropy, scrubs, rebuilding and the disk checks. They end at the background's `stop`.
    pub(super) fn start(&self, background: &Background, registry: &mut Registry) -> AntiEntropy {
        self.deliver_hints(background);
        background.until_stopped(self.rebuilder(registry).run());
        background.until_stopped(self.comparer().run());
        self.remove_damaged_databases(background);
        self.watch_directory(background);
        self.bound_caches(background);
        let settings = &self.config.anti_entropy;
        let anti_entropy = AntiEntropy::new(AntiEntropyParts {
            settings: settings.settings(),
            placement: self.data.placement.clone(),
            keyspaces: self.keyspaces.clone(),
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            membership: self.membership.clone(),
            hints: self.data.hints.clone(),
            site_notes: self.site_notes.clone(),
            overload: self.data.overload.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            metrics: AntiEntropyMetrics::default(),
        });
        anti_entropy.register(registry);
        let metrics = ScrubMetrics::default();
        metrics.register(registry);
        let scrub = Scrub::new(ScrubParts {
            settings: settings.scrub(),
            placement: self.data.placement.clone(),
            replica: self.data.replica.clone(),
            anti_entropy: anti_entropy.clone(),
            overload: self.data.overload.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            metrics,
        });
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
        let metrics = CoordinatorMetrics::default();
        metrics.register(registry);
        background.coordinate(CoordinatorParts {
            placement: self.data.placement.clone(),
            keyspaces: self.keyspaces.clone(),
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            membership: self.membership.clone(),
            disks: self.disks.clone(),
            hints: self.data.hints.clone(),
            site_notes: self.site_notes.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            tasks: background.coordinator.clone(),
            metrics,
        })
    }

    /// Returns the parts of the reaper, which removes tombstones of deleted keys.
    pub(super) fn reaper(&self, coordinator: &Coordinator, registry: &mut Registry) -> ReaperParts {
        let metrics = ReapingMetrics::default();
        metrics.register(registry);
        ReaperParts {
            placement: self.data.placement.clone(),
            keyspaces: self.keyspaces.clone(),
            replica: self.data.replica.clone(),
            coordinator: coordinator.clone(),
            peers: self.peers.clone(),
            membership: self.membership.clone(),
            hints: self.data.hints.clone(),
            site_notes: self.site_notes.clone(),
            overload: self.data.overload.clone(),
            clock: self.clock.clone(),
            pace: self.config.reaping.pace(&self.config.limits),
            status: ReapingStatus::default(),
            metrics,
        }
    }

    /// Starts this node's part in moving partitions between nodes. It ends at the background's `stop`.
    pub(super) fn moves(&self, background: &Background, registry: &mut Registry) -> Moves {
        let metrics = MoveMetrics::default();
        metrics.register(registry);
        let (config, overload) = (&self.config.moves, self.data.overload.clone());
        let (rate, streams, clock) = (config.bytes_per_second, config.streams, self.clock.clone());
        let moves = Moves::new(MovesParts {
            placement: self.data.placement.clone(),
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            keyspaces: self.keyspaces.clone(),
            pace: MovePace::new(rate, streams, overload, clock, metrics.clone()),
            clock: self.clock.clone(),
            options: config.options(&self.config.anti_entropy, &self.config.limits),
            metrics,
        });
        let Background { links, stop, .. } = background;
        links.spawn(moves.clone().run(stop.clone()));
        moves
    }

    fn deliver_hints(&self, background: &Background) {
        let replayer = Replayer::new(ReplayerParts {
            hints: self.data.hints.clone(),
            peers: self.peers.clone(),
            membership: self.membership.clone(),
            placement: self.data.placement.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            tasks: background.links.clone(),
            stop: background.stop.clone(),
        });
        replayer.start();
    }

    /// Creates the task that rebuilds copies that lost their data.
    fn rebuilder(&self, registry: &mut Registry) -> Rebuilder {
        let metrics = RebuildMetrics::default();
        metrics.register(registry);
        let longest_request = self.config.limits.max_request_timeout;
        Rebuilder::new(RebuilderParts {
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            placement: self.data.placement.clone(),
            keyspaces: self.keyspaces.clone(),
            overload: self.data.overload.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            options: self.config.storage.rebuild_options(longest_request),
            metrics,
        })
    }

    /// Returns access to the other copies, which the node asks before it gives up its whole database.
    pub(super) fn other_copies(&self) -> OtherCopies {
        OtherCopies {
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            placement: self.data.placement.clone(),
            clock: self.clock.clone(),
        }
    }

    /// Ends the node when its data directory no longer exists.
    fn watch_directory(&self, background: &Background) {
        let Some(dir) = self.data.dir.clone() else {
            return;
        };
        let replica = self.data.replica.clone();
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
        let Some(dir) = &self.data.dir else {
            return;
        };
        let bounds = Bounds {
            keyspaces: self.keyspaces.clone(),
            replica: self.data.replica.clone(),
            data_dir: dir.path().to_owned(),
            background_percent: self.config.storage.free_space.background_percent,
        };
        background.until_stopped(bounds.keep());
    }

    /// Removes databases that were set aside as damaged, once they are old enough and all copies are complete, so that
    /// nothing in them can still be needed.
    fn remove_damaged_databases(&self, background: &Background) {
        let Some(dir) = self.data.dir.clone() else {
            return;
        };
        let (replica, clock) = (self.data.replica.clone(), self.clock.clone());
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

    /// Creates the task that detects whether this node's disk is slow compared with the others.
    fn comparer(&self) -> Comparer {
        Comparer::new(ComparerParts {
            replica: self.data.replica.clone(),
            peers: self.peers.clone(),
            membership: self.membership.clone(),
            placement: self.data.placement.clone(),
            clock: self.clock.clone(),
            randomness: self.randomness.clone(),
            rules: self.config.storage.slow_disk,
            standing: self.disks.clone(),
        })
    }
}
