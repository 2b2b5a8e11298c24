//! Updates of typed values that reach only some owners, or whose answers are lost.

use std::time::Duration;

use annulus_proto::model::{Consistency, Key, KeyspaceName, Outcome, RequestError};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{
    Change, End, Expiry, Kind, MemberChange, Only, Scalar, Step, Update, Updated,
};

use super::cluster::{Ask, Cluster, Fault, TestNode};

/// Starts three nodes, and returns them with the owners of the keys `{t}…`.
async fn ring() -> (Cluster, Vec<usize>) {
    let cluster = Cluster::start(3).await;
    let (owners, _) = cluster.owners(&Ask::key("{t}").typed());
    (cluster, owners)
}

pub(super) async fn update<const N: usize>(
    node: &TestNode,
    write: Consistency,
    steps: [(&str, Change); N],
) -> Result<Updated, RequestError> {
    let steps = steps.map(|(key, change)| Step::new(Key::new(key.to_owned()).unwrap(), change));
    update_by(node, write, steps.into()).await
}

async fn update_by(
    node: &TestNode,
    write: Consistency,
    steps: Vec<Step>,
) -> Result<Updated, RequestError> {
    let update = Update {
        keyspace: KeyspaceName::types(),
        steps,
        read: None,
        write: Some(write),
        short_pops: false,
        deadline: SystemClock.now() + Duration::from_secs(10),
    };
    node.coordinator.update(update).await
}

fn text() -> Change {
    Change::Set {
        value: Scalar::Text("text".into()),
        only: Only::Always,
    }
}

fn in_set(change: MemberChange) -> Change {
    Change::Members {
        kind: Kind::Set,
        changes: vec![change],
    }
}

fn member() -> Change {
    in_set(MemberChange::put("x".into(), "".into(), Only::Always))
}

#[tokio::test]
async fn a_removal_that_finds_its_first_try_still_needs_its_write_quorum() {
    let removal = in_set(MemberChange::remove("x".into(), Only::Always));
    for (made, removed) in [(text(), Change::Delete), (member(), removal)] {
        let (cluster, owners) = ring().await;
        let at_all = |change| {
            update(
                &cluster.nodes[owners[0]],
                Consistency::All,
                [("{t}", change)],
            )
        };
        at_all(made).await.unwrap();
        cluster.fail(owners[2], Fault::Refuses);
        for _ in 0..2 {
            let failed = at_all(removed.clone()).await.unwrap_err();
            assert_eq!(failed.outcome, Outcome::Unknown, "{failed}");
        }
        cluster.heal();
        at_all(removed).await.unwrap();
    }
}

#[tokio::test]
async fn an_expiry_that_finds_its_first_try_still_needs_its_write_quorum() {
    for made in [text(), member()] {
        let (cluster, owners) = ring().await;
        let node = &cluster.nodes[owners[0]];
        update(node, Consistency::All, [("{t}", made)])
            .await
            .unwrap();
        let step = Step {
            key: Ask::key("{t}").key,
            change: Change::Expire,
            expiry: Expiry::At(SystemClock.wall_ms() + 1_000_000),
        };
        let expire = || update_by(node, Consistency::All, vec![step.clone()]);
        cluster.fail(owners[2], Fault::Refuses);
        for _ in 0..2 {
            assert_eq!(expire().await.unwrap_err().outcome, Outcome::Unknown);
        }
        cluster.heal();
        expire().await.unwrap();
    }
}

#[tokio::test]
async fn an_update_that_its_first_try_stands_in_the_way_of_is_not_called_refused() {
    let (cluster, owners) = ring().await;
    cluster.fail(owners[0], Fault::LosesReplies);
    let steps = [("{t}", member()), ("{t}", text())];
    let answer = update(&cluster.nodes[owners[1]], Consistency::All, steps).await;
    assert_eq!(answer.unwrap_err().outcome, Outcome::Unknown);
}

#[tokio::test]
async fn an_element_is_not_lost_with_the_owner_that_was_moving_it() {
    let end = End::Left;
    let pop = || Change::Pop { end, most: 1 };
    for (from, to) in [("{t}a", "{t}b"), ("{t}b", "{t}a")] {
        let (cluster, owners) = ring().await;
        let [first, second] = [0, 1].map(|place| &cluster.nodes[owners[place]]);
        let values = vec!["job".into()];
        let push = [(from, Change::Push { end, values })];
        update(first, Consistency::All, push).await.unwrap();
        cluster.fail(owners[1], Fault::RefusesAfterOneMerge);
        cluster.fail(owners[2], Fault::RefusesAfterOneMerge);
        let moving = [(from, pop()), (to, Change::PushPopped { end })];
        let moved = update(first, Consistency::Quorum, moving).await;
        assert_eq!(moved.unwrap_err().outcome, Outcome::Unknown);

        cluster.heal();
        cluster.fail(owners[0], Fault::Down);
        let found = update(second, Consistency::Quorum, [(from, pop()), (to, pop())]).await;
        let Ok(Updated::Done(found)) = found else {
            panic!("{found:?}");
        };
        assert!(found.iter().any(|list| !list.members.is_empty()), "{from}");
    }
}
