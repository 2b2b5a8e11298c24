//! Shares the places for runs of KVKeyspaces among clusters.
//!
//! A run takes seconds if its cluster does not answer, and a cluster may have a thousand keyspaces. So only a few runs of
//! each cluster queue for the shared places, and the rest wait behind those.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kube::runtime::reflector::ObjectRef;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::crd::KVCluster;

/// Most KVKeyspaces that are reconciled at the same time.
const IN_ALL: usize = 16;
/// Most of them that belong to one cluster.
const OF_CLUSTER: usize = 4;

/// The places for runs.
pub(super) struct Places {
    all: Semaphore,
    /// The share of each cluster. It lives for as long as a run has it, or waits for it.
    shares: Mutex<HashMap<ObjectRef<KVCluster>, Weak<Semaphore>>>,
}

/// Permission for one run, until it is dropped.
pub(super) type Place<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

impl Places {
    pub(super) fn new() -> Self {
        Self {
            all: Semaphore::new(IN_ALL),
            shares: Mutex::default(),
        }
    }

    /// Waits for a place for a run that concerns this cluster.
    pub(super) async fn take(&self, cluster: ObjectRef<KVCluster>) -> Place<'_> {
        const OPEN: &str = "nobody closes the semaphores";
        let own = self.share_of(cluster).acquire_owned().await.expect(OPEN);
        (own, self.all.acquire().await.expect(OPEN))
    }

    fn share_of(&self, cluster: ObjectRef<KVCluster>) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(&cluster).and_then(Weak::upgrade) {
            return share;
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(OF_CLUSTER));
        shares.insert(cluster, Arc::downgrade(&share));
        share
    }
}
