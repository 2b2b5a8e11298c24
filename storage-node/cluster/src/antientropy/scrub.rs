//! The scrub: slowly reads all data of a vnode, and compares it with the vnode's hash tree.
//!
//! It finds damage in data that nobody reads, and checksums that do not match the data. Those can only come from a
//! fault in this program, or from damage below the engine's own checksums. Wrong checksums are corrected, counted and
//! logged, and the vnode is compared with all other owners.
//!
//! The most overdue vnode comes first. The time of each vnode's last scrub and the progress of a running one are kept
//! on disk. After a start with a damaged log all vnodes are due at once, because their trees lack the changes that
//! could not be read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_replica::clock::milliseconds;
use annulus_replica::metrics;
use annulus_replica::replica::ReplicaError;
use annulus_ring::{PartitionId, Placement};
use prometheus_client::metrics::counter::Counter;
use tokio::time::sleep;

use super::runner::{AntiEntropy, SAVES};
use super::schedule::Reason;
use crate::overload::{BackgroundClass, Pacer, ScanRate, Throttle as _};
use crate::parts::NodeParts;

/// Time between two checks whether a scrub is due.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// Time by which the date of a scrub may lie in the future. A later one is from a clock that was ahead, and does not count.
const MOST_AHEAD_MS: u64 = 24 * 3600 * 1000;

/// Seconds of reading at the full rate after which a scrub stores how far it is.
const STORE_EVERY_SECONDS: u64 = 60;

/// Configuration of the scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubSettings {
    /// Time between two scrubs of the same vnode.
    pub interval: Duration,
    /// Rate limit for reading in bytes per second, over longer periods.
    pub bytes_per_second: u64,
    /// Time in which all data should be read, for which the rate is raised; `None`: the rate is fixed.
    pub within: Option<Duration>,
}

metrics! {
    /// Metrics of the scrub. Clones share the same values.
    pub struct ScrubMetrics {
        /// Vnodes scrubbed completely.
        vnodes: Counter as "scrubbed_vnodes",
        /// Bytes of records read back.
        bytes: Counter as "scrubbed" in Bytes,
        /// Hashes in Merkle trees that did not match the data: a bug or damage, alert on it.
        wrong_sums: Counter as "scrub_wrong_sums",
        /// Blocks of leaves with a record that could not be read back.
        unreadable: Counter as "scrub_unreadable_blocks",
    }
}

impl ScrubMetrics {
    /// Returns the number of vnodes that were scrubbed, and that of wrong checksums.
    #[cfg(feature = "simulation")]
    pub fn found(&self) -> (u64, u64) {
        (self.vnodes.get(), self.wrong_sums.get())
    }
}

/// Scrubs this node's vnodes, one at a time.
#[derive(Debug)]
pub struct Scrub {
    parts: NodeParts,
    settings: ScrubSettings,
    anti_entropy: AntiEntropy,
    metrics: ScrubMetrics,
    /// When each vnode is due next, in milliseconds since 1970.
    due_ms: BTreeMap<PartitionId, u64>,
    /// The block of leaves at which each vnode's next scrub begins; 0 if there is no entry.
    positions: BTreeMap<PartitionId, u32>,
    rate: ScanRate,
    pacer: Pacer,
}

impl Scrub {
    /// Creates the scrub, which does nothing until [`Self::run`].
    pub fn new(
        parts: &NodeParts,
        settings: ScrubSettings,
        anti_entropy: AntiEntropy,
        metrics: ScrubMetrics,
    ) -> Self {
        Self {
            pacer: parts.pacer(BackgroundClass::Scrub, settings.bytes_per_second, SAVES),
            parts: parts.clone(),
            settings,
            anti_entropy,
            metrics,
            due_ms: BTreeMap::new(),
            positions: BTreeMap::new(),
            rate: ScanRate::new(settings.bytes_per_second, settings.within),
        }
    }

    /// Scrubs vnodes until it is dropped, which is safe at any moment.
    pub async fn run(mut self) {
        loop {
            while let Some((placement, partition)) = self.next_due().await {
                if let Err(error) = self.scrub(&placement, partition).await {
                    tracing::warn!(%partition, %error, "a scrub ended early");
                    self.put_off(partition, LOOK_EVERY);
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn next_due(&mut self) -> Option<(Arc<Placement>, PartitionId)> {
        let placement = self.parts.placement.current()?;
        let now_ms = self.parts.clock.wall_ms();
        let vnodes = self.parts.replica.vnodes().into_iter();
        let owned: BTreeSet<PartitionId> = vnodes.map(|vnode| vnode.partition).collect();
        let interval = milliseconds(self.settings.interval);
        let latest_ms = (now_ms + MOST_AHEAD_MS).saturating_add(interval);
        self.due_ms
            .retain(|partition, due_ms| owned.contains(partition) && *due_ms <= latest_ms);
        for partition in owned {
            if !self.due_ms.contains_key(&partition) {
                let last_ms = self.last_ms(partition, now_ms).await?;
                self.due_ms
                    .insert(partition, last_ms.saturating_add(interval));
            }
        }
        let (partition, due_ms) = self.due_ms.iter().min_by_key(|(_, due_ms)| **due_ms)?;
        (*due_ms <= now_ms).then_some((placement, *partition))
    }

    /// Returns when a vnode was last scrubbed, in milliseconds since 1970. If it never was, a random time is assumed,
    /// so that not all vnodes are due at once. Also loads where an interrupted scrub goes on.
    async fn last_ms(&mut self, partition: PartitionId, now_ms: u64) -> Option<u64> {
        let replica = &self.parts.replica;
        let progress = replica.scrub_progress(partition).await.ok()?;
        if let Some((last_ms, position)) = progress.filter(|it| it.0 <= now_ms + MOST_AHEAD_MS) {
            self.positions.insert(partition, position);
            return Some(last_ms.min(now_ms));
        }
        let share = self.parts.randomness.fraction();
        let ago = milliseconds(self.settings.interval.mul_f64(share));
        let last_ms = now_ms.saturating_sub(ago);
        replica.set_scrubbed_at_ms(partition, last_ms).await.ok()?;
        Some(last_ms)
    }

    fn put_off(&mut self, partition: PartitionId, by: Duration) {
        let due_ms = self.parts.clock.wall_ms() + milliseconds(by);
        self.due_ms.insert(partition, due_ms);
    }

    async fn scrub(
        &mut self,
        placement: &Placement,
        partition: PartitionId,
    ) -> Result<(), ReplicaError> {
        let (replica, metrics) = (&self.parts.replica, &self.metrics);
        let rate = self.rate.begin_vnode(replica, self.due_ms.len() as u64);
        self.pacer.limiter.get_mut().set_rate(rate);
        let store_after = rate.saturating_mul(STORE_EVERY_SECONDS);
        let position = self.positions.get(&partition).copied().unwrap_or(0);
        let (mut next, mut wrong, mut unstored) = (Some(position), 0, 0_u64);
        while let Some(first) = next {
            let part = replica
                .scrub(placement.partitions(), partition, first)
                .await?;
            metrics.wrong_sums.inc_by(part.wrong as u64);
            metrics.unreadable.inc_by(part.unreadable as u64);
            wrong += part.wrong;
            next = part.next;
            unstored += part.bytes as u64;
            self.rate.count(part.bytes);
            if let Some(position) = next.filter(|_| unstored >= store_after) {
                replica.set_scrub_position(partition, position).await?;
                self.positions.insert(partition, position);
                unstored = 0;
            }
            metrics.bytes.inc_by(part.bytes as u64);
            self.pacer.spend(part.bytes).await;
        }
        metrics.vnodes.inc();
        if wrong > 0 {
            tracing::error!(%partition, wrong, "hashes in the Merkle tree did not match the data");
            self.compare_with_all(placement, partition);
        }
        let now_ms = self.parts.clock.wall_ms();
        replica.set_scrubbed_at_ms(partition, now_ms).await?;
        self.positions.remove(&partition);
        self.put_off(partition, self.settings.interval);
        Ok(())
    }

    fn compare_with_all(&self, placement: &Placement, partition: PartitionId) {
        for peer in placement.owner_ids(partition) {
            // For this node itself the request has no effect, since it is no pair with itself.
            let _ = self.anti_entropy.request(partition, peer, Reason::Scrubbed);
        }
    }
}
