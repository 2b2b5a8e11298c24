//! The current placement, its installation, and waiting for the next one.

use std::sync::Arc;

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{Replica, ReplicaError};
use annulus_replica::storage::DataDirError;
use annulus_replica::watched::Watched;
use annulus_ring::{NodeId, NodeIndex, PartitionId, Placement, RingEpoch};
use arc_swap::ArcSwapOption;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::decision::{self, Decision, PlacementRefused};
use super::fences::Fences;
use super::file::PlacementFileError;
use super::hearsay::Hearsay;
use super::holding;
use super::mistaken;
use super::storage::PlacementStorage;

/// The result of an offered placement that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Installed {
    /// The epoch that this node holds now.
    pub epoch: RingEpoch,
    /// Whether the placement was new to this node.
    pub changed: bool,
}

/// Why a placement was not installed. The one held stays in use, and a retry is safe.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The placement was refused.
    #[error(transparent)]
    Refused(#[from] PlacementRefused),
    /// Another node offered it to a node that has lost its own.
    #[error("this node has lost its placement, and takes the next one only from the operator")]
    AwaitsOperator,
    /// The placement could not be stored durably.
    #[error(transparent)]
    File(#[from] PlacementFileError),
    /// The data directory could not be assigned to the placement's cluster.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The vnodes that it gives this node could not be created.
    #[error("create the vnodes of placement epoch {epoch}: {error}")]
    Vnodes {
        /// Epoch of the offered placement.
        epoch: RingEpoch,
        /// The error of the replica.
        error: ReplicaError,
    },
}

/// Who offers a placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sender {
    Operator,
    Peer,
}

/// The placement in use, with the fence of each partition.
#[derive(Debug)]
pub struct InUse {
    pub placement: Arc<Placement>,
    fences: Fences,
}

impl InUse {
    /// Returns whether a request made under that epoch may be served. `partition`: the one that it is about, if any.
    pub fn admits(&self, epoch: RingEpoch, partition: Option<PartitionId>) -> bool {
        let fence = partition.map(|partition| self.fences.of(partition));
        fence.is_none_or(|fence| epoch >= fence)
    }
}

/// Holds the current placement. Clones share it.
#[derive(Debug, Clone)]
pub struct PlacementStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    node: NodeId,
    storage: PlacementStorage,
    replica: Replica,
    current: ArcSwapOption<InUse>,
    epoch: Watched<RingEpoch>,
    acknowledged: Watched<RingEpoch>,
    installing: Mutex<()>,
    hearsay: parking_lot::Mutex<Hearsay>,
}

impl PlacementStore {
    /// Opens the store of a node, and puts the stored placement in use.
    pub async fn open(
        node: NodeId,
        storage: PlacementStorage,
        replica: Replica,
    ) -> Result<Self, InstallError> {
        let persisted = storage.read().await?;
        let store = Self(Arc::new(Inner {
            node,
            storage,
            replica,
            current: ArcSwapOption::empty(),
            epoch: Watched::new(RingEpoch(0)),
            acknowledged: Watched::new(RingEpoch(0)),
            installing: Mutex::new(()),
            hearsay: parking_lot::Mutex::default(),
        }));
        if let Some(placement) = persisted {
            decision::decide(
                None,
                store.0.storage.cluster(),
                &placement,
                &Hearsay::default(),
            )?;
            store.put_in_use(Arc::new(placement)).await?;
        }
        Ok(store)
    }

    /// Returns the id of this node.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Returns the placement in use; `None`: there is none yet.
    pub fn current(&self) -> Option<Arc<Placement>> {
        let in_use = self.0.current.load();
        in_use.as_ref().map(|in_use| in_use.placement.clone())
    }

    /// Returns the placement in use with its fences; `None`: there is none yet.
    pub fn in_use(&self) -> Option<Arc<InUse>> {
        self.0.current.load_full()
    }

    /// Returns the highest acknowledged epoch; 0: none. It is durable, and in partitions that changed at this epoch or
    /// before, nothing is applied here any more that was admitted under an epoch before the change.
    pub fn acknowledged(&self) -> RingEpoch {
        self.0.acknowledged.get()
    }

    /// Returns the placement in use. If there is none yet, returns the error for the request that needs it.
    pub fn require(&self) -> Result<Arc<Placement>, RequestError> {
        self.current().ok_or_else(|| {
            let message =
                "this node has not been told its placement yet; try again, or another node";
            RequestError::rejected(ErrorCode::Unavailable, message)
        })
    }

    /// Returns this node's index in a placement; `None`: it is not part of it.
    pub fn own_index(&self, placement: &Placement) -> Option<NodeIndex> {
        placement.index_of(self.0.node)
    }

    /// Returns the epoch in use; 0: there is no placement yet.
    pub fn epoch(&self) -> RingEpoch {
        self.0.epoch.get()
    }

    /// Notes which epoch another node says it holds.
    pub fn heard(&self, from: NodeId, epoch: RingEpoch) {
        let held = self.current();
        self.0.hearsay.lock().heard(from, epoch, held.as_deref());
    }

    /// Forgets the reports of nodes that this node no longer hears from.
    pub fn hears_only(&self, is_heard: impl Fn(NodeId) -> bool) {
        self.0.hearsay.lock().keep(is_heard);
    }

    /// Waits until an epoch other than `seen` is in use.
    pub async fn epoch_after(&self, seen: RingEpoch) {
        self.0.epoch.wait_for(|epoch| epoch != seen).await;
    }

    /// Waits until this epoch or a later one is in use; `None`: the deadline passed first.
    pub async fn wait_for(&self, epoch: RingEpoch, deadline: Instant) -> Option<Arc<Placement>> {
        let reached = self.0.epoch.wait_for(|held| held >= epoch);
        timeout_at(deadline, reached).await.ok()?;
        self.current()
    }

    /// Installs a placement: stores it durably, creates its vnodes, then puts it in use. One placement is installed at
    /// a time.
    ///
    /// The installation goes on even if the caller stops waiting. Otherwise the vnodes might already refuse older
    /// epochs while the new placement is not in use, and the node would have none that works.
    pub async fn install(&self, offered: Placement) -> Result<Installed, InstallError> {
        self.install_from(Sender::Operator, offered).await
    }

    /// Installs a placement that another node offers, like [`Self::install`].
    ///
    /// A node that has lost its placement refuses it: it can't tell whether the other node was removed long ago, or
    /// holds the very placement that a person has just taken from this one.
    pub async fn install_from_peer(&self, offered: Placement) -> Result<Installed, InstallError> {
        self.install_from(Sender::Peer, offered).await
    }

    async fn install_from(
        &self,
        sender: Sender,
        offered: Placement,
    ) -> Result<Installed, InstallError> {
        let store = self.clone();
        let installing =
            tokio::spawn(async move { store.install_to_the_end(sender, offered).await });
        installing
            .await
            .expect("installing does not panic and nobody aborts it")
    }

    /// Waits for the installations that have begun. No other one runs until the result is dropped.
    pub(crate) async fn between_installations(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.installing.lock().await
    }

    async fn install_to_the_end(
        &self,
        sender: Sender,
        offered: Placement,
    ) -> Result<Installed, InstallError> {
        let _one_at_a_time = self.between_installations().await;
        let held = self.current();
        let cluster = self.0.storage.cluster();
        if sender == Sender::Peer && held.is_none() && cluster.is_some() {
            return Err(InstallError::AwaitsOperator);
        }
        let decided = {
            let hearsay = self.0.hearsay.lock();
            decision::decide(held.as_deref(), cluster, &offered, &hearsay)
        };
        match decided {
            Ok(Decision::Install) => {}
            Ok(Decision::Held) => {
                return Ok(Installed {
                    epoch: offered.epoch(),
                    changed: false,
                });
            }
            Err(refused) => {
                if matches!(refused, PlacementRefused::UnheardOf { .. }) {
                    self.0.hearsay.lock().wait_for(&offered);
                }
                match refused {
                    PlacementRefused::Older { .. } => {}
                    PlacementRefused::SameEpochOtherContent { .. } => {
                        tracing::error!(error = %refused, "two placements of one epoch");
                    }
                    _ => tracing::warn!(error = %refused, "a placement was refused"),
                }
                return Err(refused.into());
            }
        }
        let placement = Arc::new(offered);
        self.0.storage.write(&placement).await?;
        self.put_in_use(placement.clone()).await?;
        let epoch = placement.epoch();
        tracing::info!(%epoch, nodes = placement.nodes().len(), "placement installed");
        Ok(Installed {
            epoch,
            changed: true,
        })
    }

    /// Creates the vnodes of a placement, then makes it the current one. This order matters, since requests for them
    /// arrive as soon as the placement is visible.
    async fn put_in_use(&self, placement: Arc<Placement>) -> Result<(), InstallError> {
        let epoch = placement.epoch();
        let fences = match self.in_use() {
            Some(held) => held.fences.after(&held.placement, &placement),
            None => Fences::first(&placement),
        };
        let held = match self.own_index(&placement) {
            Some(_) if mistake::is_made(Mistake::MintOnNonOwner) => mistaken::hold_all(&placement),
            Some(index) => holding::held_by(&placement, index, &fences),
            None => Vec::new(),
        };
        let kept = self.0.replica.keep_trees(placement.partitions()).await;
        kept.map_err(|error| InstallError::Vnodes { epoch, error })?;
        let made = self.0.replica.set_partitions(held, epoch).await;
        made.map_err(|error| InstallError::Vnodes { epoch, error })?;
        self.0
            .current
            .store(Some(Arc::new(InUse { placement, fences })));
        self.0.epoch.set(epoch);
        self.acknowledge_once_settled(epoch);
        Ok(())
    }

    /// Acknowledges the epoch once earlier requests have settled. The fences already refuse new requests of older
    /// epochs, but some that passed before may not be in the log yet.
    fn acknowledge_once_settled(&self, epoch: RingEpoch) {
        let store = self.clone();
        tokio::spawn(async move {
            match store.0.replica.settled().await {
                Ok(()) => store.0.acknowledged.raise(epoch),
                Err(error) => tracing::debug!(%epoch, %error, "an epoch is not acknowledged"),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock as _, SystemClock};
    use annulus_replica::entropy::SystemRandomness;
    use annulus_replica::storage::DataDir;
    use uuid::Uuid;

    use super::*;
    use crate::placement::examples::{document_of, memory_replica, placement_of};

    async fn open(data_dir: Option<&Arc<DataDir>>) -> PlacementStore {
        let node = NodeId(Uuid::from_u128(1));
        let storage = data_dir.map_or(PlacementStorage::Nowhere, |data_dir| {
            PlacementStorage::DataDir(data_dir.clone())
        });
        PlacementStore::open(node, storage, memory_replica())
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn a_placement_gives_the_node_its_vnodes_and_tells_who_waits() {
        let store = open(None).await;
        assert!(store.current().is_none());
        assert_eq!(store.require().unwrap_err().code, ErrorCode::Unavailable);
        let deadline = SystemClock.now() + std::time::Duration::from_secs(5);
        let waiting = tokio::spawn({
            let store = store.clone();
            async move { store.wait_for(RingEpoch(2), deadline).await }
        });
        store.install(placement_of(4, 1)).await.unwrap();
        assert_eq!(store.0.replica.vnodes().len(), 6);
        let installed = store.install(placement_of(4, 2)).await.unwrap();
        assert_eq!(
            installed,
            Installed {
                epoch: RingEpoch(2),
                changed: true
            }
        );
        assert_eq!(waiting.await.unwrap().unwrap().epoch(), RingEpoch(2));
        let again = store.install(placement_of(4, 2)).await.unwrap();
        assert_eq!(
            again,
            Installed {
                epoch: RingEpoch(2),
                changed: false
            }
        );
        assert!(store.install(placement_of(4, 1)).await.is_err());
        assert_eq!(store.current().unwrap().epoch(), RingEpoch(2));
        store
            .0
            .acknowledged
            .wait_for(|acknowledged| acknowledged == RingEpoch(2))
            .await;
    }

    #[tokio::test]
    async fn reports_of_invented_nodes_do_not_pile_up_or_displace_those_of_members() {
        let store = open(None).await;
        store.install(placement_of(3, 1)).await.unwrap();
        let node = |number: u128| NodeId(Uuid::from_u128(number));
        store.heard(node(2), RingEpoch(1));
        for number in 100..50_000 {
            store.heard(node(number), RingEpoch(1));
        }
        let kept = std::cell::RefCell::new(Vec::new());
        store.hears_only(|heard| {
            kept.borrow_mut().push(heard);
            true
        });
        let kept = kept.into_inner();
        assert!(kept.contains(&node(2)));
        assert!(kept.len() < 10_000, "{} reports are kept", kept.len());
    }

    #[tokio::test]
    async fn reports_of_invented_nodes_do_not_displace_those_that_a_refused_placement_waits_for() {
        let store = open(None).await;
        store.install(placement_of(3, 5)).await.unwrap();
        let mut document = document_of(3, 500);
        document.nodes = document_of(8, 500).nodes;
        let offered = Placement::try_from(document).unwrap();
        let node = |number: u128| NodeId(Uuid::from_u128(number));
        store.heard(node(2), RingEpoch(5));
        store.heard(node(3), RingEpoch(500));
        assert!(store.install(offered.clone()).await.is_err());
        store.heard(node(4), RingEpoch(500));
        for number in 100..10_000 {
            store.heard(node(number), RingEpoch(500));
        }
        assert!(store.install(offered).await.unwrap().changed);
    }

    #[tokio::test]
    async fn a_caller_that_goes_away_leaves_no_placement_half_installed() {
        let store = open(None).await;
        let mut installing = Box::pin(store.install(placement_of(3, 1)));
        assert!(futures::poll!(&mut installing).is_pending());
        drop(installing);
        let deadline = SystemClock.now() + std::time::Duration::from_secs(5);
        assert!(store.wait_for(RingEpoch(1), deadline).await.is_some());
    }

    #[tokio::test]
    async fn the_epoch_does_not_fall_over_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = Arc::new(DataDir::open(directory.path(), &SystemRandomness).unwrap());
        open(Some(&data_dir))
            .await
            .install(placement_of(3, 7))
            .await
            .unwrap();
        assert_eq!(data_dir.cluster_id(), Some(Uuid::from_u128(0xc1)));
        let store = open(Some(&data_dir)).await;
        assert_eq!(store.current().unwrap().epoch(), RingEpoch(7));
        assert!(store.install(placement_of(3, 6)).await.is_err());
    }

    #[tokio::test]
    async fn a_node_that_has_lost_its_placement_takes_the_next_only_from_the_operator() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = Arc::new(DataDir::open(directory.path(), &SystemRandomness).unwrap());
        let new = open(Some(&data_dir)).await;
        new.install_from_peer(placement_of(3, 7)).await.unwrap();
        std::fs::remove_file(directory.path().join("placement.json")).unwrap();
        let store = open(Some(&data_dir)).await;
        let refused = store.install_from_peer(placement_of(3, 1)).await;
        assert!(matches!(refused, Err(InstallError::AwaitsOperator)));
        store.install(placement_of(3, 7)).await.unwrap();
        store.install_from_peer(placement_of(3, 8)).await.unwrap();
    }

    #[tokio::test]
    async fn data_of_one_cluster_takes_no_placement_of_another() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = Arc::new(DataDir::open(directory.path(), &SystemRandomness).unwrap());
        data_dir.join_cluster(Uuid::from_u128(0xc2)).unwrap();
        let store = open(Some(&data_dir)).await;
        let refused = store.install(placement_of(3, 1)).await;
        let other = PlacementRefused::OtherCluster {
            offered: Uuid::from_u128(0xc1),
            held: Uuid::from_u128(0xc2),
        };
        assert!(matches!(refused, Err(InstallError::Refused(refused)) if refused == other));
        assert!(store.current().is_none());
    }
}
