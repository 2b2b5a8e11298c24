//! Collections' own records: those that only one owner has, because the request that created them failed halfway, and
//! those that are left when the last member is removed. Also collections on whose members the owners differ.

use std::time::Duration;

use annulus_proto::model::RequestError;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{
    Change, Content, CountMembers, Kind, MemberChange, MemberWrite, Only, Precision, ReadValue,
    Scalar, Updated,
};

use super::adds::change_key;
use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::hints::until;
use crate::components::Job;

/// Adds a member to the set `s`.
async fn add(node: &TestNode, member: &'static str) -> Result<Updated, RequestError> {
    let put = MemberWrite::Put(Scalar::Text("".into()));
    change_member(node, "s", (member, put)).await
}

pub(super) async fn change_member(
    node: &TestNode,
    set: &str,
    (member, to): (&'static str, MemberWrite),
) -> Result<Updated, RequestError> {
    let change = MemberChange {
        name: member.into(),
        to,
        only: Only::Always,
    };
    let change = Change::Members {
        kind: Kind::Set,
        changes: vec![change],
    };
    change_key(node, set, change, Duration::from_secs(5)).await
}

/// Returns how many owners have the set's own record.
async fn holders(cluster: &Cluster) -> usize {
    let own_record = Ask::key("s").typed();
    let copies = cluster.copies(&own_record).await;
    copies.iter().flatten().count()
}

/// An acknowledged member survives the loss of a disk only if a quorum has the set's own record, too.
#[tokio::test]
async fn a_member_takes_along_the_record_of_a_set_that_was_created_halfway() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    for any in 0..3 {
        cluster.fail(any, Fault::RefusesMerges);
    }
    add(node, "first").await.unwrap_err();
    // The others may refuse it before the owner that made it has it on disk.
    until("the owner has it", async || holders(&cluster).await > 0).await;
    assert_eq!(holders(&cluster).await, 1);
    cluster.heal();
    add(node, "second").await.unwrap();
    assert!(holders(&cluster).await >= 2);
}

#[tokio::test]
async fn the_record_of_a_set_is_sent_once() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    add(node, "first").await.unwrap();
    cluster.converged(&Ask::key("s").typed()).await;
    cluster.take_traffic();
    add(node, "second").await.unwrap();
    let (messages, _) = cluster.take_traffic();
    // One may go to the owner that makes the change, which tells the other two.
    assert!(messages <= 3, "{messages} messages for one member");
}

#[tokio::test]
async fn a_set_goes_completely_some_time_after_its_last_member() {
    let cluster = Cluster::start_forgetful(3).await;
    let node = &cluster.nodes[0];
    let put = MemberWrite::Put(Scalar::Text("".into()));
    let kept = change_member(node, "kept", ("member", put)).await;
    kept.unwrap();
    add(node, "last").await.unwrap();
    let removed = change_member(node, "s", ("last", MemberWrite::Remove)).await;
    removed.unwrap();
    assert!(holders(&cluster).await >= 2, "its own record is left");
    cluster.reap();
    until("no owner has the set's own record", async || {
        holders(&cluster).await == 0
    })
    .await;
    cluster.converged(&Ask::key("kept").typed()).await;
    let kept = node.copy(&Ask::key("kept").typed()).await;
    assert_eq!(kept.unwrap().ended_at_ms(), None);
}

/// The reaper does not touch the key's own record while members are left, so it does not send it either.
#[tokio::test]
async fn an_old_deletion_of_a_set_reaches_an_owner_that_has_missed_all_of_it() {
    let cluster = Cluster::start_forgetful(3).await;
    let (owners, _) = cluster.owners(&Ask::key("s").typed());
    let node = &cluster.nodes[owners[0]];
    cluster.fail(owners[2], Fault::Down);
    add(node, "member").await.unwrap();
    let deleted = change_key(node, "s", Change::Delete, Duration::from_secs(5));
    deleted.await.unwrap();
    cluster.heal();
    assert_eq!(holders(&cluster).await, 2);
    for node in &cluster.nodes {
        node.run(Job::AntiEntropy);
    }
    until("all owners have it", async || holders(&cluster).await == 3).await;
}

/// The owners of a busy collection always differ.
#[tokio::test]
async fn a_set_on_which_owners_differ_is_counted_and_deleted_without_reading_it() {
    const MEMBERS: usize = 2_000;
    const SOON: Duration = Duration::from_secs(20);
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("s").typed();
    let (owners, _) = cluster.owners(&ask);
    let node = &cluster.nodes[owners[1]];
    let put = |name: usize| MemberChange::put(name.to_string().into(), "".into(), Only::Always);
    let (kind, changes) = (Kind::Set, (0..MEMBERS).map(put).collect());
    cluster.fail(owners[0], Fault::Down);
    change_key(node, "s", Change::Members { kind, changes }, SOON)
        .await
        .unwrap();
    cluster.heal();
    let count = async |precision, level: &str| {
        let counted = cluster.nodes[owners[0]].coordinator.count(CountMembers {
            keyspace: ask.keyspace.clone(),
            key: ask.key.clone(),
            precision,
            read: Some(level.parse().unwrap()),
            deadline: SystemClock.now() + SOON,
        });
        counted.await.unwrap().map(|counted| counted.members)
    };
    cluster.take_traffic();
    assert_eq!(
        count(Precision::Estimate, "quorum").await,
        Some(MEMBERS as u64)
    );
    let (messages, _) = cluster.take_traffic();
    assert!(messages < MEMBERS / 4, "{messages} messages for a count");
    for change in [Change::Expire, Change::Delete] {
        cluster.take_traffic();
        let done = change_key(node, "s", change, SOON).await;
        assert!(
            matches!(&done, Ok(Updated::Done(it)) if it[0].existed),
            "{done:?}"
        );
        let (messages, _) = cluster.take_traffic();
        assert!(messages < MEMBERS / 4, "{messages} messages");
    }
    assert_eq!(count(Precision::Exact, "all").await, None);
}

#[tokio::test]
async fn members_come_in_pages_also_if_the_preferred_owner_does_not_serve() {
    const MEMBERS: usize = 200;
    const SOON: Duration = Duration::from_secs(20);
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("s").typed();
    let (owners, _) = cluster.owners(&ask);
    let (reader, writer) = (&cluster.nodes[owners[0]], &cluster.nodes[owners[1]]);
    let put = |name: usize| MemberChange::put(name.to_string().into(), "".into(), Only::Always);
    let (kind, changes) = (Kind::Set, (0..MEMBERS).map(put).collect());
    // So both other owners have all members.
    cluster.fail(owners[0], Fault::Down);
    change_key(writer, "s", Change::Members { kind, changes }, SOON)
        .await
        .unwrap();
    let placement = cluster.placement(1);
    let (partition, _) = placement.locate(ask.keyspace.as_str(), ask.key.as_bytes());
    reader.replica.set_suspended(partition, true);
    cluster.heal();
    cluster.take_traffic();
    let page = reader.coordinator.read_value(ReadValue {
        keyspace: ask.keyspace.clone(),
        key: ask.key.clone(),
        after: None,
        limit: MEMBERS,
        backwards: false,
        read: None,
        deadline: SystemClock.now() + SOON,
    });
    let Content::Members { members, .. } = page.await.unwrap().unwrap().content else {
        panic!("no set");
    };
    assert_eq!(members.len(), MEMBERS);
    let (messages, _) = cluster.take_traffic();
    assert!(messages < MEMBERS / 4, "{messages} messages for a page");
}

#[tokio::test]
async fn a_removal_of_too_much_is_refused_before_all_is_read() {
    const SOON: Duration = Duration::from_secs(20);
    const NAMED: usize = 2_000;
    let cluster = Cluster::start(3).await;
    let (node, kind) = (&cluster.nodes[0], Kind::Map);
    let name = |number: usize| number.to_string().into();
    for number in 0..105 {
        let changes = vec![MemberChange::put(
            name(number),
            vec![0; 1_000_000].into(),
            Only::Always,
        )];
        change_key(node, "h", Change::Members { kind, changes }, SOON)
            .await
            .unwrap();
    }
    cluster.take_traffic();
    let changes = (0..NAMED)
        .map(|it| MemberChange::remove(name(it), Only::Always))
        .collect();
    let removed = change_key(node, "h", Change::Members { kind, changes }, SOON).await;
    assert!(matches!(removed, Ok(Updated::Refused { .. })));
    let (messages, _) = cluster.take_traffic();
    assert!(messages < NAMED / 2, "{messages} messages");
}
