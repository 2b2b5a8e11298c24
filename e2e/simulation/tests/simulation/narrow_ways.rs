//! A node behind a link with a tenth of the needed bandwidth: it misses writes, but no other node may believe it to be
//! dead.

use std::time::Duration;

use annulus_node::simulation::{Mistake, Terms, Way};
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::sleep;

use crate::simulation::plan::Plan;
use crate::simulation::run::{arena, begin, in_simulation};

const BYTES_PER_SECOND: u64 = 10_000;

/// Size of each value, in bytes. Each node gets twenty writes per second.
const VALUE_BYTES: usize = 4_000;

/// Number of rounds of writes, one every 50 ms.
const ROUNDS: usize = 600;

/// Returns the smallest number of other nodes that any node believed to be alive, while the writes exceeded the link's
/// bandwidth.
async fn fewest_seen(plan: &Plan) -> usize {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(Duration::from_secs(15)).await;
    let nodes = arena.cluster.nodes();
    for other in [&nodes[0], &nodes[2]] {
        for (from, to) in [(&nodes[1], other), (other, &nodes[1])] {
            let way = Way::Narrow(BYTES_PER_SECOND);
            arena.cluster.network().set_way(from.id(), to.id(), way);
        }
    }
    let (space, value) = (KeyspaceName::data(), Bytes::from(vec![b'v'; VALUE_BYTES]));
    let mut fewest = usize::MAX;
    for round in 0..ROUNDS {
        for node in nodes {
            let (node, space, value) = (node.clone(), space.clone(), value.clone());
            let key = Key::new(format!("key-{}", round % 20)).expect("a key");
            tokio::spawn(async move {
                let terms = Terms {
                    timeout: Duration::from_millis(500),
                    ..Terms::default()
                };
                // Writes that need the narrow link fail.
                let _ = node.put(&space, &key, value, &terms).await;
            });
        }
        sleep(Duration::from_millis(50)).await;
        let seen = nodes.iter().map(|node| node.sees().len());
        fewest = seen.fold(fewest, usize::min);
    }
    fewest
}

#[test]
fn who_is_behind_a_narrow_line_is_not_taken_for_dead() {
    let fewest = |mistake| {
        let plan = Plan::three_at_rest(mistake);
        in_simulation(&plan, fewest_seen(&plan))
    };
    assert_eq!(fewest(None), 2, "all see each other");
    assert!(fewest(Some(Mistake::GossipWaits)) < 2);
}
