//! Tests what the client does when nodes fail, with nodes whose answers the test controls.

mod connections;
mod doubtful_writes;
mod scripted_locks;

use std::time::Duration;

use annulus_client::{
    Client, ClientError, ClientOptions, End, ErrorCode, GetOptions, Key, ListOptions, Outcome,
    PutOptions, Reading, RetryPolicy, Routing, TypesOptions, UPDATE_MAX_ROUNDS, UpdateOptions,
};
use annulus_proto::model::RequestError;
use futures::future::join;
use futures::{FutureExt as _, TryStreamExt as _};

use crate::forgetful_path::ForgetfulPath;
use annulus_test_support::scripted_node::{ELEMENT_BYTES, LATE, Node, Reply, Running};

/// Returns a client that soon leaves a silent node.
async fn hasty_client(endpoints: &[&str]) -> Client {
    client_with(endpoints, Duration::from_millis(300)).await
}

/// Returns a client that does not take a busy machine for a silent node.
async fn client(endpoints: &[&str]) -> Client {
    client_with(endpoints, Duration::from_secs(4)).await
}

async fn client_with(endpoints: &[&str], attempt_timeout: Duration) -> Client {
    let options = ClientOptions {
        routing: Routing::Endpoint,
        timeout: Duration::from_secs(5),
        attempt_timeout,
        retry: RetryPolicy {
            max_attempts: 4,
            ..RetryPolicy::default()
        },
        ..ClientOptions::default()
    };
    Client::connect(endpoints, options).await.unwrap()
}

fn key() -> Key {
    Key::new("k").unwrap()
}

async fn put(client: &Client) -> Result<(), ClientError> {
    client
        .put(&key(), "v", &PutOptions::default())
        .await
        .map(drop)
}

fn rejected(code: ErrorCode) -> Reply {
    Reply::Fail(RequestError::rejected(code, "as told"))
}

fn unknown(code: ErrorCode) -> Reply {
    Reply::Fail(RequestError::unknown(code, "as told"))
}

#[tokio::test]
async fn all_attempts_of_a_write_carry_one_id_and_each_write_its_own() {
    let script = [
        unknown(ErrorCode::Timeout),
        unknown(ErrorCode::QuorumUnavailable),
    ];
    let running = Node::start(script).await;
    let client = client(&[&running.address]).await;
    put(&client).await.unwrap();
    put(&client).await.unwrap();
    let ids = running.node.request_ids();
    assert_eq!(ids.len(), 4);
    assert!(ids[0] == ids[1] && ids[1] == ids[2], "{ids:?}");
    assert_eq!(
        (ids[3].client, ids[3].sequence),
        (ids[0].client, ids[0].sequence + 1)
    );
    assert_ne!(ids[0].client, 0);
}

#[tokio::test]
async fn an_attempt_says_how_long_ago_one_began_that_may_have_had_an_effect() {
    let script = [
        rejected(ErrorCode::Overloaded),
        unknown(ErrorCode::Timeout),
        rejected(ErrorCode::Overloaded),
    ];
    let running = Node::start(script).await;
    put(&client(&[&running.address]).await).await.unwrap();
    let puts = running.node.puts.lock();
    let tried: Vec<u64> = puts.iter().map(|put| put.tried_ms).collect();
    assert_eq!(tried[..2], [0, 0]);
    assert!(0 < tried[2] && tried[2] <= tried[3], "{tried:?}");
}

#[tokio::test]
async fn a_request_fails_with_the_answer_of_a_node_although_the_next_one_is_away() {
    let no_quorum = || rejected(ErrorCode::QuorumUnavailable);
    let running = Node::start([no_quorum(), no_quorum(), no_quorum()]).await;
    let client = client(&[&running.address, "127.0.0.1:1"]).await;
    let error = put(&client).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{error}");
}

#[tokio::test]
async fn a_silent_node_is_left_for_another_and_then_avoided() {
    let silent = Node::start([Reply::KeepSilent]).await;
    let other = Node::start([]).await;
    let client = hasty_client(&[&silent.address, &other.address]).await;
    for _ in 0..6 {
        put(&client).await.unwrap();
    }
    assert_eq!(silent.node.puts.lock().len(), 1);
    assert_eq!(other.node.puts.lock().len(), 6);
    let (first, again) = (silent.node.request_ids()[0], other.node.request_ids());
    assert!(
        again.contains(&first),
        "the silent attempt is repeated under its id"
    );
}

#[tokio::test]
async fn an_attempt_after_a_silent_one_does_not_go_into_the_dead_connection() {
    let running = Node::start([]).await;
    let path = ForgetfulPath::to(running.address.clone()).await;
    let client = client_with(&[&path.address], Duration::from_millis(1500)).await;
    put(&client).await.unwrap();
    path.forget();
    put(&client).await.unwrap();
}

#[tokio::test]
async fn a_connection_that_never_answers_is_replaced() {
    let running = Node::start([]).await;
    let path = ForgetfulPath::to(running.address.clone()).await;
    path.forget_next();
    let client = client_with(&[&path.address], Duration::from_millis(1500)).await;
    put(&client).await.unwrap();
}

#[tokio::test]
async fn a_node_that_is_gone_costs_one_connection_attempt() {
    let other = Node::start([]).await;
    let client = client(&["127.0.0.1:1", &other.address]).await;
    for _ in 0..4 {
        put(&client).await.unwrap();
    }
    assert_eq!(other.node.puts.lock().len(), 4);
}

/// Sends each request only once, like `annulus bench`, which counts failures instead of retrying.
#[tokio::test]
async fn the_placement_is_asked_of_another_node_even_if_requests_are_sent_once() {
    let other = Node::start([]).await;
    let options = ClientOptions {
        routing: Routing::Endpoint,
        retry: RetryPolicy {
            max_attempts: 1,
            ..RetryPolicy::default()
        },
        ..ClientOptions::default()
    };
    let endpoints = ["127.0.0.1:1", &other.address];
    let client = Client::connect(endpoints, options).await.unwrap();
    let error = client.ring().await.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidArgument, "{error}"); // these nodes know no placements
}

#[tokio::test]
async fn an_attempt_that_may_have_happened_is_not_forgotten_when_a_later_one_is_rejected() {
    let script = [
        unknown(ErrorCode::Timeout),
        rejected(ErrorCode::InvalidArgument),
    ];
    let running = Node::start(script).await;
    let error = put(&client(&[&running.address]).await).await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::InvalidArgument, Outcome::Unknown)
    );
    assert_eq!(error.attempts, 2);
}

#[tokio::test]
async fn attempts_end_at_their_limit_with_the_last_error() {
    let running = Node::start((0..9).map(|_| rejected(ErrorCode::QuorumUnavailable))).await;
    let error = put(&client(&[&running.address]).await).await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
    assert!(error.retryable && error.reached);
    assert_eq!((error.attempts, running.node.puts.lock().len()), (4, 4));
}

#[tokio::test]
async fn only_a_write_that_was_not_answered_may_have_taken_effect() {
    let running = Node::start((0..8).map(|_| Reply::KeepSilent)).await;
    let client = hasty_client(&[&running.address]).await;
    let read = client.get(&key(), &GetOptions::default()).await;
    let (read, write) = (read.unwrap_err(), put(&client).await.unwrap_err());
    for error in [&read, &write] {
        assert_eq!((error.code, error.attempts), (ErrorCode::Timeout, 4));
        // The message contains the time of all attempts together (300 ms each), rounded.
        assert!(error.message.contains("no answer within 1s"), "{error}");
    }
    assert_eq!(
        (read.outcome, write.outcome),
        (Outcome::Rejected, Outcome::Unknown)
    );
    assert!(!read.message.contains("effect"), "{read}");
    assert!(write.message.contains("may have taken effect"), "{write}");
}

#[tokio::test]
async fn nobody_there_is_told_as_unreached_and_rejected() {
    let error = put(&client(&["127.0.0.1:1"]).await).await.unwrap_err();
    assert_eq!((error.reached, error.outcome), (false, Outcome::Rejected));
    assert!(error.message.contains("127.0.0.1:1"), "{error}");
}

#[tokio::test]
async fn what_a_pop_has_removed_arrives_however_much_it_is() {
    let running = Node::start([]).await;
    let types = hasty_client(&[&running.address])
        .await
        .types(TypesOptions::default());
    let popped = types.pop(&key(), End::Left, 17).await.unwrap();
    let bytes: usize = popped.iter().map(bytes::Bytes::len).sum();
    assert_eq!(bytes, 17 * ELEMENT_BYTES);
}

#[tokio::test]
async fn a_change_that_can_t_be_repeated_is_waited_for_as_long_as_there_is_time() {
    let running = Node::start([Reply::SucceedLate]).await;
    let types = hasty_client(&[&running.address])
        .await
        .types(TypesOptions::default());
    assert_eq!(types.add(&key(), 7).await.unwrap(), 7);
}

#[tokio::test]
async fn a_change_that_can_t_be_repeated_is_not_begun_again_in_its_last_moments() {
    let too_busy = RequestError::rejected(ErrorCode::Timeout, "as told");
    let refusal = Reply::FailAfter(Duration::from_secs(3), too_busy);
    let running = Node::start([refusal, Reply::KeepSilent]).await;
    let types = client(&[&running.address]).await.types(TypesOptions {
        timeout: Some(Duration::from_secs(4)),
        ..TypesOptions::default()
    });
    let error = types.pop(&key(), End::Left, 1).await.unwrap_err();
    assert_eq!((error.outcome, error.attempts), (Outcome::Rejected, 1));
}

#[tokio::test]
async fn an_absent_key_is_no_error_and_brings_its_context() {
    let absent = RequestError {
        context: Some("tombstone".into()),
        ..RequestError::rejected(ErrorCode::NotFound, "no such key")
    };
    let running = Node::start([Reply::Fail(absent)]).await;
    let client = client(&[&running.address]).await;
    let reading: Reading = client.get(&key(), &GetOptions::default()).await.unwrap();
    assert!(reading.is_absent());
    assert_eq!(reading.context.unwrap().as_bytes(), b"tombstone");
}

#[tokio::test]
async fn a_session_gives_back_what_it_has_seen() {
    let running = Node::start([]).await;
    let session = client(&[&running.address]).await.session();
    session
        .put(&key(), "v", &PutOptions::default())
        .await
        .unwrap();
    session.get(&key(), &GetOptions::default()).await.unwrap();
    session
        .put(&key(), "w", &PutOptions::default())
        .await
        .unwrap();
    let contexts: Vec<_> = running
        .node
        .puts
        .lock()
        .iter()
        .map(|p| p.context.clone())
        .collect();
    assert_eq!(
        contexts,
        ["", "seen"],
        "the second write replaces what was read"
    );
    assert_eq!(
        running.node.gets.lock()[0].min_context,
        "written",
        "reads see the own write"
    );
}

#[tokio::test]
async fn an_update_reads_merges_and_writes_back_until_there_is_no_conflict() {
    let script = [Reply::Succeed, rejected(ErrorCode::Conflict)];
    let running = Node::start(script).await;
    let client = client(&[&running.address]).await;
    let mut rounds = 0;
    let merge = |siblings: &[annulus_client::Sibling]| {
        rounds += 1;
        [&siblings[0].value[..], b"+"].concat()
    };
    client
        .update(&key(), &UpdateOptions::default(), merge)
        .await
        .unwrap();
    assert_eq!(rounds, 2);
    let last = running.node.puts.lock().last().unwrap().clone();
    assert_eq!(
        (&last.value[..], &last.context[..]),
        (&b"v+"[..], &b"seen"[..])
    );
}

#[tokio::test]
async fn an_update_that_may_have_been_written_is_not_merged_into_itself() {
    let script = [Reply::Succeed, unknown(ErrorCode::Conflict)];
    let running = Node::start(script).await;
    let client = client(&[&running.address]).await;
    let result = client
        .update(&key(), &UpdateOptions::default(), |_| "v")
        .await;
    assert_eq!(result.unwrap_err().outcome, Outcome::Unknown);
    assert_eq!(running.node.puts.lock().len(), 1);
}

#[tokio::test]
async fn an_update_gives_up_after_its_rounds() {
    let conflicts =
        (0..UPDATE_MAX_ROUNDS + 5).flat_map(|_| [Reply::Succeed, rejected(ErrorCode::Conflict)]);
    let running = Node::start(conflicts).await;
    let client = client(&[&running.address]).await;
    let result = client
        .update(&key(), &UpdateOptions::default(), |_| "v")
        .await;
    assert_eq!(result.unwrap_err().code, ErrorCode::Conflict);
    assert_eq!(running.node.puts.lock().len(), UPDATE_MAX_ROUNDS as usize);
}

#[tokio::test]
async fn a_listing_goes_on_after_an_empty_page_and_a_failed_attempt() {
    let script = [Reply::Succeed, rejected(ErrorCode::QuorumUnavailable)];
    let running = Node::start(script).await;
    let client = client(&[&running.address]).await;
    let pages = client.list_all(ListOptions::default());
    let pages: Vec<Vec<Key>> = pages.try_collect().await.unwrap();
    assert_eq!(pages.len(), 3);
    assert_eq!(pages.concat(), ["a", "b"].map(|key| Key::new(key).unwrap()));
}

#[tokio::test]
async fn a_write_that_is_given_up_before_it_has_left_its_batch_s_queue_is_not_sent() {
    let running = Node::start([]).await;
    let client = busy_client(&running).await;
    let (key, options) = (key(), PutOptions::default());
    let given_up = client.put(&key, "given up", &options).now_or_never();
    assert!(given_up.is_none());
    put(&client).await.unwrap();
    let puts = running.node.puts.lock();
    assert!(puts.iter().all(|put| put.value != "given up"));
}

/// Returns a client that makes one attempt, and whose next requests go into a batch: others never get their answers.
async fn busy_client(running: &Running) -> Client {
    let options = ClientOptions {
        routing: Routing::Endpoint,
        timeout: Duration::from_secs(60),
        attempt_timeout: Duration::from_secs(60),
        retry: RetryPolicy {
            max_attempts: 1,
            ..RetryPolicy::default()
        },
        ..ClientOptions::default()
    };
    let client = Client::connect([&running.address], options).await.unwrap();
    for stuck in 1..=8 {
        running.node.then(Reply::KeepSilent);
        let client = client.clone();
        tokio::spawn(async move { put(&client).await });
        while running.node.puts.lock().len() < stuck {
            tokio::task::yield_now().await;
        }
    }
    let are_alone = || running.node.batched.lock().is_empty();
    assert!(are_alone(), "so few requests need no batch");
    while are_alone() {
        put(&client).await.unwrap();
    }
    client
}

#[tokio::test]
async fn requests_of_a_busy_client_share_a_stream_and_keep_their_timeouts_and_errors() {
    let running = Node::start([]).await;
    let (client, node) = (busy_client(&running).await, &running.node);
    let error = RequestError {
        retry_after: Some(Duration::from_millis(7)),
        current: Some(3),
        ..RequestError::rejected(ErrorCode::Conflict, "as told")
    };
    node.then(Reply::Fail(error.clone()));
    let refused = put(&client).await.unwrap_err();
    assert_eq!(
        (refused.code, refused.outcome, refused.message),
        (error.code, error.outcome, error.message)
    );
    assert_eq!(
        (refused.retry_after, refused.current),
        (error.retry_after, error.current)
    );
    node.then(Reply::KeepSilent);
    let options = PutOptions {
        timeout: Some(Duration::from_millis(200)),
        ..PutOptions::default()
    };
    let silent = client.put(&key(), "v", &options).await.unwrap_err();
    assert_eq!(
        (silent.code, silent.outcome),
        (ErrorCode::Timeout, Outcome::Unknown)
    );
    let batched = node.batched.lock();
    assert!(batched.len() == 3 && (1..=200).contains(&batched[2].timeout_ms));
}

#[tokio::test]
async fn what_a_batch_can_not_carry_goes_alone() {
    let running = Node::start([]).await;
    let (client, node) = (busy_client(&running).await, &running.node);
    let options = PutOptions::default();
    client
        .put(&key(), vec![0; 1 << 20], &options)
        .await
        .unwrap();
    assert_eq!(node.batched.lock().len(), 1);
    node.then(rejected(ErrorCode::TooLarge));
    client.get(&key(), &GetOptions::default()).await.unwrap();
    assert_eq!((node.batched.lock().len(), node.gets.lock().len()), (2, 2));
    // It is no further attempt if a node that stops has not read the request.
    node.then(Reply::EndBatch);
    let before = node.puts.lock().len();
    put(&client).await.unwrap();
    assert_eq!(node.puts.lock().len(), before + 1);
}

#[tokio::test]
async fn the_failure_of_a_whole_batch_rejects_none_of_its_writes() {
    let running = Node::start([]).await;
    let client = busy_client(&running).await;
    let error = RequestError::rejected(ErrorCode::TooLarge, "of another request");
    running.node.then(Reply::FailBatch(error));
    assert_eq!(put(&client).await.unwrap_err().outcome, Outcome::Unknown);
    put(&client).await.unwrap();
}

#[tokio::test]
async fn requests_go_alone_after_a_large_answer() {
    let running = Node::start([]).await;
    let client = busy_client(&running).await;
    let large = Key::new("large").unwrap();
    client.get(&large, &GetOptions::default()).await.unwrap();
    let before = running.node.batched.lock().len();
    for _ in 0..10 {
        put(&client).await.unwrap();
    }
    assert_eq!(running.node.batched.lock().len(), before);
}

#[tokio::test]
async fn a_write_that_may_have_happened_stays_unknown_when_the_next_address_is_none() {
    let running = Node::start((0..4).map(|_| Reply::KeepSilent)).await;
    let client = hasty_client(&[&running.address, "no address"]).await;
    for _ in 0..2 {
        let sent = running.node.puts.lock().len();
        let error = put(&client).await.unwrap_err();
        let was_sent = running.node.puts.lock().len() > sent;
        assert_eq!(error.outcome == Outcome::Unknown, was_sent, "{error}");
    }
    assert!(!running.node.puts.lock().is_empty());
}

#[tokio::test]
async fn a_timeout_without_a_limit_works() {
    let running = Node::start([]).await;
    let options = ClientOptions {
        routing: Routing::Endpoint,
        timeout: Duration::MAX,
        attempt_timeout: Duration::MAX,
        ..ClientOptions::default()
    };
    let client = Client::connect([&running.address], options).await.unwrap();
    put(&client).await.unwrap();
}

#[tokio::test]
async fn a_session_forgets_a_context_that_the_cluster_refuses() {
    let refused = RequestError::rejected(ErrorCode::InvalidArgument, "min_context: not given out");
    let running = Node::start([Reply::Succeed, Reply::Fail(refused)]).await;
    let session = client(&[&running.address]).await.session();
    session
        .put(&key(), "v", &PutOptions::default())
        .await
        .unwrap();
    session.get(&key(), &GetOptions::default()).await.unwrap();
    let gets = running.node.gets.lock();
    assert_eq!(
        (&gets[0].min_context[..], &gets[1].min_context[..]),
        (&b"written"[..], &b""[..])
    );
}

#[tokio::test]
async fn a_late_refusal_does_not_make_a_session_forget_a_newer_write() {
    let refused = RequestError::rejected(ErrorCode::InvalidArgument, "min_context: not given out");
    let running = Node::start([Reply::Succeed, Reply::FailAfter(LATE, refused)]).await;
    let (session, key) = (client(&[&running.address]).await.session(), key());
    let get = GetOptions::default();
    session.get(&key, &get).await.unwrap();
    let write = async {
        while running.node.gets.lock().len() < 2 {
            tokio::task::yield_now().await;
        }
        session.put(&key, "v", &PutOptions::default()).await
    };
    let (read, written) = join(session.get(&key, &get), write).await;
    assert!(read.is_ok() && written.is_ok());
    assert_eq!(running.node.gets.lock()[2].min_context, "written");
}

#[tokio::test]
async fn a_node_that_is_cut_off_from_the_others_is_left_and_then_avoided() {
    for code in [
        ErrorCode::QuorumUnavailable,
        ErrorCode::Unavailable,
        ErrorCode::Timeout,
    ] {
        let cut_off = Node::start((0..9).map(|_| rejected(code))).await;
        let other = Node::start([]).await;
        let client = client(&[&cut_off.address, &other.address]).await;
        for _ in 0..4 {
            put(&client).await.unwrap();
        }
        assert_eq!(cut_off.node.puts.lock().len(), 1, "{code}");
    }
}

#[tokio::test]
async fn a_session_that_only_writes_forgets_a_refused_context_too() {
    let refused = RequestError::rejected(ErrorCode::InvalidArgument, "context: not given out");
    let running = Node::start([Reply::Succeed, Reply::Fail(refused)]).await;
    let session = client(&[&running.address]).await.session();
    let options = PutOptions::default();
    for value in ["v", "w"] {
        session.put(&key(), value, &options).await.unwrap();
    }
    assert!(running.node.puts.lock()[2].context.is_empty());
}
