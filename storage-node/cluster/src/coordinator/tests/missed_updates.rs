//! Updates of typed values by an owner that has missed the ones before.

use std::time::Duration;

use annulus_proto::model::Consistency;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::document::Document;
use annulus_replica::keyspace::{KeyspaceRules, Levels};
use annulus_replica::types::{
    Answer, Change, End, Expiry, Kind, MemberChange, MemberWrite, Only, Scalar, Step, Update,
    Updated, Whole,
};

use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::hints::until;
use super::settings::settings;

async fn update(node: &TestNode, write: &str, step: Step) -> Answer {
    let update = Update {
        keyspace: Ask::key("k").typed().keyspace,
        steps: vec![step],
        read: None,
        write: Some(write.parse().unwrap()),
        short_pops: false,
        deadline: SystemClock.now() + Duration::from_secs(5),
    };
    let updated = node.coordinator.update(update).await;
    let Ok(Updated::Done(mut answers)) = updated else {
        panic!("{updated:?}");
    };
    answers.remove(0)
}

/// Makes `k` at all owners, and changes it while the first one is away. Returns that owner once it is back.
async fn missed<const N: usize>(cluster: &Cluster, made: Step, then: [Step; N]) -> &TestNode {
    let (owners, _) = cluster.owners(&Ask::key("k").typed());
    let other = &cluster.nodes[owners[1]];
    update(other, "all", made).await;
    cluster.fail(owners[0], Fault::Down);
    for step in then {
        update(other, "quorum", step).await;
    }
    cluster.heal();
    &cluster.nodes[owners[0]]
}

fn step(change: Change) -> Step {
    Step::new(Ask::key("k").key, change)
}

fn field(name: &'static str, to: MemberWrite) -> Step {
    let (name, only) = (name.into(), Only::Always);
    step(Change::Members {
        kind: Kind::Map,
        changes: vec![MemberChange { name, to, only }],
    })
}

fn ten(name: &'static str) -> Step {
    field(name, MemberWrite::Put(Scalar::Number(10)))
}

#[tokio::test]
async fn it_pops_an_element_that_it_lacks() {
    let (cluster, end) = (Cluster::start(3).await, End::Left);
    let push = |value: &'static str| {
        let values = vec![value.into()];
        step(Change::Push { end, values })
    };
    let back = missed(&cluster, push("old"), [push("new")]).await;
    back.disks.assume_slow(true, []); // so its reads neither ask nor repair its own copy
    let popped = update(back, "quorum", step(Change::Pop { end, most: 1 })).await;
    assert_eq!(popped.members[0].value, Some(Scalar::Text("new".into())));
}

#[tokio::test]
async fn it_takes_away_an_expiry_that_it_lacks() {
    let cluster = Cluster::start(3).await;
    let (mut expire, mut add) = (step(Change::Expire), step(Change::Add(1)));
    (expire.expiry, add.expiry) = (Expiry::In(Duration::from_secs(100)), Expiry::Never);
    let back = missed(&cluster, step(Change::Add(1)), [expire]).await;
    update(back, "all", add).await;
    for node in &cluster.nodes {
        let copy = node.copy(&Ask::key("k").typed()).await.unwrap();
        assert_eq!(Whole::ends_at_ms(&copy, SystemClock.wall_ms()), None);
    }
}

#[tokio::test]
async fn it_adds_to_no_field_of_a_deleted_key() {
    let cluster = Cluster::start(3).await;
    let back = missed(&cluster, ten("old"), [ten("f"), step(Change::Delete)]).await;
    let added = update(back, "quorum", field("f", MemberWrite::Add(1))).await;
    assert_eq!(added.members[0].value, Some(Scalar::Number(1)));
}

#[tokio::test]
async fn it_counts_no_members_of_a_deleted_key() {
    let cluster = Cluster::start(3).await;
    let removal = field("f", MemberWrite::Remove);
    let then = [step(Change::Delete), ten("f"), removal];
    let back = missed(&cluster, ten("old"), then).await;
    assert!(!update(back, "quorum", step(Change::Add(1))).await.existed);
}

#[tokio::test]
async fn it_counts_no_members_that_only_it_has_not_removed() {
    let cluster = Cluster::start(3).await;
    let back = missed(&cluster, ten("f"), [field("f", MemberWrite::Remove)]).await;
    back.disks.assume_slow(true, []); // so its reads neither ask nor repair its own copy
    assert!(!update(back, "quorum", step(Change::Add(1))).await.existed);
}

#[tokio::test]
async fn after_an_absence_it_continues_no_field_of_a_deleted_key() {
    let cluster = Cluster::start(3).await;
    let back = missed(&cluster, ten("f"), [step(Change::Delete)]).await;
    back.view.absence().ended(SystemClock.now());
    let added = update(back, "quorum", field("f", MemberWrite::Add(1))).await;
    assert_eq!(added.members[0].value, Some(Scalar::Number(1)));
}

#[tokio::test]
async fn after_an_absence_it_needs_no_more_owners_than_otherwise() {
    for fault in [Fault::Down, Fault::Hangs] {
        let cluster = Cluster::start(3).await;
        let back = missed(&cluster, step(Change::Add(1)), []).await;
        back.view.absence().ended(SystemClock.now());
        for other in &cluster.owners(&Ask::key("k").typed()).0[1..] {
            cluster.fail(*other, fault);
        }
        let added = update(back, "one", step(Change::Add(1))).await;
        assert_eq!(added.value, Some(Scalar::Number(2)));
    }
}

#[tokio::test]
async fn after_an_absence_it_gives_up_no_read_that_it_needs() {
    let cluster = Cluster::start(3).await;
    let (owners, _) = cluster.owners(&Ask::key("k").typed());
    let back = &cluster.nodes[owners[0]];
    back.view.absence().ended(SystemClock.now());
    for other in &owners[1..] {
        cluster.fail(*other, Fault::Hangs);
    }
    let delete = Update {
        keyspace: Ask::key("k").typed().keyspace,
        steps: vec![step(Change::Delete)],
        read: Some("all".parse().unwrap()),
        write: None,
        short_pops: false,
        deadline: SystemClock.now() + Duration::from_millis(200),
    };
    back.coordinator.update_for_peer(delete).await.unwrap_err();
    assert!(cluster.stuck() <= 2, "each owner is asked once");
}

#[tokio::test]
async fn beyond_a_cut_it_pops_no_element_that_another_owner_has_popped() {
    let cluster = Cluster::start(3).await;
    let (owners, _) = cluster.owners(&Ask::key("k").typed());
    let [first, other] = [0, 1].map(|at| &cluster.nodes[owners[at]]);
    let long_ago = SystemClock.now() - Duration::from_secs(20);
    first
        .view
        .set_unreached([other.placement.node()].into_iter(), long_ago);
    let (end, values) = (End::Right, vec!["c".into(), "b".into(), "a".into()]);
    update(first, "all", step(Change::Push { end, values })).await;
    let pop = async |node| update(node, "quorum", step(Change::Pop { end, most: 1 })).await;
    pop(first).await;
    cluster.fail(owners[0], Fault::Down);
    pop(other).await;
    cluster.heal();
    assert_eq!(
        pop(first).await.members[0].value,
        Some(Scalar::Text("c".into()))
    );
}

#[tokio::test]
async fn its_reaper_keeps_a_key_whose_members_it_lacks_even_if_reads_ask_one_owner() {
    let (cluster, ask) = (Cluster::start_forgetful(3).await, Ask::key("k").typed());
    let (owners, _) = cluster.owners(&ask);
    let (first, other) = (&cluster.nodes[owners[0]], &cluster.nodes[owners[1]]);
    cluster.fail(owners[0], Fault::Down);
    update(other, "quorum", ten("f")).await;
    cluster.heal();
    first.merge(&ask, &other.copy(&ask).await.unwrap()).await; // the key's own record, without the field
    let rules = KeyspaceRules {
        read: Some(Consistency::One),
        ..KeyspaceRules::default()
    };
    let document = Document::first([first.id].into(), [(ask.keyspace.clone(), rules)]);
    for node in &cluster.nodes {
        node.keyspaces.follow(&document, Levels::QUORUM);
    }
    let reaper = cluster.reaper(owners[0], settings().reaping);
    let status = reaper.status();
    tokio::spawn(reaper.run());
    until("two passes end", async || status.report().passes > 1).await;
    let copy = first.copy(&ask).await;
    assert!(copy.is_some_and(|copy| copy.ended_at_ms().is_none()));
}
