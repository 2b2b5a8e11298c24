//! Assembles a node's components from its parts, and starts their background jobs.
//!
//! The node, the simulation and the coordinator's tests all call [`Components::assemble`]. So they can differ in disk,
//! network, clock and settings, and in which jobs they start, but not in how the components are connected.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_replica::clock::ComparedClock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use crate::agreement::Agreement;
use crate::antientropy::{self, AntiEntropy, AntiEntropyMetrics, Scrub, ScrubMetrics};
use crate::coordinator::{Coordinator, CoordinatorMetrics};
use crate::hints::Replayer;
use crate::membership::{GossipOptions, Membership, MembershipMetrics, MembershipParts, OwnState};
use crate::moves::{MoveMetrics, MoveOptions, Moves};
use crate::parts::NodeParts;
use crate::reaping::{Pace, Reaper, ReapingMetrics, ReapingStatus};
use crate::rebuild::{RebuildMetrics, RebuildOptions, Rebuilder, Repairs};
use crate::responder::Responder;
use crate::sites::OtherSites;
use crate::slow_disk::{Comparer, DiskStanding, SlowDiskRules};
use crate::tasks::Tasks;

/// The settings of all components.
#[derive(Debug, Clone)]
pub struct ComponentSettings {
    pub gossip: GossipOptions,
    pub rebuild: RebuildOptions,
    pub slow_disk: SlowDiskRules,
    pub anti_entropy: antientropy::Settings,
    pub moves: MoveOptions,
    /// Rate limit of moves until the operator sets another, in bytes per second.
    pub move_rate: u64,
    pub reaping: Pace,
}

/// The metrics of all components. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct ComponentMetrics {
    pub coordinator: CoordinatorMetrics,
    pub membership: MembershipMetrics,
    pub rebuild: RebuildMetrics,
    pub anti_entropy: AntiEntropyMetrics,
    pub scrub: ScrubMetrics,
    pub moves: MoveMetrics,
    pub reaping: ReapingMetrics,
}

impl ComponentMetrics {
    /// Creates the metrics, and adds them to a registry.
    pub fn registered(registry: &mut Registry) -> Self {
        Self {
            coordinator: CoordinatorMetrics::registered(registry),
            membership: MembershipMetrics::registered(registry),
            rebuild: RebuildMetrics::registered(registry),
            anti_entropy: AntiEntropyMetrics::registered(registry),
            scrub: ScrubMetrics::registered(registry),
            moves: MoveMetrics::registered(registry),
            reaping: ReapingMetrics::registered(registry),
        }
    }
}

/// The inputs that only single components need.
pub struct Inputs {
    /// This node's own state, which gossip reports.
    pub own: OwnState,
    /// The clock, which gossip compares with those of the other nodes.
    pub clock: ComparedClock,
    /// Which disks are slow, as the comparison of disks finds it.
    pub disks: DiskStanding,
    /// The agreement on the ring's keyspaces; `None`: they never change.
    pub agreement: Option<Agreement>,
    /// The reaper's connections to other sites.
    pub other_sites: OtherSites,
}

/// The background jobs of a node, in the order in which they are started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    HintDelivery,
    Gossip,
    AntiEntropy,
    Scrub,
    Rebuilding,
    DiskComparison,
    Moves,
    /// Completes changes of `strong` keys that their proposers have left.
    Settling,
    HotKeys,
    Reaping,
    /// Follows the keyspaces that the ring agrees on.
    Agreement,
}

/// The components of a node. Clones share the same components.
#[derive(Clone)]
pub struct Components {
    pub coordinator: Coordinator,
    pub responder: Responder,
    pub membership: Membership,
    pub anti_entropy: AntiEntropy,
    pub moves: Moves,
    pub repairs: Repairs,
    pub reaping: ReapingStatus,
    /// The jobs that were not started yet.
    jobs: Arc<Mutex<BTreeMap<Job, BoxFuture<'static, ()>>>>,
    tasks: Tasks,
}

impl Components {
    /// Builds the components. They answer requests at once, but do nothing by themselves before [`Self::start`].
    pub fn assemble(
        parts: &NodeParts,
        settings: ComponentSettings,
        inputs: Inputs,
        metrics: ComponentMetrics,
    ) -> Self {
        let coordinator = Coordinator::new(parts, inputs.disks.clone(), metrics.coordinator);
        let membership = Membership::new(MembershipParts {
            options: settings.gossip,
            placement: parts.placement.clone(),
            peers: parts.peers.clone(),
            view: parts.membership.clone(),
            own: inputs.own,
            clock: inputs.clock,
            randomness: parts.randomness.clone(),
            tasks: parts.tasks.background.clone(),
            metrics: metrics.membership,
        });
        let anti_entropy = AntiEntropy::new(parts, settings.anti_entropy, metrics.anti_entropy);
        let scrub_settings = settings.anti_entropy.scrub();
        let scrub = Scrub::new(parts, scrub_settings, anti_entropy.clone(), metrics.scrub);
        let repairs = Repairs::new(parts, settings.rebuild, metrics.rebuild);
        let comparer = Comparer::new(parts, settings.slow_disk, inputs.disks.clone());
        let moves = Moves::new(parts, settings.moves, settings.move_rate, metrics.moves);
        let reaper = Reaper::new(
            parts,
            coordinator.clone(),
            settings.reaping,
            metrics.reaping,
        )
        .beginning_anywhere();
        let reaping = reaper.status();
        let mut jobs = BTreeMap::from([
            (Job::HintDelivery, replayer(parts).run().boxed()),
            (Job::Gossip, membership.clone().run().boxed()),
            (Job::AntiEntropy, anti_entropy.clone().run().boxed()),
            (Job::Scrub, scrub.run().boxed()),
            (
                Job::Rebuilding,
                Rebuilder::new(repairs.clone()).run().boxed(),
            ),
            (Job::DiskComparison, comparer.run().boxed()),
            (Job::Moves, moves.clone().run().boxed()),
            (Job::Settling, coordinator.clone().settle_forever().boxed()),
            (Job::HotKeys, coordinator.clone().watch_heat().boxed()),
            (
                Job::Reaping,
                reaper
                    .beside(inputs.other_sites, inputs.agreement.clone())
                    .run()
                    .boxed(),
            ),
        ]);
        if let Some(agreement) = inputs.agreement.clone() {
            jobs.insert(Job::Agreement, agreement.run(membership.clone()).boxed());
        }
        let asked = (membership.clone(), inputs.disks, moves.pace().clone());
        Self {
            responder: Responder::new(parts, coordinator.clone(), inputs.agreement, asked),
            coordinator,
            membership,
            anti_entropy,
            moves,
            repairs,
            reaping,
            jobs: Arc::new(Mutex::new(jobs)),
            tasks: parts.tasks.clone(),
        }
    }

    /// Starts the wanted jobs, unless they were started before. They run until the node stops.
    pub fn start(&self, is_wanted: impl Fn(Job) -> bool) {
        let mut jobs = self.jobs.lock();
        for (job, work) in std::mem::take(&mut *jobs) {
            if is_wanted(job) {
                self.tasks.until_stopped(work);
            } else {
                jobs.insert(job, work);
            }
        }
    }
}

fn replayer(parts: &NodeParts) -> Replayer {
    Replayer {
        hints: parts.hints.clone(),
        peers: parts.peers.clone(),
        membership: parts.membership.clone(),
        placement: parts.placement.clone(),
        clock: parts.clock.clone(),
        randomness: parts.randomness.clone(),
        tasks: parts.tasks.clone(),
    }
}
