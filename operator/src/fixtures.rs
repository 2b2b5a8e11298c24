//! Objects for tests.

use kube::api::ObjectMeta;

use crate::cluster_controller::NodeDefaults;
use crate::crd::{
    Approval, ClientEncryption, Consistency, Encryption, ImagePullPolicy, KVCluster, KVClusterSpec,
    Machines, Pool, Rebalance, Resources, Rollout, Storage, Tls,
};

/// Returns the cluster `shop/orders` as the API server would, with `nodes` nodes in one pool, and plain connections.
pub(crate) fn cluster(nodes: i32) -> KVCluster {
    KVCluster {
        metadata: ObjectMeta {
            name: Some("orders".into()),
            namespace: Some("shop".into()),
            uid: Some("11111111-1111-4111-8111-111111111111".into()),
            generation: Some(1),
            ..ObjectMeta::default()
        },
        spec: KVClusterSpec {
            image: None,
            image_pull_policy: None,
            replication_factor: 3,
            consistency: Consistency::default(),
            partitions: 256,
            nodes: None,
            pools: vec![pool("default", nodes)],
            rebalance: Rebalance::default(),
            replace_after: "15m".into(),
            approval: Approval::Automatic,
            rollout: Rollout::default(),
            paused: false,
            machines: Machines::default(),
            pod_template: None,
            inherited_metadata: None,
            service: None,
            tls: Some(plain()),
            sites: None,
            backup: None,
            restore: None,
            traces: None,
            redis: None,
        },
        status: None,
    }
}

/// Returns the settings with which nothing is encrypted.
pub(crate) fn plain() -> Tls {
    Tls {
        nodes: Some(Encryption::Disabled),
        clients: Some(ClientEncryption::Disabled),
        ..Tls::default()
    }
}

/// Returns a pool with default values.
pub(crate) fn pool(name: &str, nodes: i32) -> Pool {
    Pool {
        name: name.into(),
        nodes,
        capacity: 1,
        zones: Vec::new(),
        resources: Resources::default(),
        storage: Storage::default(),
        pod_template: None,
    }
}

/// Returns the defaults of an operator that was installed with the image `node:1`.
pub(crate) fn defaults() -> NodeDefaults {
    NodeDefaults {
        image: Some("node:1".into()),
        pull_policy: ImagePullPolicy::IfNotPresent,
    }
}
