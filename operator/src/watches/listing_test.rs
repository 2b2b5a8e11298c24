//! Tests of the loop of KVKeyspaces with its watch: lists that are repeated, and runs that wait for each other.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use http::{Request, Response, Uri};
use kube::Client;
use kube::client::Body;
use kube::runtime::events::Recorder;
use kube::runtime::reflector::store::Writer;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::service_fn;

use super::run_keyspaces;
use crate::clock;
use crate::cluster_controller::Safe;
use crate::context::Watching;
use crate::keyspace_controller::KeyspaceContext;
use crate::node_client::GrpcNodeClient;

/// Runs the loop of KVKeyspaces for ten minutes, with an API server that answers with these codes and documents.
async fn run_with<F>(answer: impl Fn(Uri) -> F + Send + 'static)
where
    F: Future<Output = (u16, Value)> + Send + 'static,
{
    let server = service_fn(move |request: Request<Body>| {
        answer(request.uri().clone()).map(|(code, document)| {
            let body = Body::from(format!("{document}\n").into_bytes());
            Ok::<_, Infallible>(Response::builder().status(code).body(body).unwrap())
        })
    });
    let client = Client::new(server, "default");
    let context = Arc::new(KeyspaceContext {
        passed: clock::passed,
        watching: Watching::default(),
        recorder: Recorder::new(client.clone(), "test".into()),
        client,
        nodes: GrpcNodeClient,
        safe: Safe::new("default"),
        now: clock::now,
    });
    let (writer, ended) = (Writer::default(), futures::stream::empty());
    let running = run_keyspaces(None, writer, context, ended, CancellationToken::new());
    let ended = timeout(Duration::from_secs(600), Box::pin(running)).await;
    assert!(ended.is_err(), "the loop has ended by itself");
}

#[tokio::test(start_paused = true)]
async fn a_list_that_keeps_failing_is_asked_for_less_and_less() {
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    run_with(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        ready((403, json!({"code": 403, "reason": "Forbidden"})))
    })
    .await;
    let lists = lists.load(Ordering::Relaxed);
    assert!((5..40).contains(&lists), "{lists} lists in ten minutes");
}

/// Returns a page of a list, with the token of the next one, if any.
fn page(items: &[Value], next: &str) -> Value {
    let metadata = json!({"resourceVersion": "1", "continue": next});
    json!({"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": items})
}

#[tokio::test(start_paused = true)]
async fn an_object_that_was_made_while_its_watch_was_away_is_reconciled() {
    let (requests, reconciled) = (AtomicUsize::new(0), CancellationToken::new());
    let seen = reconciled.clone();
    run_with(move |uri| {
        if uri.path().contains("/kvclusters/") {
            seen.cancel();
        }
        let number = requests.fetch_add(1, Ordering::Relaxed);
        async move {
            let new = json!({
                "apiVersion": "annulus.dev/v1alpha1",
                "kind": "KVKeyspace",
                "metadata": {"name": "carts", "namespace": "shop", "uid": "1"},
                "spec": {"cluster": "orders"},
            });
            sleep(Duration::from_secs(1)).await;
            let document = match number {
                0 | 3 => page(&[], ""),
                1 => json!({"type": "ERROR", "object": {"code": 410}}),
                2 => page(&[new], "more"),
                _ => pending::<Value>().await,
            };
            (200, document)
        }
    })
    .await;
    assert!(reconciled.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn the_keyspaces_of_a_slow_cluster_hold_up_no_others() {
    let runs = Arc::new(AtomicUsize::new(0));
    let counted = runs.clone();
    run_with(move |uri| {
        let is_other = uri.path().ends_with("/kvclusters/orders");
        counted.fetch_add(is_other.into(), Ordering::Relaxed);
        async move {
            let keyspace = |number: usize| {
                json!({
                    "apiVersion": "annulus.dev/v1alpha1",
                    "kind": "KVKeyspace",
                    "metadata": {"name": format!("k{number}"), "namespace": "shop"},
                    "spec": {"cluster": if number == 0 { "orders" } else { "slow" }},
                })
            };
            if uri.query().is_some_and(|it| it.contains("watch=true")) {
                pending::<()>().await;
            } else if uri.path().ends_with("/kvkeyspaces") {
                return (200, page(&(0..200).map(keyspace).collect::<Vec<_>>(), ""));
            } else if !is_other {
                sleep(Duration::from_secs(30)).await;
            }
            (403, json!({"code": 403, "reason": "Forbidden"}))
        }
    })
    .await;
    let runs = runs.load(Ordering::Relaxed);
    assert!(runs >= 55, "{runs} runs in ten minutes, of one every 10 s");
}
