//! An owner that takes a collection for expired: it has missed that it lives longer, or its clock is wrong.

use std::time::Duration;

use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{
    Change, End, Expiry, Kind, MemberChange, Only, ReadMembers, Step, Update, Updated,
};

use super::adds::change_key;
use super::cluster::{Ask, Cluster, Fault};
use super::hints::until;
use super::settings::settings;

const SOON: Duration = Duration::from_secs(5);
const TTL: Duration = Duration::from_secs(2);

/// Makes `k` with a time to live, which is changed while its first owner is away. Returns the cluster and the owners
/// once that owner is back, and the first time to live has ended.
async fn missed(made: impl IntoIterator<Item = Change>, then: Expiry) -> (Cluster, Vec<usize>) {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k").typed();
    let (owners, _) = cluster.owners(&ask);
    let update = |change, expiry, write: &str| {
        let key = ask.key.clone();
        cluster.nodes[owners[1]].coordinator.update(Update {
            keyspace: ask.keyspace.clone(),
            steps: vec![Step {
                key,
                change,
                expiry,
            }],
            read: None,
            write: Some(write.parse().unwrap()),
            short_pops: false,
            deadline: SystemClock.now() + SOON,
        })
    };
    for change in made {
        update(change, Expiry::In(TTL), "all").await.unwrap();
    }
    cluster.fail(owners[0], Fault::Down);
    update(Change::Expire, then, "quorum").await.unwrap();
    let stale = cluster.nodes[owners[0]].copy(&ask).await.unwrap();
    until("it seems to have expired", async || {
        stale.ended(SystemClock.wall_ms() - 10).is_some()
    })
    .await;
    cluster.heal();
    (cluster, owners)
}

fn a_set() -> Change {
    Change::Members {
        kind: Kind::Set,
        changes: vec![MemberChange::put("m".into(), "".into(), Only::Always)],
    }
}

#[tokio::test]
async fn it_does_not_drop_the_members() {
    let (cluster, owners) = missed([a_set()], Expiry::Never).await;
    let reaper = cluster.reaper(owners[0], settings().reaping);
    let status = reaper.status();
    tokio::spawn(reaper.run());
    until("all is scanned", async || status.report().passes > 0).await;
    let ask = Ask::key("k").typed().r("all");
    let read = ReadMembers {
        keyspace: ask.keyspace,
        key: ask.key,
        names: vec!["m".into()],
        read: ask.read,
        deadline: SystemClock.now() + SOON,
    };
    let found = cluster.nodes[owners[0]].coordinator.read_members(read);
    assert!(found.await.unwrap().unwrap().members[0].is_some());
}

#[tokio::test]
async fn a_set_that_has_expired_for_all_owners_goes() {
    let (cluster, _) = missed([a_set()], Expiry::Keep).await;
    cluster.reap();
    until("no owner has a record of it", async || {
        let copies = cluster.copies(&Ask::key("k").typed()).await;
        copies.iter().all(Option::is_none)
    })
    .await;
}

#[tokio::test]
async fn it_pops_the_first_element() {
    let values = (0..5).map(|it: u8| it.to_string().into()).collect();
    let push = Change::Push {
        end: End::Right,
        values,
    };
    let pop = Change::Pop {
        end: End::Left,
        most: 1,
    };
    // After a pop, owners remember where the list begins.
    let (cluster, owners) = missed([push, pop.clone()], Expiry::Never).await;
    cluster.fail(owners[2], Fault::Down); // so that all pages come from the same owners
    let popped = change_key(&cluster.nodes[owners[0]], "k", pop, SOON).await;
    let Ok(Updated::Done(answers)) = popped else {
        panic!("{popped:?}");
    };
    let first = answers[0].members[0].value.as_ref();
    assert_eq!(first.unwrap().to_bytes(), "1");
}

#[tokio::test]
async fn it_lets_no_other_type_replace_the_set() {
    let (cluster, owners) = missed([a_set()], Expiry::Never).await;
    let added = change_key(&cluster.nodes[owners[0]], "k", Change::Add(1), SOON).await;
    assert!(matches!(added, Ok(Updated::Refused { .. })), "{added:?}");
}

#[tokio::test]
async fn with_a_clock_that_may_be_wrong_it_leaves_a_pop_to_the_next_owner() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").typed();
    let first = &cluster.nodes[cluster.owners(&ask).0[0]];
    let (end, values) = (End::Left, vec!["job".into()]);
    let push = Update {
        keyspace: ask.keyspace.clone(),
        steps: vec![Step {
            key: ask.key.clone(),
            change: Change::Push { end, values },
            expiry: Expiry::In(Duration::from_mins(30)),
        }],
        read: None,
        write: Some("all".parse().unwrap()),
        short_pops: false,
        deadline: SystemClock.now() + SOON,
    };
    first.coordinator.update(push).await.unwrap();
    first.set_clock_ahead(Duration::from_secs(3_600));
    let popped = change_key(first, "k", Change::Pop { end, most: 1 }, SOON).await;
    let Ok(Updated::Done(answers)) = popped else {
        panic!("{popped:?}");
    };
    assert_eq!(answers[0].members.len(), 1, "{answers:?}");
}
