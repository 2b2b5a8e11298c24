//! Tells in which leaves records were written lately, and lists the digests of those records.

use std::sync::Arc;

use annulus_ring::PartitionId;

use super::{DIGEST_PAGE, Replica};
use crate::keyspace::Keyspace;
use crate::replica::{ChangedLeaves, KeyDigest, ReplicaError};
use crate::storage::{Engine, EngineError, Entry, KeyRange, ScanLimit, Space};

impl Replica {
    /// Notes from now on, for as long as the replica runs, in which leaves keys of some keyspaces get new records.
    /// Removals and caches are left out.
    pub fn watch_leaves(
        &self,
        is_wanted: impl Fn(&Keyspace) -> bool + Send + Sync + 'static,
    ) -> Arc<ChangedLeaves> {
        self.shared.watch.add(is_wanted)
    }

    /// Returns a page of the digests in some ranges of a partition, and the ranges that are left.
    pub async fn digests_in(
        &self,
        partition: PartitionId,
        mut ranges: Vec<KeyRange>,
    ) -> Result<(Vec<KeyDigest>, Vec<KeyRange>), ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.readable()?;
        let read = move |engine: &dyn Engine| Ok((read_page(engine, &mut ranges)?, ranges));
        let (found, left) = self.read_from(&vnode, read).await?;
        let digests = found.iter().map(|entry| self.key_digest(&vnode, entry));
        let digests = digests.collect::<Result<_, _>>()?;
        vnode.still_readable(since)?;
        Ok((digests, left))
    }
}

/// Reads records until a page is full, and takes what it has read out of the ranges.
fn read_page(engine: &dyn Engine, ranges: &mut Vec<KeyRange>) -> Result<Vec<Entry>, EngineError> {
    let (mut page, mut room): (Vec<Entry>, ScanLimit) = (Vec::new(), DIGEST_PAGE);
    while room.entries > 0
        && room.bytes > 0
        && let Some(range) = ranges.pop()
    {
        let found = engine.scan(Space::Data, &range, room)?;
        ranges.extend(found.last().map(|last| range.after(&last.key)));
        room = room.less(&found);
        page.extend(found);
    }
    Ok(page)
}
