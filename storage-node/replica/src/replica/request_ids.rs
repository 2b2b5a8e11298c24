//! The ids of requests that their keys have forgotten, for clients that retry without saying the age of the first try.
//!
//! A key remembers its last eight requests. When it drops an id that is not [dated](RequestId::is_dated), the id comes
//! here, in the same log write, and stays until ten minutes after its write. None is forgotten early: a node whose memory
//! is full refuses new ones. A completion record of RIFL (Lee et al., SOSP 2015) does the same, and has the answer, too.
//!
//! The id of a [retry](RequestId::retried) stays for a day. Its first try may lie at an owner that is away, and is withdrawn
//! when that one brings it.

use std::collections::{BTreeMap, HashSet};

use annulus_causality::{KeyState, RECENT_REQUESTS_WINDOW_MS, RequestId};
use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::address::KeyAddress;
use super::commit_batch::CommitBatch;
use super::error::ReplicaError;
use super::handle::Replica;
use crate::storage::{Cursor, Engine, EngineError, KeyRange, Space};

/// Start of the records' keys. The minute and the hash follow, big-endian; the records are empty.
const PREFIX: &[u8] = b"request-id/";

const MINUTE_MS: u64 = 60_000;

/// Further minutes for which the id of a retry stays.
const RETRY_MINUTES: u64 = 24 * 60;

/// Most ids that a node remembers. They take about 40 MiB.
const MOST_IDS: usize = 3_500_000;

/// What an owner knows of a request's first try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstTry {
    /// The owner has seen no such try.
    Unseen,
    /// The key knows the try, which was made at this time, in milliseconds since 1970.
    At(u64),
    /// The try was made, and the key has forgotten its result.
    Forgotten,
}

impl Replica {
    /// Returns what this owner knows of a request's first try. Refuses an unseen request if its id could not be remembered.
    pub async fn first_try(
        &self,
        address: &KeyAddress,
        id: RequestId,
    ) -> Result<FirstTry, ReplicaError> {
        // The key is read first: an id is remembered before its key forgets it.
        let (state, ids) = (self.read(address).await?, &self.shared.request_ids);
        match state.and_then(|state| state.stamp_of(state.known_request(id)?)) {
            Some(stamp) => Ok(FirstTry::At(stamp.ms())),
            None if ids.contains(address, id) => Ok(FirstTry::Forgotten),
            None if ids.is_full(self.shared.clock.wall_ms()) => {
                let what = "ids of writes that may be retried";
                Err(ReplicaError::Overloaded { what })
            }
            None => Ok(FirstTry::Unseen),
        }
    }
}

/// Hashes of keys and ids, by the minute of their write.
#[derive(Debug, Default)]
pub(super) struct RequestIds(RwLock<BTreeMap<u64, HashSet<u64>>>);

impl RequestIds {
    pub(super) fn load(engine: &dyn Engine) -> Result<Self, EngineError> {
        let mut minutes = BTreeMap::<_, HashSet<_>>::new();
        let mut records = Cursor::over(engine, Space::Meta, KeyRange::with_prefix(PREFIX));
        while let Some(record) = records.next_before(None)? {
            if let ([minute, hash], []) = record.key[PREFIX.len()..].as_chunks() {
                let of_minute = minutes.entry(u64::from_be_bytes(*minute)).or_default();
                of_minute.insert(u64::from_be_bytes(*hash));
            }
        }
        Ok(Self(RwLock::new(minutes)))
    }

    pub(super) fn contains(&self, address: &KeyAddress, id: RequestId) -> bool {
        !id.is_dated() && self.has(hash(address, id))
    }

    fn has(&self, hash: u64) -> bool {
        self.0.read().values().any(|ids| ids.contains(&hash))
    }

    /// Withdraws the siblings that a merge has added to `before`, if their requests were made and replaced long ago.
    pub(super) fn withdraw_first_tries(
        &self,
        address: &KeyAddress,
        before: &KeyState,
        merged: &mut KeyState,
    ) {
        let late = merged
            .unremembered()
            .filter(|(dot, _)| !before.clock().covers(*dot));
        let replaced = late.filter(|(_, id)| self.has(hash(address, *id)));
        for (dot, _) in replaced.collect::<Vec<_>>() {
            merged.withdraw(dot);
        }
    }

    pub(super) fn is_full(&self, now_ms: u64) -> bool {
        let minutes = self.0.read();
        let kept = minutes.range(first_minute(now_ms)..);
        kept.map(|(_, ids)| ids.len()).sum::<usize>() >= MOST_IDS
    }

    /// Remembers the ids that one of the states `before` knows and `after` does not. Adds the changes for the disk to `batch`.
    ///
    /// `now_ms` is `None` while the clock may be wrong: then nothing counts as old.
    pub(super) fn note<'a>(
        &self,
        address: &KeyAddress,
        before: impl IntoIterator<Item = &'a KeyState>,
        after: &KeyState,
        now_ms: impl Fn() -> Option<u64>,
        batch: &mut CommitBatch,
    ) {
        let known = before.into_iter().flat_map(KeyState::requests);
        let dropped = known.filter(|(id, _)| !id.is_dated() && after.known_request(*id).is_none());
        for (id, stamp) in dropped.filter(|_| !address.keyspace().is_cache()) {
            let (minute, first) = (minute_of(id, stamp.ms()), now_ms().map_or(0, first_minute));
            let (mut minutes, changes) = (self.0.write(), batch.beside(address.keyspace()));
            if minutes.keys().next().is_some_and(|oldest| *oldest < first) {
                *minutes = minutes.split_off(&first);
                changes.delete_range(Space::Meta, key(0, 0), key(first, 0));
            }
            let hash = hash(address, id);
            if minute >= first && minutes.entry(minute).or_default().insert(hash) {
                changes.put(Space::Meta, key(minute, hash), Vec::new());
            }
        }
    }
}

/// Returns the minute under which an id is kept. Retries of one hour share theirs, since a lookup tries every minute.
fn minute_of(id: RequestId, written_ms: u64) -> u64 {
    let minute = written_ms / MINUTE_MS;
    if id.is_retried() {
        return (minute + RETRY_MINUTES).next_multiple_of(60);
    }
    minute
}

/// Returns the earliest minute whose ids are still remembered.
fn first_minute(now_ms: u64) -> u64 {
    now_ms.saturating_sub(RECENT_REQUESTS_WINDOW_MS) / MINUTE_MS
}

fn hash(address: &KeyAddress, id: RequestId) -> u64 {
    let id = id.original();
    let id = [id.client.to_le_bytes(), id.sequence.to_le_bytes()];
    xxh3_64_with_seed(id.as_flattened(), xxh3_64_with_seed(address.stored(), 0))
}

fn key(minute: u64, hash: u64) -> Vec<u8> {
    [PREFIX, &minute.to_be_bytes(), &hash.to_be_bytes()].concat()
}
