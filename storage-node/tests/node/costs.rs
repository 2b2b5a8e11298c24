//! Costs of requests on three real nodes, measured by the nodes' own counters, so independent of the machine.

use annulus_node::config::EngineKind;
use annulus_proto::kv::v1::{GetRequest, PutRequest};

use crate::cluster::{Cluster, until};

const REQUESTS: u64 = 100;
const VALUE_BYTES: usize = 1024;

/// Largest overhead of a write in the log, in bytes: keys, headers, clocks, and changes of the hash tree.
const BESIDE_BYTES: usize = 250;

/// Number of operations that nodes may do on their own meanwhile.
const BESIDE: u64 = 20;

/// Returns the sum of a counter over all nodes and all lines with these labels.
pub(crate) async fn sum(ring: &Cluster, name: &str, labels: &str) -> u64 {
    let name = format!("annulus_node_{name}");
    let mut sum = 0;
    for node in 0..ring.len() {
        let url = format!("http://{}/metrics", ring.addresses(node).admin);
        let page = ring.http.get(url).send().await.unwrap();
        let page = page.text().await.unwrap();
        let lines = page
            .lines()
            .filter(|line| line.starts_with(&name) && line.contains(labels));
        let count = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        sum += lines.map(count).sum::<u64>();
    }
    sum
}

/// Returns the number of successful operations on copies.
pub(crate) async fn done(ring: &Cluster, operation: &str) -> u64 {
    let labels = format!("operation=\"{operation}\",outcome=\"ok\"");
    sum(ring, "replica_operations_total", &labels).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_three_log_writes_and_a_read_looks_at_two_copies() {
    let ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let mut client = ring.grpc(0).await;
    let syncs = sum(&ring, "log_sync_seconds_count", "").await;
    let bytes = sum(&ring, "log_bytes_total", "").await;
    for number in 0..REQUESTS {
        let write = PutRequest {
            keyspace: "data".to_owned(),
            key: format!("k{number}").into(),
            value: vec![b'v'; VALUE_BYTES].into(),
            ..PutRequest::default()
        };
        client.put(write).await.unwrap();
    }
    until(async || done(&ring, "merge").await >= 2 * REQUESTS).await;
    assert_eq!(done(&ring, "mint").await, REQUESTS);
    let syncs = sum(&ring, "log_sync_seconds_count", "").await - syncs;
    assert!(syncs <= 3 * REQUESTS + BESIDE, "{syncs} log writes");
    let bytes = sum(&ring, "log_bytes_total", "").await - bytes;
    let most = (3 * REQUESTS + BESIDE) * (VALUE_BYTES + BESIDE_BYTES) as u64;
    assert!(bytes <= most, "{bytes} bytes");

    let looks = async || done(&ring, "read").await + done(&ring, "digest").await;
    let before = looks().await;
    for number in 0..REQUESTS {
        let read = GetRequest {
            keyspace: "data".to_owned(),
            key: format!("k{number}").into(),
            ..GetRequest::default()
        };
        client.get(read).await.unwrap();
    }
    // On a busy machine, a slow answer may cause a read from another owner.
    let extra = sum(&ring, "speculative_reads_total", "").await;
    let looks = looks().await - before;
    assert!(looks <= 2 * REQUESTS + extra + BESIDE, "{looks} looks");
}
