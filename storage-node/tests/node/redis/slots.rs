//! What clients of Redis Cluster are told.

use annulus_node::config::EngineKind;

use super::client::Redis;
use crate::cluster::{Cluster, until};

#[tokio::test(flavor = "multi_thread")]
async fn the_slots_of_a_node_that_is_down_go_to_other_owners_until_it_is_back() {
    const KEYS: usize = 50;
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let mut first = Redis::connect(ring.addresses(0).redis_cluster).await;
    let mut second = Redis::connect(ring.addresses(1).redis_cluster).await;
    let mut third = Redis::connect(ring.addresses(2).redis_cluster).await;
    let name = third.ask("cluster myid").await;
    for key in 0..KEYS {
        first.ask(&format!("set key-{key} v")).await;
    }
    assert!(first.ask("cluster slots").await.contains(&name));

    ring.stop(2).await;
    let mut keys = 0;
    for redis in [&mut first, &mut second] {
        until(async || !redis.ask("cluster slots").await.contains(&name)).await;
        let nodes = redis.ask("cluster nodes").await;
        let line = nodes.lines().find(|line| line.starts_with(&name)).unwrap();
        assert!(
            line.contains("master,fail") && line.ends_with("disconnected"),
            "{line}"
        );
        keys += redis.ask("dbsize").await.parse::<usize>().unwrap();
    }
    assert_eq!(keys, KEYS, "each key is shown by one node");

    ring.restart(2).await;
    until(async || first.ask("cluster slots").await.contains(&name)).await;
}
