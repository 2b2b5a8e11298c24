//! A site whose disks are all set back to an earlier moment, which none of its own nodes can notice.

use std::collections::BTreeSet;

use annulus_node::config::{Config, EngineKind};
use annulus_proto::admin::v1::ListVnodesRequest;
use serde_json::Value;

use crate::cluster::{Answer, Cluster, copy, until};
use crate::sites::Two;

const KEYS: usize = 20;

/// Starts two sites. The second one has disks.
async fn start(nodes: usize) -> Two {
    let on_disks = |site, config: &mut Config| {
        if site == 1 {
            config.storage.engine = EngineKind::Rocksdb;
        }
    };
    Two::start(nodes, on_disks).await
}

async fn stop_all(cluster: &mut Cluster) {
    for node in 0..cluster.len() {
        cluster.stop(node).await;
    }
}

/// Returns the answer to a read of all owners, once they all answer.
async fn read(cluster: &Cluster, path: &str) -> Answer {
    let path = format!("{path}?r=all");
    until(async || matches!(cluster.get(0, &path).await.status, 200 | 300 | 404)).await;
    cluster.get(0, &path).await
}

/// Replaces what the site has of each key.
async fn replace_all(cluster: &Cluster, prefix: &str, value: &str) {
    for key in 0..KEYS {
        let path = format!("/kv/{prefix}-{key}");
        let context = read(cluster, &path).await.body["context"].clone();
        let (node, path) = (key % cluster.len(), format!("{path}?w=all"));
        let written = cluster.put_kv(node, &path, value, &context).await;
        assert!(written.status < 300, "{written:?}");
    }
}

/// Waits until each key has exactly these values at both sites.
async fn until_all_have(two: &Two, prefix: &str, values: &[&str]) {
    for cluster in &two.clusters {
        for key in 0..KEYS {
            let path = format!("/kv/{prefix}-{key}?r=all");
            until(async || {
                let answer = cluster.get(0, &path).await;
                answer.body["values"] != Value::Null && answer.values() == values
            })
            .await;
        }
    }
}

async fn vnode_ids(cluster: &Cluster, node: usize) -> BTreeSet<u64> {
    let mut admin = cluster.admin(node).await;
    let listed = admin.list_vnodes(ListVnodesRequest {}).await;
    let vnodes = listed.unwrap().into_inner().vnodes;
    vnodes.iter().map(|vnode| vnode.vnode_id).collect()
}

async fn a_restored_site_loses_nothing(nodes: usize) {
    let mut two = start(nodes).await;
    replace_all(&two.clusters[1], "k", "in the snapshot").await;
    let snapshots = tempfile::tempdir().unwrap();
    let snapshot = |node: usize| snapshots.path().join(node.to_string());
    stop_all(&mut two.clusters[1]).await;
    for node in 0..nodes {
        copy(two.clusters[1].data_dir(node), &snapshot(node));
    }
    two.clusters[1].restart_all().await;
    replace_all(&two.clusters[1], "k", "forgotten").await;
    replace_all(&two.clusters[0], "other", "sent before").await;
    until_all_have(&two, "k", &["forgotten"]).await;
    until_all_have(&two, "other", &["sent before"]).await;
    two.until_even().await;

    two.cut(true);
    stop_all(&mut two.clusters[1]).await;
    for node in 0..nodes {
        let disk = two.clusters[1].data_dir(node);
        std::fs::remove_dir_all(disk).unwrap();
        copy(&snapshot(node), disk);
    }
    two.clusters[1].restart_all().await;
    replace_all(&two.clusters[1], "k", "later").await;
    two.cut(false);
    until_all_have(&two, "k", &["forgotten", "later"]).await;
    until_all_have(&two, "other", &["sent before"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_ring_repeats_no_dot_and_is_sent_what_it_has_lost() {
    a_restored_site_loses_nothing(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn so_does_a_site_of_one_node() {
    a_restored_site_loses_nothing(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_restarts_beside_others_keeps_its_ids() {
    let mut two = start(3).await;
    let cluster = &mut two.clusters[1];
    let before = vnode_ids(cluster, 2).await;
    for _ in 0..2 {
        replace_all(cluster, "k", "v").await;
        cluster.stop(2).await;
        cluster.restart(2).await;
        assert_eq!(vnode_ids(cluster, 2).await, before);
    }
    stop_all(cluster).await;
    cluster.restart_all().await;
    assert!(vnode_ids(cluster, 2).await.is_disjoint(&before));
}
