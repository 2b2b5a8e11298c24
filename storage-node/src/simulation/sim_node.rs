//! A simulated node: the real coordinator, replica, placement store and peer request handler, over a simulated disk,
//! network and clock.
//!
//! A run that has crashed is cut off from disk, network and clients at once. Its remaining tasks have no effect, and
//! end by their deadlines.

mod comparisons;
mod copies;
mod data;
mod mending;
mod moving;
mod own_state;
mod snapshot;
mod terms;
mod twin;
mod types;

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::antientropy::Settings;
use annulus_cluster::components::{ComponentMetrics, Components, Inputs, Job};
use annulus_cluster::coordinator::{Coordinator, Found, Get, WriteRequest, Written};
use annulus_cluster::membership::MembershipView;
use annulus_cluster::parts::NodeParts;
use annulus_cluster::peer::Peers;
use annulus_cluster::placement::{PlacementStorage, PlacementStore};
use annulus_cluster::site_notes::SiteNotes;
use annulus_cluster::sites::OtherSites;
use annulus_cluster::slow_disk::DiskStanding;
use annulus_cluster::tasks::Tasks;
use annulus_proto::model::{ErrorCode, Key, KeyspaceName, Outcome, RequestError};
use annulus_replica::clock::{Clock, ComparedClock};
use annulus_replica::entropy::Randomness;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::VnodeStatus;
use annulus_replica::storage::StoreError;
use annulus_ring::{NodeId, PartitionId, Placement, RingEpoch};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

pub use self::snapshot::Snapshot;
pub use self::terms::Terms;
use self::twin::Twin;
pub use self::types::TypedChange;
use super::chance::Chance;
use super::disk::SimDisk;
use super::network::{Network, SimTransport};
use super::sim_clock::SimClock;
use super::trace::Trace;
use crate::config::HintLimits;
use crate::node::vouching;

/// A simulated node, running or not.
pub struct SimNode {
    id: NodeId,
    name: String,
    seed: u64,
    disk: SimDisk,
    clock: Arc<SimClock>,
    /// The clock corrected by comparison with other nodes, as the current run uses it.
    compared: Mutex<ComparedClock>,
    network: Arc<Network>,
    trace: Arc<Trace>,
    keyspaces: Arc<Keyspaces>,
    hint_limits: HintLimits,
    anti_entropy: Option<Settings>,
    /// Metrics of all runs.
    metrics: ComponentMetrics,
    running: Mutex<Option<Running>>,
    /// Placement in the node's file on disk.
    placement: Mutex<Option<Placement>>,
    runs: Mutex<u64>,
    /// Whether this is a second process with a copy of its node's disk.
    is_twin: bool,
    twin: Mutex<Twin>,
}

#[derive(Clone)]
struct Running {
    parts: NodeParts,
    components: Components,
    disks: DiskStanding,
    died: CancellationToken,
    network_run: u64,
    /// Whether clients are admitted.
    is_open: bool,
}

/// Parts and settings that all nodes of a simulation share.
pub(super) struct Environment {
    pub(super) seed: u64,
    pub(super) began: Instant,
    pub(super) network: Arc<Network>,
    pub(super) trace: Arc<Trace>,
    pub(super) keyspaces: Arc<Keyspaces>,
    pub(super) hint_limits: HintLimits,
    /// Settings of anti-entropy; `None`: copies are not compared.
    pub(super) anti_entropy: Option<Settings>,
}

impl SimNode {
    pub(super) fn new(id: NodeId, name: String, disk: SimDisk, around: &Environment) -> Arc<Self> {
        let clock = Arc::new(SimClock::new(around.began));
        let network = &around.network;
        network.add(id, &name, disk.clone(), clock.clone());
        Arc::new(Self {
            id,
            name,
            seed: around.seed,
            disk,
            compared: Mutex::new(ComparedClock::new(clock.clone())),
            clock,
            network: around.network.clone(),
            trace: around.trace.clone(),
            keyspaces: around.keyspaces.clone(),
            hint_limits: around.hint_limits.clone(),
            anti_entropy: around.anti_entropy,
            metrics: ComponentMetrics::default(),
            running: Mutex::default(),
            placement: Mutex::default(),
            runs: Mutex::default(),
            is_twin: false,
            twin: Mutex::default(),
        })
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the node's name in traces.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's disk.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the time of the node's wall clock, in milliseconds since 1970.
    pub fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn compared_clock(&self) -> ComparedClock {
        self.compared.lock().clone()
    }

    /// Returns the wall time by which the node hides expired values: the time of most nodes, as far as it knows that.
    pub fn believed_ms(&self) -> u64 {
        self.compared_clock().wall_ms()
    }

    /// Returns the node's clocks.
    pub fn clock(&self) -> &SimClock {
        &self.clock
    }

    /// Returns whether the node is running.
    pub fn is_up(&self) -> bool {
        self.running.lock().is_some()
    }

    /// Returns whether the node is running and vouches for its disk. A node that does not accepts merges but answers no
    /// reads.
    pub fn vouches(&self) -> bool {
        let running = self.running.lock();
        running
            .as_ref()
            .is_some_and(|running| running.parts.replica.vouches())
    }

    /// Returns whether the node is running, and its disk can no longer turn out to be an older copy.
    pub fn is_judged(&self) -> bool {
        let running = self.running.lock();
        running
            .as_ref()
            .is_some_and(|running| running.components.membership.is_judged())
    }

    /// Starts the node with its disk and its last placement.
    ///
    /// # Errors
    /// When its data can't be opened.
    pub async fn start(self: &Arc<Self>) -> Result<(), StoreError> {
        self.start_shut().await?;
        self.open();
        Ok(())
    }

    /// Starts the node without admitting clients or other nodes until [`SimNode::open`] is called.
    ///
    /// # Errors
    /// When its data can't be opened.
    pub async fn start_shut(self: &Arc<Self>) -> Result<(), StoreError> {
        assert!(!self.is_up(), "{} runs already", self.name);
        let run = self.next_run();
        self.trace.note(format_args!("{} starts", self.name));
        // Everything that the previous run learned about other nodes' clocks is forgotten.
        *self.compared.lock() = ComparedClock::new(self.clock.clone());
        let clock: Arc<dyn Clock> = Arc::new(self.compared_clock());
        let stream = format!("{} run {run}", self.name);
        let randomness: Arc<dyn Randomness> = Arc::new(Chance::new(self.seed, &stream));
        let replica = self.start_replica(&clock, &randomness)?;
        let network_run = self.network.begin_run(self.id);
        let placement = PlacementStore::open(self.id, PlacementStorage::Nowhere, replica.clone())
            .await
            .expect("there is no file that could be damaged");
        let transport = Arc::new(SimTransport {
            network: self.network.clone(),
            node: self.id,
            run: network_run,
        });
        let tasks = Tasks::default();
        let parts = NodeParts {
            peers: Peers::new(transport, placement.clone(), replica.clone(), clock.clone()),
            hints: self.load_hints(&replica, &tasks.requests)?,
            placement,
            keyspaces: self.keyspaces.clone(),
            replica,
            membership: MembershipView::default(),
            site_notes: SiteNotes::default(),
            overload: self.no_overload(),
            tasks,
            clock,
            randomness,
        };
        let (held, disks) = (self.placement.lock().clone(), DiskStanding::default());
        let (verdicts, _, acting) = vouching::begin(&parts.replica, held.as_ref());
        parts.tasks.until_stopped(acting);
        let inputs = Inputs {
            own: self.own_state(&parts, verdicts),
            clock: self.compared_clock(),
            disks: disks.clone(),
            agreement: None,
            other_sites: OtherSites::default(),
        };
        let metrics = self.metrics.clone();
        let components = Components::assemble(&parts, self.settings(), inputs, metrics);
        components.start(|job| match job {
            Job::AntiEntropy | Job::Scrub => self.anti_entropy.is_some(),
            Job::Reaping => false,
            _ => true,
        });
        let running = Running {
            parts,
            components,
            disks,
            died: CancellationToken::new(),
            network_run,
            is_open: false,
        };
        *self.running.lock() = Some(running.clone());
        if let Some(held) = held {
            self.install(held).await;
        }
        self.end_with_its_disk(running);
        Ok(())
    }

    fn next_run(&self) -> u64 {
        let mut runs = self.runs.lock();
        *runs += 1;
        *runs
    }

    /// Admits clients and other nodes.
    pub fn open(&self) {
        if let Some(running) = &mut *self.running.lock() {
            running.is_open = true;
            self.open_door(running);
            running.components.start(|job| job == Job::Reaping);
        }
    }

    /// Ends the process when its disk has failed.
    fn end_with_its_disk(self: &Arc<Self>, running: Running) {
        let node = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = running.died.cancelled() => {}
                reason = running.parts.replica.fatal() => {
                    node.trace.note(format_args!("{} exits: {reason}", node.name));
                    node.crash();
                }
            }
        });
    }

    /// Kills the process, whatever it is doing.
    pub fn crash(&self) {
        let Some(running) = self.running.lock().take() else {
            return;
        };
        self.trace.note(format_args!("{} crashes", self.name));
        self.remember_placement(&running);
        running.died.cancel();
        running.parts.tasks.stop.cancel();
        self.close_door();
        self.disk.crash();
    }

    /// Stops the process in order: it completes its work and writes everything to disk.
    pub async fn stop(&self) {
        let Some(running) = self.running.lock().clone() else {
            return;
        };
        self.trace.note(format_args!("{} stops", self.name));
        // Other nodes may or may not receive this.
        let _ = timeout(
            Duration::from_millis(500),
            running.components.membership.leave(),
        )
        .await;
        self.close_door();
        running.parts.tasks.stop_background().await;
        running.parts.tasks.finish_requests().await;
        self.remember_placement(&running);
        let stopped = running.parts.replica.stop().await;
        self.trace
            .note(format_args!("{} has stopped: {stopped:?}", self.name));
        if self.running.lock().take().is_some() {
            running.died.cancel();
            self.disk.crash();
        }
    }

    fn remember_placement(&self, running: &Running) {
        if let Some(placement) = running.parts.placement.current() {
            *self.placement.lock() = Some(Placement::clone(&placement));
        }
    }

    /// Returns the epoch that the node holds, or would hold if it were started now.
    pub fn kept_epoch(&self) -> RingEpoch {
        let held = self.held_placement().map(|held| held.epoch());
        let kept = || Some(self.placement.lock().as_ref()?.epoch());
        held.or_else(kept).unwrap_or_default()
    }

    /// Sends the node a placement, as the operator does. The node may refuse it.
    pub async fn install(&self, placement: Placement) {
        let Some(running) = self.running.lock().clone() else {
            return;
        };
        let epoch = placement.epoch();
        // A placement that the node already holds is on its disk.
        if epoch > self.kept_epoch() && self.network.is_left_behind(self.id) {
            return;
        }
        let installed = running.parts.placement.install(placement).await;
        let installed = installed.map(|installed| installed.epoch);
        self.trace.note(format_args!(
            "{} is handed epoch {epoch}, holds {:?}",
            self.name,
            installed.ok()
        ));
        self.remember_placement(&running);
    }

    /// Returns the number of hints that the node keeps for others; 0 while it is down.
    pub fn hints_pending(&self) -> u64 {
        let running = self.running.lock();
        let backlog = running
            .as_ref()
            .map(|running| running.parts.hints.backlog());
        backlog.iter().flatten().map(|(_, kept)| kept.hints).sum()
    }

    /// Returns the partitions that are known to lack writes on other nodes; empty while this node is down.
    pub fn repairs_needed(&self) -> Vec<(PartitionId, NodeId)> {
        let running = self.running.lock();
        let needed = running
            .as_ref()
            .map(|running| running.parts.hints.repairs_needed());
        needed.unwrap_or_default()
    }

    /// Returns the node's vnodes; empty while it is down.
    pub fn vnodes(&self) -> Vec<VnodeStatus> {
        let running = self.running.lock().clone();
        running.map_or_else(Vec::new, |running| running.parts.replica.vnodes())
    }

    /// Returns the placement that the node holds; `None` while it is down.
    pub fn held_placement(&self) -> Option<Arc<Placement>> {
        let running = self.running.lock().clone();
        running?.parts.placement.current()
    }

    /// Reads a key through this node.
    ///
    /// # Errors
    /// The node's own, and `unknown` when it dies meanwhile.
    pub async fn get(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        terms: &Terms,
    ) -> Result<Found, RequestError> {
        let get = Get {
            keyspace: keyspace.clone(),
            key: key.clone(),
            read: terms.read,
            min_context: (!terms.context.is_empty()).then(|| terms.context.clone()),
            deadline: Instant::now() + terms.timeout,
        };
        self.serve(|coordinator| async move { coordinator.get(get).await })
            .await
    }

    /// Writes a key through this node.
    ///
    /// # Errors
    /// As [`SimNode::get`].
    pub async fn put(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        value: Bytes,
        terms: &Terms,
    ) -> Result<Written, RequestError> {
        let put = self.to_write((keyspace, key), Some(value), terms)?;
        let twin = self.twin_in_turn();
        let process = twin.as_deref().unwrap_or(self);
        let written = process.serve(|coordinator| async move { coordinator.write(put).await });
        let written = written.await?;
        Ok(Written {
            existed: true,
            // A write to the second process counts as sloppy, because no owner's disk has it.
            sloppy: written.sloppy || twin.is_some(),
            ..written
        })
    }

    /// Deletes a key through this node.
    ///
    /// # Errors
    /// As [`SimNode::get`].
    pub async fn delete(
        &self,
        keyspace: &KeyspaceName,
        key: &Key,
        terms: &Terms,
    ) -> Result<Written, RequestError> {
        let delete = self.to_write((keyspace, key), None, terms)?;
        let deleted = self.serve(|coordinator| async move { coordinator.write(delete).await });
        Ok(Written {
            version: 0,
            ..deleted.await?
        })
    }

    fn to_write(
        &self,
        (keyspace, key): (&KeyspaceName, &Key),
        value: Option<Bytes>,
        terms: &Terms,
    ) -> Result<WriteRequest, RequestError> {
        Ok(WriteRequest {
            keyspace: self.keyspaces.get(keyspace)?,
            key: key.clone(),
            context: terms.context.clone(),
            ttl: terms.ttl.filter(|_| value.is_some()),
            read: terms.read.filter(|_| value.is_none()),
            value,
            write: terms.write,
            condition: terms.condition.clone(),
            request_id: terms.request_id,
            tried_for: terms.tried_for,
            sloppy: terms.sloppy,
            deadline: Instant::now() + terms.timeout,
        })
    }

    /// Handles a request of a client that is connected to this node.
    async fn serve<T, F>(&self, work: impl FnOnce(Coordinator) -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        self.network.not_stalled(self.id).await;
        let running = self.running.lock().clone();
        let serves = |running: &Running| running.is_open && running.parts.replica.vouches();
        let Some(running) = running.filter(serves) else {
            return Err(RequestError::rejected(
                ErrorCode::Unavailable,
                "the node is down, or does not vouch for its disk yet",
            ));
        };
        let answer = tokio::select! {
            biased;
            () = running.died.cancelled() => None,
            answer = work(running.components.coordinator) => Some(answer),
        };
        self.network.not_stalled(self.id).await;
        match answer {
            Some(answer) if !running.died.is_cancelled() => answer,
            _ => Err(RequestError {
                outcome: Outcome::Unknown,
                ..RequestError::unknown(ErrorCode::Unavailable, "the node died")
            }),
        }
    }
}
