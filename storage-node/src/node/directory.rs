//! Background work on a real data directory, which simulations don't have.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::parts::NodeParts;
use annulus_cluster::rebuild::OtherCopies;
use annulus_cluster::tasks::blocking;
use annulus_replica::replica::Replica;
use annulus_replica::storage::free_space::disk_space;
use annulus_replica::storage::{DataDir, lost_database};
use tokio::time::sleep;

use super::caches;
use crate::config::Config;

/// Interval at which databases that were set aside as damaged are checked for removal.
const DAMAGED_LOOKED_AT_EVERY: Duration = Duration::from_secs(10);

/// Interval at which vnodes are checked for the key epochs that they have left.
const EPOCHS_LOOKED_AT_EVERY: Duration = Duration::from_secs(10);

/// Interval at which the node checks that its data directory still exists. What is written after the directory was
/// removed is lost when the process ends.
const DIRECTORY_LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// Interval at which the log is trimmed, if it has grown enough.
const LOG_TRIMMED_EVERY: Duration = Duration::from_secs(1);

/// Interval at which the node checks whether the space of deleted data should be freed.
const GARBAGE_LOOKED_AT_EVERY: Duration = Duration::from_secs(10);

/// Starts the tasks that watch the directory and free its space: of the log, deleted data, caches and damaged databases.
pub(super) fn look_after(dir: &Arc<DataDir>, config: &Config, parts: &NodeParts) {
    let NodeParts { tasks, replica, .. } = parts;
    let keep = config.storage.rebuild.keep_damaged;
    tasks.until_stopped(remove_damaged_databases(dir.clone(), parts.clone(), keep));
    tasks.until_stopped(end_without(dir.clone(), replica.clone()));
    tasks.until_stopped(OtherCopies(parts.clone()).end_when_spared());
    tasks.until_stopped(rename_spent_vnodes(replica.clone()));
    tasks.until_stopped(keep_log_short(replica.clone()));
    tasks.until_stopped(free_deleted_data(dir.clone(), replica.clone()));
    let (path, steps) = (dir.path().to_owned(), config.storage.free_space);
    tasks.until_stopped(caches::keep_bounded(parts.clone(), path, steps));
}

async fn keep_log_short(replica: Replica) {
    loop {
        sleep(LOG_TRIMMED_EVERY).await;
        if let Err(error) = replica.trim_log().await {
            tracing::debug!(%error, "the log is trimmed later");
        }
    }
}

async fn free_deleted_data(dir: Arc<DataDir>, replica: Replica) {
    loop {
        sleep(GARBAGE_LOOKED_AT_EVERY).await;
        let path = dir.path().to_owned();
        let free_bytes = move || disk_space(&path).map_or(0, |disk| disk.free_bytes);
        if let Err(error) = replica.shrink(free_bytes).await {
            tracing::warn!(%error, "space of deleted data is not free yet");
        }
    }
}

/// Ends the node when its data directory no longer exists.
async fn end_without(dir: Arc<DataDir>, replica: Replica) {
    while dir.is_in_place() {
        sleep(DIRECTORY_LOOKED_AT_EVERY).await;
    }
    let path = dir.path().display();
    replica.end(&format!(
        "the data directory {path} was deleted or moved away"
    ));
}

async fn rename_spent_vnodes(replica: Replica) {
    loop {
        sleep(EPOCHS_LOOKED_AT_EVERY).await;
        if let Err(error) = replica.rename_spent_vnodes().await {
            tracing::debug!(%error, "a vnode gets its new id later");
        }
    }
}

/// Removes databases that were set aside as damaged, once they are older than `keep` and all copies are complete. They
/// go earlier if the copies can't be filled beside them, by the rule under which a damaged vnode gives up its data.
async fn remove_damaged_databases(dir: Arc<DataDir>, parts: NodeParts, keep: Duration) {
    let (replica, others) = (&parts.replica, OtherCopies(parts.clone()));
    let is_none_left = |path: &Path| Ok(lost_database::set_aside_before(path)?.is_empty());
    // Only a start sets a database aside.
    while !on_disk(&dir, is_none_left).await.unwrap_or(false) {
        let is_in_the_way = replica.has_unsound()
            && !replica.has_room_for_background()
            && others.are_serving().await;
        if is_in_the_way || !replica.has_unsound() {
            let keep = if is_in_the_way { Duration::ZERO } else { keep };
            let now_ms = parts.clock.wall_ms();
            let remove = move |path: &Path| lost_database::remove_unneeded(path, now_ms, keep);
            match on_disk(&dir, remove).await {
                Ok(0) => {}
                Ok(removed) => tracing::warn!(
                    removed,
                    is_in_the_way,
                    "databases that were set aside are removed"
                ),
                Err(error) => {
                    tracing::warn!(%error, "a database that was set aside could not be removed");
                }
            }
        }
        sleep(DAMAGED_LOOKED_AT_EVERY).await; // paced: between two looks
    }
}

async fn on_disk<T: Send + 'static>(
    dir: &DataDir,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let path = dir.path().to_owned();
    blocking(move || work(&path)).await
}
