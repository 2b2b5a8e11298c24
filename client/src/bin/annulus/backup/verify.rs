//! `annulus backup verify`: checks a backup for damage.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_backup::{Damage, Reading};
use annulus_proto::admin::v1::KeyRecord;
use serde::Serialize;

use super::chosen::Chosen;
use super::progress::Progress;
use super::report;
use crate::exit::Exit;
use crate::output::{self, Format};
use crate::text;

/// Verifies a backup by reading every object and every key.
///
/// Names what is damaged, and fails then. The next backup uploads a damaged object again once its
/// file is deleted. Needs no cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    chosen: Chosen,
}

#[derive(Serialize)]
struct Answer {
    id: String,
    /// Number of keys and members of collections that were read, deleted ones included.
    records: u64,
    damaged: Vec<Damage>,
}

pub(super) async fn run(format: Format, command: Verify) -> anyhow::Result<Exit> {
    let (store, manifest) = command.chosen.open(|_| false).await?;
    let reading = Reading {
        store: &store,
        manifest: &manifest,
        keyspace: None,
        rate: &command.chosen.rate(),
        watcher: &Progress::default(),
    };
    let read = AtomicU64::new(0);
    let damaged = reading.each("verified", async |records: Vec<KeyRecord>| {
        read.fetch_add(records.len() as u64, Ordering::Relaxed);
        anyhow::Ok(())
    });
    let answer = Answer {
        damaged: reading.keeping_meanwhile(Box::pin(damaged)).await?,
        records: read.into_inner(),
        id: manifest.id.clone(),
    };
    output::print(format, &answer, |answer| {
        let (id, records) = (&answer.id, text::show_count(answer.records, true));
        format!("{id}: {records} keys and members of collections read, deleted ones included")
    })?;
    Ok(report(&answer.damaged, "are damaged"))
}
