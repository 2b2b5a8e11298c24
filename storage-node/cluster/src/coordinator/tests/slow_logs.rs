//! Requests that meet a change which owners have applied, but not yet written to their logs. No read shows it there.

use std::time::Duration;

use annulus_proto::model::Consistency;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{
    Change, CountMembers, Counted, Kind, MemberChange, MemberWrite, Only, Precision, ReadMembers,
    Scalar,
};
use futures::future::{join, join_all};
use tokio::time::sleep;

use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::half_updates::update;

/// Time for requests to get as far as they can. If they need longer, a test shows less, but does not fail.
const MOMENT: Duration = Duration::from_millis(20);

/// Runs requests, and lets all logs and merges go on after a moment.
pub(super) async fn before_the_logs<T>(cluster: &Cluster, requests: impl Future<Output = T>) -> T {
    let release = async {
        sleep(MOMENT).await;
        cluster.nodes.iter().for_each(|node| node.engine.release());
        cluster.heal();
    };
    join(requests, release).await.0
}

fn field(number: i64, only: Only) -> Change {
    let (name, to) = ("f".into(), MemberWrite::Put(Scalar::Number(number)));
    Change::Members {
        kind: Kind::Map,
        changes: vec![MemberChange { name, to, only }],
    }
}

async fn change(node: &TestNode, write: Consistency, change: Change) {
    update(node, write, [("k", change)]).await.unwrap();
}

pub(super) async fn count(node: &TestNode, key: &str, precision: Precision) -> Option<Counted> {
    let ask = Ask::key(key).typed();
    let counted = node.coordinator.count(CountMembers {
        keyspace: ask.keyspace,
        key: ask.key,
        precision,
        read: None,
        deadline: SystemClock.now() + ask.timeout,
    });
    counted.await.unwrap()
}

/// Returns the version of the map, and then reads its field, as a transaction does.
async fn watch_and_read(node: &TestNode) -> (u64, Scalar) {
    let version = count(node, "k", Precision::Exact)
        .await
        .unwrap()
        .members_version
        .digest;
    let ask = Ask::key("k").typed();
    let found = node.coordinator.read_members(ReadMembers {
        keyspace: ask.keyspace,
        key: ask.key,
        names: vec!["f".into()],
        read: None,
        deadline: SystemClock.now() + ask.timeout,
    });
    let mut members = found.await.unwrap().unwrap().members;
    (version, members.remove(0).unwrap().value)
}

#[tokio::test]
async fn the_version_of_a_collection_is_never_newer_than_the_members_that_are_read_next() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    change(node, Consistency::All, field(1, Only::Always)).await;
    join_all(cluster.nodes.iter().map(watch_and_read)).await; // all owners count from now on
    cluster.nodes.iter().for_each(|node| node.engine.hold());
    let watcher = async {
        sleep(MOMENT).await;
        before_the_logs(&cluster, watch_and_read(node)).await
    };
    let writer = change(node, Consistency::All, field(2, Only::Always));
    let ((), (version, value)) = join(writer, watcher).await;
    let (newest_version, newest_value) = watch_and_read(node).await;
    assert!(version != newest_version || value == newest_value);
}

#[tokio::test]
async fn who_is_told_that_a_key_is_taken_finds_it() {
    let (value, only) = (Scalar::Number(1), Only::Absent);
    for take in [Change::Set { value, only }, field(1, only)] {
        let cluster = Cluster::start(3).await;
        let (owners, _) = cluster.owners(&Ask::key("k").typed());
        for other in &owners[1..] {
            cluster.fail(*other, Fault::HoldsMerges);
        }
        let [first, reader] = [0, 1].map(|at| &cluster.nodes[owners[at]]);
        reader.disks.assume_slow(false, [first.id]); // so it reads from the other two
        let client = async || {
            change(first, Consistency::Quorum, take.clone()).await;
            count(reader, "k", Precision::Presence).await.is_some()
        };
        let found = before_the_logs(&cluster, join_all([client(), client()])).await;
        assert_eq!(found, [true, true], "{take:?}");
    }
}

#[tokio::test]
async fn a_delete_with_an_old_context_spares_what_only_the_other_owners_have_written() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").lww();
    let node = &cluster.nodes[cluster.owners(&ask).0[0]];
    let seen = node.put(&ask.clone().w("all"), "seen").await.unwrap().clock;
    node.engine.hold();
    node.put(&ask, "unseen").await.unwrap();
    let deleted = before_the_logs(&cluster, node.delete(&ask.clone().context(&seen))).await;
    assert!(!deleted.unwrap().existed);
    assert_eq!(node.values(&ask).await, ["unseen"]);
}
