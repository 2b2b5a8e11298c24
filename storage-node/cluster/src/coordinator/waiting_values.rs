//! Limit on the bytes of large values that reads hold while they wait for other owners.
//!
//! The size of a value is known only once it is read. A read that finds no room then lets the value go, waits for the
//! room, and begins again. So any number of reads of large values takes bounded memory, and none is refused for it.
//!
//! Members that are read by their names wait for each other, and have room of their own. Those reads are refused when it is
//! used up: each may hold a part of it, so they would wait for each other.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::overload::{Budget, Permit, within_memory_limit};

/// Most bytes of such values at a node.
const MOST_BYTES: u32 = 16 << 20;

/// Share of the memory budget for the members that reads by names have collected, in MiB. Two of the largest reads fit.
const COLLECTED_MIB: usize = 128;

/// Largest value that needs no room, in bytes. The limit on concurrent requests bounds these.
const SMALL: usize = 32 << 10;

/// The room that is left for large values.
#[derive(Debug)]
pub(super) struct WaitingValues {
    single: Semaphore,
    collected: Budget,
}

/// Room of one read; released when it is dropped.
pub(super) type Room<'a> = Option<SemaphorePermit<'a>>;

impl WaitingValues {
    pub(super) fn new() -> Self {
        Self {
            single: Semaphore::new(MOST_BYTES as usize),
            collected: Budget::for_large(within_memory_limit(COLLECTED_MIB)),
        }
    }

    /// Returns whether a read may keep a value of this size. It takes room for its first large one, which stands for
    /// the copies of other owners, too.
    pub(super) fn may_keep<'a>(&'a self, bytes: usize, room: &mut Room<'a>) -> bool {
        if bytes <= SMALL || room.is_some() {
            return true;
        }
        *room = self.single.try_acquire_many(share(bytes)).ok();
        room.is_some()
    }

    /// Waits until there is room for a value of this size. Reads get it in the order in which they ask.
    pub(super) async fn wait_for(&self, bytes: usize) -> Room<'_> {
        self.single.acquire_many(share(bytes)).await.ok()
    }

    /// Returns whether a read may keep members of this size together, and extends its room to that.
    pub(super) fn may_collect(&self, bytes: usize, room: &mut Option<Permit>) -> bool {
        bytes <= SMALL || (room.get_or_insert_with(|| self.collected.nothing())).try_resize(bytes)
    }
}

/// Returns the room that a value takes: a quarter of all at most, so that no single read stops all others.
fn share(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).min(MOST_BYTES / 4)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn collected_members_count_until_their_read_ends() {
        let (values, mut room) = (WaitingValues::new(), None);
        let most = values.collected.free_for_large();
        for bytes in [SMALL + 1, most] {
            assert!(values.may_collect(bytes, &mut room));
        }
        assert!(values.may_collect(SMALL, &mut None) && !values.may_collect(SMALL + 1, &mut None));
        assert!(values.may_keep(SMALL + 1, &mut None));
        drop(room);
        assert!(values.may_collect(most, &mut None));
    }

    #[test]
    fn large_values_wait_for_each_other_and_small_ones_for_nobody() {
        let values = WaitingValues::new();
        let mut rooms = [None, None, None, None];
        for room in &mut rooms {
            assert!(values.may_keep(usize::MAX, room) && values.may_keep(usize::MAX, room));
        }
        assert!(values.may_keep(SMALL, &mut None) && !values.may_keep(SMALL + 1, &mut None));
        assert!(values.wait_for(SMALL + 1).now_or_never().is_none());
        drop(rooms);
        assert!(
            values
                .wait_for(usize::MAX)
                .now_or_never()
                .flatten()
                .is_some()
        );
    }
}
