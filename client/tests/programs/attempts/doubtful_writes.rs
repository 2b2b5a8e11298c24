//! What consists of several requests does not forget that one of them may have had an effect.

use std::process::Output;

use annulus_client::{ErrorCode, LockOptions, Outcome};
use annulus_proto::model::RequestError;
use tokio::process::Command;

use super::{client, key, put, rejected, unknown};
use annulus_test_support::scripted_node::{Node, Reply, Running};

async fn annulus(running: &Running, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
    command.args(["--endpoint", &running.address]).args(args);
    command.output().await.unwrap()
}

#[tokio::test]
async fn the_command_does_not_put_again_what_it_may_have_written() {
    let unmet = RequestError::unknown(ErrorCode::Conflict, "if: the condition does not hold");
    let running = Node::start([Reply::Succeed, Reply::Fail(unmet)]).await;
    let ended = annulus(&running, &["put", "k", "v", "--keyspace", "locks"]).await;
    assert_eq!(ended.status.code(), Some(4), "{ended:?}");
    assert_eq!(running.node.puts.lock().len(), 1);
}

#[tokio::test]
async fn the_message_of_a_rejected_retry_says_that_the_write_may_have_been_made() {
    let refused = || rejected(ErrorCode::InvalidArgument);
    let running = Node::start([unknown(ErrorCode::Timeout), refused(), refused()]).await;
    let client = client(&[&running.address]).await;
    let retried = put(&client).await.unwrap_err();
    assert!(
        retried.message.contains("may have taken effect"),
        "{retried}"
    );
    assert_eq!(put(&client).await.unwrap_err().message, "as told");
}

#[tokio::test]
async fn a_lock_that_may_have_been_written_is_not_rejected() {
    let write = (0..4).map(|_| unknown(ErrorCode::Timeout));
    let next_read = (0..4).map(|_| rejected(ErrorCode::QuorumUnavailable));
    let free = std::iter::once(rejected(ErrorCode::NotFound));
    let running = Node::start(free.chain(write).chain(next_read)).await;
    let client = client(&[&running.address]).await;
    let lock = client.lock(&key(), &LockOptions::default()).await;
    assert_eq!(lock.err().map(|it| it.outcome), Some(Outcome::Unknown));
}

#[tokio::test]
async fn a_failed_delete_of_many_keys_does_not_say_that_the_others_are_left() {
    let failures = (0..16).map(|_| rejected(ErrorCode::PermissionDenied));
    let running = Node::start(std::iter::once(Reply::Succeed).chain(failures)).await;
    let ended = annulus(&running, &["delete", "--prefix", "a", "--yes"]).await;
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(said.contains("maybe more"), "{said}");
    assert!(!said.contains("nothing happened"), "{said}");
}

#[tokio::test]
async fn listings_and_deletes_of_many_keys_outlast_more_failures_than_a_client_retries() {
    for (command, done) in [
        (&["list"][..], "a\nb\n"),
        (
            &["delete", "--prefix", "a", "--yes", "-o", "json"],
            "\"deleted\": 2",
        ),
    ] {
        let failures = (0..16).map(|_| rejected(ErrorCode::QuorumUnavailable));
        let running = Node::start(std::iter::once(Reply::Succeed).chain(failures)).await;
        let ended = annulus(&running, command).await;
        let printed = String::from_utf8_lossy(&ended.stdout);
        assert!(
            ended.status.success() && printed.contains(done),
            "{ended:?}"
        );
    }
}

#[tokio::test]
async fn a_sloppy_put_replaces_what_it_has_read_unless_owners_are_missing() {
    let codes = [
        (ErrorCode::Overloaded, 1),
        (ErrorCode::QuorumUnavailable, 0),
    ];
    for (code, exit) in codes {
        let all_attempts = (0..8).map(|_| rejected(code));
        let running = Node::start(std::iter::once(Reply::Succeed).chain(all_attempts)).await;
        let ended = annulus(&running, &["put", "k", "v", "--sloppy", "--timeout", "60"]).await;
        let is_blind = running.node.puts.lock().last().unwrap().context.is_empty();
        assert_eq!(is_blind, code == ErrorCode::QuorumUnavailable, "{code}");
        assert_eq!(ended.status.code(), Some(exit), "{ended:?}");
    }
}
