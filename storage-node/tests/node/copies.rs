//! The service for backups: reads nodes' copies, and merges them into other rings.

use annulus_node::config::EngineKind;
use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{
    KeyRecord, MergeStatesRequest, ReadStatesRequest, ReadSumsRequest, SliceSum,
};
use bytes::Bytes;
use serde_json::json;
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{Cluster, until};
use crate::sites::{Two, figure};

const PARTITIONS: u32 = 16;

async fn copies(ring: &Cluster, node: usize) -> CopiesClient<Channel> {
    let admin = format!("http://{}", ring.addresses(node).admin);
    CopiesClient::connect(admin).await.unwrap()
}

async fn sums(ring: &Cluster, node: usize, partition: u32) -> Vec<SliceSum> {
    let asked = ReadSumsRequest {
        partition,
        epoch: 1,
    };
    let sums = copies(ring, node).await.read_sums(asked).await;
    sums.unwrap().into_inner().slices
}

/// Returns all records of a copy, read in small pages, and their combined hash.
async fn records(ring: &Cluster, node: usize, partition: u32) -> (Vec<KeyRecord>, u64) {
    let mut copies = copies(ring, node).await;
    let (mut records, mut hash, mut after) = (Vec::new(), 0, Bytes::new());
    loop {
        let asked = ReadStatesRequest {
            partition,
            epoch: 1,
            first_slice: 0,
            end_slice: 4096,
            after,
            limit_bytes: 100,
        };
        let page = copies.read_states(asked).await.unwrap().into_inner();
        hash ^= page.hash;
        records.extend(page.records);
        match page.last {
            Some(last) => after = last,
            None => return (records, hash),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_copies_hold_is_told_by_sums_and_can_be_brought_to_another_ring() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    for key in 0..60 {
        let path = format!("/kv/{key}?w=all");
        ring.put_kv(key % 3, &path, "one", &json!(null)).await;
        if key % 3 == 0 {
            ring.put_kv(key % 3, &path, "two", &json!(null)).await;
        }
    }
    let deleted = ring.send(0, "DELETE", "/kv/1?w=all", "").await;
    assert_eq!(deleted.status, 200, "{deleted:?}");
    let other = Cluster::start(1, EngineKind::Memory).await;
    let mut there = copies(&other, 0).await;
    let mut all = 0;
    for partition in 0..PARTITIONS {
        let told = sums(&ring, 0, partition).await;
        assert_eq!(told, sums(&ring, 1, partition).await);
        let (records, hash) = records(&ring, 2, partition).await;
        assert_eq!(hash, told.iter().fold(0, |hash, slice| hash ^ slice.hash));
        let keys: u32 = told.iter().map(|slice| slice.keys).sum();
        assert_eq!(records.len(), keys as usize);
        let brought = MergeStatesRequest {
            source_cluster_id: String::new(),
            epoch: 1,
            records,
        };
        let merged = there.merge_states(brought.clone()).await.unwrap();
        assert_eq!(merged.into_inner().changed, u64::from(keys));
        let again = there.merge_states(brought).await.unwrap();
        assert_eq!(again.into_inner().changed, 0);
        all += keys;
    }
    assert_eq!(all, 60);
    assert_eq!(other.get(0, "/kv/0").await.values(), ["one", "two"]);
    assert_eq!(other.get(0, "/kv/1").await.status, 404);
    assert_eq!(other.get(0, "/kv/2").await.values(), ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_are_closed_to_callers_of_another_placement() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut copies = copies(&ring, 0).await;
    let later = ReadSumsRequest {
        partition: 0,
        epoch: 2,
    };
    let refused = copies.read_sums(later).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let earlier = ReadStatesRequest {
        end_slice: 1,
        ..ReadStatesRequest::default()
    };
    let refused = copies.read_states(earlier).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused:?}");
    let unknown = KeyRecord {
        keyspace: "orders".into(),
        ..KeyRecord::default()
    };
    let brought = MergeStatesRequest {
        source_cluster_id: String::new(),
        epoch: 1,
        records: vec![unknown],
    };
    let refused = copies.merge_states(brought).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused:?}");
    assert!(refused.message().contains("orders"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_restored_at_a_site_counts_in_its_lag_and_reaches_the_others() {
    let lost = Cluster::start(1, EngineKind::Memory).await;
    lost.put_kv(0, "/kv/k", "one", &json!(null)).await;
    let two = Two::start(1, |own, config| config.sites.join = own == 1).await;
    let [fra, ams] = &two.clusters;
    // Once it has joined, the first comparisons are over.
    until(async || ams.get(0, "/kv/k").await.status == 404).await;
    two.until_even().await;
    two.cut(true);
    let mut there = copies(fra, 0).await;
    for partition in 0..PARTITIONS {
        let (records, _) = records(&lost, 0, partition).await;
        let brought = MergeStatesRequest {
            source_cluster_id: String::new(),
            epoch: 1,
            records,
        };
        there.merge_states(brought).await.unwrap();
    }
    assert!(figure(fra, 0, "lag_seconds").await > 0.0);
    two.cut(false);
    until(async || ams.get(0, "/kv/k").await.status == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_that_is_given_up_halfway_counts_in_the_lag() {
    let lost = Cluster::start(1, EngineKind::Memory).await;
    lost.put_kv(0, "/kv/k", "one", &json!(null)).await;
    let mut brought = Vec::new();
    for partition in 0..PARTITIONS {
        brought.extend(records(&lost, 0, partition).await.0);
    }
    // This one ends the request while the committer has the first, which it may write all the same.
    let unreadable = KeyRecord {
        state: Bytes::from_static(b"\xff"),
        ..brought[0].clone()
    };
    brought.push(unreadable);
    let two = Two::start(1, |own, config| config.sites.join = own == 1).await;
    let [fra, ams] = &two.clusters;
    // Once it has joined, the first comparisons are over.
    until(async || ams.get(0, "/kv/k").await.status == 404).await;
    two.until_even().await;
    two.cut(true);
    let brought = MergeStatesRequest {
        source_cluster_id: String::new(),
        epoch: 1,
        records: brought,
    };
    let refused = copies(fra, 0).await.merge_states(brought).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    assert!(figure(fra, 0, "lag_seconds").await > 0.0);
}
