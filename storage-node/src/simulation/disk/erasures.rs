//! Reports what a node had of a partition when it deletes its copy.

use annulus_replica::replica::joined_key;
use annulus_replica::storage::{Batch, Change, Engine as _, KeyRange, ScanLimit, Space};
use annulus_ring::PartitionId;
use bytes::Bytes;

use super::super::observer::Erased;
use super::{Medium, SimEngine};

impl SimEngine {
    /// Reports the deletion of a copy. A copy counts as deleted if its identity is; one that is emptied to be rebuilt
    /// gets a new identity instead.
    pub(super) fn report_erasure(
        &self,
        medium: &mut Medium,
        batch: &Batch,
        (from, to): (&Bytes, &Bytes),
    ) {
        let Some((partition, _)) = from.split_first_chunk() else {
            return;
        };
        let partition = PartitionId(u16::from_be_bytes(*partition));
        let record = joined_key(partition);
        let ends_identity =
            |change: &Change| matches!(change, Change::Delete(Space::Meta, key) if *key == record);
        if !batch.changes().iter().any(ends_identity) {
            return;
        }
        let range = KeyRange {
            start: from.to_vec(),
            end: Some(to.to_vec()),
        };
        let all = ScanLimit {
            entries: usize::MAX,
            bytes: usize::MAX,
        };
        let found = medium.live.scan(Space::Data, &range, all);
        let found = found.expect("memory does not fail");
        let readable = found.into_iter();
        let readable = readable.filter(|entry| !medium.bad_sectors.hold(Space::Data, &entry.key));
        let states = readable.filter_map(|entry| {
            let state = medium.seen_states.get(&entry.key, &entry.value).ok()?;
            Some((entry.key, state))
        });
        let had: Vec<_> = states.collect();
        let joined = medium.live.get(Space::Meta, &record);
        let joined = joined.expect("memory does not fail");
        let joined = joined.and_then(|id| std::str::from_utf8(&id).ok()?.parse().ok());
        self.disk.0.observer.erased(&Erased {
            node: self.disk.0.node,
            partition,
            joined,
            had,
        });
    }
}
