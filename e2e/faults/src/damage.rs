//! Damages a node's disk, and checks whether the node admits it: it must still know what it knew before, or say that it
//! can't tell. It must never answer that a key does not exist.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_checker::KeyName;
use anyhow::Result;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::admin;
use crate::copies;
use crate::disk;
use crate::fault::{Kind, NodeOrdinal};
use crate::node_process::Expected;
use crate::ring::Ring;

/// Time within which clients' writes produce a log that is worth damaging.
const LOG_WITHIN: Duration = Duration::from_secs(3);

const POLL_EVERY: Duration = Duration::from_millis(100);

/// Time after which a node that opens a damaged disk has either started or given up.
const DECIDES_WITHIN: Duration = Duration::from_secs(20);

/// A node whose disk is damaged.
#[derive(Debug)]
pub(crate) struct Damaged {
    pub(crate) node: NodeOrdinal,
    /// Clock of each key on the node, just before the damage.
    before: Vec<(KeyName, VersionVector)>,
    /// Ids of the node's vnodes before the damage, by partition. A vnode that was rebuilt has another id, and knows
    /// what the other owners know.
    vnodes: BTreeMap<u32, u64>,
}

/// Counters of damage and its consequences.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DamageTally {
    /// Number of damaged tables.
    pub(crate) tables: u64,
    /// Number of damaged logs.
    pub(crate) logs: u64,
    /// Number of times that the node refused to start, or ended, because of damage.
    pub(crate) refused_to_run: u64,
    /// Number of reads of single copies that the node refused.
    pub(crate) reads_refused: u64,
    /// Number of reads of single copies that were answered with at least what was known before.
    pub(crate) reads_answered: u64,
}

/// Damages a node's disk.
pub(crate) async fn begin(
    ring: &Ring,
    node: NodeOrdinal,
    kind: Kind,
    tally: &Mutex<DamageTally>,
) -> Result<Damaged> {
    ring.process(node).lock().await.expected = Expected::MayEnd;
    let damaged = Damaged {
        node,
        before: known(ring, node).await,
        vnodes: admin::vnodes(&ring.site.addresses(node).admin).await,
    };
    if kind == Kind::DamageTable {
        damage_tables(ring, node, tally).await?;
    } else {
        damage_log(ring, node, tally).await?;
    }
    Ok(damaged)
}

/// Returns the clocks of all keys that the node owns; empty if it does not answer.
async fn known(ring: &Ring, node: NodeOrdinal) -> Vec<(KeyName, VersionVector)> {
    let keys = owned_keys(ring, node);
    let read = copies::read(&ring.placement, ring.id(node), &keys).await;
    let copies = read.unwrap_or_default();
    let clocks = keys.into_iter().zip(copies).filter_map(|(key, copy)| {
        let state = copy.ok().flatten()?;
        Some((key, state.clock().clone()))
    });
    clocks.collect()
}

/// Returns all keys that clients have used and that the node owns.
pub(crate) fn owned_keys(ring: &Ring, node: NodeOrdinal) -> Vec<KeyName> {
    let id = ring.id(node);
    let mut keys = ring.arena.recording.keys();
    keys.retain(|key| copies::owners(&ring.placement, key).contains(&id));
    keys
}

async fn damage_tables(ring: &Ring, node: NodeOrdinal, tally: &Mutex<DamageTally>) -> Result<()> {
    let mut tables = damage_its_tables(ring, node).await?;
    if tables == 0 {
        // All data is still in the log; a restart writes it to a table.
        let mut process = ring.process(node).lock().await;
        process.kill().await?;
        process.start()?;
        process.expected = Expected::MayEnd;
        drop(process);
        ring.serves(node, DECIDES_WITHIN).await;
        tables = damage_its_tables(ring, node).await?;
    }
    ring.note(&format!("node-{} has {tables} damaged tables", node + 1));
    tally.lock().tables += tables as u64;
    Ok(())
}

async fn damage_its_tables(ring: &Ring, node: NodeOrdinal) -> Result<usize> {
    let data = ring.site.data_dir(node);
    spawn_blocking(move || disk::damage_tables(&data)).await?
}

async fn damage_log(ring: &Ring, node: NodeOrdinal, tally: &Mutex<DamageTally>) -> Result<()> {
    let data = ring.site.data_dir(node);
    let give_up = ring.clock().elapsed() + LOG_WITHIN;
    let mut process = ring.process(node).lock().await;
    process.kill().await?;
    let damaged = loop {
        let path = data.clone();
        let damaged = spawn_blocking(move || disk::damage_log(&path)).await??;
        if damaged.is_some() || ring.clock().elapsed() >= give_up {
            break damaged;
        }
        process.start_expected()?;
        sleep(POLL_EVERY).await;
        process.kill().await?;
    };
    tally.lock().logs += u64::from(damaged.is_some());
    process.start_expected()?;
    process.expected = Expected::MayEnd;
    Ok(())
}

/// Checks what the node answers now.
pub(crate) async fn look(ring: &Ring, damaged: &Damaged, tally: &Mutex<DamageTally>) -> Result<()> {
    compare(ring, damaged, tally).await;
    // Checks again after a restart, when the node opens the disk anew.
    let mut process = ring.process(damaged.node).lock().await;
    if process.is_running() {
        process.kill().await?;
    } else {
        tally.lock().refused_to_run += 1;
    }
    process.start_expected()?;
    process.expected = Expected::MayEnd;
    drop(process);
    let give_up = ring.clock().elapsed() + DECIDES_WITHIN;
    while ring.clock().elapsed() < give_up {
        if !ring.process(damaged.node).lock().await.is_running() {
            tally.lock().refused_to_run += 1;
            return Ok(());
        }
        if ring.serves(damaged.node, POLL_EVERY * 5).await {
            compare(ring, damaged, tally).await;
            return Ok(());
        }
    }
    Ok(())
}

async fn compare(ring: &Ring, damaged: &Damaged, tally: &Mutex<DamageTally>) {
    let keys: Vec<KeyName> = damaged.before.iter().map(|(key, _)| key.clone()).collect();
    let Ok(copies) = copies::read(&ring.placement, ring.id(damaged.node), &keys).await else {
        return; // it does not run, or ended meanwhile
    };
    // Ids never come back: a vnode that still has its former one had it during the reads.
    let vnodes = admin::vnodes(&ring.site.addresses(damaged.node).admin).await;
    for ((key, before), copy) in damaged.before.iter().zip(copies) {
        let partition = copies::partition(&ring.placement, key);
        match copy {
            _ if vnodes.get(&partition) != damaged.vnodes.get(&partition) => {}
            Err(_) => tally.lock().reads_refused += 1,
            Ok(state) => {
                let now = state.map_or_default(|state| state.clock().clone());
                if before
                    .iter()
                    .all(|(actor, counter)| now.get(actor) >= counter)
                {
                    tally.lock().reads_answered += 1;
                } else {
                    let node = damaged.node + 1;
                    ring.found(format!("node-{node} has a damaged disk and says that it knows {now:?} of {key}, where it knew {before:?}"));
                }
            }
        }
    }
}
