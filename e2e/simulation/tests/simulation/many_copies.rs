//! With four or five copies, a quorum write is on three disks, so two of them may be lost at once (I15). The third
//! is cut off for a while: the new copies must not form a quorum with the owners that missed the write.

use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{Mistake, SimNode, Terms, Way};
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::simulation::operator::Operators;
use crate::simulation::plan::Plan;
use crate::simulation::replaced::{AMPLE, replace_destroyed, terms};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::Loss::{Database, Machine, Nothing, Older};
use crate::simulation::two_losses::{self, HEARD, Loss, outdated_snapshot, restore, start, wipe};
use crate::simulation::workload::Arena;

/// Number of keys that are written, and of those that are deleted.
const KEYS: usize = 24;

const WRITTEN: &str = "written";
const DELETED: &str = "deleted";

const FOUR: &[u8] = &[4];
const FIVE: &[u8] = &[5];

/// Returns a plan in which every member owns every key.
fn plan(factors: &'static [u8], mistake: Option<Mistake>) -> Plan {
    Plan {
        nodes: factors[0].into(),
        factors,
        mistake,
        ..two_losses::plan()
    }
}

fn keys(prefix: &'static str) -> impl Iterator<Item = (KeyspaceName, Key)> {
    (0..KEYS).map(move |number| {
        let key = Key::new(format!("{prefix}-{number}")).expect("a key");
        (KeyspaceName::new("data").expect("a name"), key)
    })
}

async fn write(node: &SimNode, prefix: &'static str, level: Consistency) {
    let terms = Terms {
        write: Some(level),
        ..terms()
    };
    for (space, key) in keys(prefix) {
        let written = node.put(&space, &key, Bytes::from("v"), &terms).await;
        written.expect("enough owners take it");
    }
}

/// Reads all keys through a node. Returns, for each read that is answered, whether the answer is right.
async fn read(node: &SimNode) -> Vec<bool> {
    let mut answers = Vec::new();
    for (prefix, exists) in [(WRITTEN, true), (DELETED, false)] {
        for (space, key) in keys(prefix) {
            let found = node.get(&space, &key, &terms()).await;
            let has_value = found.map(|found| found.state.live(found.now_ms).next().is_some());
            answers.extend(has_value.map(|has_value| has_value == exists));
        }
    }
    answers
}

/// Writes and deletes keys while the owners `behind` are down.
async fn change_without(holder: &SimNode, behind: &[Arc<SimNode>]) {
    for node in behind {
        node.crash();
    }
    sleep(HEARD).await;
    write(holder, WRITTEN, Consistency::Quorum).await;
    for (space, key) in keys(DELETED) {
        let deleted = holder.delete(&space, &key, &terms()).await;
        deleted.expect("three owners take it");
    }
    // The last request must not be repeated to the nodes that come back.
    sleep(2 * terms().timeout).await;
    for node in behind {
        start(node).await;
    }
    sleep(HEARD).await;
}

/// Cuts all ways between a node and the others.
pub(crate) fn cut_off(arena: &Arena, holder: &SimNode, others: &[Arc<SimNode>]) {
    let network = arena.cluster.network();
    for other in others {
        network.set_way(other.id(), holder.id(), Way::Cut);
        network.set_way(holder.id(), other.id(), Way::Cut);
    }
}

/// Waits until a condition holds.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let waits = async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(2 * AMPLE, waits).await.expect(what);
}

/// Has the first three nodes acknowledge writes and deletes, and the first two suffer the losses. Returns whether the
/// reads that were answered while the third was cut off were right. If so, checks that the ring heals.
async fn nothing_is_missed(plan: &Plan, losses: [Loss; 2]) -> bool {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(HEARD).await;
    let nodes = arena.cluster.nodes();
    let (losers, holder, behind) = (&nodes[..2], &nodes[2], &nodes[3..usize::from(plan.nodes)]);
    write(holder, DELETED, Consistency::All).await;
    let mut snapshots = Vec::new();
    for (node, loss) in losers.iter().zip(losses) {
        if loss == Older {
            snapshots.push(outdated_snapshot(node).await);
        }
    }
    change_without(holder, behind).await;

    cut_off(&arena, holder, losers);
    for node in losers {
        node.crash();
        arena.invariants.restored(node.id());
    }
    for (node, loss) in losers.iter().zip(losses) {
        match loss {
            Nothing | Loss::Accepted => start(node).await,
            Older => restore(node, snapshots.remove(0)).await,
            Database => wipe(node).await,
            Machine => replace_destroyed(plan, &arena, node),
        }
    }
    let operators = Operators::start(plan, &arena, 0);
    if losses.contains(&Machine) {
        // A spare node gets no copies before it has seen all members.
        until("a replacement begins", || arena.api.has_lost_moves()).await;
    }
    cut_off(&arena, holder, &nodes[3..]);
    sleep(2 * AMPLE).await;
    if read(&behind[0]).await.contains(&false) {
        return false;
    }

    arena.cluster.network().open_all();
    let case = format!("{} copies, {losses:?}", plan.nodes);
    operators.finish(&arena).await.expect(&case);
    sleep(AMPLE).await;
    for node in arena.cluster.members() {
        let is_whole = node.vnodes().iter().all(|it| it.rebuilding.is_none());
        assert!(node.is_up() && is_whole, "{case}: {}", node.name());
    }
    // Only the new copies can have the writes now.
    holder.crash();
    assert_eq!(read(&behind[0]).await, [true; 2 * KEYS], "{case}");
    arena.invariants.check().expect(&case);
    true
}

fn survives_two_losses(factors: &'static [u8]) {
    for losses in [
        [Database, Database],
        [Machine, Machine],
        [Database, Machine],
        [Database, Older],
    ] {
        let plan = plan(factors, None);
        let is_right = in_simulation(&plan, nothing_is_missed(&plan, losses));
        assert!(is_right, "{losses:?}");
    }
}

#[test]
fn four_copies_lose_nothing_with_two_disks() {
    survives_two_losses(FOUR);
}

#[test]
fn five_copies_lose_nothing_with_two_disks() {
    survives_two_losses(FIVE);
}

#[test]
fn too_few_sources_after_two_losses_are_found() {
    for (factors, mistake, loss) in [
        (FOUR, Mistake::RebuildFromOne, Database),
        (FIVE, Mistake::ReplacedFromOne, Machine),
    ] {
        let plan = plan(factors, Some(mistake));
        let is_right = in_simulation(&plan, nothing_is_missed(&plan, [loss; 2]));
        assert!(!is_right, "{mistake:?}");
    }
}
