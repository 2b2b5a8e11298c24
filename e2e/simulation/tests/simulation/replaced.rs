//! A node is destroyed, and the only other owner of its last writes is cut off while it is replaced. The new owner must
//! not form a quorum with the one that missed those writes.

use std::time::Duration;

use annulus_node::simulation::{Chance, Mistake, SimNode, Terms, Way};
use annulus_proto::model::{Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::simulation::operator::Operators;
use crate::simulation::plan::{Plan, no_hints};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::workload::Arena;

/// Number of keys: enough for some in every partition.
pub(crate) const KEYS: usize = 100;

/// Time that is ample for moves that nothing holds up.
pub(crate) const AMPLE: Duration = Duration::from_secs(60);

pub(crate) fn keys() -> impl Iterator<Item = (KeyspaceName, Key)> {
    (0..KEYS).map(|number| {
        let key = Key::new(format!("key-{number}")).expect("a key");
        (KeyspaceName::new("data").expect("a name"), key)
    })
}

pub(crate) fn terms() -> Terms {
    Terms {
        timeout: Duration::from_secs(1),
        ..Terms::default()
    }
}

/// Writes all keys through a node.
pub(crate) async fn write_all(node: &SimNode) {
    for (space, key) in keys() {
        let written = node.put(&space, &key, Bytes::from("v"), &terms()).await;
        written.expect("two of three owners take it");
    }
}

/// Reads all keys through a node. Returns, for each read that is answered, whether it has found a value.
pub(crate) async fn read_all(node: &SimNode) -> Vec<bool> {
    let mut answers = Vec::new();
    for (space, key) in keys() {
        let found = node.get(&space, &key, &terms()).await;
        answers.extend(found.map(|found| found.state.live(found.now_ms).next().is_some()));
    }
    answers
}

/// Names a node's disk as destroyed, and asks for a spare node in its place.
pub(crate) fn replace_destroyed(plan: &Plan, arena: &Arena, node: &SimNode) {
    arena.api.destroyed(node.id());
    let chance = Chance::new(plan.seed, "spare");
    arena.wishes.lock().replace(node.id(), &chance);
}

/// Returns whether all acknowledged writes were found by the reads that were answered during the cut, and by all reads
/// after it.
async fn no_write_is_missed(plan: &Plan) -> bool {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(Duration::from_secs(5)).await;
    let [lost, holder, behind, spare] = arena.cluster.nodes() else {
        panic!("the plan has four nodes");
    };
    behind.crash();
    write_all(lost).await;
    behind.start().await.expect("its disk is whole");
    lost.crash();
    arena.invariants.forgot(lost.id());
    replace_destroyed(plan, &arena, lost);

    let operators = Operators::start(plan, &arena, 0);
    let moves_begin = async {
        while !arena.api.has_lost_moves() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(AMPLE, moves_begin).await.expect("it is replaced");
    let network = arena.cluster.network();
    for other in [behind, spare] {
        network.set_way(other.id(), holder.id(), Way::Cut);
        network.set_way(holder.id(), other.id(), Way::Cut);
    }
    sleep(AMPLE).await;
    if read_all(behind).await.contains(&false) {
        return false;
    }
    network.open_all();
    operators.finish(&arena).await.expect("the moves end");
    holder.crash();
    read_all(behind).await == [true; KEYS]
}

#[test]
fn a_replacement_waits_for_the_only_owner_that_has_a_write() {
    for seed in 1..=3 {
        for mistake in [None, Some(Mistake::ReplacedFromOne)] {
            let plan = Plan {
                seed,
                spares: 1,
                operators: 1,
                quorums_only: true,
                compared_every: None,
                hints: no_hints(),
                ..Plan::three_at_rest(mistake)
            };
            let is_right = in_simulation(&plan, no_write_is_missed(&plan));
            assert_eq!(is_right, mistake.is_none(), "seed {seed}, {mistake:?}");
        }
    }
}
