//! A node with a wrong clock must not lose any writes.

use std::time::Duration;

use annulus_node::Addresses;
use annulus_proto::admin::v1::GetStatusRequest;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::clocks::{Clocks, Off};
use crate::cluster::until;
use crate::trio::Trio;

const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Settings that start reaping at once and repeat it all the time.
const HURRY: &str = "reaping: {interval: 100ms}";

pub(crate) async fn start() -> (Trio, Clocks) {
    let clocks = Clocks::build();
    let trio = Trio::start_with(HURRY, Some(&clocks)).await;
    (trio, clocks)
}

/// Kills a node, sets its clock, and starts it again; afterwards it answers, but may not be ready.
async fn restart_with_clock(trio: &mut Trio, node: usize, off: Off) {
    trio.end(node, Signal::SIGKILL).await;
    trio.set_clock(node, off);
    trio.look_after();
    trio.until_answers(node, "livez").await;
}

/// Writes keys through all nodes in turn; each write must be acknowledged.
pub(crate) async fn put_all(trio: &Trio, keys: usize, value: &str) {
    for key in 0..keys {
        let name = format!("k{key}");
        until(async || trio.put(key % 3, &name, value, "quorum").await).await;
    }
}

/// Returns the keys that do not have this value, read through each node, with the node and its answer.
pub(crate) async fn wrong_values(
    trio: &Trio,
    keys: usize,
    value: &str,
) -> Vec<(usize, usize, u16, Value)> {
    let mut wrong = Vec::new();
    for key in 0..keys {
        for node in 0..3 {
            let (status, found) = trio.get(node, &format!("k{key}"), "quorum").await.unwrap();
            if found != value {
                wrong.push((key, node, status, found));
            }
        }
    }
    wrong
}

async fn clock_problem(trio: &Trio, node: usize) -> Value {
    let status = trio.admin(node, "v1/status").await;
    status.map_or(Value::Null, |mut status| status["clock_problem"].take())
}

async fn is_unheard(trio: &Trio, node: usize) -> Option<bool> {
    let mut admin = trio.admin_client(node).await?;
    let status = admin.get_status(GetStatusRequest {}).await.ok()?;
    Some(status.into_inner().clock_unheard)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_says_while_it_has_heard_too_few_clocks() {
    let mut trio = Trio::start().await;
    for other in [1, 2] {
        trio.signal(other, Signal::SIGSTOP);
    }
    trio.end(0, Signal::SIGKILL).await;
    trio.look_after();
    until(async || is_unheard(&trio, 0).await == Some(true)).await;
    for other in [1, 2] {
        trio.signal(other, Signal::SIGCONT);
    }
    until(async || is_unheard(&trio, 0).await == Some(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_not_undone_when_the_time_comes_that_a_clock_has_shown() {
    const KEYS: usize = 40;
    let (mut trio, _clocks) = start().await;
    let ahead_ms = 6_000;
    restart_with_clock(&mut trio, 0, Off::wall(ahead_ms)).await;
    let began = std::time::Instant::now();
    put_all(&trio, KEYS, "old").await;
    until(async || clock_problem(&trio, 0).await.is_string()).await;
    trio.set_clock(0, Off::default());
    put_all(&trio, KEYS, "between").await;
    // A hybrid clock never goes back, unless its process restarts.
    trio.end(0, Signal::SIGKILL).await;
    trio.look_after();
    trio.until_answers(0, "livez").await;
    put_all(&trio, KEYS, "new").await;
    assert_eq!(wrong_values(&trio, KEYS, "new").await, []);
    // When this time comes, the others would accept everything that was stamped ahead of it.
    let comes = Duration::from_millis(ahead_ms.unsigned_abs()) + Duration::from_secs(1);
    sleep(comes.saturating_sub(began.elapsed())).await; // paced: a clock has to come there
    assert_eq!(wrong_values(&trio, KEYS, "new").await, []);
    assert_eq!(clock_problem(&trio, 0).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_comes_back_with_its_clock_behind_swallows_no_writes() {
    const KEYS: usize = 40;
    let (mut trio, _clocks) = start().await;
    put_all(&trio, KEYS / 2, "first").await;
    for node in 0..3 {
        trio.end(node, Signal::SIGKILL).await;
        for key in 0..KEYS {
            let (other, name) = ((node + 1) % 3, format!("k{key}"));
            until(async || trio.put(other, &name, "missed", "quorum").await).await;
        }
        trio.set_clock(node, Off::wall(-60_000));
        trio.look_after();
        trio.until_answers(node, "livez").await;
        let value = format!("after {node}");
        put_all(&trio, KEYS, &value).await;
        assert_eq!(wrong_values(&trio, KEYS, &value).await, []);
        trio.set_clock(node, Off::default());
        until(async || clock_problem(&trio, node).await.is_null()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_days_ahead_ends_no_value_before_its_time() {
    const KEYS: usize = 20;
    let (mut trio, _clocks) = start().await;
    let put = async |key: usize| {
        let body = json!({"value": "lives", "ttl": 86_400}).to_string();
        let Addresses { http, .. } = trio.addresses(key % 3);
        let url = format!("http://{http}/v1/data/k{key}?w=all");
        let answer = trio.http.put(url).body(body).send().await.unwrap();
        answer.status() == 200
    };
    for key in 0..KEYS {
        until(async || put(key).await).await;
    }
    for node in 0..2 {
        restart_with_clock(&mut trio, node, Off::wall(2 * DAY_MS)).await;
        // The first checks of all keys are complete.
        until(async || {
            let status = trio.admin(node, "v1/status").await;
            status.is_some_and(|status| status["reaping"]["passes"].as_u64() > Some(3))
        })
        .await;
        assert_eq!(wrong_values(&trio, KEYS, "lives").await, []);
        until(async || clock_problem(&trio, node).await.is_string()).await;
        trio.set_clock(node, Off::default());
        until(async || clock_problem(&trio, node).await.is_null()).await;
        assert_eq!(wrong_values(&trio, KEYS, "lives").await, []);
        // A node that has not heard of the correction yet would believe this clock and the next wrong one.
        sleep(Duration::from_secs(2)).await; // paced: nothing shows what others have heard
    }
}

/// Simulates a virtual machine that is paused: both of its clocks stand still, and the wall clock is corrected
/// afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_was_paused_takes_part_again_soon() {
    let (trio, _clocks) = start().await;
    trio.signal(0, Signal::SIGSTOP);
    sleep(Duration::from_secs(3)).await; // paced: the pause itself
    let mut off = Off {
        wall_ms: -3_000,
        monotonic_ms: -3_000,
    };
    trio.set_clock(0, off);
    trio.signal(0, Signal::SIGCONT);
    put_all(&trio, 6, "while it is behind").await;
    assert_eq!(wrong_values(&trio, 6, "while it is behind").await, []);
    off.wall_ms = 0;
    trio.set_clock(0, off);
    // Each write needs all three nodes, including writes that this node stamps.
    until(async || {
        let mut written = 0;
        for key in 0..12 {
            written += usize::from(trio.put(0, &format!("all{key}"), "v", "all").await);
        }
        written == 12
    })
    .await;
}

/// A leap second, a corrected time server, or the one machine of a local ring sets all clocks at once.
#[tokio::test(flavor = "multi_thread")]
async fn clocks_that_are_set_together_do_not_wait_for_gossip() {
    let clocks = Clocks::build();
    let trio = Trio::start_with("gossip: {interval: 10s, down_after: 80s}", Some(&clocks)).await;
    let began = std::time::Instant::now();
    for ahead_ms in [2_000, 4_000, 6_000] {
        (0..3).for_each(|node| trio.set_clock(node, Off::wall(ahead_ms)));
        put_all(&trio, 3, "v").await;
    }
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
}

/// Starts the first node again with a wrong clock. It hears only the second, so one clock stands against one.
pub(crate) async fn dispute(trio: &mut Trio, ahead_ms: i64) {
    trio.signal(2, Signal::SIGSTOP);
    restart_with_clock(trio, 0, Off::wall(ahead_ms)).await;
    let is_disputed = |problem: Value| problem.to_string().contains("no majority agrees");
    until(async || is_disputed(clock_problem(trio, 0).await)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_on_which_no_majority_agrees_is_a_problem_of_the_cluster() {
    let (mut trio, _clocks) = start().await;
    dispute(&mut trio, 60_000).await;
    let url = format!("http://{}/v1/cluster", trio.addresses(0).http);
    until(async || {
        let Ok(answer) = trio.http.get(&url).send().await else {
            return false;
        };
        let cluster: Value = answer.json().await.unwrap_or_default();
        let problems = cluster["problems"].to_string();
        problems.contains("no majority agrees")
    })
    .await;
}
