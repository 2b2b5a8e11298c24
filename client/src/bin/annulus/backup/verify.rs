//! `annulus backup verify`: checks a backup for damage.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_proto::admin::v1::KeyRecord;
use anyhow::bail;
use serde::Serialize;

use super::format::Manifest;
use super::progress::Progress;
use super::rate::Rate;
use super::reading::{Chosen, Damage, Reading};
use super::report;
use super::store::Store;
use crate::exit::Exit;
use crate::output::{self, Format};
use crate::text;

/// Reads a backup back: every object, every key.
///
/// Names what is damaged, and fails then. The next backup copies a damaged object anew once its file
/// is deleted. Needs no cluster.
#[derive(Debug, clap::Args)]
pub(super) struct Verify {
    #[command(flatten)]
    chosen: Chosen,
}

#[derive(Serialize)]
struct Answer {
    id: String,
    /// Number of keys that were read, deleted ones included.
    records: u64,
    damaged: Vec<Damage>,
}

pub(super) async fn run(format: Format, command: Verify) -> anyhow::Result<Exit> {
    let (store, manifest) = command.chosen.open().await?;
    let answer = read_back(&store, &manifest, &command.chosen.rate()).await?;
    output::print(format, &answer, |answer| {
        let (id, records) = (&answer.id, text::show_count(answer.records, true));
        format!("{id}: {records} keys read, deleted ones included")
    })?;
    Ok(report(&answer.damaged, "are damaged"))
}

/// Reads a backup back before its manifest is written, and fails if anything is damaged.
///
/// Files that are damaged at a second reading, too, are removed then. Otherwise each later backup would take them over,
/// and fail like this one.
pub(super) async fn before_sealing(store: &Store, manifest: &Manifest) -> anyhow::Result<()> {
    let rate = Rate::new(None);
    let first = read_back(store, manifest, &rate).await?.damaged;
    if first.is_empty() {
        return Ok(());
    }
    // A file may also have been spoilt on its way here. Older backups need it then.
    let mut damaged = read_back(store, manifest, &rate).await?.damaged;
    damaged.retain(|again| first.iter().any(|damage| damage.path == again.path));
    if damaged.is_empty() {
        return Ok(());
    }
    report(&damaged, "are damaged");
    for damage in &damaged {
        store.delete(&damage.path).await?;
    }
    bail!(
        "the backup is not complete. The damaged files are removed: run the command again to copy their keys anew. \
         Older backups may lack these keys: check them with `annulus backup verify --backup ID`"
    )
}

async fn read_back(store: &Store, manifest: &Manifest, rate: &Rate) -> anyhow::Result<Answer> {
    let reading = Reading {
        store,
        manifest,
        keyspace: None,
        rate,
        progress: &Progress::new("verified", manifest.lists.len()),
    };
    let read = AtomicU64::new(0);
    let damaged = reading.each(async |records: Vec<KeyRecord>| {
        read.fetch_add(records.len() as u64, Ordering::Relaxed);
        anyhow::Ok(())
    });
    Ok(Answer {
        damaged: damaged.await?,
        records: read.into_inner(),
        id: manifest.id.clone(),
    })
}
