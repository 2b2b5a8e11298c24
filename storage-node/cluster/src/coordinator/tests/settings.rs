//! The settings of the components in tests: quick, and with small pages.

use std::time::Duration;

use crate::antientropy::Settings;
use crate::components::ComponentSettings;
use crate::membership::GossipOptions;
use crate::moves::MoveOptions;
use crate::reaping::Pace;
use crate::rebuild::RebuildOptions;
use crate::slow_disk::SlowDiskRules;

const MS: Duration = Duration::from_millis(1);

/// A rate that nothing waits for, in bytes per second.
const UNLIMITED: u64 = 1 << 30;

/// Returns the settings of a node in tests.
pub(super) fn settings() -> ComponentSettings {
    ComponentSettings {
        gossip: GossipOptions::default(),
        rebuild: RebuildOptions {
            bytes_per_second: UNLIMITED,
            page_bytes: 1 << 20,
            retry: 5 * MS,
            longest_request: 100 * MS,
            most_damaged: 3,
        },
        slow_disk: SlowDiskRules::default(),
        anti_entropy: Settings {
            interval: 1000 * MS,
            bound: 10_000 * MS,
            outage: 1000 * MS,
            confirm_after: 20 * MS,
            bytes_per_second: UNLIMITED,
            leaves_per_round: 64,
            scrub_interval: 10_000 * MS,
            scrub_bytes_per_second: Some(UNLIMITED),
        },
        moves: MoveOptions {
            streams: 2,
            page_bytes: 300,
            retry: 5 * MS,
            confirm_after: 20 * MS,
            longest_request: 100 * MS,
            space_turn: 10 * MS,
        },
        move_rate: UNLIMITED,
        reaping: Pace {
            interval: 10 * MS,
            whole_every: 24,
            settle: MS,
            settle_sites: Duration::ZERO,
            request_timeout: 5000 * MS,
            scan_bytes_per_second: UNLIMITED,
            scan_within: None,
            keys_per_second: 1 << 20,
            slice: 10_000 * MS,
        },
    }
}
