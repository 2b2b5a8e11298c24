//! Makes, reads and restores backups as the `annulus` command does, over the simulated network.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_backup::{
    Catalogue, Checkpoints, Cluster, Kept, Keys, Manifest, NewBackup, Nodes, Rate, Reading, Store,
    restore,
};
use annulus_causality::KeyState;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{GetStatusRequest, GetStatusResponse, KeyRecord};
use annulus_proto::kv::v1::Keyspace;
use annulus_ring::{Node, Placement};
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::place::Place;
use crate::turmoil::calls::connect_lazily;
use crate::turmoil::sites::group::Group;

/// Timeout for a node's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The key that backups of odd seeds are encrypted with.
const KEY: &str = "c2ltdWxhdGlvbnMgaGF2ZSBubyBzZWNyZXRzLCBubyE=";

/// What a backup holds: the states of the keys of `kv`.
pub(super) type Content = BTreeMap<Bytes, KeyState>;

/// A cluster of the group, whose placement stays.
struct Simulated {
    placement: Arc<Placement>,
    /// Bytes that each node is said to hold beyond its own.
    more_bytes: u64,
}

impl Cluster for Simulated {
    fn placement(&self) -> LocalBoxFuture<'_, Result<Arc<Placement>>> {
        Box::pin(async { Ok(self.placement.clone()) })
    }

    fn keyspaces(&self) -> LocalBoxFuture<'_, Result<Vec<Kept>>> {
        let kv = Keyspace {
            name: "kv".to_owned(),
            ..Keyspace::default()
        };
        Box::pin(async { Ok(vec![Kept::of(kv)?]) })
    }

    fn status<'a>(
        &'a self,
        node: &'a Node,
    ) -> LocalBoxFuture<'a, Result<GetStatusResponse, String>> {
        Box::pin(async {
            let mut admin = AdminClient::new(connect_lazily(&node.addresses.admin));
            let status = timeout(STATUS_TIMEOUT, admin.get_status(GetStatusRequest {})).await;
            let status = status.map_err(|_| "no answer")?;
            let mut status = status.map_err(|error| error.to_string())?.into_inner();
            status.data_bytes += self.more_bytes;
            Ok(status)
        })
    }

    fn connect(&self, node: &Node) -> Result<Channel> {
        Ok(connect_lazily(&node.addresses.admin))
    }
}

/// Backs the first cluster of a group up, and restores into the last one. Cheap to clone.
#[derive(Clone)]
pub(super) struct Tool {
    pub(super) place: Arc<Place>,
    pub(super) store: Store,
    /// The files of `store`, without the faults of the place.
    sure: Store,
    from: Arc<Simulated>,
    into: Arc<Simulated>,
    /// The finished partitions of the one backup that is restored.
    restored: Arc<Mutex<BTreeSet<usize>>>,
}

impl Checkpoints for Tool {
    async fn has(&self, partition: usize) -> bool {
        self.restored.lock().contains(&partition)
    }

    async fn add(&self, partition: usize) {
        self.restored.lock().insert(partition);
    }
}

impl Tool {
    pub(super) fn new(group: &Group, seed: u64) -> Self {
        let place = Arc::new(Place::new(seed));
        let keys = (seed % 2 == 1).then(|| Keys::parse(KEY).expect("a key"));
        let keys = keys.unwrap_or_default();
        let cluster = |site: usize| {
            Arc::new(Simulated {
                placement: group.sites[site].placement.clone().into(),
                more_bytes: 0,
            })
        };
        Self {
            store: Store::new(place.clone(), keys.clone()),
            sure: Store::new(Arc::new(place.memory.clone()), keys),
            place,
            from: cluster(0),
            into: cluster(group.sites.len() - 1),
            restored: Arc::default(),
        }
    }

    /// Returns a tool that takes the keys for so large that each fills a page.
    pub(super) fn with_many_pages(self) -> Self {
        let from = Arc::new(Simulated {
            placement: self.from.placement.clone(),
            more_bytes: 1 << 40,
        });
        Self { from, ..self }
    }

    /// Makes a backup that begins at this time of the simulation.
    pub(super) async fn back_up(self, began: Duration, rate: Option<u64>) -> Result<Manifest> {
        let making = NewBackup {
            store: &self.store,
            catalogue: &Catalogue::read(&self.store).await?,
            nodes: &Nodes::of(self.from.clone(), &()).await?,
            rate: &Rate::new(rate),
            began_ms: began.as_millis().try_into()?,
            verifies: false,
        };
        Ok(making.run().await?.manifest)
    }

    /// Removes all backups but the newest `keep`.
    pub(super) async fn keep(self, keep: usize) {
        let cluster = self.from.placement.cluster_id();
        annulus_backup::remove_older(&self.store, &cluster.into(), keep, None).await;
    }

    /// Returns the backups that are complete, the newest first.
    pub(super) async fn list(self) -> Vec<Manifest> {
        let catalogue = Catalogue::read(&self.sure).await;
        catalogue.expect("memory does not fail").backups
    }

    /// Reads a backup. Fails if anything is missing or damaged.
    pub(super) async fn read(self, manifest: Manifest) -> Result<Content> {
        let (content, rate) = (RefCell::new(Content::new()), Rate::new(None));
        let reading = reading(&self.sure, &manifest, &rate);
        let damaged = reading.each("read", async |records: Vec<KeyRecord>| {
            for record in records {
                let state = KeyState::decode(&record.state)?;
                content.borrow_mut().insert(record.key, state);
            }
            Ok(())
        });
        let damaged = damaged.await?;
        ensure!(damaged.is_empty(), "{damaged:?}");
        Ok(content.take())
    }

    /// Restores a backup. If that fails, it can be tried again.
    pub(super) async fn restore(self, manifest: Manifest) -> Result<()> {
        let (nodes, rate) = (Nodes::of(self.into.clone(), &()).await?, Rate::new(None));
        let reading = reading(&self.store, &manifest, &rate);
        let damaged = restore(&reading, &nodes, &self.into.keyspaces().await?, &self).await?;
        ensure!(damaged.is_empty(), "{damaged:?}");
        Ok(())
    }
}

fn reading<'a>(store: &'a Store, manifest: &'a Manifest, rate: &'a Rate) -> Reading<'a> {
    Reading {
        store,
        manifest,
        keyspace: None,
        rate,
        watcher: &(),
    }
}
