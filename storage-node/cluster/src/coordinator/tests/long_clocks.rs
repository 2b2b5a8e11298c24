//! A key whose clock has grown over years of unclean starts is written like any other.

use annulus_replica::clock::{Clock as _, SystemClock};

use super::cluster::{Ask, Cluster};

use annulus_test_support::long_clock::{ACTORS, written_by};

#[tokio::test]
async fn a_key_takes_the_context_that_it_gave_however_many_starts_are_in_it() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    let old = written_by(ACTORS, SystemClock.wall_ms());
    for node in &cluster.nodes {
        node.merge(&ask, &old).await;
    }
    for value in ["first", "second"] {
        let read = cluster.nodes[0].get(&ask).await.unwrap();
        let clock = read.state.context();
        assert!(clock.len() as u64 >= ACTORS, "{}", clock.len());
        let next = ask.clone().context(&clock);
        cluster.nodes[1].put(&next, value).await.unwrap();
        assert_eq!(cluster.nodes[2].values(&ask).await, [value]);
    }
}
