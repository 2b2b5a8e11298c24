//! Read, merge, write back: resolves siblings and changes a value without losing concurrent writes.

use annulus_proto::model::{
    Condition, Consistency, ErrorCode, Key, KeyspaceName, Outcome, TimeToLive,
};
use bytes::Bytes;

use crate::answer::{Sibling, Writing};
use crate::client::Client;
use crate::error::ClientError;
use crate::options::{GetOptions, PutOptions};

/// Largest number of times that an update reads and merges, when writes conflict.
pub const UPDATE_MAX_ROUNDS: u32 = 8;

/// Options of an update (read, merge, write back).
#[derive(Debug, Clone)]
pub struct UpdateOptions {
    /// Keyspace; `kv` by default.
    pub keyspace: KeyspaceName,
    /// Replicas that must answer the read; the keyspace's default by default.
    pub read_consistency: Option<Consistency>,
    /// Replicas that must hold the write; the keyspace's default by default.
    pub write_consistency: Option<Consistency>,
    /// Time to live of the new value; the keyspace's default by default.
    pub ttl: Option<TimeToLive>,
    /// Whether other nodes may hold the write for owners that are down, as in [`PutOptions`].
    pub sloppy: bool,
}

impl Default for UpdateOptions {
    fn default() -> Self {
        Self {
            keyspace: KeyspaceName::kv(),
            read_consistency: None,
            write_consistency: None,
            ttl: None,
            sloppy: false,
        }
    }
}

impl Client {
    /// Reads the key, lets `merge` combine its siblings into one value (no siblings for an absent key), and writes that
    /// value over exactly what was read. A concurrent write survives as a sibling, for the next update to merge. On a
    /// conflict it reads and merges again, [`UPDATE_MAX_ROUNDS`] times at most, so `merge` may be called more than
    /// once. If the outcome of a write is `unknown`, the update fails: the value may have been written.
    ///
    /// In `lww` keyspaces there are no siblings: of two concurrent updates, both succeed and one is lost.
    ///
    /// In `strong` keyspaces (whose owners agree on each change), a concurrent write causes such a conflict. Only if
    /// there was no value yet, a concurrent first write is replaced: to be the first, write with
    /// [`PutOptions::condition`](crate::PutOptions::condition).
    pub async fn update<M, V>(
        &self,
        key: &Key,
        options: &UpdateOptions,
        mut merge: M,
    ) -> Result<Writing, ClientError>
    where
        M: FnMut(&[Sibling]) -> V,
        V: Into<Bytes>,
    {
        let read = GetOptions {
            consistency: options.read_consistency,
            ..GetOptions::of(options.keyspace.clone())
        };
        let mut rounds = 1;
        loop {
            let reading = self.get(key, &read).await?;
            let merged: Bytes = merge(&reading.values).into();
            // `strong` keyspaces have no contexts; the version then identifies the value that was read.
            let is_strong = reading.context.is_none() && !reading.values.is_empty();
            let write = PutOptions {
                consistency: options.write_consistency,
                ttl: options.ttl,
                context: reading.context,
                condition: is_strong.then_some(Condition::Version(reading.version)),
                sloppy: options.sloppy,
                ..PutOptions::of(options.keyspace.clone())
            };
            match self.put(key, merged, &write).await {
                // With an unknown outcome the value may have been written: merging again would merge it into itself.
                Err(error) if error.outcome == Outcome::Unknown => return Err(error),
                Err(error) if error.code == ErrorCode::Conflict && rounds < UPDATE_MAX_ROUNDS => {
                    rounds += 1;
                }
                result => return result,
            }
        }
    }
}
