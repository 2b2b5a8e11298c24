//! Comparisons with an owner whose disk has no room for the values that it lacks.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::cluster::{Ask, Cluster, TestNode};
use super::comparisons::compared;
use crate::antientropy::Purpose;
use crate::antientropy::exchange::{Outcome, RoundLimit};

const VALUE_BYTES: usize = 100_000;

/// Compares the partition of the key `k`. Returns the outcome, and the number of values that were paid for.
async fn compare(node: &TestNode, other: &TestNode) -> (Outcome, usize) {
    let partition = node.address(&Ask::key("k")).partition();
    let upkeep = Purpose::Upkeep { is_reaping: false };
    let (outcome, bytes) = compared((node, other), partition, upkeep, RoundLimit::default()).await;
    (outcome, bytes / VALUE_BYTES)
}

#[tokio::test]
async fn few_values_travel_to_a_full_disk_and_deletes_still_arrive() {
    const LACKING: usize = 60;
    for full_one_begins in [false, true] {
        let cluster = Cluster::start(3).await;
        let (whole, full) = (&cluster.nodes[0], &cluster.nodes[1]);
        let ask = Ask::key("k").w("all");
        whole.put(&ask, &"v".repeat(VALUE_BYTES)).await.unwrap();
        let value = whole.copy(&ask).await.unwrap();
        whole.delete(&ask).await.unwrap();
        let tombstone = whole.copy(&ask).await.unwrap();
        let placement = cluster.placement(1);
        let partition = |key: &str| placement.locate("kv", key.as_bytes()).0;
        let names = (0..).map(|number: u32| format!("k{number}"));
        let names = names.filter(|name| partition(name) == partition("k"));
        let keys: Vec<_> = names.take(2 * LACKING).map(|it| Ask::key(&it)).collect();
        let (lacking, deleted) = keys.split_at(LACKING);
        for (lacking, deleted) in lacking.iter().zip(deleted) {
            whole.merge(lacking, &value).await;
            whole.merge(deleted, &tombstone).await;
            full.merge(deleted, &value).await;
        }
        full.free_percent.store(1, Ordering::Relaxed);
        sleep(Duration::from_millis(150)).await; // paced: the last measurement of free space is reused for 100 ms

        let (outcome, values) = if full_one_begins {
            compare(full, whole).await
        } else {
            compare(whole, full).await
        };
        assert_eq!(outcome.failed, LACKING);
        assert!((1..=8).contains(&values), "{full_one_begins}: {values}");
        for key in deleted {
            assert_eq!(full.copy(key).await.unwrap().value_bytes(), 0);
        }
    }
}
