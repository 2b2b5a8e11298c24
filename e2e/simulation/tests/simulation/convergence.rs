//! Checks that the cluster recovers after the faults. Hints are delivered, and incomplete copies are rebuilt.
//! Anti-entropy makes the owners' copies equal within three of its intervals (C6), and no lost hints need repair any
//! more. Finally every key can be read from all its owners.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::Terms;
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use annulus_replica::storage::Sum;
use tokio::time::{Instant, sleep};

use crate::broken::Broken;
use crate::copies::{self, Copy};
use crate::simulation::losses::waits_outside;
use crate::simulation::workload::Arena;

/// Additional time for the last comparison, and for a tombstone whose removal was interrupted: the other owners wait
/// for their turns.
const COMPARISON: Duration = Duration::from_secs(90);

/// Largest number of rounds of reads until all copies must be equal.
const ROUNDS: usize = 40;

/// Time after the faults within which all hints must be delivered, in simulated seconds.
const HINTS_WITHIN_S: u64 = 90;

/// Additional time within which all copies must be complete, in simulated seconds.
const WHOLE_WITHIN_S: u64 = 60;

/// Waits for hints, rebuilding and anti-entropy, then reads all keys. Returns the final copies.
pub(crate) async fn drive(
    arena: &Arc<Arena>,
    compared_every: Option<Duration>,
) -> Result<Vec<Copies>, Broken> {
    await_hints(arena).await?;
    await_whole(arena).await?;
    if let Some(interval) = compared_every {
        come_together(arena, 3 * interval + COMPARISON).await?;
    }
    for round in 0..ROUNDS {
        let mut refusals = Vec::new();
        for (at, (space, key)) in arena.all_keys().iter().enumerate() {
            let nodes = arena.cluster.members();
            let node = &nodes[(at + round) % nodes.len()];
            let terms = Terms {
                read: Some(Consistency::All),
                timeout: Duration::from_secs(2),
                ..Terms::default()
            };
            if let Err(error) = node.get(space, key, &terms).await {
                refusals.push(format!("{space}/{key} at {}: {error:?}", node.name()));
            }
        }
        sleep(Duration::from_secs(3)).await;
        let sample = sample(arena).await;
        let different = difference(&sample);
        match different {
            None if refusals.is_empty() => return Ok(sample),
            different if round + 1 == ROUNDS => {
                let what = format!("reads that fail: {refusals:?}; copies: {different:?}");
                return Err(Broken::new("L1 the cluster heals", what));
            }
            _ => {}
        }
    }
    Ok(Vec::new())
}

/// Copies of a key on its owners.
pub(crate) struct Copies {
    space: KeyspaceName,
    key: Key,
    at_us: u64,
    held: Vec<Copy>,
}

/// Waits until every hint was delivered or has expired. Fails after a time limit.
async fn await_hints(arena: &Arena) -> Result<(), Broken> {
    let pending = || -> u64 {
        let nodes = arena.cluster.nodes().iter();
        nodes.map(|node| node.hints_pending()).sum()
    };
    for _ in 0..HINTS_WITHIN_S {
        if pending() == 0 {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    let what = format!("{} hints are left after {HINTS_WITHIN_S} s", pending());
    Err(Broken::new("L2 hints are delivered", what))
}

/// Waits until every incomplete copy was rebuilt. Fails after a time limit. Damage is repaired only when it is found,
/// so this reads everything.
async fn await_whole(arena: &Arena) -> Result<(), Broken> {
    let mut unsound = None;
    for _ in 0..WHOLE_WITHIN_S {
        let _ = sample(arena).await;
        unsound = arena.cluster.members().iter().find_map(|node| {
            let vnodes = node.vnodes().into_iter();
            let mut unsound = vnodes.filter(|vnode| vnode.is_damaged || !vnode.is_serving);
            Some(format!("{}: {:?}", node.name(), unsound.next()?))
        });
        if unsound.is_none() {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    let what = unsound.unwrap_or_default();
    Err(Broken::new("L1 the cluster heals", what))
}

async fn come_together(arena: &Arc<Arena>, within: Duration) -> Result<(), Broken> {
    let began = Instant::now();
    loop {
        let different = match difference(&sample(arena).await) {
            None => different_trees(arena).await,
            different => different,
        };
        let different = different.or_else(|| marked(arena));
        let Some(what) = different else {
            return Ok(());
        };
        if began.elapsed() > within {
            return Err(Broken::new("C6 anti-entropy makes copies the same", what));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Describes a partition that lacks writes because hints were lost, and was not compared since; `None` if there is
/// none.
fn marked(arena: &Arena) -> Option<String> {
    let ring = arena.api.recorded();
    let has_left = |node| ring.index_of(node).is_none();
    // A former member that does not vouch for its disk must not pass on what that holds.
    let nodes = arena.cluster.nodes().iter();
    nodes
        .filter(|it| !waits_outside(it, &ring))
        .find_map(|node| {
            // Only members get placements, so a former one never hears that another has left after it.
            let counts = |(_, target): &(_, _)| !(has_left(node.id()) && has_left(*target));
            let (partition, target) = node.repairs_needed().into_iter().find(counts)?;
            let here = node.name();
            Some(format!(
                "{here} has partition {partition} marked for repair at {target}"
            ))
        })
}

/// Describes two owners of a partition whose hash trees differ; `None` if there are none.
async fn different_trees(arena: &Arena) -> Option<String> {
    let mut seen: BTreeMap<u16, (String, Sum)> = BTreeMap::new();
    for node in arena.cluster.members() {
        let trees = match node.trees().await {
            Ok(trees) => trees,
            Err(error) => return Some(format!("{}: {error}", node.name())),
        };
        for (partition, sum) in trees {
            let first = seen.entry(partition.0);
            let (name, first) = first.or_insert_with(|| (node.name().to_owned(), sum));
            if *first != sum {
                let here = node.name();
                return Some(format!(
                    "partition {partition}: {name} {first:?}, {here} {sum:?}"
                ));
            }
        }
    }
    None
}

/// Reads all copies once. Tombstones may be removed at any time, so the copies that are compared are also those that
/// are recorded.
async fn sample(arena: &Arena) -> Vec<Copies> {
    let mut sample = Vec::new();
    for (space, key) in arena.all_keys() {
        let (owners, _) = arena.cluster.locate(&space, &key);
        let mut copies = Vec::new();
        for owner in owners {
            let copy = owner.copy(&space, &key).await;
            copies.push((owner.id(), copy.map_err(|error| error.to_string())));
        }
        sample.push(Copies {
            space,
            key,
            at_us: arena.now_us(),
            held: copies,
        });
    }
    sample
}

/// Describes the first difference between copies; `None` if there is none.
fn difference(sample: &[Copies]) -> Option<String> {
    sample
        .iter()
        .find_map(|of| copies::difference(&of.space, &of.key, &of.held))
}

/// Adds the owners' final copies to the recording.
pub(crate) fn record(arena: &Arena, sample: Vec<Copies>) -> Result<(), Broken> {
    for of in sample {
        copies::record(&arena.recording, of.at_us, (&of.space, &of.key), of.held)?;
    }
    Ok(())
}
