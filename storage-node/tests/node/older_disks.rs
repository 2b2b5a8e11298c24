//! Disks that were restored from an older copy, and disks that are used by two processes.

use std::pin::pin;
use std::time::Duration;

use annulus_node::config::{Config, EngineKind};
use annulus_proto::admin::v1 as pb;
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, SOON, copy, until};
use crate::process::free_addresses;
use crate::reaping::{hurry, keys};
use crate::trio::Trio;
use crate::wrong_clocks::{put_all, wrong_values};

/// Node whose disk is restored or copied.
const VICTIM: usize = 2;

async fn vnodes(ring: &Cluster) -> Vec<pb::Vnode> {
    let mut admin = ring.admin(VICTIM).await;
    let listed = admin.list_vnodes(pb::ListVnodesRequest {}).await;
    listed.unwrap().into_inner().vnodes
}

fn hurry_more(config: &mut Config) {
    hurry(config);
    config.storage.rebuild.retry = Duration::from_millis(100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_disk_brings_back_no_deleted_key_and_hides_no_later_one() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, hurry_more).await;
    for key in 0..20 {
        let path = format!("/kv/{key}?w=all");
        assert_eq!(ring.put_kv(0, &path, "v", &Value::Null).await.status, 201);
    }
    let snapshot = tempfile::tempdir().unwrap();
    ring.stop(VICTIM).await;
    let data_dir = ring.data_dir(VICTIM).to_owned();
    copy(&data_dir, snapshot.path());
    ring.restart(VICTIM).await;
    let before = vnodes(&ring).await;
    let put = async || ring.put_kv(0, "/kv/first?w=all", "w", &Value::Null).await;
    until(async || put().await.status == 201).await; // all know that it is back
    for key in 0..20 {
        let path = format!("/kv/{key}?w=all");
        assert_eq!(ring.send(0, "DELETE", &path, "").await.status, 200);
        let path = format!("/kv/later-{key}?w=all");
        assert_eq!(ring.put_kv(0, &path, "w", &Value::Null).await.status, 201);
    }
    for node in 0..3 {
        until(async || keys(&ring, node).await == 21).await;
    }

    ring.stop(VICTIM).await;
    std::fs::remove_dir_all(&data_dir).unwrap();
    copy(snapshot.path(), &data_dir);
    ring.restart(VICTIM).await;
    ring.until_connected(VICTIM).await;
    for key in 0..20 {
        for node in 0..3 {
            let deleted = ring.get(node, &format!("/kv/{key}")).await;
            assert_eq!(deleted.status, 404, "{key} at node {node}: {deleted:?}");
            let later = ring.get(node, &format!("/kv/later-{key}")).await;
            assert_eq!(later.values(), ["w"], "{key} at node {node}");
        }
    }
    until(async || vnodes(&ring).await.iter().all(|vnode| vnode.serving)).await;
    for (before, after) in before.iter().zip(vnodes(&ring).await) {
        assert_ne!(
            before.vnode_id, after.vnode_id,
            "another memory has another name"
        );
    }
    for node in 0..3 {
        assert_eq!(
            keys(&ring, node).await,
            21,
            "nothing deleted is at node {node}"
        );
    }
    // After that, the disk counts as current, so another restart changes nothing.
    let before = vnodes(&ring).await;
    ring.stop(VICTIM).await;
    ring.restart(VICTIM).await;
    let ids = |vnodes: Vec<pb::Vnode>| vnodes.into_iter().map(|vnode| vnode.vnode_id);
    assert!(ids(before).eq(ids(vnodes(&ring).await)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_lists_its_copies_with_their_keys_before_it_vouches_for_its_disk() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, |_| {}).await;
    for key in 0..20 {
        let path = format!("/kv/{key}?w=all");
        assert_eq!(ring.put_kv(0, &path, "v", &Value::Null).await.status, 201);
    }
    for node in 0..3 {
        ring.stop(node).await;
    }
    ring.start_again(VICTIM).await.unwrap(); // nobody is there whom it could ask
    let listed = vnodes(&ring).await;
    let keys: u32 = listed.iter().map(|vnode| vnode.tree_keys).sum();
    assert_eq!((listed.len(), keys), (16, 20));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_lost_that_is_acknowledged_after_a_disk_was_restored() {
    const KEYS: usize = 40;
    let mut trio = Trio::start().await;
    put_all(&trio, KEYS, "first").await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let snapshot = tempfile::tempdir().unwrap();
    let data_dir = trio.data_dir(VICTIM).to_owned();
    copy(&data_dir, snapshot.path());
    trio.look_after();
    trio.until_answers(VICTIM, "readyz").await;
    put_all(&trio, KEYS, "second").await;

    trio.end(VICTIM, Signal::SIGKILL).await;
    std::fs::remove_dir_all(&data_dir).unwrap();
    copy(snapshot.path(), &data_dir);
    trio.look_after();
    trio.until_answers(VICTIM, "livez").await;
    // The node's counters are from before the second values, so it would reuse dots that the others have already seen.
    put_all(&trio, KEYS, "third").await;
    assert_eq!(wrong_values(&trio, KEYS, "third").await, []);
    until(async || trio.is_whole(VICTIM).await).await;
    assert_eq!(wrong_values(&trio, KEYS, "third").await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_processes_with_copies_of_one_disk_the_second_ends_and_its_writes_stay() {
    let mut trio = Trio::start().await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let copied = tempfile::tempdir().unwrap();
    copy(trio.data_dir(VICTIM), copied.path());
    trio.look_after();
    trio.until_answers(VICTIM, "readyz").await;
    sleep(Duration::from_secs(4)).await; // paced: of two that begin together, either may be the one that ends
    let at = free_addresses();
    let mut twin = pin!(trio.run_twin(VICTIM, copied.path(), at));
    let (mut turn, mut written) = (0, 0);
    let both_run = async {
        loop {
            tokio::select! {
                said = &mut twin => return said,
                () = sleep(Duration::from_millis(20)) => {} // paced: between two writes
            }
            turn += 1;
            let http = [at.http, trio.addresses(VICTIM).http][turn % 2];
            let put = trio.http.put(format!("http://{http}/v1/data/k{written}"));
            let answer = put.body(r#"{"value":"v"}"#).send().await;
            written += usize::from(answer.is_ok_and(|answer| answer.status() == 200));
        }
    };
    let said = timeout(SOON, both_run).await.expect("the second ends");
    assert!(said.contains("another process runs as this node"), "{said}");
    // The last write may have been on its way to the others when the second process ended.
    let written = written.saturating_sub(1);
    assert!(written > 0, "the ring takes writes meanwhile");
    assert_eq!(wrong_values(&trio, written, "v").await, []);
}
