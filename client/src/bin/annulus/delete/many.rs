//! Deletes many keys concurrently, and reports progress.

use std::io::IsTerminal as _;
use std::time::Duration;

use annulus_client::{Client, ClientError, DeleteOptions, Key};
use anyhow::Context as _;
use futures::stream::{Stream, TryStreamExt as _};

use crate::clock;
use crate::output::say;
use crate::typed::delete_any;
use crate::waiting::insist;

/// Number of concurrent deletes.
const AT_ONCE: usize = 64;

/// Pause between two progress reports.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// Deletes keys and returns how many had a value. It waits for a cluster that does not answer.
///
/// If it fails, keys deleted so far stay deleted, and running it again continues.
pub(crate) async fn delete_many(
    client: &Client,
    options: &DeleteOptions,
    keys: impl Stream<Item = Result<Key, ClientError>>,
) -> anyhow::Result<u64> {
    let removals =
        keys.map_ok(|key| async move { insist(|| delete_any(client, &key, options)).await });
    let mut removals = std::pin::pin!(removals.try_buffer_unordered(AT_ONCE));
    let shows_progress = std::io::stderr().is_terminal();
    let (mut deleted, mut told) = (0, clock::now());
    loop {
        let removal = removals.try_next().await;
        let removal = removal.with_context(|| {
            format!("{deleted} keys are deleted, maybe more; run it again to go on")
        });
        let Some(removal) = removal? else {
            return Ok(deleted);
        };
        deleted += u64::from(removal.deleted);
        if shows_progress && told.elapsed() >= TELL_EVERY {
            say!("{deleted} keys deleted so far");
            told = clock::now();
        }
    }
}
