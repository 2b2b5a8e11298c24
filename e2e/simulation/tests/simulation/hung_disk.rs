//! A node whose disk completes no write, but which otherwise answers: the others must take over its work, and soon stop
//! waiting for it.

use std::time::Duration;

use annulus_node::simulation::{Mistake, Terms};
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::simulation::plan::Plan;
use crate::simulation::run::{arena, begin, in_simulation};

/// Time until all nodes know: ten seconds until the node reports it, and a few for gossip.
const KNOWN_WITHIN: Duration = Duration::from_secs(15);

/// Number of writes whose time is measured, each to another key, one after the other.
const WRITES: u32 = 60;

/// Time within which the node's process must end when no other node waits for its disk any more.
const ENDS_WITHIN: Duration = Duration::from_secs(120);

/// Returns request parameters with a timeout long enough for writes to reach the hanging disk: without writes, nobody
/// notices that it hangs.
fn terms() -> Terms {
    Terms {
        timeout: Duration::from_secs(2),
        ..Terms::default()
    }
}

/// Makes a node's disk hang while clients write through another node. Returns how long the node continues, and its last
/// log line.
async fn life_over_a_hung_disk(plan: &Plan) -> (Duration, Vec<String>) {
    let arena = arena(plan);
    arena.cluster.trace().keep_lines();
    begin(plan, &arena).await;
    sleep(Duration::from_secs(5)).await;
    let nodes = arena.cluster.nodes();
    nodes[1].disk().set_stalled(true);
    let (hangs, space) = (Instant::now(), KeyspaceName::new("data").expect("a name"));
    let mut number = 0;
    while nodes[1].is_up() && hangs.elapsed() < ENDS_WITHIN {
        number += 1;
        let key = Key::new(format!("key-{number}")).expect("a key");
        // This write may fail until the other nodes know.
        let _ = nodes[0].put(&space, &key, Bytes::from("v"), &terms()).await;
        sleep(Duration::from_millis(100)).await;
    }
    let said = arena.cluster.trace().last(1, |line| line.contains("exits"));
    (hangs.elapsed(), said)
}

/// Writes through the other nodes while one disk hangs. Returns the longest time of a write after that became known.
async fn slowest_write(plan: &Plan) -> Duration {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(Duration::from_secs(5)).await;
    let nodes = arena.cluster.nodes();
    nodes[1].disk().set_stalled(true);
    let (space, terms) = (KeyspaceName::new("data").expect("a name"), terms());
    let hangs = Instant::now();
    let (mut slowest, mut timed, mut number) = (Duration::ZERO, 0, 0);
    while timed < WRITES {
        number += 1;
        let key = Key::new(format!("key-{number}")).expect("a key");
        let (node, began) = (&nodes[[0, 2][number % 2]], Instant::now());
        let written = node.put(&space, &key, Bytes::from("v"), &terms).await;
        if hangs.elapsed() > KNOWN_WITHIN {
            written.expect("two of three owners take it");
            slowest = slowest.max(began.elapsed());
            timed += 1;
        }
        sleep(Duration::from_millis(100)).await;
    }
    nodes[1].disk().set_stalled(false);
    slowest
}

#[test]
fn a_disk_that_hangs_holds_up_nobody_for_long() {
    let slowest = |mistake| {
        let plan = Plan::three_at_rest(mistake);
        in_simulation(&plan, slowest_write(&plan))
    };
    let usual = slowest(None);
    assert!(usual < Duration::from_millis(300), "{usual:?}");
    let in_silence = slowest(Some(Mistake::HangsInSilence));
    assert!(in_silence > Duration::from_millis(500), "{in_silence:?}");
}

#[test]
fn a_node_whose_disk_has_hung_for_a_minute_ends_and_says_why() {
    let plan = Plan::three_at_rest(None);
    let (lived, said) = in_simulation(&plan, life_over_a_hung_disk(&plan));
    assert!((60..80).contains(&lived.as_secs()), "{lived:?}");
    let why = "the disk has not written anything for 6";
    assert!(said.iter().any(|said| said.contains(why)), "{said:?}");
}
