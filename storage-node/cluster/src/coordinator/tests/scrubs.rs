//! A scrub that is interrupted goes on where it was, and its rate follows the amount of data.

use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use tokio::time::{sleep, timeout};

use super::cluster::{Ask, Cluster, TestNode};
use crate::antientropy::{Scrub, ScrubMetrics, ScrubSettings};

/// A rate that nothing waits for, in bytes per second.
const UNLIMITED: u64 = 1 << 30;

fn bytes_read(registry: &Registry) -> u64 {
    let mut text = String::new();
    encode(&mut text, registry).unwrap();
    let mut lines = text.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("scrubbed_bytes_total "));
    bytes.unwrap().parse().unwrap()
}

/// Runs a new scrub, as after a start, until `is_over` holds. That is given the bytes read, which this returns.
async fn scrub(
    node: &TestNode,
    (bytes_per_second, within): (u64, Option<Duration>),
    is_over: impl AsyncFn(u64) -> bool,
) -> u64 {
    let settings = ScrubSettings {
        interval: Duration::from_hours(3650 * 24),
        bytes_per_second,
        within,
    };
    let mut registry = Registry::default();
    let metrics = ScrubMetrics::registered(&mut registry);
    let anti_entropy = node.components.anti_entropy.clone();
    let scrub = Scrub::new(&node.parts, settings, anti_entropy, metrics);
    let waiting = async {
        while !is_over(bytes_read(&registry)).await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = scrub.run() => panic!("a scrub does not end"),
        waited = timeout(Duration::from_secs(60), waiting) => waited.unwrap(),
    }
    bytes_read(&registry)
}

#[tokio::test]
async fn a_scrub_goes_on_after_a_restart_and_the_next_one_reads_everything() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for key in 0..100 {
        let ask = Ask::key(&format!("k{key}")).w("all");
        node.put(&ask, &"v".repeat(1000)).await.unwrap();
    }
    let (partition, _) = cluster.placement(1).locate("kv", b"k0");
    let replica = &node.replica;
    let is_done = async |_: u64| replica.scrubbed_at_ms(partition).await.unwrap() != Some(0);

    replica.set_scrubbed_at_ms(partition, 0).await.unwrap();
    // At this rate, the first record is followed by a long pause.
    let first = scrub(node, (1, None), async |bytes: u64| bytes > 0).await;
    let rest = scrub(node, (UNLIMITED, None), &is_done).await;
    replica.set_scrubbed_at_ms(partition, 0).await.unwrap();
    let whole = scrub(node, (UNLIMITED, None), &is_done).await;
    assert_eq!(first + rest, whole);
}

#[tokio::test]
async fn a_scrub_that_was_dated_by_a_clock_far_ahead_does_not_put_off_the_next_one() {
    const FUTURE_MS: u64 = 1 << 50;
    let cluster = Cluster::start(3).await;
    let (node, (partition, _)) = (&cluster.nodes[0], cluster.placement(1).locate("kv", b"k"));
    let replica = &node.replica;
    let dated = replica.set_scrubbed_at_ms(partition, FUTURE_MS);
    dated.await.unwrap();
    let is_past = async |_: u64| replica.scrubbed_at_ms(partition).await.unwrap() < Some(FUTURE_MS);
    scrub(node, (UNLIMITED, None), is_past).await;
}

#[tokio::test]
async fn a_scrub_is_as_fast_as_the_amount_of_data_needs() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let ask = Ask::key("k").w("all");
    node.put(&ask, &"v".repeat(10_000)).await.unwrap();
    let (partition, _) = cluster.placement(1).locate("kv", b"k");
    let replica = &node.replica;
    let is_done = async |_: u64| replica.scrubbed_at_ms(partition).await.unwrap() != Some(0);

    replica.set_scrubbed_at_ms(partition, 0).await.unwrap();
    // At the lowest rate, the record would be followed by a pause of ten minutes.
    let read = scrub(node, (1, Some(Duration::from_secs(1))), &is_done).await;
    assert!(read >= 10_000, "{read}");
}
