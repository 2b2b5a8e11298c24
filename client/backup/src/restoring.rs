//! Merges a whole backup into the copies of a cluster of any shape.

use std::collections::BTreeMap;

use annulus_proto::admin::v1::KeyRecord;
use futures::future::try_join_all;

use crate::format::Manifest;
use crate::keyspaces::Kept;
use crate::nodes::{Held, Nodes};
use crate::reading::{Damage, Reading};

/// Most records in one request. They share its deadline, and all are sent again if a node misses that.
const MERGED_AT_ONCE: usize = 8192;

/// Remembers which partitions of a backup are restored, so that the next attempt skips them. It may forget any.
pub trait Checkpoints {
    /// Returns whether all keys of the partition are known to be on the disks of their owners.
    fn has(&self, partition: usize) -> impl Future<Output = bool>;

    /// Notes that they are.
    fn add(&self, partition: usize) -> impl Future<Output = ()>;
}

/// Merges all keys of a backup into their owners' copies. Returns what is damaged, and was left out.
///
/// The cluster must be another one than the backup's, and have its keyspaces: `there`. Merging twice does no harm.
pub async fn restore(
    reading: &Reading<'_>,
    nodes: &Nodes<'_>,
    there: &[Kept],
    checkpoints: &impl Checkpoints,
) -> anyhow::Result<Vec<Damage>> {
    // The location of keys depends on the internal names that the cluster's nodes give to keyspaces.
    let there = there
        .iter()
        .map(|it| (it.name.as_str(), it.stored.as_str()));
    let there: BTreeMap<&str, &str> = there.collect();
    let merge = async |records: Vec<KeyRecord>| {
        for part in records.chunks(MERGED_AT_ONCE) {
            merge(nodes, &there, (reading.manifest, part)).await?;
        }
        Ok(())
    };
    let restore = async |partition| {
        if checkpoints.has(partition).await {
            return Ok(Vec::new());
        }
        let damaged = reading.partition(partition, &merge).await?;
        if damaged.is_empty() {
            checkpoints.add(partition).await;
        }
        Ok(damaged)
    };
    reading.each_partition("restored", restore).await
}

/// Merges keys into all of their owners' copies. They are on disk everywhere when this returns.
async fn merge(
    nodes: &Nodes<'_>,
    there: &BTreeMap<&str, &str>,
    (source, records): (&Manifest, &[KeyRecord]),
) -> anyhow::Result<()> {
    let merged = nodes.insist(async |held: &Held| {
        let placement = &held.placement;
        let mut shares = vec![Vec::new(); placement.nodes().len()];
        for record in records {
            let given = record.keyspace.as_str();
            let keyspace = there.get(given).copied().unwrap_or(given);
            let (partition, _) = placement.locate(keyspace, &record.key);
            for owner in placement.write_sets(partition).targets() {
                shares[usize::from(owner.0)].push(record.clone());
            }
        }
        let shares = placement.node_indexes().zip(shares);
        let shares = shares.filter(|(_, share)| !share.is_empty());
        let merges = shares.map(|(owner, share)| held.merge(owner, (source, share)));
        try_join_all(merges).await?;
        anyhow::Ok(())
    });
    merged.await
}
