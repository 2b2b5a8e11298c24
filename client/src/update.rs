//! Read, merge, write back: resolves siblings and changes a value without losing concurrent writes.

use annulus_proto::model::phrases::OF_CONDITION;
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
    /// In `strong` keyspaces (whose owners agree on each change), a concurrent write causes such a conflict.
    ///
    /// An absent key does not show whether its keyspace is `strong`, so it is written on the condition that it is still
    /// absent. Where the node refuses conditions, that costs one more request. `kv` and `data` are spared this: they are
    /// never `strong`.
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
        let may_be_strong =
            options.keyspace != KeyspaceName::kv() && options.keyspace != KeyspaceName::data();
        let mut rounds = 1;
        loop {
            let reading = self.get(key, &read).await?;
            let merged: Bytes = merge(&reading.values).into();
            // `strong` keyspaces have no contexts; the version then identifies the value that was read.
            let condition = if reading.context.is_some() {
                None
            } else if reading.is_absent() {
                may_be_strong.then_some(Condition::Absent)
            } else {
                Some(Condition::Version(reading.version))
            };
            let mut write = PutOptions {
                consistency: options.write_consistency,
                ttl: options.ttl,
                context: reading.context,
                condition,
                sloppy: options.sloppy,
                ..PutOptions::of(options.keyspace.clone())
            };
            let mut written = self.put(key, merged.clone(), &write).await;
            if matches!(write.condition, Some(Condition::Absent))
                && written.as_ref().is_err_and(refuses_conditions)
            {
                write.condition = None;
                written = self.put(key, merged, &write).await;
            }
            match written {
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

/// Returns whether the error means that the keyspace takes no conditions. No attempt of the write has had an effect
/// then, even one that was not answered.
fn refuses_conditions(error: &ClientError) -> bool {
    error.code == ErrorCode::InvalidArgument && error.message.starts_with(OF_CONDITION)
}
