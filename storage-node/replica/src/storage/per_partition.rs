//! The node's own records of which each partition has one. Their keys are `prefix | partition (2, big-endian)`.
//!
//! This is a stored format. Not here: the prefixes, and the content of the records (`replica`).

use annulus_ring::PartitionId;
use bytes::Bytes;

use super::engine::{Engine, EngineError, Entry, KeyRange, ScanLimit, Space};

/// One kind of such records in [`Space::Meta`], by the prefix of their keys.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PerPartition(pub(crate) &'static [u8]);

impl PerPartition {
    /// Returns the key of a partition's record.
    pub(crate) fn key(self, partition: PartitionId) -> Bytes {
        [self.0, &partition.0.to_be_bytes()].concat().into()
    }

    /// Reads a partition's record.
    pub(crate) fn get(
        self,
        engine: &dyn Engine,
        partition: PartitionId,
    ) -> Result<Option<Bytes>, EngineError> {
        engine.get(Space::Meta, &self.key(partition))
    }

    /// Reads the records of all partitions. There are at most 16,384, so one scan is enough.
    pub(crate) fn all(self, engine: &dyn Engine) -> Result<Vec<Entry>, EngineError> {
        engine.scan(Space::Meta, &KeyRange::with_prefix(self.0), ScanLimit::ALL)
    }

    /// Returns the partition of one of [`Self::all`]. `operation` names the read in the error for a damaged key.
    pub(crate) fn partition(
        self,
        key: &Bytes,
        operation: &'static str,
    ) -> Result<PartitionId, EngineError> {
        let Ok(number) = key[self.0.len()..].try_into() else {
            let detail = format!("key {key:?}");
            return Err(EngineError::Corruption { operation, detail });
        };
        Ok(PartitionId(u16::from_be_bytes(number)))
    }
}
