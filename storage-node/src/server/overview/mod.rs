//! The state of the cluster as this node sees it: one document for humans and programs. It is made only from what is in
//! memory, so it is available when nothing else works any more.
//!
//! | module | owns |
//! |---|---|
//! | [`document`] | form and construction of the document (no I/O) |
//! | [`copies`] | how many partitions lack copies (no I/O) |
//! | [`planned`] | how many partitions each node will own after all moves (no I/O) |
//! | [`problems`] | current problems, described in words (no I/O) |
//! | [`kinds`] | all kinds of problems, and what to do about them |
//! | [`chronicle`] | latest changes, and since when each node is in its state (no I/O) |
//! | [`edition`] | one edition of the document, and its difference to the previous one (no I/O) |
//! | [`viewer`] | streams of changes to the document |
//!
//! Invariants: unknown values are left out, never 0 or null; nothing in the document changes just because time passes;
//! it is made at most twice a second, however many clients read it, and no other node is asked.
//!
//! Leaves to others: paths and headers (`http`), calls (`grpc`), what is believed of other nodes (`membership`).

mod chronicle;
mod copies;
mod document;
mod edition;
mod kinds;
mod planned;
mod problems;
#[cfg(test)]
mod tests;
mod viewer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::tasks::blocking;
use annulus_proto::model::RequestError;
use annulus_replica::clock::{Clock as _, ClockDoubt, milliseconds};
use annulus_replica::storage::free_space::disk_space;
use annulus_ring::{NodeId, Placement, RingEpoch};
use futures::Stream;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use self::chronicle::Chronicle;
use self::document::{Document, Kept, Own, Seen};
pub(crate) use self::edition::Edition;
pub(crate) use self::viewer::News;
use self::viewer::Viewer;
use super::admin::Sources;

/// How long an edition of the document is reused for all readers.
const GOOD_FOR: Duration = Duration::from_millis(500);

/// Interval between two checks of which nodes are alive. Shorter changes are not recorded.
const NOTED_EVERY: Duration = Duration::from_secs(1);

/// Longest time that the document waits for the number of keys. It is known at once, except for a moment after a start.
const COUNTED_WITHIN: Duration = Duration::from_millis(100);

/// Resolution, in milliseconds, of the time of the last comparison of copies. It is computed from two clocks that drift
/// slightly, which must not count as a change.
const COMPARED_STEP_MS: u64 = 60_000;

/// Most streams of changes at a time.
const MAX_VIEWERS: usize = 32;

/// Advice to surplus streams: the time after which to retry.
const VIEWERS_RETRY_AFTER: Duration = Duration::from_secs(10);

/// Number of planned partitions by node.
type Planned = Arc<BTreeMap<NodeId, u32>>;

/// Creates the document that describes the cluster. Cheap to clone; all clones share the same state.
#[derive(Debug, Clone)]
pub(crate) struct Overview(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    sources: Arc<Sources>,
    started_ms: u64,
    chronicle: Mutex<Chronicle>,
    last: tokio::sync::Mutex<Option<(Instant, Arc<Edition>)>>,
    /// Planned number of partitions by node, with the epoch for which it was computed.
    planned: Mutex<(RingEpoch, Planned)>,
    places: Arc<Semaphore>,
}

impl Overview {
    pub(crate) fn new(sources: Arc<Sources>) -> Self {
        Self(Arc::new(Inner {
            started_ms: sources.clock.wall_ms(),
            chronicle: Mutex::default(),
            last: tokio::sync::Mutex::default(),
            planned: Mutex::default(),
            places: Arc::new(Semaphore::new(MAX_VIEWERS)),
            sources,
        }))
    }

    /// Returns the placement of this cluster; `None` if this node has not received one yet.
    pub(crate) fn placement(&self) -> Option<Arc<Placement>> {
        let placement = self.0.sources.node.placement.current();
        placement.filter(|placement| placement.epoch() > self.0.sources.brought)
    }

    /// Records changes even while nobody reads them, because the cause of a problem lies before the moment when
    /// somebody looks. Runs until the future is dropped.
    pub(crate) async fn follow(self) {
        let sources = &self.0.sources;
        let view = sources.membership.view();
        loop {
            let (changes, epoch) = (view.changes(), sources.node.placement.epoch());
            self.note();
            sleep(NOTED_EVERY).await;
            tokio::select! {
                biased;
                () = sources.node.placement.epoch_after(epoch) => {}
                () = view.changed_since(changes) => {}
            }
        }
    }

    fn note(&self) {
        if let Some(placement) = self.placement() {
            let sources = &self.0.sources;
            let view = sources.membership.view();
            let now_ms = sources.clock.wall_ms();
            let mut chronicle = self.0.chronicle.lock();
            chronicle.note(&placement, |node| view.liveness(node), now_ms);
        }
    }

    /// Returns the current edition of the document.
    pub(crate) async fn edition(&self) -> Arc<Edition> {
        // Concurrent callers wait here, and get the same edition.
        let mut last = self.0.last.lock().await;
        let clock = &self.0.sources.clock;
        if let Some((made, edition)) = &*last
            && clock.now() < *made + GOOD_FOR
        {
            return edition.clone();
        }
        let document = self.document().await;
        let before = last.take().map(|(_, edition)| edition);
        let edition = Edition::after(before, document, clock.wall_ms());
        *last = Some((clock.now(), edition.clone()));
        edition
    }

    /// Returns a stream with the current document and then its changes, until the node drains. A slow reader misses
    /// some changes, and then gets the whole document again.
    pub(crate) fn watch(&self) -> Result<impl Stream<Item = News> + use<>, RequestError> {
        let place = Arc::clone(&self.0.places).try_acquire_owned();
        let place = place.map_err(|_| {
            let message = format!(
                "{MAX_VIEWERS} others are told of changes already; close one of them, or ask another node"
            );
            RequestError::overloaded(message, VIEWERS_RETRY_AFTER)
        })?;
        Ok(Viewer::new(self.clone(), place).stream())
    }

    async fn document(&self) -> Document {
        let placement = self.placement();
        // Includes the latest changes in the document.
        self.note();
        let sources = &self.0.sources;
        let sightings = sources.membership.sightings();
        let own = self.own(placement.as_deref()).await;
        let planned = match &placement {
            Some(placement) => self.planned(placement).await,
            None => Planned::default(),
        };
        let chronicle = self.0.chronicle.lock();
        Document::of(Seen {
            asked: &sources.name,
            asked_id: sources.node.placement.node(),
            cluster_name: &sources.cluster_name,
            placement: placement.as_deref(),
            planned: &planned,
            sightings: &sightings,
            own_facts: sources.membership.own_facts(),
            own,
            down_after: sources.membership.options().down_after,
            chronicle: &chronicle,
        })
    }

    /// Returns how many partitions each node will own after all moves. In the largest rings this takes tens of
    /// milliseconds, so it is computed once per epoch, on a thread that serves no requests.
    async fn planned(&self, placement: &Arc<Placement>) -> Planned {
        let (epoch, known) = self.0.planned.lock().clone();
        if epoch == placement.epoch() {
            return known;
        }
        let of = placement.clone();
        let planned = Planned::new(blocking(move || planned::vnodes(&of)).await);
        *self.0.planned.lock() = (placement.epoch(), planned.clone());
        planned
    }

    /// Returns what only this node knows about itself.
    async fn own(&self, placement: Option<&Placement>) -> Own {
        let sources = &self.0.sources;
        let counted = sources.node.replica.count_keys(COUNTED_WITHIN).await;
        let disk = disk_space(&sources.data_dir).ok();
        // A dispute leaves the node ready, because no other one is better off. It takes no writes all the same.
        let is_dispute = |doubt: &ClockDoubt| matches!(doubt, ClockDoubt::Disputed { .. });
        let dispute = sources.clock.doubt().filter(is_dispute);
        let clock_problem = dispute.or_else(|| sources.clock_problem());
        let lag = sources.anti_entropy.lag();
        let now_ms = sources.clock.wall_ms();
        let compared_ms = now_ms.saturating_sub(milliseconds(lag.longest));
        let unsound = sources.node.replica.unsound();
        let incomplete = unsound.iter().filter(|it| it.rebuilding.is_some());
        Own {
            phase: sources.phase.borrow().as_str(),
            started_ms: self.0.started_ms,
            keys: counted.and_then(|(keys, is_exact)| is_exact.then_some(keys)),
            data_bytes: sources.node.replica.estimates().bytes,
            disk_free_bytes: disk.map(|disk| whole_mebibytes(disk.free_bytes)),
            disk_total_bytes: disk.map(|disk| disk.total_bytes),
            unsound_vnodes: unsound.len(),
            incomplete: incomplete.map(|it| it.partition).collect(),
            // Without other owners there is nothing to compare.
            compared_ms: (lag.pairs > 0)
                .then_some(compared_ms / COMPARED_STEP_MS * COMPARED_STEP_MS),
            compared_within_ms: milliseconds(lag.bound),
            clock_problem,
            certificate_expired: sources.certificate_expired(),
            joining: sources.joining(),
            is_restoring: sources.node.keyspaces.has_restore_mark(),
            sites_behind: sources.sites_behind(),
            unreached: sources.membership.view().cut_off_from(sources.clock.now()),
            hints: placement.map_or_else(BTreeMap::new, |placement| self.hints(placement)),
        }
    }

    /// Returns the hints that this node keeps for others, by node name.
    fn hints(&self, placement: &Placement) -> BTreeMap<String, Kept> {
        let name = |id: NodeId| placement.node_by_id(id).map(|node| node.name.clone());
        let backlog = self.0.sources.node.hints.backlog().into_iter();
        let backlog = backlog.filter(|(_, kept)| kept.hints > 0);
        let named = backlog.filter_map(|(target, kept)| {
            let kept = Kept {
                hints: kept.hints,
                bytes: kept.bytes,
                oldest_ms: kept.oldest_ms,
            };
            Some((name(target)?, kept))
        });
        named.collect()
    }
}

/// Rounds down to whole MiB. Other programs also write to the disk, so that without this the document would change
/// every second.
fn whole_mebibytes(bytes: u64) -> u64 {
    bytes >> 20 << 20
}
