//! Reads of several keys at once.

use std::time::Duration;

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{Change, Kind, MemberChange, MemberWrite, Only, Scalar};
use futures::future::join_all;

use super::adds::change_key;
use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::hints::until;
use crate::coordinator::{MOST_TOGETHER, Seen};

const WITHIN: Duration = Duration::from_secs(5);

fn set(value: &'static str) -> Change {
    Change::Set {
        value: Scalar::Text(value.into()),
        only: Only::Always,
    }
}

/// Runs reads on a clock that moves only while all tasks wait, so that no owner is late unless it hangs. Not for
/// writes, which wait for threads.
async fn unhurried<T>(reads: impl Future<Output = T>) -> T {
    tokio::time::pause();
    let found = reads.await;
    tokio::time::resume();
    found
}

async fn read(node: &TestNode, keys: &[&str]) -> Vec<Seen> {
    let keys = keys.iter().map(|key| Key::new((*key).to_owned()).unwrap());
    let keys: Vec<_> = keys.collect();
    let how = (None, SystemClock.now() + WITHIN);
    let types = KeyspaceName::types();
    unhurried(node.coordinator.read_together(&types, &keys, how)).await
}

fn one(value: &'static str) -> Seen {
    Seen::One(Scalar::Text(value.into()))
}

#[tokio::test]
async fn all_keys_take_one_question_to_each_other_owner() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    change_key(node, "a", set("1"), WITHIN).await.unwrap();
    change_key(node, "b", set("2"), WITHIN).await.unwrap();
    let put = MemberChange {
        name: "m".into(),
        to: MemberWrite::Put(Scalar::Text("".into())),
        only: Only::Always,
    };
    let (kind, changes) = (Kind::Set, vec![put]);
    let members = Change::Members { kind, changes };
    change_key(node, "set", members, WITHIN).await.unwrap();
    for key in ["a", "b", "set"] {
        cluster.converged(&Ask::key(key).typed()).await;
    }
    cluster.take_traffic();
    let keys = ["a", "set", "nothing", "b", "a", "c", "d", "e", "f", "g"];
    let mut expected = vec![Seen::Absent; keys.len()];
    expected[0] = one("1");
    expected[1] = Seen::Unclear;
    expected[3] = one("2");
    expected[4] = one("1");
    assert_eq!(read(node, &keys).await, expected);
    let (messages, _) = cluster.take_traffic();
    assert!(messages <= 2, "{messages} messages");
    let many = vec!["a"; MOST_TOGETHER + 1];
    let seen = read(node, &many).await;
    assert_eq!(seen[MOST_TOGETHER - 1..], [one("1"), Seen::Unclear]);
}

#[tokio::test]
async fn reads_of_a_busy_node_ask_together() {
    const READS: usize = 200;
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let ask = Ask::key("k");
    node.put(&ask.clone().w("all"), "value").await.unwrap();
    cluster.take_traffic();
    let reads = unhurried(join_all((0..READS).map(|_| node.values(&ask)))).await;
    assert!(reads.iter().all(|values| *values == ["value"]));
    let (messages, _) = cluster.take_traffic();
    assert!(messages <= READS / 4, "{messages} messages");
    // Owners that hang are noticed as by reads that go alone.
    cluster.fail(1, Fault::Hangs);
    let reads = join_all((0..READS).map(|_| node.values(&ask))).await;
    assert!(reads.iter().all(|values| *values == ["value"]));
}

#[tokio::test]
async fn what_owners_differ_in_is_left_to_a_read_that_mends_it() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    change_key(node, "a", set("old"), WITHIN).await.unwrap();
    cluster.converged(&Ask::key("a").typed()).await;
    cluster.fail(0, Fault::RefusesMerges);
    let writer = &cluster.nodes[1];
    change_key(writer, "a", set("new"), WITHIN).await.unwrap();
    let seen = read(node, &["a", "nothing"]).await;
    assert_eq!(seen, [Seen::Unclear, Seen::Absent]);
}

#[tokio::test]
async fn owners_that_fail_or_hang_leave_keys_unclear() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    change_key(node, "a", set("1"), WITHIN).await.unwrap();
    for fault in [Fault::Refuses, Fault::Hangs] {
        for other in [1, 2] {
            cluster.fail(other, fault);
        }
        assert_eq!(read(node, &["a", "b"]).await, vec![Seen::Unclear; 2]);
        cluster.heal();
    }
}

#[tokio::test]
async fn large_values_wait_together_only_as_far_as_there_is_room() {
    const BYTES: usize = 1 << 19;
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let large = Change::Set {
        value: Scalar::Text("x".repeat(BYTES).into()),
        only: Only::Always,
    };
    change_key(node, "a", large, WITHIN).await.unwrap();
    cluster.converged(&Ask::key("a").typed()).await;
    // On a busy machine the owners may be too late, which leaves all keys unclear.
    until("a value is read", async || {
        let seen = read(node, &["a"; MOST_TOGETHER]).await;
        let held: usize = seen.iter().map(Seen::bytes).sum();
        assert!(held <= 16 << 20, "{held} bytes");
        assert!(!seen.contains(&Seen::Absent));
        held >= BYTES
    })
    .await;
}
