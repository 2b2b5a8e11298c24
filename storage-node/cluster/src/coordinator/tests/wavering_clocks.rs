//! A clock that drifts across the allowed distance agrees and disagrees in turns, because readings are rounded.

use std::time::Duration;

use annulus_replica::clock::{Clock as _, SystemClock};
use tokio::time::sleep;

use super::cluster::Cluster;
use crate::components::Job;

#[tokio::test]
async fn a_clock_that_wavers_does_not_flood_the_others_with_questions() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let others_are_ahead = |ms: u64| {
        for other in &cluster.nodes[1..] {
            let asked = SystemClock.now();
            let said_ms = SystemClock.wall_ms() + ms;
            node.compared.hear(other.id, said_ms, asked);
        }
        node.compared.standing();
    };
    let began = SystemClock.now();
    cluster.take_traffic();
    node.run(Job::Gossip);
    for _ in 0..200 {
        others_are_ahead(0);
        others_are_ahead(60_000);
        sleep(Duration::from_millis(2)).await; // paced: the clock wavers at this rate
    }
    let (requests, _) = cluster.take_traffic();
    let took = SystemClock.now() - began;
    let most = 40 + usize::try_from(took.as_millis() / 5).unwrap();
    assert!(requests < most, "{requests} in {took:?}");
}
