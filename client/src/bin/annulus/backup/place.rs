//! The arguments that say where backups are, and which keys open them.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::ValueHint;

use super::encryption::{Keys, VARIABLE};
use super::store::{Files, Store};
use crate::exit::UsageError;

/// Where backups are, and which keys open them.
#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// Where the backups are: a folder, or s3://bucket/prefix.
    #[arg(value_name = "PLACE", value_parser = Files::parse, value_hint = ValueHint::DirPath)]
    place: Files,

    /// A file with the key that backups are encrypted with, such as `openssl rand -base64 32` writes. By default
    /// $ANNULUS_BACKUP_KEY holds it; without either, backups are not encrypted. Earlier keys may follow after commas,
    /// and `none` for backups without encryption.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    key_file: Option<PathBuf>,
}

impl Place {
    /// Reads the keys, and returns the store.
    pub(super) fn open(&self) -> anyhow::Result<Store> {
        let given = match &self.key_file {
            Some(file) => {
                // The file is not named: somebody may have given the key itself.
                let text = std::fs::read(file).context("--key-file: read the file with the key")?;
                Some(("--key-file", text))
            }
            None => std::env::var_os(VARIABLE).map(|text| (VARIABLE, text.into_encoded_bytes())),
        };
        let keys = given.map(|(source, text)| {
            Keys::parse(&String::from_utf8_lossy(&text)).map_err(|why| {
                UsageError(format!(
                    "{source}: {why}; `openssl rand -base64 32` makes one"
                ))
            })
        });
        let keys = keys.transpose()?.unwrap_or_default();
        Ok(Store::new(self.place.clone(), keys))
    }
}
