//! Fills a ring with keys before a measurement.

use std::future::ready;

use annulus_checker::KeyName;
use futures::stream::{self, StreamExt as _};

use crate::ring::Ring;
use crate::workload::ask::{Ask, What};

/// Number of concurrent writes.
const AT_ONCE: usize = 64;

/// Writes `keys` keys, each once. Returns how many writes were acknowledged.
pub(crate) async fn fill(ring: &Ring, keys: u64, value_bytes: usize) -> usize {
    let writes = (0..keys).map(|key| async move {
        let name = format!("first{key}");
        let what = What::Put {
            name,
            filling: value_bytes,
        };
        let node = ring.arena.open_in_turn(key);
        let answer = ring.arena.ask(node, &Ask::plain(name_of(key), what)).await;
        answer.is_ok()
    });
    let written = stream::iter(writes).buffer_unordered(AT_ONCE);
    written.filter(|is_ok| ready(*is_ok)).count().await
}

/// Returns the name of the key with this number.
pub(crate) fn name_of(key: u64) -> KeyName {
    KeyName::new("data", format!("k{key}"))
}
