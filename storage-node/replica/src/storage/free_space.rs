//! Measures the free space on the disk, and decides what the node must stop when it runs out.
//!
//! A full disk stops the log, and with it the node. So growth stops while there is still room for operations that
//! free space: deletes, compactions, reads (`docs/design/storage.md`). The steps, by the share of free space: a
//! warning; background work may not add data; clients' values are refused; a reserve file is deleted, so that deletes
//! and compactions still find room. Each step ends by itself when space is free again.
//!
//! RocksDB allocates space for each log file in advance. A node that starts with less than 20 % or three memtables free
//! does without that until its next start: on ext4, an allocation that fails keeps all free space.

use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use super::reserve::Reserve;

/// How long a measurement is reused. Even a small disk with fast writers does not fill up from there in that time.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// The level of free space. A greater value means less space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Room {
    /// Enough space.
    Plenty,
    /// Low: an operator should free or add space.
    Low,
    /// Background work may not add data.
    NoBackground,
    /// Clients' values are refused.
    NoValues,
}

impl Room {
    /// All levels, starting with the most space.
    pub const ALL: [Self; 4] = [Self::Plenty, Self::Low, Self::NoBackground, Self::NoValues];

    /// Returns its name in status and logs.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The thresholds of the steps, in percent of free space: each step begins below its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FreeSpaceSteps {
    /// Threshold for a warning. Default 20.
    pub warn_percent: u64,
    /// Threshold below which background work may not add data. Default 10.
    pub background_percent: u64,
    /// Threshold below which new values are refused, but not deletes. Default 5.
    pub values_percent: u64,
    /// Threshold below which the reserve file is deleted; it is created again above `warn_percent`. Default 3.
    pub reserve_percent: u64,
    /// Size of the reserve file, in bytes; at most a hundredth of the disk. Default 1 GiB.
    pub reserve_bytes: u64,
}

impl Default for FreeSpaceSteps {
    fn default() -> Self {
        Self {
            warn_percent: 20,
            background_percent: 10,
            values_percent: 5,
            reserve_percent: 3,
            reserve_bytes: 1 << 30,
        }
    }
}

impl FreeSpaceSteps {
    /// Returns whether the thresholds are in descending order.
    pub fn are_in_order(&self) -> bool {
        let steps = [
            100,
            self.warn_percent,
            self.background_percent,
            self.values_percent,
            self.reserve_percent,
        ];
        steps.array_windows().all(|[one, next]| one > next) && self.reserve_percent > 0
    }

    /// Returns the level for a disk with this share of free space.
    pub fn room(&self, free_percent: u64) -> Room {
        if free_percent >= self.warn_percent {
            Room::Plenty
        } else if free_percent >= self.background_percent {
            Room::Low
        } else if free_percent >= self.values_percent {
            Room::NoBackground
        } else {
            Room::NoValues
        }
    }
}

type Probe = Box<dyn Fn() -> Option<u64> + Send + Sync>;

/// Measures the free space of a disk when it is asked for, and reuses the result for a moment.
#[derive(derive_more::Debug)]
#[debug("FreeSpace {{ last: {last:?}, .. }}")]
pub struct FreeSpace {
    steps: FreeSpaceSteps,
    /// A function that returns the free space in percent; `None`: not known.
    probe: Probe,
    reserve: Option<Reserve>,
    last: Mutex<Option<(Instant, Room)>>,
}

impl FreeSpace {
    /// Measures the disk that holds the directory `path`, and keeps a reserve file there. If there is too little
    /// space to open a database, it deletes the reserve file at once.
    pub fn of(path: &Path, steps: FreeSpaceSteps) -> Self {
        let reserve = Reserve::in_directory(path, steps.reserve_bytes);
        let path = path.to_owned();
        let probe = move || disk_space(&path).ok()?.free_percent();
        let space = Self {
            reserve: Some(reserve),
            ..Self::probed_with(steps, probe)
        };
        space.measure();
        space.make_reserve();
        space
    }

    /// Creates a measurement whose free space, in percent, comes from `probe`.
    pub fn probed(probe: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        Self::probed_with(FreeSpaceSteps::default(), probe)
    }

    fn probed_with(
        steps: FreeSpaceSteps,
        probe: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Self {
        Self {
            steps,
            probe: Box::new(probe),
            reserve: None,
            last: Mutex::default(),
        }
    }

    /// Returns the level of free space. If it can't be measured, it counts as plenty: failed writes will show a full
    /// disk.
    pub fn room(&self, now: Instant) -> Room {
        let mut last = self.last.lock();
        if let Some((asked, room)) = *last
            && now.saturating_duration_since(asked) < ASK_EVERY
        {
            return room;
        }
        let room = self.measure();
        let before = last.map_or(Room::Plenty, |(_, room)| room);
        if room > before {
            tracing::warn!(room = room.as_str(), "the disk is filling up");
        } else if room < before {
            tracing::info!(room = room.as_str(), "the disk has more free space again");
        }
        *last = Some((now, room));
        room
    }

    /// Measures anew, and returns whether the free space is below any threshold.
    pub(super) fn is_short(&self) -> bool {
        (self.probe)().is_some_and(|percent| self.steps.room(percent) > Room::Plenty)
    }

    /// Creates the reserve file if it is missing and the disk has plenty of room. Blocks.
    pub(crate) fn make_reserve(&self) {
        if let Some(reserve) = &self.reserve
            && (self.probe)().is_some_and(|percent| percent >= self.steps.warn_percent)
        {
            reserve.make();
        }
    }

    /// Returns the level, and deletes the reserve file if its space is needed, which can't wait.
    fn measure(&self) -> Room {
        let Some(percent) = (self.probe)() else {
            return Room::Plenty;
        };
        if let Some(reserve) = &self.reserve
            && percent < self.steps.reserve_percent
        {
            reserve.give_up();
        }
        self.steps.room(percent)
    }
}

/// Size and free space of a file system in bytes, without the space that it keeps from ordinary users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl DiskSpace {
    /// Counts as `df` does for its percentage: blocks that are free but not available belong to nobody.
    fn of_blocks([all, free, available]: [u64; 3], block_bytes: u64) -> Self {
        let usable = all.saturating_sub(free).saturating_add(available);
        Self {
            free_bytes: available.saturating_mul(block_bytes),
            total_bytes: usable.saturating_mul(block_bytes),
        }
    }

    /// Returns the free share in percent; `None` for a file system without a size.
    fn free_percent(self) -> Option<u64> {
        // File systems without a limit say that they have exbibytes.
        let free = u128::from(self.free_bytes) * 100;
        u64::try_from(free.checked_div(u128::from(self.total_bytes))?).ok()
    }
}

/// Returns the space of the file system that holds `path`. Asks only the kernel, so it does not wait for the disk.
pub fn disk_space(path: &Path) -> std::io::Result<DiskSpace> {
    let found = statvfs(path)?;
    let blocks = [
        found.blocks(),
        found.blocks_free(),
        found.blocks_available(),
    ];
    Ok(DiskSpace::of_blocks(blocks, found.fragment_size()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn each_step_begins_below_its_limit() {
        let steps = FreeSpaceSteps::default();
        assert!(steps.are_in_order());
        for (percent, room) in [
            (100, Room::Plenty),
            (20, Room::Plenty),
            (19, Room::Low),
            (10, Room::Low),
            (9, Room::NoBackground),
            (5, Room::NoBackground),
            (4, Room::NoValues),
            (0, Room::NoValues),
        ] {
            assert_eq!(steps.room(percent), room, "{percent} %");
        }
        let wrong = FreeSpaceSteps {
            background_percent: 20,
            ..steps
        };
        assert!(!wrong.are_in_order());
    }

    #[test]
    fn values_end_below_the_limit_and_begin_again_above_it() {
        let percent = Arc::new(AtomicU64::new(5));
        let probe = percent.clone();
        let space = FreeSpace::probed(move || Some(probe.load(Ordering::SeqCst)));
        let mut now = Instant::now();
        assert_eq!(space.room(now), Room::NoBackground);
        percent.store(4, Ordering::SeqCst);
        assert_eq!(
            space.room(now),
            Room::NoBackground,
            "the answer is not a second old"
        );
        now += ASK_EVERY;
        assert_eq!(space.room(now), Room::NoValues);
        percent.store(50, Ordering::SeqCst);
        now += ASK_EVERY;
        assert_eq!(space.room(now), Room::Plenty);
    }

    #[test]
    fn the_reserve_is_given_up_on_a_full_disk_and_made_again_on_a_roomy_one() {
        let directory = tempfile::tempdir().unwrap();
        let percent = Arc::new(AtomicU64::new(50));
        let probe = percent.clone();
        let reserve = Reserve::in_directory(directory.path(), 10_000);
        let space = FreeSpace {
            reserve: Some(reserve),
            ..FreeSpace::probed(move || Some(probe.load(Ordering::SeqCst)))
        };
        let mut now = Instant::now();
        let mut held_at = |free| {
            percent.store(free, Ordering::SeqCst);
            now += ASK_EVERY;
            space.room(now);
            space.make_reserve();
            Reserve::in_directory(directory.path(), 10_000).is_made()
        };
        assert!(held_at(50));
        assert!(held_at(3), "there is still some room");
        assert!(!held_at(2));
        assert!(!held_at(19), "not made again where it would fill the disk");
        assert!(held_at(20));
    }

    #[test]
    fn who_asks_for_the_room_does_not_wait_until_the_reserve_is_made() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = || Reserve::in_directory(directory.path(), 10_000);
        let space = FreeSpace {
            reserve: Some(reserve()),
            ..FreeSpace::probed(|| Some(50))
        };
        assert_eq!(space.room(Instant::now()), Room::Plenty);
        assert!(!reserve().is_made());
    }

    #[test]
    fn space_that_is_kept_from_users_is_neither_free_nor_used() {
        let disk = DiskSpace::of_blocks([250, 220, 45], 1000);
        assert_eq!((disk.free_bytes, disk.total_bytes), (45_000, 75_000));
    }

    #[test]
    fn a_file_system_without_a_limit_is_not_taken_for_a_full_one() {
        // Amazon EFS says that it has 8 EiB, in blocks of 1 MiB.
        let all = (1 << 43) - 1;
        let percent = |free| DiskSpace::of_blocks([all, free, free], 1 << 20).free_percent();
        assert_eq!(percent(all), Some(100));
        assert_eq!(percent(all - 1), Some(99));
    }

    #[test]
    fn a_real_disk_can_be_asked() {
        let directory = tempfile::tempdir().unwrap();
        let space = FreeSpace::of(directory.path(), FreeSpaceSteps::default());
        assert!((space.probe)().is_some_and(|percent| percent <= 100));
    }
}
