use std::collections::BTreeSet;
use std::time::Duration;

use annulus_proto::model::{Key, KeyspaceName, RequestError};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::types::{Change, Expiry, Only, Scalar, Step, Update, Updated};
use futures::future::join_all;

use super::cluster::{Cluster, Fault, TestNode};

/// Number of clients that add 1 at the same time.
const CLIENTS: i64 = 200;

/// Makes a change of a key with a type, and returns its result.
pub(super) async fn change_key(
    node: &TestNode,
    key: &str,
    change: Change,
    within: Duration,
) -> Result<Updated, RequestError> {
    let update = Update {
        keyspace: KeyspaceName::types(),
        steps: vec![Step {
            key: Key::new(key.to_owned()).unwrap(),
            change,
            expiry: Expiry::Keep,
        }],
        read: None,
        write: None,
        short_pops: false,
        deadline: SystemClock.now() + within,
    };
    node.coordinator.update(update).await
}

/// Adds 1 to the key `hits`.
async fn add(node: &TestNode, within: Duration) -> Result<Updated, RequestError> {
    change_key(node, "hits", Change::Add(1), within).await
}

/// Returns the numbers that the clients are told when all of them add 1 at once.
async fn told(node: &TestNode) -> BTreeSet<i64> {
    let adds = (0..CLIENTS).map(|_| add(node, Duration::from_secs(10)));
    let numbers = join_all(adds).await.into_iter().map(|added| {
        let Ok(Updated::Done(answers)) = &added else {
            panic!("{added:?}");
        };
        let number = answers[0].value.as_ref().and_then(Scalar::as_number);
        number.unwrap()
    });
    numbers.collect()
}

#[tokio::test]
async fn many_who_add_at_the_same_time_are_told_a_number_each() {
    let cluster = Cluster::start(3).await;
    assert_eq!(told(&cluster.nodes[0]).await, (1..=CLIENTS).collect());
}

#[tokio::test]
async fn who_adds_to_a_text_is_refused() {
    let cluster = Cluster::start(3).await;
    let (node, long) = (&cluster.nodes[0], Duration::from_secs(10));
    let text = Change::Set {
        value: Scalar::Text("text".into()),
        only: Only::Always,
    };
    change_key(node, "hits", text, long).await.unwrap();
    let adds = join_all((0..5).map(|_| add(node, long))).await;
    for added in adds {
        assert!(
            matches!(added, Ok(Updated::Refused { step: 0, .. })),
            "{added:?}"
        );
    }
}

#[tokio::test]
async fn who_adds_does_not_wait_for_an_owner_longer_than_it_has_time() {
    let cluster = Cluster::start(3).await;
    cluster.fail(1, Fault::Hangs);
    cluster.fail(2, Fault::Hangs);
    let (node, short) = (&cluster.nodes[0], Duration::from_millis(300));
    let begun = SystemClock.now();
    let adds = join_all((0..5).map(|_| add(node, short))).await;
    assert!(SystemClock.now() - begun < Duration::from_secs(2));
    assert!(adds.iter().all(Result::is_err), "{adds:?}");
}
