//! Listings of keys over several nodes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_proto::model::{ErrorCode, KeyspaceName, Outcome, RequestError};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_ring::Stage;
use bytes::Bytes;
use tokio::time::sleep;

use super::ask::{delete_of, put_of};
use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::moves::Operator;
use crate::coordinator::{Coordinator, Cursor, List};

/// Lists all pages, of `limit` keys each.
async fn list(
    coordinator: &Coordinator,
    keyspace: &KeyspaceName,
    (prefix, limit): (&'static str, usize),
) -> Result<Vec<String>, RequestError> {
    let (mut keys, mut after) = (Vec::new(), None);
    loop {
        let page = List {
            keyspace: keyspace.clone(),
            prefix: Bytes::from_static(prefix.as_bytes()),
            after,
            limit,
            read: None,
            deadline: SystemClock.now() + Duration::from_secs(5),
        };
        let page = coordinator.list(page).await?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        keys.extend(page.keys.iter().map(|key| text(key.as_bytes())));
        let Some(next) = page.next else {
            return Ok(keys);
        };
        after = Some(Cursor::Token(next));
    }
}

/// Returns the listed keys without order, and checks that none comes twice.
async fn listed(node: &TestNode, prefix: &'static str, limit: usize) -> BTreeSet<String> {
    let kv = KeyspaceName::kv();
    let keys = list(&node.coordinator, &kv, (prefix, limit)).await.unwrap();
    once(keys)
}

fn once(keys: Vec<String>) -> BTreeSet<String> {
    let count = keys.len();
    let distinct: BTreeSet<_> = keys.into_iter().collect();
    assert_eq!(distinct.len(), count, "a key came twice");
    distinct
}

fn names(prefix: &str, count: usize) -> BTreeSet<String> {
    (0..count)
        .map(|number| format!("{prefix}-{number}"))
        .collect()
}

async fn put_all(node: &TestNode, keys: &BTreeSet<String>) {
    for key in keys {
        node.put(&Ask::key(key), "value").await.unwrap();
    }
}

#[tokio::test]
async fn a_listing_has_the_keys_of_its_keyspace_that_have_a_value() {
    let cluster = Cluster::start(5).await;
    let (kept, gone) = (names("kept", 150), names("gone", 50));
    put_all(&cluster.nodes[0], &kept).await;
    put_all(&cluster.nodes[1], &gone).await;
    let other = Ask::key("other").lww();
    cluster.nodes[2].put(&other, "value").await.unwrap();
    for key in &gone {
        cluster.nodes[2].delete(&Ask::key(key)).await.unwrap();
    }
    for (node, limit) in cluster.nodes.iter().zip([1, 7, 149, 150, 10_000]) {
        assert_eq!(listed(node, "", limit).await, kept, "{limit} a page");
        assert_eq!(listed(node, "kept-1", limit).await.len(), 61);
        assert_eq!(listed(node, "gone", limit).await.len(), 0);
    }
    let data = KeyspaceName::data();
    let keys = list(&cluster.nodes[0].coordinator, &data, ("", 10)).await;
    assert_eq!(keys.unwrap(), ["other"]);
}

#[tokio::test]
async fn a_key_that_one_owner_lacks_is_listed_whoever_is_away() {
    let cluster = Cluster::start(3).await;
    let keys = names("k", 20);
    cluster.fail(2, Fault::Refuses);
    put_all(&cluster.nodes[0], &keys).await;
    for fault in [Fault::Down, Fault::Refuses, Fault::Hangs] {
        for away in [0, 1] {
            cluster.heal();
            cluster.fail(away, fault);
            assert_eq!(listed(&cluster.nodes[2], "", 8).await, keys, "{fault:?}");
        }
    }
    cluster.fail(0, Fault::Down);
    cluster.fail(1, Fault::Down);
    let alone = &cluster.nodes[2].coordinator;
    let error = list(alone, &KeyspaceName::kv(), ("", 8)).await.unwrap_err();
    let said = (error.code, error.outcome);
    assert_eq!(said, (ErrorCode::QuorumUnavailable, Outcome::Rejected));
}

#[tokio::test]
async fn listings_during_writes_deletes_a_move_and_an_absence_miss_nothing() {
    let mut operator = Operator::start().await;
    let throughout = names("throughout", 200);
    put_all(operator.node(0), &throughout).await;
    let before = operator.keys("before", 30);
    for ask in &before {
        operator.node(1).put(ask, "value").await.unwrap();
    }
    let coordinators: Vec<_> = operator
        .cluster
        .nodes
        .iter()
        .map(|node| node.coordinator.clone())
        .collect();
    let has_all = |keys: BTreeSet<String>| {
        let missing: Vec<_> = throughout.difference(&keys).collect();
        assert!(missing.is_empty(), "{missing:?}");
    };
    let is_over = AtomicBool::new(false);
    let change = async {
        for turn in 0_usize.. {
            if is_over.load(Ordering::Relaxed) {
                return turn;
            }
            let ask = Ask::key(&format!("meanwhile-{}", turn % 50));
            let coordinator = &coordinators[turn % coordinators.len()];
            if turn % 100 < 50 {
                coordinator.write(put_of(&ask, "value")).await.unwrap();
            } else {
                coordinator.write(delete_of(&ask)).await.unwrap();
            }
            sleep(Duration::from_millis(1)).await;
        }
        unreachable!("there are enough numbers")
    };
    let observe = async {
        let mut listings = 0;
        while !is_over.load(Ordering::Relaxed) {
            let coordinator = &coordinators[listings % coordinators.len()];
            let keys = list(coordinator, &KeyspaceName::kv(), ("", 37)).await;
            has_all(once(keys.unwrap()));
            listings += 1;
        }
        listings
    };
    let walk = async {
        for stage in Stage::ALL {
            operator.walk_on(stage).await;
            let away = operator.stayers[0];
            operator.cluster.fail(away, Fault::Refuses);
            has_all(listed(operator.node(operator.joiner), "throughout", 50).await);
            operator.cluster.heal();
        }
        operator.enter(None).await;
        operator.pass_barrier().await;
        is_over.store(true, Ordering::Relaxed);
    };
    let (changes, listings, ()) = futures::join!(change, observe, walk);
    assert!(changes > 10 && listings > 3, "{changes} and {listings}");
    for node in &operator.cluster.nodes {
        has_all(listed(node, "", 1000).await);
        assert_eq!(listed(node, "before", 1000).await.len(), before.len());
    }
}
