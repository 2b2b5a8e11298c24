//! Snapshot of everything in a cluster that an operator must not change on its own, however often it restarts.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kube::api::ListParams;
use serde_json::Value;

use crate::kvcluster::{KvCluster, annulus_api};

/// Snapshot of a cluster at rest.
#[derive(Debug, PartialEq)]
pub struct Picture {
    /// Uid and number of restarts of each node's pod, by name.
    pub pods: BTreeMap<String, (String, i32)>,
    /// Specs of all rings in the namespace, by name.
    pub rings: BTreeMap<String, Value>,
    /// Epoch of the ring, from the cluster's status.
    pub epoch: u64,
}

impl Picture {
    /// Takes a snapshot.
    pub async fn take(cluster: &KvCluster) -> Result<Self> {
        let mut pods = BTreeMap::new();
        for pod in cluster.pods().await? {
            let containers = pod.status.and_then(|status| status.container_statuses);
            let restarts = containers
                .iter()
                .flatten()
                .map(|container| container.restart_count)
                .sum();
            let name = pod.metadata.name.context("a pod has no name")?;
            let uid = pod.metadata.uid.context("a pod has no uid")?;
            pods.insert(name, (uid, restarts));
        }
        let mut rings = BTreeMap::new();
        let api = annulus_api(cluster.namespace(), "KVRing");
        for ring in api.list(&ListParams::default()).await? {
            let name = ring.metadata.name.context("a ring has no name")?;
            rings.insert(name, ring.data["spec"].clone());
        }
        Ok(Self {
            pods,
            rings,
            epoch: cluster.ring_epoch().await?,
        })
    }
}
