//! Locks at nodes that fail, or answer late.

use std::time::Duration;

use annulus_client::{ErrorCode, LockOptions};

use super::{client, key, rejected};
use annulus_test_support::scripted_node::{Node, Reply};

#[tokio::test]
async fn whoever_waits_for_a_lock_outlasts_nodes_that_fail() {
    let all_attempts = || (0..4).map(|_| rejected(ErrorCode::QuorumUnavailable));
    let script = [Reply::Succeed] // somebody else has it
        .into_iter()
        .chain(all_attempts())
        .chain([rejected(ErrorCode::NotFound)]);
    let running = Node::start(script).await;
    let waiting = client(&[&running.address]).await;
    let lock = waiting.lock(&key(), &LockOptions::default()).await;
    assert!(lock.unwrap().is_some());
    assert_eq!(running.node.puts.lock().len(), 1);

    let failing = Node::start(all_attempts()).await;
    let beginning = client(&[&failing.address]).await;
    let lock = beginning.lock(&key(), &LockOptions::default()).await;
    assert!(
        lock.is_err(),
        "nobody waits for what may never have been there"
    );
}

#[tokio::test]
async fn a_lock_is_kept_by_somebody_who_never_waits_as_long_as_a_renewal_takes() {
    let late = std::iter::repeat_with(|| Reply::SucceedLate).take(100);
    let taken = [rejected(ErrorCode::NotFound), Reply::Succeed];
    let running = Node::start(taken.into_iter().chain(late)).await;
    let options = LockOptions {
        ttl: annulus_client::TimeToLive::from_seconds(15).unwrap(),
        ..LockOptions::default()
    };
    let client = client(&[&running.address]).await;
    let mut lock = client.lock(&key(), &options).await.unwrap().unwrap();
    let until = lock.until();
    while lock.until() == until {
        let kept = tokio::time::timeout(Duration::from_millis(100), lock.keep()).await;
        assert!(kept.is_err(), "{kept:?}");
    }
}
