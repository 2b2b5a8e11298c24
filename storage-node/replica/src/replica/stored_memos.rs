//! Hands counts, ends of lists and gaps from a clean end to the next start.
//!
//! A busy queue has millions of tombstones. Without these memos, each restart of an owner would stall it until they
//! are all read again.
//!
//! Invariant: only the run directly after the one that wrote them uses them. Any other run, also one of an earlier
//! program, may have changed the members. Dropping a memo is always safe.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prost::Message as _;

use super::memo::Memo;
use super::vnode::Vnodes;
use crate::storage::recovery::Recovered;
use crate::storage::{Batch, Engine, Space, key_encoding};

const KEY: &[u8] = b"memos";

/// Most memos of a node. Those that save the most reading are kept.
const MOST_MEMOS: usize = 4096;

#[derive(prost::Message)]
struct Stored {
    /// Restart count of the run that has ended.
    #[prost(uint64, tag = "1")]
    generation: u64,
    #[prost(message, repeated, tag = "2")]
    memos: Vec<Memo>,
}

/// Adds the memos of all vnodes to the batch of a clean end. No write may be under way.
pub(super) fn put(batch: &mut Batch, vnodes: &Vnodes, generation: u64) {
    let mut memos = Vec::new();
    for vnode in vnodes.all() {
        memos.extend(vnode.crowds.lock().memos());
    }
    memos.sort_by_key(|memo| Reverse(memo.cost));
    memos.truncate(MOST_MEMOS);
    batch.put(
        Space::Meta,
        KEY,
        Stored { generation, memos }.encode_to_vec(),
    );
}

/// Gives the vnodes their memos back, if they still hold. Call it before anything is written to them.
pub(super) fn load(engine: &dyn Engine, vnodes: &Vnodes, run: Recovered) {
    let stored = engine.get(Space::Meta, KEY).ok().flatten();
    let stored = stored.and_then(|stored| Stored::decode(&stored[..]).ok());
    let holds = |it: &Stored| run.clean && !run.log_was_cut && it.generation == run.generation - 1;
    let vnodes = vnodes.all().into_iter().map(|it| (it.partition(), it));
    let vnodes: BTreeMap<_, _> = vnodes.collect();
    for memo in stored.filter(holds).unwrap_or_default().memos {
        if let Some((partition, _)) = key_encoding::place_of(&memo.key)
            && let Some(vnode) = vnodes.get(&partition)
        {
            vnode.crowds.lock().recall(memo);
        }
    }
}
