//! `annulus backup list`: shows the backups in a place.

use annulus_backup::{Catalogue, Manifest, text_of_ms};
use serde::Serialize;

use super::place::Place;
use crate::exit::Exit;
use crate::output::{self, Format, say};
use crate::text;

/// Lists the backups in a location, the newest first.
#[derive(Debug, clap::Args)]
pub(crate) struct List {
    #[command(flatten)]
    place: Place,
}

#[derive(Serialize)]
struct Answer {
    backups: Vec<Listed>,
    /// Names of backups without a manifest: these are in progress or were interrupted.
    unfinished: Vec<String>,
    /// Names of backups whose manifest is damaged, or needs another key.
    unreadable: Vec<String>,
}

#[derive(Serialize)]
struct Listed {
    id: String,
    cluster_id: String,
    /// Name of the cluster, which tells it from copies with the same id.
    cluster_name: Option<String>,
    /// Start of the backup; all writes acknowledged by then are in it.
    began: String,
    seconds: f64,
    keys: u64,
    bytes: u64,
    new_bytes: u64,
    /// Whether it was read back when it was made.
    verified: bool,
    /// Fingerprint of the key that it is encrypted with.
    key: Option<String>,
}

pub(super) async fn run(format: Format, command: List) -> anyhow::Result<Exit> {
    let catalogue = Catalogue::read(&command.place.open_existing().await?).await?;
    for (_, why) in &catalogue.unreadable {
        say!("hint: {why}");
    }
    let answer = Answer {
        backups: catalogue.backups.iter().map(listed).collect(),
        unfinished: catalogue.unfinished,
        unreadable: catalogue.unreadable.into_iter().map(|(id, _)| id).collect(),
    };
    output::print(format, &answer, table)?;
    Ok(Exit::Done)
}

fn listed(manifest: &Manifest) -> Listed {
    Listed {
        id: manifest.id.clone(),
        cluster_id: manifest.cluster.id.to_string(),
        cluster_name: Some(manifest.cluster.name.clone()).filter(|name| !name.is_empty()),
        began: text_of_ms(manifest.began_ms),
        seconds: manifest.ended_ms.saturating_sub(manifest.began_ms) as f64 / 1000.0,
        keys: manifest.all_keys(),
        bytes: manifest.bytes,
        new_bytes: manifest.new_bytes,
        verified: manifest.verified,
        key: manifest.key.clone(),
    }
}

fn table(answer: &Answer) -> String {
    let complete = answer.backups.iter().map(|backup| {
        [
            backup.id.clone(),
            backup.began.clone(),
            text::show_count(backup.keys, true),
            text::show_bytes(backup.bytes),
            text::show_bytes(backup.new_bytes),
            if backup.verified { "yes" } else { "no" }.to_owned(),
            backup.key.as_deref().unwrap_or("none").to_owned(),
            match &backup.cluster_name {
                Some(name) => format!("{} ({name})", backup.cluster_id),
                None => backup.cluster_id.clone(),
            },
        ]
    });
    let unfinished = answer.unfinished.iter().map(|id| (id, "unfinished"));
    let unreadable = answer.unreadable.iter().map(|id| (id, "unreadable"));
    let others = unfinished.chain(unreadable).map(|(id, what)| {
        let mut row: [String; 8] = Default::default();
        (row[0], row[1]) = (id.clone(), what.to_owned());
        row
    });
    let header = [
        "backup", "began", "keys", "size", "new", "verified", "key", "cluster",
    ];
    output::table(header, &[2, 3, 4], complete.chain(others))
}
