//! Bounds the disk space of cache keyspaces: what their rules allow, but never so much that the disk fills up.

use std::path::PathBuf;
use std::time::Duration;

use annulus_cluster::parts::NodeParts;
use annulus_replica::storage::free_space::{DiskSpace, FreeSpaceSteps, disk_space};
use tokio::time::sleep;

/// Interval at which the free disk space is checked.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Factor, as a fraction, by which caches leave more free disk space than the limit below which a disk counts as low
/// and takes no further partitions: `(5, 4)` is a quarter more.
const LEAVE: (u64, u64) = (5, 4);

/// Keeps the data of cache keyspaces within its bounds on disk, until the future is dropped.
pub(super) async fn keep_bounded(node: NodeParts, data_dir: PathBuf, steps: FreeSpaceSteps) {
    loop {
        // The keyspaces become known soon after the start.
        let seen = node.keyspaces.version();
        if let Some(wanted) = node.keyspaces.cache_bytes() {
            let used = node.replica.estimates().cache_bytes;
            let bytes = allowed(wanted, used, disk_space(&data_dir).ok(), steps);
            if let Err(error) = node.replica.bound_caches(bytes).await {
                tracing::warn!(%error, bytes, "caches keep the bound that they have");
            }
        }
        tokio::select! {
            biased;
            () = node.keyspaces.version_after(seen) => {}
            () = sleep(LOOK_EVERY) => {}
        }
    }
}

/// Returns how many bytes caches may hold, if their rules allow `wanted` and they hold `used` now. When the disk fills
/// up, caches shrink before any other work is limited.
fn allowed(wanted: u64, used: u64, disk: Option<DiskSpace>, steps: FreeSpaceSteps) -> u64 {
    let Some(disk) = disk else {
        return wanted;
    };
    let percent = steps.warn_percent * LEAVE.0 / LEAVE.1;
    let left_free = disk.total_bytes / 100 * percent;
    wanted.min((used + disk.free_bytes).saturating_sub(left_free))
}

#[cfg(test)]
mod tests {
    use annulus_replica::storage::free_space::Room;

    use super::*;

    #[test]
    fn caches_have_what_they_want_until_the_disk_fills_up() {
        let disk = |free_bytes| {
            Some(DiskSpace {
                free_bytes,
                total_bytes: 1000,
            })
        };
        let steps = FreeSpaceSteps::default();
        assert_eq!(allowed(100, 50, disk(800), steps), 100);
        assert_eq!(allowed(u64::MAX, 50, disk(800), steps), 600);
        assert_eq!(allowed(100, 100, disk(230), steps), 80, "250 stay free");
        assert_eq!(allowed(100, 20, disk(50), steps), 0);
        assert_eq!(allowed(100, 20, None, steps), 100);
    }

    #[test]
    fn a_full_cache_without_a_bound_leaves_room_for_further_partitions() {
        let empty = DiskSpace {
            free_bytes: 100,
            total_bytes: 100,
        };
        for warn_percent in [11, 20, 60] {
            let steps = FreeSpaceSteps {
                warn_percent,
                ..FreeSpaceSteps::default()
            };
            let free_percent = 100 - allowed(u64::MAX, 0, Some(empty), steps);
            assert_eq!(steps.room(free_percent), Room::Plenty, "{warn_percent} %");
        }
    }
}
