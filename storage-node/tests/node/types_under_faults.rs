//! Typed values on real processes that are killed, or can't reach each other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use nix::sys::signal::Signal;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::cluster::{SOON, until, until_within};
use crate::trio::Trio;

/// Settings with which owners compare their copies soon.
const SETTINGS: &str = "anti_entropy: {interval: 2s}";

/// Additions to each key. A counter gets 4 to the power of each, so that its digits in base 4 count them one by one.
const DIGITS: u32 = 31;

/// The client ports of three nodes.
struct Ports {
    http: reqwest::Client,
    urls: [String; 3],
}

/// What a client knows of a request.
#[derive(Debug)]
enum Outcome {
    Done(Value),
    Rejected(Value),
    Unknown,
}

impl Ports {
    fn of(trio: &Trio) -> Self {
        Self {
            http: trio.http.clone(),
            urls: [0, 1, 2].map(|node| format!("http://{}/v1/types", trio.addresses(node).http)),
        }
    }

    async fn ask(&self, node: usize, method: Method, path: &str, body: &Value) -> Outcome {
        let mut request = self
            .http
            .request(method, format!("{}/{path}", self.urls[node]));
        if !body.is_null() {
            request = request.json(body);
        }
        let answer = match request.send().await {
            Ok(answer) => answer,
            Err(error) if error.is_connect() => return Outcome::Rejected(Value::Null),
            Err(_) => return Outcome::Unknown,
        };
        let is_done = answer.status().is_success();
        let body: Value = answer.json().await.unwrap_or_default();
        if is_done {
            Outcome::Done(body)
        } else if body["error"]["outcome"] == "rejected" {
            Outcome::Rejected(body)
        } else {
            Outcome::Unknown
        }
    }

    /// Sends a change to one node after the other for as long as it is rejected. Returns whether it was acknowledged.
    async fn change(&self, mut node: usize, key: &str, body: &Value) -> bool {
        let mut outcome = Outcome::Unknown;
        until(async || {
            node += 1;
            outcome = self.ask(node % 3, Method::POST, key, body).await;
            !matches!(outcome, Outcome::Rejected(_))
        })
        .await;
        matches!(outcome, Outcome::Done(_))
    }

    /// Repeats a request that does no harm twice until it is done. Returns the value in the answer.
    async fn insist(&self, node: usize, method: Method, path: &str, body: Value) -> Value {
        let mut found = None;
        until(async || {
            if let Outcome::Done(mut body) = self.ask(node, method.clone(), path, &body).await {
                found = Some(body["value"].take());
            }
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    async fn read(&self, node: usize, key: &str) -> Value {
        let path = format!("{key}?r=all");
        self.insist(node, Method::GET, &path, Value::Null).await
    }

    async fn members(&self, node: usize, key: &str) -> BTreeSet<String> {
        serde_json::from_value(self.read(node, key).await).unwrap()
    }

    /// Waits until a node believes that it has no quorum, so that it sends nothing to the others.
    async fn until_alone(&self, node: usize) {
        until(async || {
            let outcome = self.ask(node, Method::GET, "any", &Value::Null).await;
            matches!(outcome, Outcome::Rejected(said) if said.to_string().contains("are down"))
        })
        .await;
    }
}

async fn until_copies_are_equal(trio: &Trio) {
    let hashes = async |node| {
        let vnodes = trio.vnodes(node).await.unwrap_or_default().into_iter();
        let hashes = vnodes
            .filter(|it| it.serving)
            .map(|it| (it.partition, it.tree_hash));
        hashes.collect::<BTreeSet<_>>()
    };
    until_within(4 * SOON, async || {
        let first = hashes(0).await;
        first.len() == 16 && first == hashes(1).await && first == hashes(2).await
    })
    .await;
}

/// Kills one node after the other, and starts it again, until `is_over`. Returns how often.
async fn kill_in_turns(trio: &mut Trio, is_over: &Cell<bool>) -> usize {
    const PAUSE: Duration = Duration::from_millis(500);
    let mut kills = 0;
    while !is_over.get() {
        sleep(PAUSE).await; // paced: all nodes serve for a while
        trio.end(kills % 3, Signal::SIGKILL).await;
        sleep(PAUSE).await; // paced: two serve for a while
        trio.look_after();
        trio.until_answers(kills % 3, "readyz").await;
        kills += 1;
    }
    kills
}

/// Adds each digit once to `keys` counters and sets, through changing nodes, while these are killed.
async fn additions_count_once(keys: usize) {
    let mut trio = Trio::start_with(SETTINGS, None).await;
    let (ports, is_over) = (Ports::of(&trio), Cell::new(false));
    let unknown = RefCell::new(BTreeSet::new());
    let add = async |(key, digit): (usize, u32)| {
        let changes = [
            ("counter", json!({"counter": {"add": 4_i64.pow(digit)}})),
            ("set", json!({"set": {"add": [digit.to_string()]}})),
        ];
        for (kind, body) in changes {
            let node = key + usize::try_from(digit).unwrap();
            if !ports.change(node, &format!("{kind}-{key}"), &body).await {
                unknown.borrow_mut().insert((kind, key, digit));
            }
        }
    };
    let adding = async {
        let all = (0..DIGITS).flat_map(|digit| (0..keys).map(move |key| (key, digit)));
        stream::iter(all).for_each_concurrent(12, add).await;
        is_over.set(true);
    };
    let (kills, ()) = tokio::join!(kill_in_turns(&mut trio, &is_over), adding);
    let unknown = unknown.into_inner();
    println!(
        "{kills} kills; {} additions of unknown outcome",
        unknown.len()
    );

    until_copies_are_equal(&trio).await;
    for key in 0..keys {
        let sum = ports.read(key % 3, &format!("counter-{key}")).await;
        let members = ports.members(key % 3, &format!("set-{key}")).await;
        for digit in 0..DIGITS {
            let counted = sum.as_i64().unwrap() / 4_i64.pow(digit) % 4;
            let added = i64::from(members.contains(&digit.to_string()));
            for (kind, times) in [("counter", counted), ("set", added)] {
                let least = i64::from(!unknown.contains(&(kind, key, digit)));
                assert!(
                    (least..=1).contains(&times),
                    "{kind}-{key} has {digit} {times} times"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_addition_is_lost_or_counted_twice_while_nodes_are_killed() {
    additions_count_once(100).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn no_addition_to_a_thousand_keys_is_lost_or_counted_twice() {
    additions_count_once(1_000).await;
}

/// The sides run in turns, so that neither hears of the other's changes.
#[tokio::test(flavor = "multi_thread")]
async fn a_delete_on_one_side_removes_what_was_before_and_nothing_that_the_other_adds() {
    const ALONE: &str = "set?r=1&w=1";
    let trio = Trio::start_with(SETTINGS, None).await;
    let ports = Ports::of(&trio);
    let add = |member: &str| json!({"set": {"add": [member]}});
    let signal = |nodes: &[usize], signal| nodes.iter().for_each(|node| trio.signal(*node, signal));
    ports.insist(0, Method::POST, "set?w=all", add("old")).await;

    signal(&[1, 2], Signal::SIGSTOP);
    ports.until_alone(0).await;
    ports.insist(0, Method::DELETE, ALONE, Value::Null).await;
    ports.insist(0, Method::POST, ALONE, add("left")).await;
    signal(&[0], Signal::SIGSTOP);
    signal(&[1, 2], Signal::SIGCONT);
    ports.insist(1, Method::POST, ALONE, add("right")).await;
    signal(&[0], Signal::SIGCONT);

    until_copies_are_equal(&trio).await;
    for node in 0..3 {
        assert_eq!(
            ports.members(node, "set").await,
            ["left", "right"].map(String::from).into()
        );
    }
}
